//! Counts the applications' tasks of the last minute.

use std::collections::BTreeMap;
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(60);

/// When each request of the last minute was counted (monotonic).
#[derive(Default)]
pub(super) struct RecentRequests {
    /// The requests that have or may get a task. A key counts once, because it creates at most one task.
    by_key: BTreeMap<String, Duration>,
    /// The attempts that cost the operators work, but created nothing. Each counts, whatever its key.
    failed: Vec<Duration>,
}

impl RecentRequests {
    fn expire(&mut self, now: Duration) {
        self.by_key.retain(|_, at| now.saturating_sub(*at) < WINDOW);
        self.failed.retain(|at| now.saturating_sub(*at) < WINDOW);
    }

    /// Counts a request unless that exceeds `per_minute`. Otherwise returns the time until the oldest request stops counting.
    pub fn admit(&mut self, key: &str, per_minute: u32, now: Duration) -> Result<(), Duration> {
        self.expire(now);
        if self.by_key.len() + self.failed.len() >= per_minute as usize && !self.by_key.contains_key(key) {
            let oldest = self.by_key.values().chain(&self.failed).min().copied().unwrap_or(now);
            return Err((oldest + WINDOW).saturating_sub(now));
        }
        self.by_key.entry(key.to_owned()).or_insert(now);
        Ok(())
    }

    /// Counts a request that is in the ledger, whoever admitted it.
    pub fn note(&mut self, key: &str, now: Duration) {
        if !self.by_key.contains_key(key) {
            self.expire(now);
            self.by_key.insert(key.to_owned(), now);
        }
    }

    /// Stops counting a request that created nothing.
    pub fn refund(&mut self, key: &str) {
        self.by_key.remove(key);
    }

    /// Counts an attempt that created nothing, but had a cost. No refund undoes that.
    pub fn charge_failure(&mut self, now: Duration) {
        self.failed.push(now);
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

    #[test]
    fn each_costly_failure_counts_even_if_its_key_is_repeated() {
        let at = Duration::from_secs;
        let mut recent = RecentRequests::default();
        for second in [0, 10] {
            assert_eq!(recent.admit("a", 2, at(second)), Ok(()));
            recent.charge_failure(at(second));
            recent.refund("a");
        }
        assert_eq!(recent.admit("a", 2, at(20)), Err(at(40)));
        assert_eq!(recent.admit("a", 2, at(60)), Ok(()));
    }
}
