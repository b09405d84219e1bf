"""The component's exports: one module for each interface. Only a component can import this package."""

from collections.abc import Callable
from typing import ParamSpec, TypeVar

from componentize_py_types import Err
from wit_world.imports import avs_types as wit

from .. import _crash, _stdlib
from .._load import load
from ..errors import ChainError, Failure, InvalidTask, NotApplicable, RetryAfter

P = ParamSpec("P")
R = TypeVar("R")

CHAIN_RETRY_MS = 1000

_stdlib.connect()
PLUGIN, AVS = load()


def export(convert: Callable[[Failure], object] | None = None) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Returns a `Failure` as the callback's error, if it has one. Any other exception is printed, and traps."""

    def decorate(callback: Callable[P, R]) -> Callable[P, R]:
        def guarded(*arguments: P.args, **keywords: P.kwargs) -> R:
            try:
                _stdlib.enter()
                return callback(*arguments, **keywords)
            except BaseException as error:
                if convert and isinstance(error, Failure):
                    raise Err(convert(error)) from None
                _stdlib.STDERR.write(_crash.describe(error))
                raise
            finally:
                _stdlib.leave()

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
