//! Notices when the log does not advance on this node. Heartbeats alone do not show that: they pass while nothing commits.

use std::time::Duration;

use bytes::Bytes;
use eigenshift_types::NodeId;

use super::query::{Query, verdict};
use super::{Group, Timing};
use crate::transport::Lane;

/// With shorter Raft timeouts, a slow disk would count as a stall.
const MIN_STALL: Duration = Duration::from_secs(5);

/// Why the log has not advanced on this node for longer than an election takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stall {
    NoLeader,
    /// The log has entries that the leader does not commit.
    NoCommit,
    /// The leader claims to have committed entries that this node does not receive.
    Behind,
}

/// Times are monotonic.
#[derive(Default)]
pub(super) struct Progress {
    applied: Option<u64>,
    /// What this node waits for, and since when it has waited without applying an entry.
    waiting: Option<(Stall, Duration)>,
}

impl Progress {
    pub(super) fn observe(&mut self, applied: Option<u64>, waits_for: Option<Stall>, now: Duration) {
        let since = self.waiting.filter(|_| applied == self.applied).map_or(now, |(_, since)| since);
        *self = Self { applied, waiting: waits_for.map(|stall| (stall, since)) };
    }

    fn stalled_for(&self, time: Duration, now: Duration) -> Option<Stall> {
        let (stall, since) = self.waiting?;
        (now.saturating_sub(since) >= time.max(MIN_STALL)).then_some(stall)
    }

    pub(super) fn stall(&self, timing: Timing, now: Duration) -> Option<Stall> {
        self.stalled_for(timing.election_max * 3, now)
    }

    /// Whether the stall has outlasted every ban of a leader or candidate.
    pub(super) fn is_stuck(&self, timing: Timing, now: Duration) -> bool {
        self.stalled_for(timing.election_max * 20, now).is_some()
    }
}

impl Group {
    #[must_use]
    pub fn stall(&self) -> Option<Stall> {
        self.0.endpoint.elections.heartbeater.stall()
    }

    /// Whether a member, or this node, sees the group as halted: its log has stalled for 20 times `election_max`, or has a membership
    /// that only a malicious leader writes.
    #[eigenshift_env::boxed]
    pub async fn is_halted(&self, node: NodeId) -> bool {
        if node == self.0.node {
            return self.0.endpoint.is_halted();
        }
        let Some(member) = self.member(node) else { return false };
        let call = Query::IsHalted.with(Bytes::new());
        verdict(&self.0.client.call(node, &member, Lane::Control, call, self.0.timing.election_max).await) == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_waiting_without_applying_is_a_stall() {
        let mut progress = Progress::default();
        let mut at = |second, applied, waits_for| {
            progress.observe(Some(applied), waits_for, Duration::from_secs(second));
            progress.stall(Timing::default(), Duration::from_secs(second))
        };
        assert_eq!([at(0, 1, None), at(100, 1, None)], [None; 2], "idle");
        assert_eq!([at(110, 1, Some(Stall::Behind)), at(120, 2, Some(Stall::Behind))], [None; 2], "catching up");
        assert_eq!(at(125, 2, Some(Stall::NoLeader)), None);
        assert_eq!(at(130, 2, Some(Stall::NoCommit)), Some(Stall::NoCommit), "a new leader is no progress");
        assert_eq!(at(131, 3, Some(Stall::NoCommit)), None);
    }
}
