"""Reports the state of a vault on a source chain after each deposit."""

from dataclasses import dataclass

from eigenshift import (
    BlockId,
    ChainError,
    ChainEvents,
    Create,
    EventLog,
    Ignore,
    InvalidTask,
    Plan,
    Service,
    Task,
    Trigger,
    abi,
    chains,
    keccak256,
)

TOTAL_ASSETS = abi.Function("totalAssets", returns=abi.codec(int))


@dataclass
class Deposit:
    chain_id: abi.Uint64
    vault: abi.Address
    block: abi.Uint64
    transaction_hash: abi.Bytes32
    log_index: abi.Uint32


@dataclass
class Report:
    assets: abi.Uint256
    events: abi.Uint64
    time: abi.Uint64
    anchor: abi.Uint64


class Plugin(ChainEvents[Deposit, Report]):
    name = "deposits"
    schema = (
        "(uint64 chainId, address vault, uint64 blockNumber, bytes32 txHash, uint32 logIndex) -> "
        "(uint256 assets, uint64 events, uint64 time, uint64 anchor)"
    )
    request = abi.codec(Deposit)
    response = abi.codec(Report)

    def on_chain_event(self, service: Service, block: BlockId, chain_id: int, event: EventLog) -> Plan[Deposit]:
        if not any(event.data):
            return Ignore("nothing was deposited")
        return Create(Deposit(chain_id, event.address, event.block.number, event.transaction_hash, event.log_index))

    def on_trigger(self, service: Service, block: BlockId, trigger: Trigger) -> Plan[Deposit]:
        return Ignore("only deposits create tasks")

    def on_task_request(self, task: Task[Deposit]) -> list[Report]:
        deposit = task.request
        time = chains.header(deposit.chain_id, deposit.block).timestamp
        anchor = chains.header(deposit.chain_id).block.number
        events = chains.logs(deposit.chain_id, deposit.vault, [], deposit.block, deposit.block)
        try:
            assets = chains.read(deposit.chain_id, deposit.vault, TOTAL_ASSETS)
        except ChainError as error:
            if error.kind == "reverted":
                raise InvalidTask("the contract is not a vault") from None
            raise
        return [Report(assets, len(events), time, anchor)]

    def digest(self, task: Task[Deposit], response: Report) -> bytes:
        return keccak256(self.request.encode(task.request) + self.response.encode(response))
