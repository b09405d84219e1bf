"""Answers the questions of a contract that inherits `AvsBase`.

The node turns the questions into tasks, computes the digest, and submits the answer. It does so only for a component
that `eigenshift plugin build` has built.

The generated `bindings.py` specializes `Responder` and `Combiner` as `Contract` and `ObservingContract`.
"""

from abc import ABC, abstractmethod
from dataclasses import dataclass
from importlib import import_module
from typing import Any, Generic

from . import abi
from .avs import Fold, ObservationT, Observer, RequestT, ResponseT, TaskSource
from .codec import RAW, Codec
from .errors import Failure, Malformed, NotApplicable
from .records import (
    BlockId,
    EventFilter,
    EventLog,
    Ignore,
    Manual,
    Observed,
    Plan,
    Question,
    Service,
    Task,
    Timer,
    Transaction,
    Trigger,
)
from .state_map import KeyT, ValueT


@dataclass(frozen=True)
class Origin:
    """The contract that asked, and its `Question` without the request."""

    contract: abi.Address
    index: abi.Uint32
    created_block: abi.Uint32
    deadline: abi.Uint64
    consumer: abi.Address
    callback_gas: abi.Uint32


@dataclass(frozen=True)
class Context:
    """Equal on every operator. Chain reads see `reference_block`; use `reference_time` as the current time."""

    question: Origin
    service: Service
    reference_block: BlockId
    reference_time: int


Asked = tuple[Origin, RequestT]
"""A task's request. `Origin` is static, so this has the encoding of the flat tuple in the schema."""

IS_STEP_DUE = abi.Function("isStepDue", returns=abi.codec(bool))
ADVANCE = abi.Function("advance", returns=RAW)

# The error of the callbacks that the host replaces in a component that `eigenshift plugin build` has marked.
_UNMARKED = "the node answers an AvsBase only for a plugin that `eigenshift plugin build` has built"


def _canonical(codec: Codec[RequestT]) -> Codec[RequestT]:
    """The host copies the contract's bytes without knowing their types, and operators sign those bytes.

    So the plugin must not answer a lossy reading of them.
    """

    def decode(data: bytes) -> RequestT:
        try:
            return codec.decode_canonical(data)
        except Malformed as error:
            raise Malformed(
                f"{error}; the contract must pass abi.encode of the request in its event Schema, "
                "and strings must be valid UTF-8"
            ) from None

    return Codec(codec.encode, decode)


class Schema(Generic[RequestT, ResponseT]):
    """The types of a contract's event `Schema`. If the contract states an `avsSchemaHash`, `text` ends with it."""

    def __init__(self, request: type[RequestT], response: type[ResponseT], text: str) -> None:
        self.request = abi.codec(request)
        self.response = abi.codec(response)
        self.asked: Codec[Asked[RequestT]] = _canonical(abi.codec(tuple[Origin, request]))
        self.text = text


class Logic(ABC, Generic[RequestT, ResponseT]):
    """The optional hooks of `Responder` and `Combiner`. Both must give the same result on every node."""

    name: str
    version: str = "0.1.0"
    schema: Schema[RequestT, ResponseT]

    def contracts(self, service: Service) -> list[bytes]:
        """Lists the contracts that ask, in place of the service manager. The cluster then numbers the tasks."""
        return []

    def ask(self, service: Service, trigger: Timer | Manual) -> Transaction | None:
        """Returns a transaction that asks a question, or `None` to ignore the trigger."""
        return None


class Callbacks(TaskSource[Asked[RequestT], ResponseT]):
    """The host's callbacks for a plugin's logic."""

    def __init__(self, logic: Logic[RequestT, ResponseT]) -> None:
        self._logic = logic
        self.name = logic.name
        self.version = logic.version
        self.schema = logic.schema.text
        self.request = logic.schema.asked
        self.response = logic.schema.response

    def digest(self, task: Task[Asked[RequestT]], response: ResponseT) -> bytes:
        raise Failure(_UNMARKED)

    def event_filters(self, service: Service) -> list[EventFilter]:
        # The host supplies the topic, and the service manager in place of an empty list.
        return [EventFilter(contract, []) for contract in self._logic.contracts(service)]

    def on_trigger(self, service: Service, block: BlockId, trigger: Trigger) -> Plan[Asked[RequestT]]:
        if isinstance(trigger, EventLog):
            raise Failure(_UNMARKED)
        return self._logic.ask(service, trigger) or Ignore("only the contract's event Asked creates tasks")


class Responder(Logic[RequestT, ResponseT]):
    """For operators that all compute the same response."""

    @abstractmethod
    def respond(self, request: RequestT, context: Context) -> ResponseT:
        """Does the AVS's work. Every operator calls it for every question, and every granted import works."""

    def callbacks(self) -> Callbacks[RequestT, ResponseT]:
        return _Responding(self)


class Combiner(Logic[RequestT, ResponseT], Generic[RequestT, ResponseT, ObservationT]):
    """For operators that see different values. `avs.toml` needs `[observe]`."""

    observation: Codec[ObservationT]

    @abstractmethod
    def observe(self, request: RequestT, context: Context) -> ObservationT:
        """Returns this operator's value. Every granted import works."""

    @abstractmethod
    def combine(self, request: RequestT, seen: list[Observed[ObservationT]], context: Context) -> ResponseT:
        """Must be deterministic. A malicious operator can report any value, so use `median` or `majority`."""

    def callbacks(self) -> Callbacks[RequestT, ResponseT]:
        return _Combining(self)


class SharedState(Responder[Any, Any], Fold[KeyT, ValueT]):
    """For a contract that also inherits `SharedState`. `avs.toml` needs `[state]`.

    Set `schema` to the bindings' `Contract.schema`, set `key` and `value`, and write `step`.
    With `timestamps = true` under `[state]`, `chain.header(event.block.number)` has an event's timestamp.
    """

    def callbacks(self) -> Callbacks[Any, Any]:
        # A call cannot load a module. At the top of this file, it would make every plugin import the interface `chain`.
        import_module("eigenshift.chain")
        return super().callbacks()

    def ask(self, service: Service, trigger: Timer | Manual) -> Transaction | None:
        from . import chain

        is_due = chain.read(service.service_manager, IS_STEP_DUE)
        return Transaction(service.service_manager, ADVANCE.calldata()) if is_due else None

    def respond(self, request: object, context: Context) -> object:
        raise NotApplicable("the host responds for a plugin with shared state: add the table [state] to avs.toml")


def _context(question: Question[Asked[RequestT]]) -> Context:
    return Context(question.request[0], question.service, question.reference_block, question.reference_time)


class _Responding(Callbacks[RequestT, ResponseT]):
    def __init__(self, logic: Responder[RequestT, ResponseT]) -> None:
        super().__init__(logic)
        self._responder = logic

    def on_task_request(self, task: Task[Asked[RequestT]]) -> list[ResponseT]:
        return [self._responder.respond(task.request[1], _context(task))]


class _Combining(Callbacks[RequestT, ResponseT], Observer[Asked[RequestT], ResponseT, ObservationT]):
    def __init__(self, logic: Combiner[RequestT, ResponseT, ObservationT]) -> None:
        super().__init__(logic)
        self._combiner = logic
        self.observation = logic.observation

    def observe(self, question: Question[Asked[RequestT]]) -> ObservationT:
        return self._combiner.observe(question.request[1], _context(question))

    def combine(self, task: Task[Asked[RequestT]], seen: list[Observed[ObservationT]]) -> list[ResponseT]:
        return [self._combiner.combine(task.request[1], seen, _context(task))]
