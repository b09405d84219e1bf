//! Wall-clock time, monotonic time and sleeping.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;

pub trait Clock: Send + Sync {
    /// Milliseconds since 1970. This clock can jump backwards: measure durations with [`Clock::monotonic`].
    fn unix_ms(&self) -> u64;

    /// Time since an arbitrary start. Never goes back.
    fn monotonic(&self) -> Duration;

    /// Sleeps on the runtime's timer, which a test can pause.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        tokio::time::sleep(duration).boxed()
    }
}
