"""Reads a `[[chain]]` of `avs.toml` at its anchor, or at the earlier block `at`. Raises `ChainError`."""

from typing import TYPE_CHECKING, TypeVar

from ._host import IN_COMPONENT, fake
from .records import EventLog, Header

if TYPE_CHECKING:
    from .abi import Function
if TYPE_CHECKING or IN_COMPONENT:
    from wit_world.imports import chains_reader as wit

    from . import _reads, _wit

T = TypeVar("T")


def read(chain_id: int, to: bytes, function: "Function[T]", *arguments: object, at: int | None = None) -> T:
    """Calls a contract's function, and decodes its result."""
    return function.returns.decode(call(chain_id, to, function.calldata(*arguments), at))


def call(chain_id: int, to: bytes, data: bytes, at: int | None = None) -> bytes:
    if not IN_COMPONENT:
        return fake().source_chain(chain_id).call(to, data, at)
    with _reads.checked(chain_id=chain_id, at=at):
        return wit.call(chain_id, to, data, at)


def logs(chain_id: int, address: bytes, topics0: list[bytes], start: int, end: int) -> list[EventLog]:
    """Returns the events of at most 1,000 blocks, including `end`. An empty `topics0` selects all events."""
    if not IN_COMPONENT:
        return fake().source_chain(chain_id).logs(address, topics0, start, end)
    with _reads.checked(chain_id=chain_id, start=start, end=end):
        return [_wit.event(raw) for raw in wit.logs(chain_id, address, topics0, start, end)]


def header(chain_id: int, at: int | None = None) -> Header:
    if not IN_COMPONENT:
        return fake().source_chain(chain_id).header(at)
    with _reads.checked(chain_id=chain_id, at=at):
        return _reads.header(wit.header(chain_id, at))
