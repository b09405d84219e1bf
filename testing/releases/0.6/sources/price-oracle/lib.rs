//! Answer the tasks of the `PriceOracle` contract: each operator reads a feed's price sources and signs one response
//! for each of them.
//!
//! # Layout
//! - `contracts`: the parts of the contracts that the plugin uses.
//! - `live`: each operator reads its own sources. Only the component `price-oracle-live` exports this.
//! - `source`: creates tasks.
//! - `submission`: sends the certified prices to the contract.
//! - here: the callbacks that handle a task.
//!
//! # Guarantees
//! - Operators read the prices at the block that created the task, so all honest operators sign the same prices.
//! - Operators sign the digest that the contract computes in `responseDigest`.
//! - When one source fails, the others still count. Operators sign the price 0 for it, because the contract lets no
//!   submitter leave a source out.
//!
//! # Not here
//! The median: the contract computes it from the sources that have a price.

pub mod contracts;
pub mod live;
mod source;
mod submission;

use contracts::{AggregatorV3Interface, PriceOracle, Response, Source, Task};
use eigenshift_guest::alloy_primitives::I256;
use eigenshift_guest::alloy_primitives::aliases::U80;
use eigenshift_guest::alloy_sol_types::SolValue;
use eigenshift_guest::{
    Address, Avs, B256, Chain, ChainError, Peer, Rejection, ResponseKey, TaskError, U256, abi_payload, keccak256, warn,
};

abi_payload!(Task, Response);

pub struct PriceOraclePlugin;

impl Avs for PriceOraclePlugin {
    type Request = Task;
    type Response = Response;
    type Extension = ();
    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str = "(uint32 index, bytes32 feed, uint32 createdBlock, bytes quorumNumbers, uint8 \
        thresholdPercentage) -> (uint32 taskIndex, bytes32 source, int256 price, uint80 roundId, uint64 updatedAt)";

    fn on_task_request(task: &eigenshift_guest::Task<Task>, chain: &Chain) -> Result<Vec<Response>, TaskError> {
        check_task(task)?;
        let feed = PriceOracle::feedSourcesCall { feed: task.request.feed };
        let sources = chain.call(task.service.service_manager, &feed)?.sources;
        let mut responses = Vec::with_capacity(sources.len());
        for source in &sources {
            responses.push(read(task.index, source, chain)?);
        }
        if responses.iter().all(|response| response.price.is_zero()) {
            return Err(TaskError::NotApplicable(format!(
                "none of the {} sources of {} has a price",
                sources.len(),
                name(task.request.feed)
            )));
        }
        Ok(responses)
    }

    fn key(_task: &eigenshift_guest::Task<Task>, response: &Response) -> ResponseKey {
        ResponseKey::trimmed(response.source)
    }

    fn digest(task: &eigenshift_guest::Task<Task>, response: &Response) -> B256 {
        digest(task.service.chain_id, task.service.service_manager, &task.request, response)
    }

    fn check(task: &eigenshift_guest::Task<Task>, _peer: &Peer<()>, response: &Response) -> Result<(), Rejection> {
        if response.taskIndex != task.index {
            let message = format!("the response is for task {}", response.taskIndex);
            return Err(Rejection::new("wrong-task", message));
        }
        if response.price.is_negative() {
            let message = format!("the price is {}, but the contract refuses negative prices", response.price);
            return Err(Rejection::new("invalid-price", message));
        }
        if response.source.is_zero() {
            return Err(Rejection::new("invalid-source", "the source has no name"));
        }
        Ok(())
    }
}

eigenshift_guest::export!(PriceOraclePlugin; TaskSource, TaskSubmission);

/// Returns the same digest as the contract's `responseDigest`. It covers the chain, the contract and the whole task, so
/// a signature is valid only for this task of this oracle.
#[must_use]
pub fn digest(chain_id: u64, oracle: Address, task: &Task, response: &Response) -> B256 {
    let task_hash = keccak256(task.abi_encode());
    keccak256((U256::from(chain_id), oracle, task_hash, response.clone()).abi_encode_params())
}

/// Rejects a task whose index or reference block does not match the contract's task.
fn check_task(task: &eigenshift_guest::Task<Task>) -> Result<(), TaskError> {
    if task.request.index != task.index {
        return Err(TaskError::InvalidTask(format!(
            "the contract's task has the index {}, but the cluster's task has {}",
            task.request.index, task.index
        )));
    }
    if u64::from(task.request.createdBlock) != task.reference_block.number {
        return Err(TaskError::InvalidTask(format!(
            "the task was created in block {}, but its reference block is {}: stakes and prices must come from the \
                 same block",
            task.request.createdBlock, task.reference_block.number
        )));
    }
    Ok(())
}

/// The response for a source that has no usable price.
const fn no_price(task_index: u32, source: B256) -> Response {
    Response { taskIndex: task_index, source, price: I256::ZERO, roundId: U80::ZERO, updatedAt: 0 }
}

/// Reads the price of one source. Fails only when the chain cannot be read: the operator must then retry, because the
/// other operators may have this price.
fn read(task_index: u32, source: &Source, chain: &Chain) -> Result<Response, TaskError> {
    let skip = |why: &dyn std::fmt::Display| {
        warn!("skipped the source {}: {why}", name(source.name));
        Ok(no_price(task_index, source.name))
    };
    let round = match chain.call(source.aggregator, &AggregatorV3Interface::latestRoundDataCall {}) {
        Ok(round) => round,
        Err(error @ (ChainError::Reverted(_) | ChainError::Undecodable(_))) => return skip(&error),
        Err(error) => return Err(error.into()),
    };
    if !round.answer.is_positive() {
        return skip(&format_args!("its price is {}", round.answer));
    }
    let Ok(updated_at) = u64::try_from(round.updatedAt) else {
        return skip(&format_args!("its update time, {}, is invalid", round.updatedAt));
    };
    Ok(Response {
        taskIndex: task_index,
        source: source.name,
        price: round.answer,
        roundId: round.roundId,
        updatedAt: updated_at,
    })
}

/// Converts a `bytes32` name to text for a message.
fn name(word: B256) -> String {
    String::from_utf8_lossy(ResponseKey::trimmed(word).as_bytes()).into_owned()
}
