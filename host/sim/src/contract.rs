//! The price oracle's contract, which accepts one answer to each task. [`is_answered`] and [`logs`] fit the other test contracts too.

use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_chain::{Chain, Error, LogFilter, deploy::Setup};
use eigenshift_types::{Address, B256, Bytes, EventLog, TaskIndex, U256};

sol! {
    #[derive(Debug)]
    struct Task { uint32 index; bytes32 feed; uint32 createdBlock; bytes quorumNumbers; uint8 thresholdPercentage; }
    #[derive(Debug)]
    struct Response { uint32 taskIndex; bytes32 source; int256 price; uint80 roundId; uint64 updatedAt; }
    struct Answer { Response response; bytes proof; }

    event TaskCreated(uint32 indexed index, Task task);
    event TaskAnswered(uint32 indexed index, bytes32 indexed feed, int256 price, uint32 sources);

    function addFeed(bytes32 feed, uint32 minSources, uint64 maxAge, bytes32[] names, address[] aggregators);
    function createTask(bytes32 feed) returns (uint32);
    function respondToTask(Task task, Answer[] submitted);
    function isAnswered(uint32 index) view returns (bool);
}

// `Batches.sol`, which both of the simulator's contracts inherit.
sol! {
    event BatchCallFailed(uint256 position);

    function submitBatch(uint32 referenceBlock, bytes quorumNumbers, bytes32[] digests, bytes proof, bytes[] calls);
}

const CODE: &str = include_str!("../../../examples/price-oracle/contracts/out/PriceOracle.json");

pub const FEED: B256 = B256::repeat_byte(0xfe);
pub const SOURCE: B256 = B256::repeat_byte(0x50);

/// Percentage of the stake that must sign. Two of three operators are enough.
pub const THRESHOLD: u8 = 60;
/// For how many blocks a task can be answered.
const RESPONSE_WINDOW_BLOCKS: u32 = 10_000;

/// Deploys the contract with one feed.
pub async fn deploy(owner: &Setup<'_>, registry: Address) -> Result<Address, Error> {
    let arguments =
        (registry, Bytes::from_static(&[0]), U256::from(THRESHOLD), RESPONSE_WINDOW_BLOCKS).abi_encode_params();
    let contract = owner.deploy(CODE, &arguments).await?;
    let feed = addFeedCall {
        feed: FEED,
        minSources: 1,
        maxAge: 1_000_000,
        names: vec![SOURCE],
        aggregators: vec![Address::repeat_byte(1)],
    };
    owner.send(contract, feed.abi_encode()).await?;
    Ok(contract)
}

pub fn is_failed_call(event: &EventLog) -> bool {
    event.topics.first() == Some(&BatchCallFailed::SIGNATURE_HASH)
}

pub fn create_task() -> Bytes {
    createTaskCall { feed: FEED }.abi_encode().into()
}

/// Decodes the task of a `TaskCreated` event. Returns `None` for other events.
pub fn created(log: &EventLog) -> Option<Task> {
    (log.topics.first() == Some(&TaskCreated::SIGNATURE_HASH)).then_some(())?;
    <(Task,)>::abi_decode_params(&log.data).ok().map(|(task,)| task)
}

pub async fn is_answered(chain: &dyn Chain, contract: Address, index: TaskIndex, at: B256) -> Result<bool, Error> {
    let answer = chain.call(contract, isAnsweredCall { index }.abi_encode().into(), at).await?;
    isAnsweredCall::abi_decode_returns(&answer).map_err(|error| Error::Malformed(error.to_string()))
}

/// A contract's events up to the block `to`, of any kind if `topics0` is empty.
pub async fn logs(chain: &dyn Chain, address: Address, topics0: Vec<B256>, to: u64) -> Result<Vec<EventLog>, Error> {
    chain.logs(&LogFilter { address, topics0, from: 0, to }).await
}

async fn events(chain: &dyn Chain, contract: Address, signature: B256) -> Result<Vec<EventLog>, Error> {
    let to = chain.head().await?.block.number;
    logs(chain, contract, vec![signature], to).await
}

/// The indices of all tasks on chain.
pub async fn tasks(chain: &dyn Chain, contract: Address) -> Result<Vec<TaskIndex>, Error> {
    let logs = events(chain, contract, TaskCreated::SIGNATURE_HASH).await?;
    Ok(logs.iter().filter_map(created).map(|task| task.index).collect())
}

/// The transactions whose answers the contract has accepted.
pub async fn answering(chain: &dyn Chain, contract: Address) -> Result<Vec<B256>, Error> {
    Ok(events(chain, contract, TaskAnswered::SIGNATURE_HASH).await?.into_iter().map(|log| log.tx).collect())
}

/// The task index and the price of each accepted answer, in chain order.
pub async fn answers(chain: &dyn Chain, contract: Address) -> Result<Vec<(TaskIndex, u64)>, Error> {
    let logs = events(chain, contract, TaskAnswered::SIGNATURE_HASH).await?;
    let answer = |log: &EventLog| {
        let index = u32::from_be_bytes(*log.topics.get(1)?.last_chunk::<4>()?);
        let price = u64::from_be_bytes(*log.data.get(..32)?.last_chunk::<8>()?);
        Some((index, price))
    };
    Ok(logs.iter().filter_map(answer).collect())
}
