//! Tracks how long conditions have held.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_types::CollectTree;

/// The conditions (facts) that currently hold, each with the monotonic time at which it began to hold.
#[derive(Clone)]
pub(crate) struct Since<Fact>(BTreeMap<Fact, Duration>);

impl<Fact> Default for Since<Fact> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<Fact: Ord> Since<Fact> {
    /// Replaces the set of facts. Facts that did not hold at the previous call get `now` as their start time.
    pub fn see(&mut self, facts: impl IntoIterator<Item = Fact>, now: Duration) {
        let mut before = std::mem::take(&mut self.0);
        self.0 = facts
            .into_iter()
            .map(|fact| {
                let since = before.remove(&fact).unwrap_or(now);
                (fact, since)
            })
            .collect_tree();
    }

    /// When a fact began. None if it does not hold.
    pub fn get(&self, fact: &Fact) -> Option<Duration> {
        self.0.get(fact).copied()
    }

    /// How long a fact has held. Zero if it does not hold.
    pub fn age(&self, fact: &Fact, now: Duration) -> Duration {
        now.saturating_sub(self.get(fact).unwrap_or(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fact_that_returns_gets_a_new_start_time() {
        let mut since = Since::default();
        let at = Duration::from_secs;
        since.see(["up", "open"], at(1));
        since.see(["open"], at(2));
        since.see(["up", "open"], at(3));
        assert_eq!([since.get(&"up"), since.get(&"open"), since.get(&"gone")], [Some(at(3)), Some(at(1)), None]);
    }
}
