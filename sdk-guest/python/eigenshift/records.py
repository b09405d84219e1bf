"""The arguments and results of callbacks. An address has 20 bytes, a hash 32. Times are seconds since 1970."""

from dataclasses import dataclass
from typing import Generic, TypeVar

T = TypeVar("T")


@dataclass(frozen=True)
class BlockId:
    number: int
    hash: bytes


@dataclass(frozen=True)
class Header:
    block: BlockId
    timestamp: int


@dataclass(frozen=True)
class Service:
    """The AVS that a call is for. Equal on every operator."""

    avs: str
    chain_id: int
    service_manager: bytes


@dataclass(frozen=True)
class Question(Generic[T]):
    """A task without an index. Chain reads see `reference_block`; use `reference_time` as the current time."""

    request: T
    service: Service
    reference_block: BlockId
    reference_time: int


@dataclass(frozen=True)
class Task(Question[T]):
    index: int


@dataclass(frozen=True)
class Peer:
    """The sender of a response. `extension` is untrusted, and is empty when a node checks a certificate."""

    operator_id: bytes
    extension: bytes = b""


@dataclass(frozen=True)
class Observed(Generic[T]):
    """What one operator saw, with its stake in each quorum. `value` is untrusted."""

    operator_id: bytes
    stakes: list[int]
    value: T


@dataclass(frozen=True)
class Candidate:
    """An operator that may become the leader, with its stake in each quorum."""

    operator_id: bytes
    stakes: list[int]


@dataclass(frozen=True)
class Transaction:
    """The host sends it from the operator's account, if `avs.toml` allows it. `value` is in wei."""

    to: bytes
    data: bytes
    value: int = 0


@dataclass(frozen=True)
class EventFilter:
    """Selects the events of `address` whose first topic is one of `topics0`."""

    address: bytes
    topics0: list[bytes]


@dataclass(frozen=True)
class EventLog:
    address: bytes
    topics: list[bytes]
    data: bytes
    block: BlockId
    transaction_hash: bytes
    log_index: int


@dataclass(frozen=True)
class Timer:
    """`slot` is the time divided by the timer's period."""

    name: str
    slot: int


@dataclass(frozen=True)
class Manual:
    """A request from an operator's administrator."""

    data: bytes


Trigger = EventLog | Timer | Manual


@dataclass(frozen=True)
class Create(Generic[T]):
    """Creates a task. Without `index`, the cluster numbers it."""

    request: T
    index: int | None = None
    keys_expected: int = 1


@dataclass(frozen=True)
class Ignore:
    reason: str


Plan = Create[T] | Transaction | Ignore
"""What the leader does about a trigger. A transaction asks the contract, whose event then creates the task."""


@dataclass(frozen=True)
class Certificate(Generic[T]):
    """Proves that enough stake signed `digest`. Pass `proof` to the contract as it is."""

    key: bytes
    response: T
    digest: bytes
    quorums: bytes
    proof: bytes


@dataclass(frozen=True)
class NotYet:
    """The host calls again after the next certificate, and once more before the task expires."""


@dataclass(frozen=True)
class Fail:
    """The task can no longer be answered."""

    reason: str


Decision = Transaction | NotYet | Fail
