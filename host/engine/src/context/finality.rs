//! What this node knows about answers that are not final yet.

use eigenshift_env::cache::Cache;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_types::BlockRef;
use parking_lot::Mutex;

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
pub(crate) struct FinalAnswers {
    pub ends: Mutex<FinalEnds>,
    /// For waiting questions behind the cursor: the first confirmed block in which this node has seen the answer.
    pub sightings: Cache<QuestionId, BlockRef, MAX_SIGHTINGS>,
}
