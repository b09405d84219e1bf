//! What this node has seen itself, and the ledger does not record: when tasks and answers appeared, and which logs are missing.

use eigenshift_env::cache::Cache;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_ledger::state::TaskId;
use eigenshift_types::BlockRef;
use parking_lot::Mutex;

use super::pruned::PrunedLogs;
use super::since::Since;

/// A question whose entry is evicted merely waits longer.
const MAX_SIGHTINGS: usize = 4096;

/// How far the ended tasks may be evicted without losing an answer that a reorg could still drop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FinalEnds {
    /// A value of `State::ends`.
    pub ends: u64,
    /// Whether an answer that is not final is the limit. Otherwise this node has not looked further yet.
    pub is_held: bool,
}

#[derive(Default)]
pub(crate) struct Sightings {
    /// The unsettled tasks: those that have not ended, or whose receipt is disputed. Lock order: take this lock inside a ledger read, or
    /// while holding no other lock.
    pub tasks: Mutex<Since<TaskId>>,
    pub final_ends: Mutex<FinalEnds>,
    /// For waiting questions behind the cursor: the first confirmed block in which this node has seen the answer.
    pub answers: Cache<QuestionId, BlockRef, MAX_SIGHTINGS>,
    pub pruned_logs: PrunedLogs,
}
