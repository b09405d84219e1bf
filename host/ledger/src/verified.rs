//! Which ended tasks the voters have checked, from ledger version 5.
//!
//! A leader can end a forged task as answered. Complaints undo that only while the task is retained, so the leader
//! must not be able to evict it by ending further tasks.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_types::{CollectTree, NodeId};
use serde::{Deserialize, Serialize};

use crate::rules::majority;
use crate::state::{State, Task};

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
    /// The value of [`State::ends`] in `voter`'s last report.
    #[must_use]
    pub fn verified_by(&self, voter: NodeId) -> u64 {
        self.queue.durable.verified.by.get(&voter).copied().unwrap_or_default()
    }

    /// How many of the latest ends `voter` has yet to report. 0 if none of them answers an event.
    fn unverified_by(&self, voter: NodeId) -> u64 {
        let reported = self.verified_by(voter);
        if reported < self.queue.durable.verified.last_answer { self.ends.saturating_sub(reported) } else { 0 }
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
        let allowed = if self.needs_eviction() { 0 } else { retention / 2 };
        self.voters.contains(&node) && self.unverified_by(node) > allowed && self.unverified_ends() > allowed
    }

    fn needs_eviction(&self) -> bool {
        self.sets.len() > MANY_SETS || self.size > LARGE_STATE_BYTES
    }

    /// Whether the ledger is half full, or short of operator sets, even without the tasks that ended before [`State::ends`] had the
    /// value `ends`. Those alone can fill it in normal operation.
    #[must_use]
    pub fn is_crowded_since(&self, ends: u64) -> bool {
        if !self.needs_eviction() {
            return false;
        }
        let earlier = self.ended_since(0).skip(usize::try_from(self.ends.saturating_sub(ends)).unwrap_or(usize::MAX));
        let evictable = earlier.filter(|task| self.queue.waiting_for(task).is_none());
        let evictable_bytes: usize = evictable.map(Task::stored_bytes).sum();
        let pinned = self.ended_since(ends).chain(self.unsettled_tasks()).map(|task| task.spec.set_digest);
        self.size.saturating_sub(evictable_bytes as u64) > LARGE_STATE_BYTES
            || pinned.collect_tree::<BTreeSet<_>>().len() > MANY_SETS
    }
}
