//! Sends the leader's heartbeats, and suspends openraft's timer while no election is needed.
//!
//! That timer fires ten times a second in every group, which would dominate the CPU use of a host with a hundred idle groups.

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
            // With the default timing, the timer resumes before an election can be due.
            let is_following = self.has_heard_within(self.interval * 2);
            self.raft.runtime_config().tick(!is_leader && !is_following);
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
