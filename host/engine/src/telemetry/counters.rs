//! Counters for things that happen on this node (not contract events). Each counter has an event name and an outcome code.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// How often each (event, code) happened.
type Counts = BTreeMap<(&'static str, String), u64>;

/// Counters by event and code. Cheap to clone.
///
/// The node has few codes of its own, but plugins and other nodes can send any number of codes, called *foreign* here. The first
/// [`MAX_FOREIGN`] foreign codes get their own counters and the rest share [`OTHER`], which bounds memory use and metric cardinality.
#[derive(Clone, Default)]
pub struct Counters(Arc<Mutex<CounterMaps>>);

#[derive(Default)]
struct CounterMaps {
    own: Counts,
    foreign: Counts,
}

/// Maximum number of counters for the node's own codes. Further codes are not counted.
const MAX_OWN: usize = 1024;

/// Maximum number of counters for foreign codes, excluding those for [`OTHER`].
pub const MAX_FOREIGN: usize = 64;

/// The code under which foreign codes are counted if they have no counter of their own.
pub const OTHER: &str = "other";

impl Counters {
    /// Counts an event with one of the node's own codes.
    pub fn count(&self, event: &'static str, code: &str) {
        let mut all = self.0.lock();
        let has_capacity = all.own.len() < MAX_OWN;
        add(&mut all.own, event, code, has_capacity);
    }

    /// Counts an event with the code of a plugin or of another node.
    pub fn count_foreign(&self, event: &'static str, code: &str) {
        let mut all = self.0.lock();
        let has_capacity = all.foreign.len() < MAX_FOREIGN;
        if !add(&mut all.foreign, event, code, has_capacity) {
            add(&mut all.foreign, event, OTHER, true);
        }
    }

    /// Returns all counters, including those for foreign codes.
    #[must_use]
    pub fn all(&self) -> BTreeMap<(&'static str, String), u64> {
        let all = self.0.lock();
        let mut sum = all.own.clone();
        for (name, count) in &all.foreign {
            *sum.entry(name.clone()).or_default() += count;
        }
        sum
    }

    /// Returns the counters for metrics: [`OTHER`] replaces every foreign code.
    #[must_use]
    pub fn bounded(&self) -> BTreeMap<(&'static str, String), u64> {
        let all = self.0.lock();
        let mut sum = all.own.clone();
        for ((event, _), count) in &all.foreign {
            *sum.entry((*event, OTHER.to_owned())).or_default() += count;
        }
        sum
    }

    #[must_use]
    pub fn get(&self, event: &'static str, code: &str) -> u64 {
        let all = self.0.lock();
        let name = (event, code.to_owned());
        all.own.get(&name).copied().unwrap_or(0) + all.foreign.get(&name).copied().unwrap_or(0)
    }
}

/// Increments a counter. Creates a missing counter only if `has_capacity`. Returns whether the event was counted.
fn add(counts: &mut Counts, event: &'static str, code: &str, has_capacity: bool) -> bool {
    if let Some(counter) = counts.get_mut(&(event, code.to_owned())) {
        *counter += 1;
        return true;
    }
    if has_capacity {
        counts.insert((event, code.to_owned()), 1);
    }
    has_capacity
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_codes_are_bounded_in_memory_and_in_metrics() {
        let counters = Counters::default();
        counters.count("response-refused", "task-ended");
        for number in 0..10_000 {
            counters.count_foreign("response-refused", &format!("code-{number}"));
        }
        counters.count("response-refused", "not-a-member");
        assert_eq!(counters.all().len(), MAX_FOREIGN + 3);
        assert_eq!(counters.get("response-refused", "code-0"), 1);
        assert_eq!(counters.get("response-refused", "not-a-member"), 1);
        let metrics = counters.bounded();
        assert_eq!(metrics.len(), 3);
        assert_eq!(metrics.get(&("response-refused", OTHER.to_owned())), Some(&10_000));
    }
}
