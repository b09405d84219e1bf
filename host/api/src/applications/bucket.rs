//! A token bucket that holds the requests of one minute.

use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Bucket {
    /// The monotonic time at which the bucket is full again. At most a minute after the last request.
    full_at: Duration,
}

impl Bucket {
    /// Takes a token, or returns the time until there is one. A refused request costs nothing.
    pub fn take(&mut self, per_minute: u32, now: Duration) -> Result<(), Duration> {
        let full_at = self.full_at.max(now) + MINUTE.checked_div(per_minute).ok_or(MINUTE)?;
        let delay = full_at.saturating_sub(now + MINUTE);
        if !delay.is_zero() {
            return Err(delay);
        }
        self.full_at = full_at;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_allows_one_burst_and_then_its_rate() {
        let at = Duration::from_secs;
        let mut bucket = Bucket::default();
        let mut take = |second| bucket.take(3, at(second));
        assert_eq!([0, 0, 0, 0].map(&mut take), [Ok(()), Ok(()), Ok(()), Err(at(20))]);
        assert_eq!([19, 20, 20].map(&mut take), [Err(at(1)), Ok(()), Err(at(20))]);
        assert_eq!(
            [9_000; 4].map(&mut take),
            [Ok(()), Ok(()), Ok(()), Err(at(20))],
            "idle time saves one minute at most"
        );
    }

    #[test]
    fn a_rate_of_zero_allows_nothing() {
        assert_eq!(Bucket::default().take(0, MINUTE), Err(MINUTE));
    }
}
