"""Reads the AVS's chain at the callback's block, or at the earlier block `at`. Raises `ChainError`."""

from typing import TYPE_CHECKING, TypeVar

from ._host import IN_COMPONENT, fake
from .records import EventLog, Header

if TYPE_CHECKING:
    from .abi import Function
if TYPE_CHECKING or IN_COMPONENT:
    from wit_world.imports import avs_chain as wit

    from . import _reads, _wit

T = TypeVar("T")


def read(to: bytes, function: "Function[T]", *arguments: object, at: int | None = None) -> T:
    """Calls a contract's function, and decodes its result."""
    return function.returns.decode(call(to, function.calldata(*arguments), at))


def call(to: bytes, data: bytes, at: int | None = None) -> bytes:
    if not IN_COMPONENT:
        return fake().chain.call(to, data, at)
    with _reads.checked(at=at):
        return wit.call(to, data, at)


def logs(address: bytes, topics0: list[bytes], start: int, end: int) -> list[EventLog]:
    """Returns the events of at most 1,000 blocks, including `end`. An empty `topics0` selects all events."""
    if not IN_COMPONENT:
        return fake().chain.logs(address, topics0, start, end)
    with _reads.checked(start=start, end=end):
        return [_wit.event(raw) for raw in wit.logs(address, topics0, start, end)]


def header(at: int | None = None) -> Header:
    if not IN_COMPONENT:
        return fake().chain.header(at)
    with _reads.checked(at=at):
        return _reads.header(wit.header(at))
