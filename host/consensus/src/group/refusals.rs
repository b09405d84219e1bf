//! Tracks which members' hosts refuse connections. Unlike silence, a refusal shows that no process listens there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_types::{CollectTree, NodeId};

/// Two refusals count as separate if they are this far apart. Concurrent calls share one dial.
pub(super) const REDIAL_INTERVAL: Duration = Duration::from_millis(25);
/// A refusal is forgotten after this time, because the member may have restarted.
const REFUSAL_TTL: Duration = Duration::from_secs(3);

/// For each member, the first and the last refusal since its last reply (monotonic).
#[derive(Default)]
pub(crate) struct Refusals(BTreeMap<NodeId, (Duration, Duration)>);

impl Refusals {
    pub(super) fn refused(&mut self, node: NodeId, now: Duration) {
        self.0.retain(|_, (_, last)| now.saturating_sub(*last) < REFUSAL_TTL);
        self.0.entry(node).or_insert((now, now)).1 = now;
    }

    pub(super) fn replied(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// The members that have recently refused at least two separate dials.
    pub(super) fn stopped(&self, now: Duration) -> BTreeSet<NodeId> {
        let is_evidence = |(first, last): (Duration, Duration)| {
            last.saturating_sub(first) >= REDIAL_INTERVAL && now.saturating_sub(last) < REFUSAL_TTL
        };
        self.0.iter().filter(|(_, times)| is_evidence(**times)).map(|(node, _)| *node).collect_tree()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_separate_recent_refusals_without_a_reply_are_evidence() {
        let node = NodeId(1);
        let at = Duration::from_millis;
        let mut refusals = Refusals::default();
        let mut refuse = |now| {
            refusals.refused(node, at(now));
            refusals.stopped(at(now)).contains(&node)
        };
        assert_eq!([0, 1, 25, 5_000, 5_500].map(&mut refuse), [false, false, true, false, true]);
        assert!(refusals.stopped(at(8_500)).is_empty());
        refusals.replied(node);
        assert!(refusals.stopped(at(5_500)).is_empty());
    }
}
