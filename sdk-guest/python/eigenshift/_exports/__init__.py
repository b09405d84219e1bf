"""The component's exports: one module for each interface. Only a component can import this package."""

import io
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout
from typing import ParamSpec, TypeVar

from componentize_py_types import Err
from wit_world.imports import avs_types as wit
from wit_world.imports import cli_stderr

from .. import _crash, _streams
from .._load import load
from ..errors import ChainError, Failure, InvalidTask, NotApplicable, RetryAfter

P = ParamSpec("P")
R = TypeVar("R")

CHAIN_RETRY_MS = 1000

PLUGIN, AVS = load()


class _Stderr(io.StringIO):
    """Reaches the operator's log. The interpreter's own streams are stubs that trap."""

    def write(self, text: str, /) -> int:
        with cli_stderr.get_stderr() as stream:
            _streams.write(stream, text.encode(errors="replace"))
        return len(text)


_STDERR = _Stderr()


def export(convert: Callable[[Failure], object] | None = None) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Returns a `Failure` as the callback's error, if it has one. Any other exception is printed, and traps."""

    def decorate(callback: Callable[P, R]) -> Callable[P, R]:
        def guarded(*arguments: P.args, **keywords: P.kwargs) -> R:
            try:
                with redirect_stdout(_STDERR), redirect_stderr(_STDERR):
                    return callback(*arguments, **keywords)
            except BaseException as error:
                if convert and isinstance(error, Failure):
                    raise Err(convert(error)) from None
                _STDERR.write(_crash.describe(error))
                raise

        return guarded

    return decorate


def message(error: Failure) -> str:
    """A lone surrogate, which JSON from a service may contain, would trap."""
    return str(error).encode(errors="replace").decode()


def retry_delay(error: Failure) -> int | None:
    if isinstance(error, RetryAfter):
        return error.milliseconds
    return CHAIN_RETRY_MS if isinstance(error, ChainError) and error.is_transient else None


def task_error(error: Failure) -> wit.TaskError:
    if isinstance(error, InvalidTask):
        return wit.TaskError_InvalidTask(message(error))
    if isinstance(error, NotApplicable):
        return wit.TaskError_NotApplicable(message(error))
    delay = retry_delay(error)
    return wit.TaskError_Other(message(error)) if delay is None else wit.TaskError_RetryAfterMs(delay)
