//! What the callbacks of the four test AVSs share: their errors, and the values that they return to the engine.
//!
//! The text of an error can reach the ledger, so changing one changes the runs of fixed seeds.

use std::fmt::Display;

use eigenshift_chain::Chain;
use eigenshift_types::logic::{CallError, EventFilter, NewTask, ProcessError, Signable, Transaction, TriggerPlan};
use eigenshift_types::{Address, B256, BlockRef, Bytes, ResponseKey, TaskIndex, U256};

pub fn invalid_task(error: impl Display) -> CallError {
    CallError::InvalidTask(error.to_string())
}

pub fn bad_output(error: impl Display) -> CallError {
    CallError::BadOutput(error.to_string())
}

pub fn unavailable(error: impl Display) -> CallError {
    CallError::Unavailable(error.to_string())
}

pub fn trap() -> CallError {
    CallError::Trap("unreachable".to_owned())
}

pub fn malformed(error: impl Display) -> ProcessError {
    ProcessError::Rejected { code: "malformed".to_owned(), message: error.to_string() }
}

pub fn event_filter(address: Address, topic: B256) -> EventFilter {
    EventFilter { address, topics0: vec![topic] }
}

/// Plans a task with one response key. Without an `index`, the cluster assigns one.
pub fn new_task(index: Option<TaskIndex>, request: impl Into<Bytes>) -> TriggerPlan {
    TriggerPlan::Create(NewTask { index, request: request.into(), keys_expected: 1 })
}

pub fn signable(key: ResponseKey, payload: Bytes, digest: B256) -> Signable {
    Signable { key, payload, digest, extension: Bytes::new() }
}

pub fn transaction(to: Address, data: impl Into<Bytes>) -> Transaction {
    Transaction { to, data: data.into(), value: U256::ZERO }
}

/// Calls a view function in the state after `block`.
pub async fn view(chain: &dyn Chain, contract: Address, call: Vec<u8>, block: BlockRef) -> Result<Bytes, CallError> {
    chain.call(contract, call.into(), block.hash).await.map_err(unavailable)
}
