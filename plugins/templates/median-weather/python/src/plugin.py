"""Agree on a temperature. Each operator queries a service and may get a different value. All sign the median.

To report an error to the host, a callback raises `Err` with a value of the WIT package. Any other exception ends the call
as a trap.
"""

from collections.abc import Callable
from functools import wraps
from traceback import walk_tb
from typing import ParamSpec, TypeVar

from componentize_py_types import Err
from fetch import FetchError, fetch
from keccak import keccak256
from observations import NoAgreement, decoded, median
from wit_world.exports.observer import Observation, Question
from wit_world.exports.task_lifecycle import AggregateKey, Descriptor, PeerResponse, Rejection, Signable
from wit_world.imports import log
from wit_world.imports.eigenshift_avs_types import Task, TaskError_InvalidTask, TaskError_NotApplicable, TaskError_Other

SCHEMA = "(uint32 station) -> (uint32 taskIndex, int16 tenths)"

KEY = b"0"
"""The response key. A task has one response, so there is one key."""

P = ParamSpec("P")
R = TypeVar("R")


def reported(callback: Callable[P, R]) -> Callable[P, R]:
    """Logs unexpected exceptions of a callback. Otherwise the operator would only see that the call failed."""

    @wraps(callback)
    def wrapper(*arguments: P.args, **keywords: P.kwargs) -> R:
        try:
            return callback(*arguments, **keywords)
        except Err:
            raise
        except Exception as error:
            # The log has no source lines: `traceback` would read them from files, and opening a file ends the call.
            where = " > ".join(f"{frame.f_code.co_qualname}:{line}" for frame, line in walk_tb(error.__traceback__))
            log.emit(log.Level.ERROR, f"{type(error).__name__}: {error} at {where}")
            raise

    return wrapper


def tenths(data: bytes) -> int:
    """Reads tenths of a degree Celsius. They are encoded as text, so that each operator's observation is human-readable."""
    value = int(data)
    if not -(2**15) <= value < 2**15 or b"%d" % value != data:
        raise ValueError("not an int16 in its canonical encoding")
    return value


def encode(*values: int) -> bytes:
    """Encodes integers like `abi.encode` in Solidity."""
    return b"".join(value.to_bytes(32, "big", signed=value < 0) for value in values)


def is_request(request: bytes) -> bool:
    return len(request) >= 32 and not any(request[:28])


class Observer:
    @reported
    def observe(self, question: Question) -> bytes:
        station = int.from_bytes(question.request[:32], "big")
        if not is_request(question.request):
            raise Err(TaskError_InvalidTask("the request is not a uint32"))
        try:
            status, body = fetch(f"https://api.example.org/stations/{station}")
            if status != 200:
                raise ValueError(f"status {status}")
            # An honest operator must never report a value that `combine` skips.
            return b"%d" % tenths(body.strip())
        except (FetchError, ValueError) as error:
            raise Err(TaskError_Other(f"the service sent no temperature: {error!r}")) from None

    @reported
    def combine(self, task: Task, observations: list[Observation]) -> list[bytes]:
        try:
            return [encode(task.index, median(decoded(observations, tenths), lambda value: value))]
        except NoAgreement as error:
            raise Err(TaskError_Other(repr(error))) from None


class TaskLifecycle:
    def describe(self) -> Descriptor:
        return Descriptor("median-weather", "0.1.0", SCHEMA)

    def on_task_request(self, task: Task) -> list[bytes]:
        raise Err(TaskError_NotApplicable("this plugin observes"))

    @reported
    def on_submit_task_to_leader(self, task: Task, responses: list[bytes]) -> list[Signable]:
        return [Signable(KEY, payload, keccak256(payload), b"") for payload in responses]

    @reported
    def on_leader_process_task_response(self, task: Task, response: PeerResponse) -> AggregateKey:
        if not is_request(task.request):
            raise Err(Rejection("invalid-task", "the request is not a uint32"))
        value = int.from_bytes(response.payload[62:64], "big", signed=True)
        if response.extension or response.payload != encode(task.index, value):
            raise Err(Rejection("malformed", f"expected a response to task {task.index}: {SCHEMA}"))
        return AggregateKey(task.index, KEY, keccak256(response.payload))
