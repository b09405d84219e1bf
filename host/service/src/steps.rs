//! Reads how far a contract that inherits `SharedState` has folded its events.

use alloy_sol_types::sol;
use eigenshift_chain::{Chain, Error};
use eigenshift_types::{Address, B256};
use serde::Serialize;

use crate::probe::probe;

/// What `stepInterval` returns while no step is due.
const NO_STEP: u64 = u64::MAX;

sol! {
    function sharedState() returns (bytes32 root, uint64 nextBlock, uint32 nextLog, uint64 askedBlock);
    function stepInterval(bool isBehind) returns (uint64);
}

/// A contract's checkpoint, and when it asks for the next step.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Steps {
    /// Zero for the empty map.
    pub root: B256,
    /// The first block that the next step reads.
    pub next_block: u64,
    /// From that block to the newest. `None` if the endpoint does not return its header.
    pub lag_seconds: Option<u64>,
    /// Between two steps that keep up. `None` while the contract asks for no step.
    pub interval_seconds: Option<u64>,
}

impl Steps {
    /// `None` if the contract has no shared state.
    pub async fn read(chain: &dyn Chain, contract: Address) -> Result<Option<Self>, Error> {
        let Some(stored) = probe(chain, contract, sharedStateCall {}).await? else { return Ok(None) };
        let interval = probe(chain, contract, stepIntervalCall { isBehind: false }).await?;
        let head = chain.head().await?;
        let first = chain.header_by_number(stored.nextBlock.min(head.block.number)).await.ok().flatten();
        Ok(Some(Self {
            root: stored.root,
            next_block: stored.nextBlock,
            lag_seconds: first.map(|first| head.timestamp.saturating_sub(first.timestamp)),
            interval_seconds: interval.filter(|seconds| *seconds != NO_STEP),
        }))
    }
}
