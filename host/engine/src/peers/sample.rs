//! Chooses whom a routine poll asks, so that its cost does not grow with the cluster.

use eigenshift_ledger::State;
use eigenshift_types::NodeId;

/// A routine poll asks at most this many learners.
const MAX_POLLED_LEARNERS: usize = 16;

/// The other voters, and some of the other learners. Round 0 takes the learners that follow `own`, which spreads the
/// polls of all nodes over the cluster. Each further round takes the next ones.
pub(crate) fn sample(state: &State, own: NodeId, round: usize) -> Vec<NodeId> {
    let others = state.members.keys().copied().filter(|node| *node != own);
    let (mut polled, learners): (Vec<NodeId>, Vec<NodeId>) = others.partition(|node| state.voters.contains(node));
    let first = learners.partition_point(|node| *node < own).wrapping_add(round.wrapping_mul(MAX_POLLED_LEARNERS));
    let skipped = first.checked_rem(learners.len()).unwrap_or(0);
    polled.extend(learners.iter().copied().cycle().skip(skipped).take(learners.len().min(MAX_POLLED_LEARNERS)));
    polled.sort_unstable();
    polled
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use eigenshift_testing::ledger::Sim;

    use super::*;

    fn cluster(size: u64) -> State {
        let mut state = Sim::with(|_| {}).state().clone();
        let member = state.members.values().next().unwrap().clone();
        state.members = (1..=size).map(|node| (NodeId(node), member.clone())).collect();
        state.voters = (1..=size.min(7)).map(NodeId).collect();
        state
    }

    #[test]
    fn a_small_cluster_is_polled_completely() {
        for size in [1, 4, 23] {
            assert_eq!(sample(&cluster(size), NodeId(1), 5), (2..=size).map(NodeId).collect::<Vec<_>>());
        }
    }

    #[test]
    fn each_poll_of_a_large_cluster_is_bounded_and_the_rounds_reach_every_member() {
        let state = cluster(200);
        let own = NodeId(100);
        let mut reached = BTreeSet::from([own]);
        for round in 0..12 {
            let polled = sample(&state, own, round);
            assert_eq!(polled.len(), 7 + MAX_POLLED_LEARNERS);
            assert!(state.voters.iter().all(|voter| polled.contains(voter)));
            reached.extend(polled);
        }
        assert_eq!(reached.len(), 200);
    }
}
