//! Send the leader's heartbeats, and let openraft's timer rest while nobody needs an election.
//!
//! That timer wakes ten times a second in every group. A host with a hundred quiet groups would do little else.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Env;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::raft::Raft;

pub(crate) struct Pulse {
    raft: Raft,
    env: Env,
    /// Time between two heartbeats.
    every: Duration,
    /// When this node last took a message of its leader (monotonic).
    heard: Mutex<Option<Duration>>,
}

impl Pulse {
    pub(super) fn new(raft: Raft, env: Env, every: Duration) -> Self {
        Self { raft, env, every, heard: Mutex::default() }
    }

    /// Notes that the leader lives.
    pub(crate) fn heard(&self) {
        *self.heard.lock() = Some(self.env.clock.monotonic());
    }

    pub(super) fn has_heard_within(&self, span: Duration) -> bool {
        self.heard.lock().is_some_and(|heard| self.env.clock.monotonic() < heard + span)
    }

    pub(super) async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.beat() => {}
        }
    }

    /// Returns when openraft takes no heartbeat any more, because it has stopped.
    async fn beat(&self) {
        loop {
            self.env.clock.sleep(until_next(self.env.clock.monotonic(), self.every)).await;
            let leads = self.raft.metrics().borrow_watched().state.is_leader();
            // With the default times, the timer runs again before an election can be due.
            let follows = self.has_heard_within(self.every * 2);
            self.raft.runtime_config().tick(!leads && !follows);
            if leads && self.raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
    }
}

/// Time until the next multiple of `every`. All groups of a host beat at the same moments, so that their heartbeats can travel
/// together.
fn until_next(now: Duration, every: Duration) -> Duration {
    let every = every.as_nanos().max(1);
    let rest = every - now.as_nanos() % every;
    Duration::from_nanos(u64::try_from(rest).unwrap_or(u64::MAX))
}
