//! Exponential backoff. It only computes delays: the caller waits on its own [`Clock`](crate::Clock).

use std::time::Duration;

/// A series of delays, each twice the previous one, up to a maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    taken: u32,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, taken: 0 }
    }

    /// The delay that follows `earlier` delays, for callers that count their failures themselves.
    pub fn delay(&self, earlier: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(earlier)).min(self.max)
    }

    /// Takes the next delay of the series.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay(self.taken);
        self.taken = self.taken.saturating_add(1);
        delay
    }

    /// Restarts the series.
    pub fn reset(&mut self) {
        self.taken = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum_until_a_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
        let delays: Vec<u128> = (0..9).map(|_| backoff.next_delay().as_millis()).collect();
        assert_eq!(delays, [50, 100, 200, 400, 800, 1600, 3200, 5000, 5000]);
        assert_eq!(backoff.delay(u32::MAX), Duration::from_secs(5));
        backoff.reset();
        assert_eq!(backoff.next_delay(), Duration::from_millis(50));
    }
}
