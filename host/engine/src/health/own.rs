//! This node's observations of its own health, and the issues that follow from them. This module does no I/O. Times are monotonic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_ledger::command::HealthIssue;
use eigenshift_types::{BlockRef, NodeId};

/// How long a health issue must last before a node reports it.
const GRACE_PERIOD: Duration = Duration::from_secs(2);
/// How long a leader's chain reads may fail before it reports itself as unhealthy, and how long it then stays unhealthy.
const READ_FAILURE_GRACE_PERIOD: Duration = Duration::from_secs(5);
const READ_FAILURE_COOLDOWN: Duration = Duration::from_secs(60);

/// The kinds of chain data that a leader reads to create tasks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChainRead {
    Events,
    /// The events of the source chain with this id.
    Source(u64),
    Operators,
}

#[derive(Default)]
pub(crate) struct OwnHealth {
    /// Whether the operator is stopping the AVS on this node.
    pub is_stopping: bool,
    /// Why this node can neither lead nor aggregate. On older ledger versions, the ledger records a less specific issue.
    pub issue: Option<HealthIssue>,
    /// Whether a request of this node or of another member did not reach the leader.
    pub leader_is_suspect: bool,
    /// The remote signers, each with its current error, if any.
    pub signers: BTreeMap<String, Option<String>>,
    /// Whether the cluster has outdated URLs for this node, and the operator has not signed the new ones.
    pub lacks_statement: bool,
    no_bundle_since: Option<Duration>,
    /// The reads that are failing, with the times of their first and latest failure.
    failing: BTreeMap<ChainRead, (Duration, Duration)>,
    /// The error of a persistently failing read, and the time of the last attempt.
    read_failure: Option<(String, Duration)>,
    /// Members to which this node could not deliver responses, and since when.
    unreachable: BTreeMap<NodeId, Duration>,
    /// The newest block of the AVS's chain, and when this node first saw it.
    head: Option<(BlockRef, Duration)>,
}

impl OwnHealth {
    /// Returns the highest-priority health issue that can be determined without a network request. `chain_silent_for` is how long the RPC
    /// endpoint has been unresponsive.
    pub(super) fn next(&mut self, has_bundle: bool, chain_silent_for: Duration, now: Duration) -> Option<HealthIssue> {
        self.no_bundle_since = (!has_bundle).then(|| self.no_bundle_since.unwrap_or(now));
        self.read_failure.take_if(|(_, tried)| now.saturating_sub(*tried) >= READ_FAILURE_COOLDOWN);
        let issues = [
            (self.is_stopping, HealthIssue::Stopping),
            (chain_silent_for >= GRACE_PERIOD, HealthIssue::ChainSilent),
            (
                self.no_bundle_since.is_some_and(|since| now.saturating_sub(since) >= GRACE_PERIOD),
                HealthIssue::NoBundle,
            ),
            (self.read_failure.is_some(), HealthIssue::ChainSilent),
        ];
        issues.into_iter().find_map(|(holds, issue)| holds.then_some(issue))
    }

    /// Records the outcome of a chain read. Returns whether it caused a new health issue.
    pub(super) fn record_read(&mut self, reading: ChainRead, failure: Option<&str>, now: Duration) -> bool {
        let Some(why) = failure else {
            self.failing.remove(&reading);
            return false;
        };
        // Two failures that are hours apart say nothing about the time between them.
        let recent = self.failing.get(&reading).filter(|(_, last)| now.saturating_sub(*last) <= READ_FAILURE_COOLDOWN);
        let since = recent.map_or(now, |(since, _)| *since);
        self.failing.insert(reading, (since, now));
        now.saturating_sub(since) >= READ_FAILURE_GRACE_PERIOD
            && self.read_failure.replace((why.to_owned(), now)).is_none()
    }

    /// Returns whether the block is new.
    pub(super) fn record_head(&mut self, head: BlockRef, now: Duration) -> bool {
        let is_new = self.head.is_none_or(|(block, _)| block != head);
        if is_new {
            self.head = Some((head, now));
        }
        is_new
    }

    /// Time since this node last saw a new block.
    pub fn head_age(&self, now: Duration) -> Duration {
        self.head.map_or(Duration::ZERO, |(_, since)| now.saturating_sub(since))
    }

    /// Records whether a response or a probe from this node reached a member.
    pub fn record_delivery(&mut self, to: NodeId, reached: bool, now: Duration) {
        if reached {
            self.unreachable.remove(&to);
        } else {
            self.unreachable.entry(to).or_insert(now);
        }
    }

    /// The members to which deliveries have been failing for longer than the grace period.
    pub(super) fn unreachable(&self, now: Duration) -> impl Iterator<Item = NodeId> {
        self.unreachable
            .iter()
            .filter(move |(_, since)| now.saturating_sub(**since) >= GRACE_PERIOD)
            .map(|(node, _)| *node)
    }

    /// Problems for the operator to fix. `up` holds the members that are not down. `is_stale` is true if this node's chain head is old and
    /// other voters have newer blocks.
    pub(super) fn problems(&self, up: &BTreeSet<NodeId>, is_stale: bool, now: Duration) -> Vec<String> {
        let age = self.head_age(now).as_secs();
        let stale =
            is_stale.then(|| format!("the endpoint has had no new block for {age} s, and others have: check `rpc`"));
        let read_failure = self
            .read_failure
            .iter()
            .map(|(why, _)| format!("this node cannot read the chain data that tasks need: {why}"));
        let signers = self.signers.iter();
        let signers = signers.filter_map(|(name, why)| Some(format!("the {name} signer fails: {}", why.as_ref()?)));
        let unreachable = self.unreachable(now).filter(|node| up.contains(node));
        let unreachable = unreachable.map(|node| format!("it cannot deliver its responses to node {node}"));
        read_failure.chain(signers).chain(stale).chain(unreachable).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use eigenshift_testing::ledger::block;

    const fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_node_reports_its_first_health_issue_that_outlasts_the_grace_period() {
        let mut own = OwnHealth::default();
        assert_eq!(own.next(false, at(1999), at(10_000)), None);
        assert_eq!(own.next(false, at(0), at(11_999)), None);
        assert_eq!(own.next(false, at(0), at(12_000)), Some(HealthIssue::NoBundle));
        assert_eq!(own.next(false, at(2000), at(12_000)), Some(HealthIssue::ChainSilent));
        own.is_stopping = true;
        assert_eq!(own.next(true, at(2000), at(13_000)), Some(HealthIssue::Stopping));
        own.is_stopping = false;
        assert_eq!(own.next(false, at(0), at(14_000)), None, "it had the bundle a second ago");
    }

    #[test]
    fn five_seconds_of_failed_reads_make_a_leader_unhealthy_for_a_minute() {
        let mut own = OwnHealth::default();
        let mut see = |reading, failure, ms| own.record_read(reading, failure, at(ms));
        assert!(!see(ChainRead::Events, Some("no logs"), 0) && !see(ChainRead::Events, None, 1000));
        assert!(!see(ChainRead::Events, Some("no logs"), 2000) && !see(ChainRead::Events, Some("no logs"), 6999));
        assert!(!see(ChainRead::Operators, None, 6999), "that says nothing about events");
        assert!(see(ChainRead::Events, Some("no logs"), 7000) && !see(ChainRead::Events, Some("no logs"), 8000));
        assert_eq!(
            own.problems(&BTreeSet::new(), false, at(8000)),
            ["this node cannot read the chain data that tasks need: no logs"]
        );
        assert_eq!([67_999, 68_000].map(|ms| own.next(true, at(0), at(ms))), [Some(HealthIssue::ChainSilent), None]);
    }

    #[test]
    fn two_failed_reads_are_a_health_issue_only_if_at_most_a_minute_apart() {
        let issue_after = |ms| {
            let mut own = OwnHealth::default();
            own.record_read(ChainRead::Operators, Some("no state"), at(0));
            own.record_read(ChainRead::Operators, Some("no state"), at(ms));
            own.next(true, at(0), at(ms))
        };
        assert_eq!([60_000, 60_001, 7_200_000].map(issue_after), [Some(HealthIssue::ChainSilent), None, None]);
    }

    #[test]
    fn undelivered_responses_are_a_problem_only_when_they_last_and_the_member_is_up() {
        let mut own = OwnHealth::default();
        let up = [NodeId(2), NodeId(3)].into();
        for (node, reached, ms) in
            [(2, false, 1000), (3, false, 1000), (4, false, 1000), (2, false, 2000), (3, true, 2000)]
        {
            own.record_delivery(NodeId(node), reached, at(ms));
        }
        assert!(own.problems(&up, false, at(2999)).is_empty());
        assert_eq!(own.problems(&up, false, at(3000)), ["it cannot deliver its responses to node 2"]);
        assert_eq!(own.unreachable(at(3000)).collect::<Vec<_>>(), [NodeId(2), NodeId(4)]);
    }

    #[test]
    fn head_age_counts_from_when_the_block_was_first_seen() {
        let mut own = OwnHealth::default();
        assert_eq!([10_000, 20_000].map(|ms| own.record_head(block(1), at(ms))), [true, false]);
        let problems = own.problems(&BTreeSet::new(), true, at(130_000));
        assert_eq!(problems, ["the endpoint has had no new block for 120 s, and others have: check `rpc`"]);
    }
}
