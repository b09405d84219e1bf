//! The clock of the chains and the operators, which the author can advance.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Clock;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch::Sender;

/// Sleeps up to this length take their real time. Most are the timeouts of requests in flight, which would all fail at once.
const MAX_REAL_SLEEP: Duration = Duration::from_secs(10);

/// Ten years in all, so that no sum of times overflows.
const MAX_OFFSET: Duration = Duration::from_secs(3650 * 86_400);

pub struct DevClock {
    real: Arc<dyn Clock>,
    offset: Sender<Duration>,
}

impl DevClock {
    pub fn new(real: Arc<dyn Clock>) -> Self {
        Self { real, offset: Sender::new(Duration::ZERO) }
    }

    /// Returns how far the clock is now ahead, or `None` if that would exceed [`MAX_OFFSET`].
    pub fn advance(&self, step: Duration) -> Option<Duration> {
        let mut total = None;
        self.offset.send_modify(|offset| {
            total = offset.checked_add(step).filter(|sum| *sum <= MAX_OFFSET);
            *offset = total.unwrap_or(*offset);
        });
        total
    }
}

impl Clock for DevClock {
    fn unix_ms(&self) -> u64 {
        let offset_ms = u64::try_from(self.offset.borrow().as_millis()).unwrap_or(u64::MAX);
        self.real.unix_ms().saturating_add(offset_ms)
    }

    fn monotonic(&self) -> Duration {
        self.real.monotonic() + *self.offset.borrow()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if duration <= MAX_REAL_SLEEP {
            return self.real.sleep(duration);
        }
        let end = self.monotonic().saturating_add(duration);
        let real = Arc::clone(&self.real);
        let mut offset = self.offset.subscribe();
        async move {
            loop {
                let now = real.monotonic() + *offset.borrow_and_update();
                tokio::select! {
                    () = real.sleep(end.saturating_sub(now)) => return,
                    Ok(()) = offset.changed() => {}
                }
            }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_env::Env;

    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    #[tokio::test]
    async fn advancing_the_clock_ends_only_the_sleeps_that_it_passes() {
        let clock = DevClock::new(Env::real().clock);
        let mut short = clock.sleep(DAY);
        let long = clock.sleep(3 * DAY);
        assert_eq!((&mut short).now_or_never(), None);
        assert_eq!(clock.advance(2 * DAY), Some(2 * DAY));
        short.await;
        assert_eq!(long.now_or_never(), None);
        assert_eq!([MAX_OFFSET, Duration::MAX, DAY].map(|step| clock.advance(step)), [None, None, Some(3 * DAY)]);
    }
}
