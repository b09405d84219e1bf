//! Tracks which leaders this node accuses, and which ones the voters have suspended. This module does no I/O. Times are monotonic.
//!
//! An accusation is this node's local record that a member misbehaved as leader. It applies to a member, not a term, and nothing in the
//! ledger clears it. So a leader cannot escape it by winning a new election, marking its successors as down, or dropping complaints. It is
//! cleared when the member lets others lead.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use eigenshift_ledger::majority;
use eigenshift_types::NodeId;

/// Length of the leader history, which gets one sample per check.
const MAX_SAMPLES: usize = 128;

struct Accusation {
    why: String,
    /// When the latest evidence arrived.
    raised_at: Duration,
    /// How long the member has led since the first evidence.
    led_for: Duration,
    /// How long unaccused members have led since the latest evidence.
    others_led: Duration,
}

pub(crate) struct Accusations {
    own: NodeId,
    /// [`Timeouts::overdue`](crate::Timeouts::overdue). All durations in this module are multiples or fractions of it.
    unit: Duration,
    /// How many members can be accused at once: fewer than half of the voters, so that another one can be elected.
    capacity: usize,
    /// The leader at each recent check, oldest first.
    leaders: VecDeque<(Duration, Option<NodeId>)>,
    open: BTreeMap<NodeId, Accusation>,
    /// When each member was suspended.
    suspended: BTreeMap<NodeId, Duration>,
    /// For each other voter: the leader that it last proposed to abandon, and when it did so.
    opposed: BTreeMap<NodeId, (NodeId, Duration)>,
}

impl Accusations {
    pub fn new(own: NodeId, unit: Duration) -> Self {
        Self {
            own,
            unit,
            capacity: 1,
            leaders: VecDeque::new(),
            open: BTreeMap::new(),
            suspended: BTreeMap::new(),
            opposed: BTreeMap::new(),
        }
    }

    /// Records the current leader.
    pub(super) fn record_leader(&mut self, leader: Option<NodeId>, voters: usize, now: Duration) {
        let (last_check, previous_leader) = self.leaders.back().copied().unwrap_or((now, None));
        let elapsed = now.saturating_sub(last_check);
        self.capacity = voters.saturating_sub(majority(voters)).max(1);
        if self.leaders.len() >= MAX_SAMPLES {
            self.leaders.pop_front();
        }
        self.leaders.push_back((now, leader));
        self.suspended.retain(|_, since| now.saturating_sub(*since) < self.unit * 5);
        self.opposed.retain(|_, (_, at)| now.saturating_sub(*at) < self.unit);
        if let Some(leader) = leader {
            match self.open.get_mut(&leader) {
                Some(accusation) => accusation.led_for += elapsed,
                None => self.open.values_mut().for_each(|accusation| accusation.others_led += elapsed),
            }
            if previous_leader != Some(leader) && self.suspended.contains_key(&leader) {
                self.accuse(leader, "it leads although it is suspended", now);
            }
        }
        self.open.retain(|_, accusation| {
            accusation.others_led < self.unit / 6 && now.saturating_sub(accusation.raised_at) < self.unit * 3
        });
    }

    pub fn accuse(&mut self, node: NodeId, why: &str, now: Duration) {
        if node == self.own {
            return;
        }
        let led_for = self.open.remove(&node).map_or(Duration::ZERO, |known| known.led_for);
        if self.open.len() >= self.capacity {
            let oldest = self.open.iter().min_by_key(|(_, accusation)| accusation.raised_at).map(|(node, _)| *node);
            oldest.and_then(|oldest| self.open.remove(&oldest));
        }
        self.open.insert(node, Accusation { why: why.to_owned(), raised_at: now, led_for, others_led: Duration::ZERO });
    }

    /// Accuses each member that was the leader for at least a third of the most recent period of length `span`. This spares a leader that
    /// has just taken over, and catches two leaders that alternate.
    pub fn accuse_recent(&mut self, span: Duration, why: &str, now: Duration) {
        let recent = self.leaders.iter().filter(|(at, _)| now.saturating_sub(*at) <= span);
        let leaders: Vec<Option<NodeId>> = recent.map(|(_, leader)| *leader).collect();
        let share = |node: &NodeId| leaders.iter().filter(|leader| **leader == Some(*node)).count();
        let mut to_accuse: Vec<NodeId> =
            leaders.iter().flatten().copied().collect::<BTreeSet<_>>().into_iter().collect();
        to_accuse.retain(|node| share(node) * 3 >= leaders.len());
        // If more members qualify than can be accused at once, the most recent leader stays accused.
        to_accuse.sort_by_key(|node| leaders.iter().rposition(|leader| *leader == Some(*node)));
        for node in to_accuse {
            self.accuse(node, why, now);
        }
    }

    /// Why this node accuses a member, if it does.
    pub(super) fn reason(&self, node: NodeId) -> Option<&str> {
        self.open.get(&node).map(|accusation| accusation.why.as_str())
    }

    /// Whether an accused member has kept leading for longer than a leadership transfer could take.
    pub(super) fn is_defiant(&self, node: NodeId) -> bool {
        self.open.get(&node).is_some_and(|accusation| accusation.led_for >= self.unit / 3)
    }

    pub(super) fn record_opposition(&mut self, voter: NodeId, leader: NodeId, now: Duration) {
        self.opposed.insert(voter, (leader, now));
    }

    /// Whether a voter has recently proposed to abandon this leader.
    pub(super) fn has_opposed(&self, voter: NodeId, leader: NodeId) -> bool {
        self.opposed.get(&voter).is_some_and(|(opposed, _)| *opposed == leader)
    }

    /// Suspends a leader: this node stops following it, and reports it as unhealthy for a few minutes.
    pub(super) fn suspend(&mut self, node: NodeId, now: Duration) {
        if node == self.own {
            return;
        }
        self.open.remove(&node);
        self.suspended.insert(node, now);
        if self.suspended.len() > self.capacity {
            let oldest = self.suspended.iter().min_by_key(|(_, since)| **since).map(|(node, _)| *node);
            oldest.and_then(|oldest| self.suspended.remove(&oldest));
        }
    }

    pub(super) fn suspended(&self) -> BTreeSet<NodeId> {
        self.suspended.keys().copied().collect()
    }

    /// Returns the members that this node currently refuses to follow or vote for. During the election that follows the latest suspension,
    /// these are all suspended members. At other times the set is empty.
    pub(super) fn shunned(&self, now: Duration) -> BTreeSet<NodeId> {
        let is_electing = self.suspended.values().any(|since| now.saturating_sub(*since) < self.unit / 4);
        if is_electing { self.suspended() } else { BTreeSet::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 of seven voters, with the default times.
    struct Voter {
        accusations: Accusations,
        now: Duration,
    }

    impl Voter {
        fn new() -> Self {
            Self { accusations: Accusations::new(NodeId(1), Duration::from_secs(60)), now: Duration::ZERO }
        }

        fn follow(&mut self, leader: u64, seconds: u64) {
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                self.accusations.record_leader(Some(NodeId(leader)), 7, self.now);
            }
        }

        fn accuse_recent(&mut self) {
            self.accusations.accuse_recent(Duration::from_secs(30), "why", self.now);
        }

        fn accused(&self) -> Vec<u64> {
            self.accusations.open.keys().map(|node| node.0).collect()
        }

        fn defiant(&self) -> Vec<u64> {
            self.accused().into_iter().filter(|node| self.accusations.is_defiant(NodeId(*node))).collect()
        }
    }

    #[test]
    fn a_leader_that_transfers_leadership_is_forgiven_and_one_that_stays_for_20_seconds_is_defiant() {
        let mut voter = Voter::new();
        voter.follow(2, 30);
        voter.accuse_recent();
        voter.follow(2, 19);
        assert_eq!((voter.accused(), voter.defiant()), (vec![2], vec![]));
        voter.follow(3, 10);
        assert!(voter.accused().is_empty());
        voter.follow(3, 20);
        voter.accuse_recent();
        voter.follow(3, 20);
        assert_eq!(voter.defiant(), [3]);
        voter.follow(3, 160);
        assert!(voter.defiant().is_empty(), "nobody else agrees, and no new evidence has come");
    }

    #[test]
    fn two_leaders_that_take_turns_are_both_accused_and_a_new_one_is_not() {
        let mut voter = Voter::new();
        let take_turns = |voter: &mut Voter| (0..20).for_each(|turn| voter.follow(2 + turn % 2, 2));
        take_turns(&mut voter);
        voter.accuse_recent();
        take_turns(&mut voter);
        assert_eq!(voter.defiant(), [2, 3]);
        voter.follow(4, 9);
        voter.accuse_recent();
        assert!(!voter.accused().contains(&4));
    }

    #[test]
    fn fewer_than_half_of_the_voters_are_accused_or_suspended_and_never_this_node() {
        let mut voter = Voter::new();
        for node in 1..=7 {
            voter.follow(node, 1);
            voter.accusations.accuse(NodeId(node), "why", voter.now);
        }
        assert_eq!(voter.accused(), [5, 6, 7]);
        for node in 2..=7 {
            voter.follow(1, 1);
            voter.accusations.suspend(NodeId(node), voter.now);
        }
        assert_eq!(voter.accusations.shunned(voter.now).len(), 3);
    }

    #[test]
    fn a_suspension_ends_after_five_minutes() {
        let mut voter = Voter::new();
        voter.follow(2, 1);
        voter.accusations.suspend(NodeId(2), voter.now);
        voter.follow(2, 15);
        assert_eq!((voter.accused(), voter.accusations.shunned(voter.now).len()), (vec![], 0), "too few have left it");
        voter.follow(3, 1);
        voter.follow(2, 1);
        assert_eq!(voter.accused(), [2]);
        voter.follow(3, 282);
        assert_eq!(voter.accusations.suspended().len(), 1);
        voter.follow(3, 1);
        assert_eq!(voter.accusations.suspended().len(), 0);
    }
}
