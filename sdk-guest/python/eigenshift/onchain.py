"""Answers the questions of a contract that inherits `AvsBase`: event, digest, submission and `is-answered`.

The generated `bindings.py` specializes `Responder` and `Combiner` as `Contract` and `ObservingContract`.
"""

from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import Any, Generic

from . import abi, chain
from .avs import Fold, ObservationT, Observer, RequestT, ResponseT, TaskSource, TaskSubmission
from .codec import RAW, Codec
from .errors import InvalidTask, Malformed, NotApplicable
from .keccak import keccak256
from .records import (
    BlockId,
    Certificate,
    Create,
    Decision,
    EventFilter,
    EventLog,
    Ignore,
    Manual,
    NotYet,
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

_Question = tuple[abi.Uint32, abi.Uint32, abi.Uint64, abi.Address, abi.Uint32, bytes]
_QUESTION = abi.codec(_Question)
_DIGEST = abi.parameters(abi.Uint256, abi.Address, abi.Bytes32, abi.Bytes32)

ASKED = abi.signature_hash("Asked", abi.Uint32, _Question)
ANSWER = abi.Function("answer", _Question, bytes, bytes, returns=RAW)
IS_ANSWERED = abi.Function("isAnswered", abi.Uint32, returns=abi.codec(bool))
IS_STEP_DUE = abi.Function("isStepDue", returns=abi.codec(bool))
ADVANCE = abi.Function("advance", returns=RAW)


class Schema(Generic[RequestT, ResponseT]):
    """The types of a contract's event `Schema`. If the contract states an `avsSchemaHash`, `text` ends with it."""

    def __init__(self, request: type[RequestT], response: type[ResponseT], text: str) -> None:
        self.request = abi.codec(request)
        self.response = abi.codec(response)
        self.asked: Codec[Asked[RequestT]] = abi.codec(tuple[Origin, request])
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


class Callbacks(TaskSource[Asked[RequestT], ResponseT], TaskSubmission[Asked[RequestT], ResponseT]):
    """The host's callbacks for a plugin's logic."""

    def __init__(self, logic: Logic[RequestT, ResponseT]) -> None:
        self._logic = logic
        self.name = logic.name
        self.version = logic.version
        self.schema = logic.schema.text
        self.request = logic.schema.asked
        self.response = logic.schema.response

    def _question(self, task: Task[Asked[RequestT]]) -> _Question:
        origin, request = task.request
        encoded = self._logic.schema.request.encode(request)
        return origin.index, origin.created_block, origin.deadline, origin.consumer, origin.callback_gas, encoded

    def digest(self, task: Task[Asked[RequestT]], response: ResponseT) -> bytes:
        question = keccak256(_QUESTION.encode(self._question(task)))
        # A stated schema hash replaces the last four bytes of the question's hash.
        if " // " in self.schema:
            question = question[:-4] + bytes.fromhex(self.schema[-8:])
        answer = keccak256(self.response.encode(response))
        return keccak256(_DIGEST.encode((task.service.chain_id, task.request[0].contract, question, answer)))

    def event_filters(self, service: Service) -> list[EventFilter]:
        contracts = self._logic.contracts(service) or [service.service_manager]
        return [EventFilter(contract, [ASKED]) for contract in contracts]

    def on_trigger(self, service: Service, block: BlockId, trigger: Trigger) -> Plan[Asked[RequestT]]:
        if not isinstance(trigger, EventLog):
            return self._logic.ask(service, trigger) or Ignore("only the contract's event Asked creates tasks")
        contracts = self._logic.contracts(service)
        if trigger.address not in (contracts or [service.service_manager]):
            raise InvalidTask(f"the event is from 0x{trigger.address.hex()}, which is not a contract of this plugin")
        try:
            question = _QUESTION.decode(trigger.data)
        except Malformed as error:
            raise InvalidTask(f"the event does not have the fields of Asked: {error}") from None
        origin = Origin(trigger.address, *question[:-1])
        if trigger.topics != [ASKED, origin.index.to_bytes(32, "big")]:
            raise InvalidTask("the event does not have the topics of Asked")
        try:
            # Digest and submission encode the request again, and the contract knows only the original bytes.
            request = self._logic.schema.request.decode_canonical(question[-1])
        except Malformed as error:
            raise InvalidTask(f"the request is {error}; pass abi.encode of the request in Schema to _ask") from None
        return Create((origin, request), None if contracts else origin.index)

    def submit(
        self, task: Task[Asked[RequestT]], certificates: list[Certificate[ResponseT]], final: bool, block: BlockId
    ) -> Decision:
        if not certificates:
            return NotYet()
        first = certificates[0]
        data = ANSWER.calldata(self._question(task), self.response.encode(first.response), first.proof)
        return Transaction(task.request[0].contract, data)

    def is_answered(self, task: Task[Asked[RequestT]], block: BlockId) -> bool:
        origin = task.request[0]
        return chain.read(origin.contract, IS_ANSWERED, origin.index)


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

    def ask(self, service: Service, trigger: Timer | Manual) -> Transaction | None:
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
