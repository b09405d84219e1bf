"""Selects the host: the node in a component, and `testing.Host` elsewhere."""

import sys
from collections.abc import Generator
from contextlib import contextmanager
from typing import TYPE_CHECKING, cast

from .errors import HostError

IN_COMPONENT = sys.platform == "wasi"

if TYPE_CHECKING:
    from .testing import Host
if TYPE_CHECKING or IN_COMPONENT:
    from componentize_py_types import Err

fakes: list["Host"] = []


def fake() -> "Host":
    if not fakes:
        raise RuntimeError("there is no host: call it only in a callback, or in a test under `with testing.Host():`")
    return fakes[-1]


def wit_error(error: Exception) -> object:
    """Returns the value of an import's error result. Raises any other exception again."""
    if not isinstance(error, Err):
        raise error
    return cast("Err[object]", error).value


@contextmanager
def host_errors(what: str) -> Generator[None]:
    try:
        yield
    except Exception as error:
        raise HostError(f"{what}: {wit_error(error)}") from None
