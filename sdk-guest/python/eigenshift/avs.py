"""The callbacks. A component exports one interface for each of these classes that its class `Plugin` inherits."""

from abc import ABC, abstractmethod
from typing import Generic, TypeVar

from .codec import Codec
from .errors import NotApplicable
from .keccak import keccak256
from .records import (
    BlockId,
    Candidate,
    Certificate,
    Decision,
    EventFilter,
    EventLog,
    Observed,
    Peer,
    Plan,
    Question,
    Service,
    Task,
    Trigger,
)
from .state_map import KeyT, StateMap, ValueT

RequestT = TypeVar("RequestT")
ResponseT = TypeVar("ResponseT")
ObservationT = TypeVar("ObservationT")


class Avs(ABC, Generic[RequestT, ResponseT]):
    """The logic of an AVS. All methods except `on_task_request` must be deterministic: every node calls them."""

    name: str
    version: str = "0.1.0"
    schema: str
    """Describes the encoding to people: `(uint256 number) -> (uint256 square)`, or a JSON schema."""
    request: Codec[RequestT]
    response: Codec[ResponseT]

    def on_task_request(self, task: Task[RequestT]) -> list[ResponseT]:
        """Does the AVS's work. Every operator calls it for every task, and every granted import works."""
        raise NotApplicable("write `on_task_request`, or inherit from `Observer`")

    def key(self, task: Task[RequestT], response: ResponseT) -> bytes:
        """Returns the subject of a response: 1 to 64 bytes. Each response to a task needs its own key."""
        return b"0"

    @abstractmethod
    def digest(self, task: Task[RequestT], response: ResponseT) -> bytes:
        """Returns what operators sign. Return `self.task_digest(task, response)`, unless a contract computes another.

        That digest must cover chain id, contract, task index and request, or the signature can be replayed.
        """

    def task_digest(self, task: Task[RequestT], response: ResponseT) -> bytes:
        """Returns the digest that binds a response to its whole task. `task verify` checks it without the plugin.

        In Solidity, it is `keccak256(abi.encode(block.chainid, serviceManager, index, keccak256(request), blockHash,
        keccak256(response)))`, with the encoded request and response, and the hash of the reference block.
        """
        words = [
            task.service.chain_id.to_bytes(32, "big"),
            task.service.service_manager.rjust(32, b"\0"),
            task.index.to_bytes(32, "big"),
            keccak256(self.request.encode(task.request)),
            task.reference_block.hash,
            keccak256(self.response.encode(response)),
        ]
        return keccak256(b"".join(words))

    def extension(self, task: Task[RequestT], response: ResponseT) -> bytes:
        """Returns unsigned data for the aggregator. Unless you override this, peers may not send any."""
        return b""

    def check(self, task: Task[RequestT], peer: Peer, response: ResponseT) -> None:
        """Raises `Rejection` for an invalid response, which may come from a malicious operator."""


class Observer(Avs[RequestT, ResponseT], Generic[RequestT, ResponseT, ObservationT]):
    """For operators that see different values. Replaces `on_task_request`; `avs.toml` needs `[observe]`."""

    observation: Codec[ObservationT]

    @abstractmethod
    def observe(self, question: Question[RequestT]) -> ObservationT:
        """Returns this operator's value. Every granted import works."""

    @abstractmethod
    def combine(self, task: Task[RequestT], seen: list[Observed[ObservationT]]) -> list[ResponseT]:
        """Must be deterministic. `seen` has the canonically encoded values, sorted by operator id."""


class TaskSource(Avs[RequestT, ResponseT]):
    """Creates tasks from timers, contract events and manual requests."""

    def event_filters(self, service: Service) -> list[EventFilter]:
        """Returns the contract events that create tasks. It cannot read the chain."""
        return []

    @abstractmethod
    def on_trigger(self, service: Service, block: BlockId, trigger: Trigger) -> Plan[RequestT]:
        """Must give the same plan on every node. Chain reads return the state at `block`."""


class ChainEvents(TaskSource[RequestT, ResponseT]):
    """Creates tasks from the events of source chains."""

    @abstractmethod
    def on_chain_event(self, service: Service, block: BlockId, chain_id: int, event: EventLog) -> Plan[RequestT]:
        """Returns `Ignore`, or `Create` without an index. `block` is the reference block on the AVS's chain."""


class TaskSubmission(Avs[RequestT, ResponseT]):
    """Writes a task's result to the chain. Chain reads return the state at `block`."""

    @abstractmethod
    def submit(
        self, task: Task[RequestT], certificates: list[Certificate[ResponseT]], final: bool, block: BlockId
    ) -> Decision:
        """Encodes the transaction, if the certificates are enough. If `final` is true, do not wait for more."""

    @abstractmethod
    def is_answered(self, task: Task[RequestT], block: BlockId) -> bool:
        """Whether the contract already has a result for the task."""


class Fold(ABC, Generic[KeyT, ValueT]):
    """Folds contract events into the map that all operators share. Plugins inherit it from `onchain.SharedState`."""

    key: Codec[KeyT]
    """Use `abi.codec` for keys and values: contracts and the other SDKs expect `abi.encode`."""
    value: Codec[ValueT]

    @abstractmethod
    def step(self, events: list[EventLog], state: StateMap[KeyT, ValueT]) -> None:
        """Applies the next events, in chain order. After an exception, the host discards the changes.

        Must be deterministic, and must not depend on how the events are split between calls.
        """


class Rotation(ABC):
    """Chooses the next leader, if the cluster's `rotation-order` is `plugin`."""

    @abstractmethod
    def next_leader(self, candidates: list[Candidate], last: bytes | None, seed: bytes) -> int:
        """Returns an index into `candidates`; one out of range counts as 0. Must be deterministic; no import works."""


class OperatorDirectory(ABC):
    """Tells which accounts are operators, in place of the AVS's registry contract."""

    @abstractmethod
    def is_registered_operator(self, service: Service, block: BlockId, operator: bytes) -> bool:
        """Whether the address `operator` is registered at `block`."""

    def fetch_operator_url(self, service: Service, block: BlockId, operator: bytes) -> str | None:
        """Returns the URL that `operator` published, or `None` if the AVS has no list of URLs."""
        return None
