"""Reads the keys that `avs.toml` declares under `[config]`.

Deterministic callbacks, such as `combine`, `digest` and `check`, get only the defaults, not the operator's values.
"""

from typing import TYPE_CHECKING

from ._host import IN_COMPONENT, fake, host_errors
from .errors import HostError

if TYPE_CHECKING or IN_COMPONENT:
    from wit_world.imports import config_store as wit


def get(key: str) -> str | None:
    if not IN_COMPONENT:
        return fake().config.get(key)
    with host_errors(f'cannot read the configuration key "{key}"'):
        return wit.get(key)


def require(key: str) -> str:
    """Like `get`, but raises `HostError` if the key has no value."""
    value = get(key)
    if value is None:
        raise HostError(f'the configuration key "{key}" has no value: declare it under [config] in avs.toml')
    return value
