//! Suspends batches after one was mined and reverted.
//!
//! A consumer's callback can use more gas on chain than in the estimate. That reverts its whole batch at the sender's
//! cost, and each new question could repeat it.

use std::time::Duration;

use eigenshift_env::Backoff;

const LENGTHS: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_hours(6));
/// Successful batches do not restart the series, because the consumer could let some through.
const RESET_AFTER: Duration = Duration::from_hours(24);

/// Times are monotonic.
#[derive(Default)]
pub(super) struct Suspension {
    until: Duration,
    earlier: u32,
}

impl Suspension {
    pub fn is_active(&self, now: Duration) -> bool {
        now < self.until
    }

    /// Returns false if batches are suspended already: each task of a batch reports the same revert.
    pub fn start(&mut self, now: Duration) -> bool {
        let Some(quiet) = now.checked_sub(self.until) else { return false };
        if quiet >= RESET_AFTER {
            self.earlier = 0;
        }
        self.until = now + LENGTHS.delay(self.earlier);
        self.earlier = self.earlier.saturating_add(1);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_most_twelve_suspensions_start_in_a_day_and_a_quiet_day_restarts_the_series() {
        let mut suspension = Suspension::default();
        assert_eq!((0..86_400).filter(|second| suspension.start(Duration::from_secs(*second))).count(), 12);
        let later = suspension.until + RESET_AFTER;
        assert!(suspension.start(later));
        assert_eq!([59, 60].map(|seconds| suspension.is_active(later + Duration::from_secs(seconds))), [true, false]);
    }
}
