"""Reads the operator's secrets that `avs.toml` lists. Works only while responding or observing."""

from typing import TYPE_CHECKING

from ._host import IN_COMPONENT, fake, host_errors
from .errors import HostError

if TYPE_CHECKING or IN_COMPONENT:
    from wit_world.imports import secrets_store as wit


def get(name: str) -> bytes:
    """Returns a secret, or raises `HostError`. Never put it into a response, an error or the log."""
    unavailable = f'the secret "{name}" is not available'
    if not IN_COMPONENT:
        if name not in fake().secrets:
            raise HostError(unavailable)
        return fake().secrets[name]
    with host_errors(unavailable):
        return wit.open(name).reveal()


def text(name: str) -> str:
    """Like `get`, but as text without surrounding whitespace, such as the newline at the end of a file."""
    try:
        return get(name).decode().strip()
    except UnicodeError:
        raise HostError(f'the secret "{name}" is not UTF-8: read it with `secrets.get`') from None
