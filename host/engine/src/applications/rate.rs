//! Counts the applications' tasks of the last minute.

use std::collections::BTreeMap;
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(60);

/// When each idempotency key of the last minute was counted (monotonic). A key counts once, however often it is repeated.
#[derive(Default)]
pub(super) struct RecentRequests(BTreeMap<String, Duration>);

impl RecentRequests {
    fn expire(&mut self, now: Duration) {
        self.0.retain(|_, at| now.saturating_sub(*at) < WINDOW);
    }

    /// Counts a request unless that exceeds `per_minute`. Otherwise returns the time until the oldest request stops counting.
    pub fn admit(&mut self, key: &str, per_minute: u32, now: Duration) -> Result<(), Duration> {
        self.expire(now);
        if self.0.len() >= per_minute as usize && !self.0.contains_key(key) {
            let oldest = self.0.values().min().copied().unwrap_or(now);
            return Err((oldest + WINDOW).saturating_sub(now));
        }
        self.0.entry(key.to_owned()).or_insert(now);
        Ok(())
    }

    /// Counts a request that is in the ledger, whoever admitted it.
    pub fn note(&mut self, key: &str, now: Duration) {
        if !self.0.contains_key(key) {
            self.expire(now);
            self.0.insert(key.to_owned(), now);
        }
    }

    /// Stops counting a request that created nothing.
    pub fn refund(&mut self, key: &str) {
        self.0.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_minute_has_more_requests_than_the_limit() {
        let at = Duration::from_secs;
        let mut recent = RecentRequests::default();
        recent.note("of another leader", at(0));
        assert_eq!(recent.admit("a", 2, at(10)), Ok(()));
        assert_eq!(recent.admit("a", 2, at(20)), Ok(()));
        assert_eq!(recent.admit("b", 2, at(59)), Err(at(1)));
        assert_eq!(recent.admit("b", 2, at(60)), Ok(()));
        assert_eq!(recent.admit("c", 2, at(60)), Err(at(10)));
        recent.refund("b");
        assert_eq!(recent.admit("c", 2, at(60)), Ok(()));
    }
}
