//! Computes which operator takes the next turn as leader or aggregator. Every member derives this from the log, so that the leader cannot
//! choose.

use alloy_primitives::{B256, U256, keccak256};
use eigenshift_types::{NodeId, OperatorId, OperatorSet};
use serde::{Deserialize, Serialize};

use crate::settings::{Mode, Order};
use crate::state::State;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The last operator that had a turn as leader or aggregator.
    pub last: Option<OperatorId>,
    /// Number of tasks in the current turn.
    pub tasks: u32,
    /// The target of the pending leadership transfer, if there is one. Several reasons for a transfer coalesce into a single transfer.
    pub due: Option<NodeId>,
    /// Whether the next task is assigned to the next operator. Used only if aggregators rotate.
    pub advance: bool,
    /// The seed with which the leader must still ask the plugin for the next leader, and propose its choice. Used only if the order is
    /// [`Order::Plugin`].
    pub undecided: Option<B256>,
    /// The plugin's last choice. Members recompute it to verify the leader.
    pub choice: Option<Choice>,
}

impl Rotation {
    /// Returns whether a leadership transfer is pending. No task starts until it completes.
    #[must_use]
    pub const fn is_moving(&self) -> bool {
        self.due.is_some() || self.undecided.is_some()
    }
}

/// A choice of the next leader by the plugin, with all its inputs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    /// The operators to choose from, ascending.
    pub candidates: Vec<OperatorId>,
    /// Digest of the bundle whose plugin made the choice.
    pub bundle: B256,
    /// Digest of the operator set with the candidates' stakes.
    pub set_digest: B256,
    /// Operator of the leader at the time of the choice.
    pub last: Option<OperatorId>,
    /// Hash of the reference block of the task that ended, or another value that all members know.
    pub seed: B256,
    /// The operator that was chosen, according to the leader.
    pub chosen: OperatorId,
}

/// A member that is eligible for a turn in the rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RingMember {
    pub operator: OperatorId,
    pub node: NodeId,
    /// Stake in the first quorum.
    pub stake: U256,
}

/// Returns the *ring*: the members that are eligible for a turn, ascending by operator id. These are the healthy members in the operator
/// set. If leadership rotates, they must also be voters. If aggregators rotate and all members are unhealthy, the ring consists of the
/// members that are up and not outbound-only.
#[must_use]
pub fn ring(state: &State, set: &OperatorSet, mode: Mode) -> Vec<RingMember> {
    let healthy = members(state, set, |node| {
        state.is_healthy(node) && (mode == Mode::Assignment || state.voters.contains(&node))
    });
    if healthy.is_empty() && mode == Mode::Assignment {
        members(state, set, |node| !state.is_outbound_only(node))
    } else {
        healthy
    }
}

/// Returns the members in the operator set that are up and satisfy `is_eligible`, ascending by operator id.
fn members(state: &State, set: &OperatorSet, is_eligible: impl Fn(NodeId) -> bool) -> Vec<RingMember> {
    let records = set.address_index();
    let mut ring: Vec<RingMember> = state
        .members
        .iter()
        .filter(|(node, member)| !member.down && is_eligible(**node))
        .filter_map(|(node, member)| {
            let record = records.get(&member.operator())?;
            let stake = record.stakes.first().map_or(U256::ZERO, |stake| stake.get());
            Some(RingMember { operator: record.id, node: *node, stake })
        })
        .collect();
    ring.sort_by_key(|member| member.operator);
    ring
}

/// Returns the member of the ring whose turn comes after that of `last`. None if the ring is empty.
///
/// This function cannot call the plugin, so it uses round-robin in place of the plugin's order.
#[must_use]
pub fn next(ring: &[RingMember], last: Option<OperatorId>, order: Order, seed: B256) -> Option<RingMember> {
    let after = |last: OperatorId| ring.iter().find(|member| member.operator > last).or(ring.first()).copied();
    let draw = |bound: U256| -> U256 {
        let last = last.map_or(B256::ZERO, |last| last.0);
        let hash = U256::from_be_bytes(keccak256([seed.0, last.0].concat()).0);
        // The remainder is not exactly uniform, but the bias is below 2^-128 unless stakes are above 2^128.
        hash % bound.max(U256::from(1))
    };
    match (order, last) {
        (Order::RoundRobin | Order::Plugin, None) => ring.first().copied(),
        (Order::RoundRobin | Order::Plugin, Some(last)) => after(last),
        (Order::BlockHash, _) => {
            // An operator never gets two consecutive turns, unless the ring has only one member.
            let others: Vec<_> =
                ring.iter().filter(|member| ring.len() == 1 || Some(member.operator) != last).collect();
            let at: usize = draw(U256::from(others.len())).saturating_to();
            others.get(at).map(|member| **member)
        }
        (Order::Stake, _) => {
            // The sum fits, because it is at most the quorum's total stake.
            let total = ring.iter().fold(U256::ZERO, |sum, member| sum.saturating_add(member.stake));
            let mut at = draw(total);
            for member in ring {
                if at < member.stake {
                    return Some(*member);
                }
                at -= member.stake;
            }
            ring.first().copied()
        }
    }
}
