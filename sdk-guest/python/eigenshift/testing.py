"""Tests a plugin natively, without WebAssembly. Import it only in tests: it loads host interfaces.

with testing.Host(secrets={"api-key": b"test"}, http={URL: http.Response(200, b"7")}) as host:
    response = Plugin().respond(request, testing.CONTEXT)
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import TypeVar

from . import _checks, _host
from .avs import Avs, Fold, RequestT, ResponseT
from .errors import ChainError, HostError
from .http import Request, Response
from .onchain import Context, Origin
from .records import BlockId, EventLog, Header, Observed, Peer, Service, Task
from .state_map import KeyT, StateMap, ValueT, store_error

T = TypeVar("T")

SERVICE = Service("test", 31337, (1).to_bytes(20, "big"))
BLOCK = BlockId(100, bytes(32))
TIME = 1_700_000_000
CONTEXT = Context(Origin(SERVICE.service_manager, 0, BLOCK.number, TIME + 86400, bytes(20), 0), SERVICE, BLOCK, TIME)

MAX_KEY_BYTES = 256
MAX_VALUE_BYTES = 16_384
MAX_KEYS = 250_000

Calls = dict[tuple[bytes, bytes, int | None], bytes | ChainError]


def task(request: T, index: int = 0) -> Task[T]:
    return Task(request, SERVICE, BLOCK, TIME, index)


def observed(values: Iterable[T]) -> list[Observed[T]]:
    """Returns the observations of operators with equal stakes."""
    return [Observed(operator.to_bytes(32, "big"), [1], value) for operator, value in enumerate(values, 1)]


def sign(avs: Avs[RequestT, ResponseT], task: Task[RequestT], responses: list[ResponseT]) -> list[_checks.Signable]:
    """Encodes and checks responses as an operator does, and returns what it would sign."""
    signables = _checks.signables(avs, task, list(map(avs.response.encode, responses)))
    for signable in signables:
        process(avs, task, signable.payload, signable.extension)
    return signables


def process(avs: Avs[RequestT, ResponseT], task: Task[RequestT], payload: bytes, extension: bytes = b"") -> ResponseT:
    """Checks a peer's response as the aggregator does. Raises `Rejection`."""
    return _checks.peer_response(avs, task, Peer(bytes(32), extension), payload)


def event_log(topics: list[bytes], data: bytes = b"") -> EventLog:
    """Returns an event of the service manager. An indexed field's topic is its encoding."""
    return EventLog(SERVICE.service_manager, topics, data, BLOCK, bytes(32), 0)


def memory_state(plugin: Fold[KeyT, ValueT], max_keys: int = MAX_KEYS) -> StateMap[KeyT, ValueT]:
    """Returns an empty map for `plugin.step`. Unlike the host, it keeps the changes of a failed step."""
    return StateMap(plugin.key, plugin.value, MemoryStore(max_keys))


@dataclass
class MemoryStore:
    """The host's side of the shared state. It is full at `max_keys`, whatever the size of the entries."""

    max_keys: int = MAX_KEYS
    entries: dict[bytes, bytes] = field(default_factory=dict[bytes, bytes])

    def get(self, key: bytes) -> bytes | None:
        if not 0 < len(key) <= MAX_KEY_BYTES:
            raise store_error("INVALID")
        return self.entries.get(key)

    def set(self, key: bytes, value: bytes | None) -> None:
        is_new = self.get(key) is None
        if value is None:
            self.entries.pop(key, None)
        elif len(value) > MAX_VALUE_BYTES:
            raise store_error("INVALID")
        elif is_new and len(self.entries) >= self.max_keys:
            raise store_error("FULL")
        else:
            self.entries[key] = value

    def scan(self, start: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        return sorted(entry for entry in self.entries.items() if entry[0] >= start)[:limit]


@dataclass
class FakeChain:
    """`calls` has results by contract, calldata and `at`. The last of `headers` is that of the callback's block."""

    calls: Calls = field(default_factory=Calls)
    events: list[EventLog] = field(default_factory=list[EventLog])
    headers: list[Header] = field(default_factory=lambda: [Header(BLOCK, TIME)])

    def call(self, to: bytes, data: bytes, at: int | None) -> bytes:
        result = self.calls.get((to, data, at), ChainError("other", f"the test has no result for 0x{data.hex()}"))
        if isinstance(result, ChainError):
            raise result
        return result

    def logs(self, address: bytes, topics0: list[bytes], start: int, end: int) -> list[EventLog]:
        found = [event for event in self.events if event.address == address and start <= event.block.number <= end]
        return [event for event in found if not topics0 or (event.topics and event.topics[0] in topics0)]

    def header(self, at: int | None) -> Header:
        for header in reversed(self.headers):
            if at in (None, header.block.number):
                return header
        raise ChainError("unknown-block")


@dataclass
class Host:
    """Serves the host calls in a `with` block. `http` has replies by URL; `requests` and `log` record the calls."""

    config: dict[str, str] = field(default_factory=dict[str, str])
    secrets: dict[str, bytes] = field(default_factory=dict[str, bytes])
    state: dict[str, bytes] = field(default_factory=dict[str, bytes])
    http: dict[str, Response] = field(default_factory=dict[str, Response])
    chain: FakeChain = field(default_factory=FakeChain)
    chains: dict[int, FakeChain] = field(default_factory=dict[int, FakeChain])
    requests: list[Request] = field(default_factory=list[Request])
    log: list[tuple[str, str]] = field(default_factory=list[tuple[str, str]])

    def __enter__(self) -> "Host":
        _host.fakes.append(self)
        return self

    def __exit__(self, *_: object) -> None:
        _host.fakes.pop()

    def send(self, request: Request) -> Response:
        self.requests.append(request)
        if request.url not in self.http:
            raise HostError(f"the test has no reply for {request.url}")
        return self.http[request.url]

    def source_chain(self, chain_id: int) -> FakeChain:
        if chain_id not in self.chains:
            raise ChainError("access-denied", f"the test has no chain {chain_id}")
        return self.chains[chain_id]
