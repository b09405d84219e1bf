//! Which ended tasks the voters have checked, from ledger version 5.
//!
//! A leader can end a forged task as answered. Complaints undo that only while the task is retained, so the leader
//! must not be able to evict it by ending further tasks.

use std::collections::BTreeMap;

use eigenshift_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::rules::majority;
use crate::state::State;

/// Above these values, the ledger will soon have to evict tasks before their retention ends.
const MANY_SETS: usize = 32;
const LARGE_STATE_BYTES: u64 = 32 << 20;

/// All numbers are values of [`State::ends`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    pub(crate) by: BTreeMap<NodeId, u64>,
    /// When an event's task last ended as answered.
    pub(crate) last_answer: u64,
}

impl State {
    /// How many of the latest ends `voter` has yet to report. 0 if none of them answers an event.
    fn unverified_by(&self, voter: NodeId) -> u64 {
        let Verified { by, last_answer } = &self.queue.durable.verified;
        let reported = by.get(&voter).copied().unwrap_or_default();
        if reported < *last_answer { self.ends.saturating_sub(reported) } else { 0 }
    }

    /// How many of the last [`State::ended`] may lack the verification of a majority.
    #[must_use]
    pub fn unverified_ends(&self) -> u64 {
        let mut counts: Vec<u64> = self.voters.iter().map(|voter| self.unverified_by(*voter)).collect();
        counts.sort_unstable();
        counts.get(majority(counts.len()) - 1).copied().unwrap_or_default()
    }

    /// Whether `node` should propose [`Command::Verified`](crate::Command::Verified), so that eviction need not wait.
    #[must_use]
    pub fn awaits_verification(&self, node: NodeId) -> bool {
        let retention = self.settings.as_ref().map_or(0, |settings| u64::from(settings.retention));
        let is_urgent = self.sets.len() > MANY_SETS || self.size > LARGE_STATE_BYTES;
        let allowed = if is_urgent { 0 } else { retention / 2 };
        self.voters.contains(&node) && self.unverified_by(node) > allowed && self.unverified_ends() > allowed
    }
}
