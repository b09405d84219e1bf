//! Which membership may follow which. The leader checks its own changes with [`check`], and each follower checks them again.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_types::CollectTree;

use crate::machine::ApprovedMembers;
use crate::raft::Member;
use crate::record::MembershipRecord;

/// Why a leader may not make a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Violation {
    #[error("it must change at most one voter, in joint consensus with the old voters")]
    NotOneStep,
    #[error("nobody approved node {0} with this address and key")]
    Addition(u64),
    #[error("nobody approved the removal of node {0}")]
    Removal(u64),
    #[error("node {0} would get a vote, but is not a learner with a listener")]
    Ineligible(u64),
    #[error("node {0} would get a vote beyond `max-voters`")]
    NoFreeSeat(u64),
    #[error("node {0} would lose its vote, although no learner needs the seat")]
    NeedlessDemotion(u64),
    #[error("node {0} would lose its vote, although the voters have recently reached it")]
    NotAbsent(u64),
}

impl Violation {
    /// Whether the change is wrong at any time, and in any state.
    pub(super) const fn is_certain(self) -> bool {
        matches!(self, Self::NotOneStep | Self::Ineligible(_))
    }
}

/// Whether a membership has one set of voters, or two that differ by one node.
pub(super) fn is_well_formed(voters: &[BTreeSet<u64>]) -> bool {
    match voters {
        [voters] => !voters.is_empty(),
        [old, new] => !old.is_empty() && !new.is_empty() && old.symmetric_difference(new).count() <= 1,
        _ => false,
    }
}

/// Checks the step from `before` to `next`. Returns a voter that must be absent, because it loses its seat to a learner.
pub(super) fn check(
    before: &MembershipRecord,
    next: &MembershipRecord,
    approved: Option<&ApprovedMembers>,
) -> Result<Option<u64>, Violation> {
    if !is_well_formed(&next.configs) {
        return Err(Violation::NotOneStep);
    }
    let Some((voters, later)) = before.configs.last().zip(next.configs.last()) else { return Ok(None) };
    // In joint consensus, the first entry lists both the old and the new voters, and the second entry only the new ones.
    if next.configs.first() != Some(voters) {
        return Err(Violation::NotOneStep);
    }
    let is_outbound_only = |node: &u64| next.nodes.get(node).is_some_and(Member::is_outbound_only);
    let promoted = later.difference(voters).next().copied();
    if let Some(node) = promoted.filter(|node| is_outbound_only(node) || !before.nodes.contains_key(node)) {
        return Err(Violation::Ineligible(node));
    }
    let Some(ApprovedMembers { members, max_voters }) = approved else { return Ok(None) };
    let members: BTreeMap<u64, Member> = members.iter().map(|peer| (peer.node.0, peer.clone().into())).collect_tree();
    let mut changed = next.nodes.iter().filter(|(node, member)| before.nodes.get(node) != Some(member));
    if let Some((node, _)) = changed.find(|(node, member)| members.get(node) != Some(member)) {
        return Err(Violation::Addition(*node));
    }
    if let Some(node) = before.nodes.keys().find(|node| !next.nodes.contains_key(node) && members.contains_key(node)) {
        return Err(Violation::Removal(*node));
    }
    if let Some(node) = promoted.filter(|_| later.len() > *max_voters.end()) {
        return Err(Violation::NoFreeSeat(node));
    }
    let demoted = voters.difference(later).copied().find(|node| members.contains_key(node) && !is_outbound_only(node));
    let needs_seat = voters.len() >= *max_voters.start() && before.nodes.len() > voters.len();
    match demoted {
        Some(node) if !needs_seat => Err(Violation::NeedlessDemotion(node)),
        demoted => Ok(demoted),
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::join::OUTBOUND_RAFT_URL;
    use eigenshift_types::{NodeId, NodeKey};

    use super::Violation::*;
    use super::*;
    use crate::Peer;

    const ALL: &[u64] = &[1, 2, 3, 4, 5];

    fn peer(node: u64) -> Peer {
        let key = NodeKey::from_seed(&[u8::try_from(node).unwrap(); 32]).public();
        Peer { node: NodeId(node), raft_url: format!("https://node-{node}"), key }
    }

    fn members(configs: &[&[u64]], nodes: &[u64]) -> MembershipRecord {
        MembershipRecord {
            configs: configs.iter().map(|voters| voters.iter().copied().collect()).collect(),
            nodes: nodes.iter().map(|node| (*node, peer(*node).into())).collect(),
        }
    }

    fn approved(nodes: &[u64], max_voters: usize) -> ApprovedMembers {
        ApprovedMembers { members: nodes.iter().copied().map(peer).collect(), max_voters: max_voters..=max_voters }
    }

    /// From three voters and two learners.
    fn step(configs: &[&[u64]], max_voters: usize) -> Result<Option<u64>, Violation> {
        check(&members(&[&[1, 2, 3]], ALL), &members(configs, ALL), Some(&approved(ALL, max_voters)))
    }

    #[test]
    fn voters_change_one_at_a_time_in_joint_consensus() {
        let old: &[u64] = &[1, 2, 3];
        let forged: [&[&[u64]]; 7] =
            [&[old, &[1], old], &[old, ALL], &[old, &[1]], &[old, &[1, 2, 4]], &[&[1, 2, 3, 4]], &[old, &[]], &[]];
        for configs in forged {
            assert_eq!(step(configs, 7), Err(NotOneStep), "{configs:?}");
        }
        assert_eq!(step(&[old, &[1, 2, 3, 4]], 7), Ok(None));
        assert_eq!(step(&[old, &[1, 2, 3, 6]], 7), Err(Ineligible(6)));
    }

    #[test]
    fn a_learner_needs_a_free_seat_and_a_voter_loses_only_one_that_is_needed() {
        assert_eq!([3, 4].map(|max| step(&[&[1, 2, 3], &[1, 2, 3, 4]], max)), [Err(NoFreeSeat(4)), Ok(None)]);
        assert_eq!([3, 4].map(|max| step(&[&[1, 2, 3], &[1, 2]], max)), [Ok(Some(3)), Err(NeedlessDemotion(3))]);
        let three = [1, 2, 3];
        let demotion = members(&[&three, &[1, 2]], &three);
        assert_eq!(check(&members(&[&three], &three), &demotion, Some(&approved(&three, 3))), Err(NeedlessDemotion(3)));
    }

    #[test]
    fn lowering_max_voters_blocks_only_later_promotions() {
        assert_eq!(step(&[&[1, 2, 3]], 1), Ok(None));
        assert_eq!(step(&[&[1, 2, 3], &[1, 2]], 1), Ok(Some(3)));
        let joint = members(&[&[1, 2, 3], &[1, 2, 3, 4]], ALL);
        assert_eq!(check(&joint, &members(&[&[1, 2, 3, 4]], ALL), Some(&approved(ALL, 1))), Ok(None));
        let just_lowered = ApprovedMembers { max_voters: 1..=7, ..approved(ALL, 1) };
        assert_eq!(check(&members(&[&[1, 2, 3]], ALL), &joint, Some(&just_lowered)), Ok(None));
    }

    #[test]
    fn an_outbound_only_member_gets_no_vote_and_may_lose_one_while_it_lives() {
        let with_voters = |configs: &[&[u64]]| {
            let mut record = members(configs, &[1, 2, 3]);
            record.nodes.get_mut(&3).unwrap().url = OUTBOUND_RAFT_URL.into();
            record
        };
        let step = |old: &[u64], new| check(&with_voters(&[old]), &with_voters(&[old, new]), Some(&approved(ALL, 7)));
        assert_eq!(step(&[1, 2], &[1, 2, 3]), Err(Ineligible(3)));
        assert_eq!(step(&[1, 2, 3], &[1, 2]), Ok(None));
    }

    #[test]
    fn only_approved_members_come_and_go() {
        let before = members(&[&[1, 2, 3]], &[1, 2, 3, 4]);
        let step = |next: MembershipRecord, nodes: &[u64]| check(&before, &next, Some(&approved(nodes, 7)));
        assert_eq!(step(members(&[&[1, 2, 3]], ALL), ALL), Ok(None));
        assert_eq!(step(members(&[&[1, 2, 3]], ALL), &[1, 2, 3, 4]), Err(Addition(5)));
        assert_eq!(step(members(&[&[1, 2, 3]], &[1, 2, 3]), &[1, 2, 3]), Ok(None));
        assert_eq!(step(members(&[&[1, 2, 3]], &[1, 2, 3]), ALL), Err(Removal(4)));
        assert_eq!(step(members(&[&[1, 2, 3], &[1, 2]], &[1, 2, 3, 4]), &[1, 2, 4]), Ok(None), "node 3 has left");
        let mut moved = before.clone();
        moved.nodes.get_mut(&2).unwrap().url = "https://elsewhere".into();
        assert_eq!(step(moved, ALL), Err(Addition(2)));
    }
}
