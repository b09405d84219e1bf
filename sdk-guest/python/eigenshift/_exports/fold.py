from typing import cast

from wit_world.imports import state_store as wit
from wit_world.imports.avs_types import EventLog

from .. import _wit, avs
from .._host import wit_error
from ..errors import Failure
from ..state_map import StateMap, store_error
from . import PLUGIN, export, task_error

plugin: avs.Fold[object, object] = PLUGIN


def _failure(error: Exception) -> Failure:
    return store_error(cast(wit.StoreError, wit_error(error)).name)


class _Store:
    """Each method has its own `try`, because a context manager would add to the fuel of every access."""

    def get(self, key: bytes) -> bytes | None:
        try:
            return wit.get(key)
        except Exception as error:
            raise _failure(error) from None

    def set(self, key: bytes, value: bytes | None) -> None:
        try:
            wit.set(key, value)
        except Exception as error:
            raise _failure(error) from None

    def scan(self, start: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        try:
            return [(entry.key, entry.value) for entry in wit.scan(start, limit)]
        except Exception as error:
            raise _failure(error) from None


class Fold:
    @export(task_error)
    def step(self, events: list[EventLog]) -> None:
        plugin.step(list(map(_wit.event, events)), StateMap(plugin.key, plugin.value, _Store()))
