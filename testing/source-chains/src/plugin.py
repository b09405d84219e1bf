"""Reports the state of a vault on a source chain after each deposit."""

from componentize_py_types import Err
from keccak import keccak256
from wit_world.exports import task_source as source
from wit_world.exports.task_lifecycle import AggregateKey, Descriptor, PeerResponse, Signable
from wit_world.imports import chain, reader
from wit_world.imports.types import BlockId, EventLog, Service, Task, TaskError_InvalidTask, TaskError_Other, TaskError_RetryAfterMs

SCHEMA = (
    "(uint64 chainId, address vault, uint64 blockNumber, bytes32 txHash, uint32 logIndex) -> "
    "(uint256 assets, uint64 events, uint64 time, uint64 anchor)"
)
KEY = b"0"
TOTAL_ASSETS = keccak256(b"totalAssets()")[:4]


def unsigned(data: bytes) -> int:
    return int.from_bytes(data, "big")


def encode(*values: int) -> bytes:
    return b"".join(value.to_bytes(32, "big") for value in values)


class Events:
    def on_chain_event(self, service: Service, block: BlockId, chain_id: int, event: EventLog) -> source.Plan:
        if unsigned(event.data) == 0:
            return source.Plan_Ignore("nothing was deposited")
        request = encode(chain_id, unsigned(event.address), event.block.number, unsigned(event.transaction_hash), event.log_index)
        return source.Plan_Create(source.NewTask(None, request, keys_expected=1))


class TaskSource:
    def event_filters(self, service: Service) -> list[source.EventFilter]:
        return []

    def on_trigger(self, service: Service, block: BlockId, trigger: source.Trigger) -> source.Plan:
        return source.Plan_Ignore("only deposits create tasks")


def report(chain_id: int, vault: bytes, block: int) -> bytes:
    try:
        time = reader.header(chain_id, block).timestamp
        anchor = reader.header(chain_id, None).block.number
        found = reader.logs(chain_id, vault, [], block, block)
        assets = reader.call(chain_id, vault, TOTAL_ASSETS, None)
        return encode(unsigned(assets), len(found), time, anchor)
    except Err as error:
        if isinstance(error.value, chain.ChainError_Unavailable | chain.ChainError_UnknownBlock):
            raise Err(TaskError_RetryAfterMs(1000)) from None
        if isinstance(error.value, chain.ChainError_Reverted):
            raise Err(TaskError_InvalidTask("the contract is not a vault")) from None
        raise Err(TaskError_Other(f"the chain read failed: {error.value}")) from None


class TaskLifecycle:
    def describe(self) -> Descriptor:
        return Descriptor("deposits", "0.1.0", SCHEMA)

    def on_task_request(self, task: Task) -> list[bytes]:
        return [report(unsigned(task.request[:32]), task.request[44:64], unsigned(task.request[64:96]))]

    def on_submit_task_to_leader(self, task: Task, responses: list[bytes]) -> list[Signable]:
        return [Signable(KEY, payload, keccak256(task.request + payload), b"") for payload in responses]

    def on_leader_process_task_response(self, task: Task, response: PeerResponse) -> AggregateKey:
        return AggregateKey(task.index, KEY, keccak256(task.request + response.payload))
