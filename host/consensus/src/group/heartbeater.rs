//! Sends the leader's heartbeats, and suspends openraft's election timer while this node is the leader.
//!
//! openraft's heartbeat timer is disabled: it fires at a different time in each group, which prevents batching.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Env;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::applier::Raft;

pub(crate) struct Heartbeater {
    raft: Raft,
    env: Env,
    /// Time between two heartbeats.
    interval: Duration,
    /// When this node last accepted a message from its leader (monotonic).
    heard: Mutex<Option<Duration>>,
}

impl Heartbeater {
    pub(super) fn new(raft: Raft, env: Env, interval: Duration) -> Self {
        Self { raft, env, interval, heard: Mutex::default() }
    }

    /// Records that this node has just accepted a message from its leader.
    pub(crate) fn heard(&self) {
        *self.heard.lock() = Some(self.env.clock.monotonic());
    }

    pub(super) fn has_heard_within(&self, span: Duration) -> bool {
        self.heard.lock().is_some_and(|heard| self.env.clock.monotonic() < heard + span)
    }

    pub(super) fn has_heard_since(&self, time: Duration) -> bool {
        self.heard.lock().is_some_and(|heard| heard > time)
    }

    pub(super) async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.send_heartbeats() => {}
        }
    }

    /// Returns once openraft has stopped.
    async fn send_heartbeats(&self) {
        loop {
            self.env.clock.sleep(until_next(self.env.clock.monotonic(), self.interval)).await;
            let is_leader = self.raft.metrics().borrow_watched().state.is_leader();
            // openraft would campaign during a slow transfer, before `Group::transfer_leadership` reports the timeout.
            // Each write of the switch wakes openraft, so write only changes.
            let may_campaign = !is_leader;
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
fn until_next(now: Duration, interval: Duration) -> Duration {
    let interval = interval.as_nanos().max(1);
    let rest = interval - now.as_nanos() % interval;
    Duration::from_nanos(u64::try_from(rest).unwrap_or(u64::MAX))
}
