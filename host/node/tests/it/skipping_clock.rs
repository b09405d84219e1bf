//! A clock that a test can advance, and that records how long a node sleeps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Clock;
use eigenshift_testing::cluster::{Cluster, until};
use futures::future::BoxFuture;
use parking_lot::Mutex;

pub struct Skipping {
    real: Arc<dyn Clock>,
    skipped: Mutex<Duration>,
    /// The real time at which the monotonic clock has stopped.
    stopped: Mutex<Option<Duration>>,
    pauses: Mutex<BTreeSet<Duration>>,
}

impl Skipping {
    /// Gives an operator such a clock, before its node starts.
    pub fn of(cluster: &mut Cluster, number: usize) -> Arc<Self> {
        let real = Arc::clone(&cluster.env.clock);
        let clock =
            Arc::new(Self { real, skipped: Mutex::default(), stopped: Mutex::default(), pauses: Mutex::default() });
        cluster.operators[number].clock = Some(Arc::clone(&clock) as _);
        clock
    }

    pub fn skip(&self, time: Duration) {
        *self.skipped.lock() += time;
    }

    /// While the clock is stopped, only [`Skipping::skip`] moves it.
    pub fn set_stopped(&self, is_stopped: bool) {
        *self.stopped.lock() = is_stopped.then(|| self.real.monotonic());
    }

    pub fn forget_pauses(&self) {
        self.pauses.lock().clear();
    }

    /// Waits until the node has started a delay or a timeout of exactly this length.
    pub async fn pause_of(&self, length: Duration) {
        until(&format!("a pause of {length:?}"), || self.pauses.lock().contains(&length)).await;
    }
}

impl Clock for Skipping {
    fn unix_ms(&self) -> u64 {
        self.real.unix_ms()
    }

    fn monotonic(&self) -> Duration {
        self.stopped.lock().unwrap_or_else(|| self.real.monotonic()) + *self.skipped.lock()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.pauses.lock().insert(duration);
        self.real.sleep(duration)
    }
}
