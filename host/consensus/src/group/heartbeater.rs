//! Sends the leader's heartbeats, and suspends openraft's election timer while this node is the leader. On followers, it records the
//! leader's messages, and whether the log advances.
//!
//! openraft's heartbeat timer is disabled: it fires at a different time in each group, which prevents batching.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;

use super::Timing;
use super::network::GroupClient;
use super::progress::{Progress, Stall};
use super::silence::SilenceTimeout;
use crate::applier::Raft;
use crate::record::VoteRecord;

/// The last message that this node has accepted from a leader.
#[derive(Clone, Copy)]
pub(super) struct Heard {
    /// Monotonic.
    pub(super) at: Duration,
    pub(super) leader: VoteRecord,
    /// The commit index that the leader claims.
    commit: Option<u64>,
}

pub(crate) struct Heartbeater {
    raft: Raft,
    env: Env,
    timing: Timing,
    heard: Mutex<Option<Heard>>,
    silence_timeout: Mutex<SilenceTimeout>,
    progress: Mutex<Progress>,
}

impl Heartbeater {
    pub(super) fn new(raft: Raft, env: Env, timing: Timing) -> Self {
        Self {
            raft,
            env,
            timing,
            heard: Mutex::default(),
            silence_timeout: Mutex::default(),
            progress: Mutex::default(),
        }
    }

    /// Records that this node has just accepted a message from its leader.
    pub(crate) fn heard(&self, leader: VoteRecord, commit: Option<u64>) {
        let now = self.env.clock.monotonic();
        let previous = self.heard.lock().replace(Heard { at: now, leader, commit });
        if let Some(previous) = previous.filter(|previous| previous.leader == leader) {
            self.silence_timeout.lock().record_gap(now.saturating_sub(previous.at), now);
        }
    }

    /// Records that a leader that fell silent after this message has just replied to a probe. It may have been replaced meanwhile.
    pub(super) fn proved_alive(&self, heard: Heard) {
        let has_resumed = self.last_heard().is_some_and(|last| last.leader == heard.leader && last.at > heard.at);
        if !has_resumed {
            let now = self.env.clock.monotonic();
            self.silence_timeout.lock().record_gap(now.saturating_sub(heard.at), now);
        }
    }

    pub(super) fn silence_timeout(&self) -> Duration {
        self.silence_timeout.lock().get(self.env.clock.monotonic())
    }

    pub(super) fn last_heard(&self) -> Option<Heard> {
        *self.heard.lock()
    }

    pub(super) fn has_heard_within(&self, span: Duration) -> bool {
        self.leader_within(span).is_some()
    }

    pub(super) fn has_heard_since(&self, time: Duration) -> bool {
        self.heard.lock().is_some_and(|heard| heard.at > time)
    }

    /// The last leader, if this node has heard it within `span`.
    pub(super) fn leader_within(&self, span: Duration) -> Option<NodeId> {
        self.heard
            .lock()
            .filter(|heard| self.env.clock.monotonic() < heard.at + span)
            .map(|heard| NodeId(heard.leader.node))
    }

    /// The commit index in the last leader's last message.
    pub(super) fn claimed_commit(&self) -> Option<u64> {
        self.heard.lock().and_then(|heard| heard.commit)
    }

    pub(super) fn stall(&self) -> Option<Stall> {
        self.progress.lock().stall(self.timing, self.env.clock.monotonic())
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.progress.lock().is_stuck(self.timing, self.env.clock.monotonic())
    }

    fn observe_progress(&self, is_leader: bool) {
        let (applied, last) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.last_applied.map(|id| id.index), metrics.last_log_index)
        };
        let waits_for = if !is_leader && !self.has_heard_within(self.timing.election_max) {
            Some(Stall::NoLeader)
        } else if !is_leader && self.heard.lock().is_some_and(|heard| heard.commit > applied) {
            Some(Stall::Behind)
        } else {
            (last > applied).then_some(Stall::NoCommit)
        };
        self.progress.lock().observe(applied, waits_for, self.env.clock.monotonic());
    }

    /// Returns once openraft has stopped.
    pub(super) async fn run(self: Arc<Self>, client: Arc<GroupClient>) {
        loop {
            self.env.clock.sleep(until_next(self.env.clock.monotonic(), self.timing.heartbeat)).await;
            let is_leader = self.raft.metrics().borrow_watched().state.is_leader();
            self.observe_progress(is_leader);
            // openraft would campaign during a slow transfer, before `Group::transfer_leadership` reports the timeout.
            // Each write of the switch wakes openraft, so write only changes.
            let may_campaign = !is_leader && !client.fence.is_recovering();
            if self.raft.runtime_config().is_elect_enabled() != may_campaign {
                self.raft.runtime_config().elect(may_campaign);
            }
            if is_leader && self.raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
    }
}

/// Time until the next multiple of `interval`. This aligns the heartbeats of all groups on a host, so that they can be batched.
pub(super) fn until_next(now: Duration, interval: Duration) -> Duration {
    let interval = interval.as_nanos().max(1);
    let rest = interval - now.as_nanos() % interval;
    Duration::from_nanos(u64::try_from(rest).unwrap_or(u64::MAX))
}
