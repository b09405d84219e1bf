"""Connects `tasks.py` to the host, and converts between the host's types and its own.

To report an error to the host, a callback raises `Err` with a value of the WIT package. Any other exception ends the call
as a trap.
"""

from collections.abc import Callable
from functools import wraps
from traceback import walk_tb
from typing import ParamSpec, TypeVar

import tasks
from abi import AbiError, calldata, decode, encode
from componentize_py_types import Err
from contract import timer_question
from errors import InvalidTask, InvalidTrigger, Rejected
from wit_world.exports import task_source as source
from wit_world.exports import task_submission as submission
from wit_world.exports.task_lifecycle import AggregateKey, PeerResponse, Rejection, Signable
from wit_world.imports import chain, log
from wit_world.imports.eigenshift_avs_types import BlockId, Service, Task, TaskError_InvalidTask, TaskError_Other, Transaction

P = ParamSpec("P")
R = TypeVar("R")

CHAIN_RETRY_MS = 1000
"""After a transient chain error, the host retries the callback after this delay."""


def reported(callback: Callable[P, R]) -> Callable[P, R]:
    """Converts `InvalidTask` and `InvalidTrigger`, and logs unexpected exceptions: the operator would only see a trap."""

    @wraps(callback)
    def wrapper(*arguments: P.args, **keywords: P.kwargs) -> R:
        try:
            return callback(*arguments, **keywords)
        except InvalidTask as error:
            raise Err(TaskError_InvalidTask(str(error))) from None
        except InvalidTrigger as error:
            raise Err(source.SourceError_InvalidTrigger(str(error))) from None
        except Err:
            raise
        except Exception as error:
            # The log has no source lines: `traceback` would read them from files, and opening a file ends the call.
            where = " > ".join(f"{frame.f_code.co_qualname}:{line}" for frame, line in walk_tb(error.__traceback__))
            log.emit(log.Level.ERROR, f"{type(error).__name__}: {error} at {where}")
            raise

    return wrapper


def _digest(task: Task, payload: bytes, extension: bytes = b"") -> bytes:
    request = tasks.decode_request(task.request)
    response = tasks.decode_response(task.index, payload, extension)
    return tasks.digest(task.service.chain_id, task.service.service_manager, request, response)


def _transaction(service: Service, data: bytes) -> Transaction:
    return Transaction(service.service_manager, data, encode(0))


class Signing:
    """The callbacks of `task-lifecycle` that do not depend on the AVS's work."""

    @reported
    def on_submit_task_to_leader(self, task: Task, responses: list[bytes]) -> list[Signable]:
        if len(responses) > 1:
            raise Err(TaskError_Other('two responses have the key "0": give each its own key'))
        try:
            return [Signable(tasks.KEY, payload, _digest(task, payload), b"") for payload in responses]
        except Rejected as error:
            raise Err(TaskError_Other(f"the operator's own response is invalid: {error}")) from None

    @reported
    def on_leader_process_task_response(self, task: Task, response: PeerResponse) -> AggregateKey:
        try:
            return AggregateKey(task.index, tasks.KEY, _digest(task, response.payload, response.extension))
        except InvalidTask as error:
            raise Err(Rejection("invalid-task", str(error))) from None
        except Rejected as error:
            raise Err(Rejection(error.code, str(error))) from None


class TaskSource:
    @reported
    def event_filters(self, service: Service) -> list[source.EventFilter]:
        return [source.EventFilter(service.service_manager, [tasks.ASKED])]

    @reported
    def on_trigger(self, service: Service, block: BlockId, trigger: source.Trigger) -> source.Plan:
        if isinstance(trigger, source.Trigger_Event):
            index, request = tasks.task_from_event(trigger.value.topics, trigger.value.data)
            return source.Plan_Create(source.NewTask(index, request, keys_expected=1))
        if isinstance(trigger, source.Trigger_Timer):
            question = timer_question(trigger.value[1])
        else:
            question = tasks.parse_question(trigger.value)
        return source.Plan_Transact(_transaction(service, calldata(tasks.ASK, [question])))


class TaskSubmission:
    @reported
    def submit(self, task: Task, certificates: list[submission.Certificate], final: bool, block: BlockId) -> submission.Decision:
        if not certificates:
            return submission.Decision_NotYet()
        try:
            data = tasks.answer_calldata(task.index, task.request, certificates[0].payload, certificates[0].proof)
        except (InvalidTask, Rejected) as error:
            raise Err(submission.SubmissionError_Other(str(error))) from None
        return submission.Decision_Submit(_transaction(task.service, data))

    @reported
    def is_answered(self, task: Task, block: BlockId) -> bool:
        try:
            returned = chain.call(task.service.service_manager, calldata("isAnswered(uint32)", [task.index]), None)
            return decode(returned, ["uint1"]) == [1]
        except AbiError as error:
            raise Err(submission.SubmissionError_Other(f"the contract's result is {error}")) from None
        except Err as error:
            if isinstance(error.value, chain.ChainError_Unavailable | chain.ChainError_UnknownBlock):
                raise Err(submission.SubmissionError_RetryAfterMs(CHAIN_RETRY_MS)) from None
            raise Err(submission.SubmissionError_Other(f"the chain read failed: {error.value}")) from None
