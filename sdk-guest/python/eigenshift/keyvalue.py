"""Keeps state between tasks. Works only while responding or observing, and raises `HostError`.

Each operator has its own state, which survives restarts and new versions. A response must not depend on it alone.
"""

from typing import TYPE_CHECKING

from ._host import IN_COMPONENT, fake, host_errors
from .codec import decimal

if TYPE_CHECKING or IN_COMPONENT:
    from wit_world.imports import keyvalue_atomics as atomics
    from wit_world.imports import keyvalue_store as store

_BUCKET = "default"
_COUNTER = decimal(-(2**63), 2**63 - 1)


def get(key: str) -> bytes | None:
    if not IN_COMPONENT:
        return fake().state.get(key)
    with host_errors("cannot read the state"):
        return store.open(_BUCKET).get(key)


def set(key: str, value: bytes) -> None:
    if not IN_COMPONENT:
        fake().state[key] = value
        return
    with host_errors("cannot write the state"):
        store.open(_BUCKET).set(key, value)


def delete(key: str) -> None:
    """Succeeds if the key does not exist."""
    if not IN_COMPONENT:
        fake().state.pop(key, None)
        return
    with host_errors("cannot write the state"):
        store.open(_BUCKET).delete(key)


def increment(key: str, by: int = 1) -> int:
    """Atomically adds to an int64 in decimal text, and returns the sum. A missing key counts as 0."""
    _COUNTER.encode(by)  # Checks the range.
    if not IN_COMPONENT:
        total = _COUNTER.decode(fake().state.get(key, b"0")) + by
        set(key, _COUNTER.encode(total))
        return total
    with host_errors("cannot write the state"):
        return atomics.increment(store.open(_BUCKET), key, by)
