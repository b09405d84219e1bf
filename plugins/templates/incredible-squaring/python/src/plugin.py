"""The component's exports. They call the logic in `squaring.py` and convert between the host's types and its own.

To report an error to the host, a callback raises `Err` with a value of the WIT package. Any other exception ends the call
as a trap.
"""

from collections.abc import Callable
from functools import wraps
from traceback import walk_tb
from typing import ParamSpec, TypeVar

import squaring
from componentize_py_types import Err
from wit_world.exports.task_lifecycle import AggregateKey, Descriptor, PeerResponse, Rejection, Signable
from wit_world.imports import log
from wit_world.imports.types import Task, TaskError_InvalidTask, TaskError_Other

P = ParamSpec("P")
R = TypeVar("R")


def reported(callback: Callable[P, R]) -> Callable[P, R]:
    """Logs unexpected exceptions of a callback. Otherwise the operator would only see that the call failed."""

    @wraps(callback)
    def wrapper(*arguments: P.args, **keywords: P.kwargs) -> R:
        try:
            return callback(*arguments, **keywords)
        except squaring.InvalidTask as error:
            raise Err(TaskError_InvalidTask(str(error))) from None
        except Err:
            raise
        except Exception as error:
            # The log has no source lines: `traceback` would read them from files, and opening a file ends the call.
            where = " > ".join(f"{frame.f_code.co_qualname}:{line}" for frame, line in walk_tb(error.__traceback__))
            log.emit(log.Level.ERROR, f"{type(error).__name__}: {error} at {where}")
            raise

    return wrapper


class TaskLifecycle:
    def describe(self) -> Descriptor:
        return Descriptor("incredible-squaring-py", "0.1.0", squaring.SCHEMA)

    @reported
    def on_task_request(self, task: Task) -> list[bytes]:
        return [squaring.answer(task.index, task.request)]

    @reported
    def on_submit_task_to_leader(self, task: Task, responses: list[bytes]) -> list[Signable]:
        squaring.decode_request(task.request)
        try:
            for payload in responses:
                squaring.decode_response(payload)
        except squaring.Rejected as error:
            raise Err(TaskError_Other(f"the operator's own response is {error}")) from None
        if len(responses) > 1:
            raise Err(TaskError_Other('two responses have the key "0": give each its own key'))
        return [Signable(squaring.KEY, payload, squaring.keccak256(payload), b"") for payload in responses]

    @reported
    def on_leader_process_task_response(self, task: Task, response: PeerResponse) -> AggregateKey:
        try:
            digest = squaring.check(task.index, task.request, response.payload, response.extension)
        except squaring.Rejected as error:
            raise Err(Rejection(error.code, error.message)) from None
        return AggregateKey(task.index, squaring.KEY, digest)
