"""What `chain` and `chains` share in a component."""

from collections.abc import Generator
from contextlib import contextmanager

from wit_world.imports import avs_chain as wit

from . import _wit
from ._host import wit_error
from .errors import ChainError
from .records import Header


def header(raw: wit.BlockHeader) -> Header:
    return Header(_wit.block(raw.block), raw.timestamp)


def _error(raw: object) -> ChainError:
    match raw:
        case wit.ChainError_AccessDenied():
            return ChainError("access-denied", "avs.toml or this callback does not allow it")
        case wit.ChainError_Reverted(data):
            return ChainError("reverted", f"0x{data[:68].hex()}", data)
        case wit.ChainError_UnknownBlock():
            return ChainError("unknown-block")
        case wit.ChainError_InvalidArgument(detail):
            return ChainError("invalid-argument", detail)
        case wit.ChainError_Unavailable(detail):
            return ChainError("unavailable", detail)
        case _:
            return ChainError("other", str(getattr(raw, "value", raw)))


@contextmanager
def checked(**numbers: int | None) -> Generator[None]:
    """Checks the numeric arguments of a read, and converts its error."""
    _wit.unsigned(64, **numbers)
    try:
        yield
    except Exception as error:
        raise _error(wit_error(error)) from None
