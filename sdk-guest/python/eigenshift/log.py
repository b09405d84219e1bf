"""Writes to the operator's log. The host drops the lines over its limit per call."""

from functools import partial
from typing import TYPE_CHECKING, Literal

from ._host import IN_COMPONENT, fakes

if TYPE_CHECKING or IN_COMPONENT:
    from wit_world.imports import avs_log as wit


def emit(level: Literal["trace", "debug", "info", "warn", "error"], message: str) -> None:
    if IN_COMPONENT:
        wit.emit(wit.Level[level.upper()], message.encode(errors="replace").decode())
    elif fakes:
        fakes[-1].log.append((level, message))


trace = partial(emit, "trace")
debug = partial(emit, "debug")
info = partial(emit, "info")
warn = partial(emit, "warn")
error = partial(emit, "error")
