//! Tracks when fees last held up all members. Delays during that time are nobody's fault.

use std::collections::VecDeque;
use std::time::Duration;

use eigenshift_ledger::State;
use eigenshift_ledger::command::HealthIssue;

/// The base fee surges if it rises by half within this many blocks. That takes nearly full blocks (EIP-1559).
const SURGE_BLOCKS: usize = 4;

/// Whether a running member reports that it cannot pay, and no healthy member could take over.
pub(crate) fn nobody_can_pay(state: &State) -> bool {
    let mut payers = state.members.iter().filter(|(node, member)| !member.down && !state.is_outbound_only(**node));
    payers.clone().all(|(node, _)| !state.is_healthy(*node))
        && payers.any(|(node, member)| member.obstacles.get(node).copied().is_some_and(HealthIssue::prevents_payment))
}

/// Times are monotonic.
#[derive(Default)]
pub(crate) struct FeeHold {
    base_fees: VecDeque<u128>,
    held_at: Option<Duration>,
}

impl FeeHold {
    pub fn record_block(&mut self, base_fee: u128, now: Duration) {
        if self.base_fees.iter().any(|earlier| base_fee > earlier.saturating_add(earlier / 2)) {
            self.hold(now);
        }
        self.base_fees.truncate(SURGE_BLOCKS - 1);
        self.base_fees.push_front(base_fee);
    }

    pub const fn hold(&mut self, now: Duration) {
        self.held_at = Some(now);
    }

    /// How long fees have held nobody up.
    pub fn calm_for(&self, now: Duration) -> Duration {
        self.held_at.map_or(Duration::MAX, |at| now.saturating_sub(at))
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;
    use eigenshift_types::join::OUTBOUND_RAFT_URL;

    use super::*;

    #[test]
    fn an_outbound_only_or_unhealthy_member_does_not_count_as_able_to_pay() {
        let mut state = Sim::with(|_| {}).state().clone();
        for (node, member) in state.members.iter_mut().skip(1) {
            member.obstacles.insert(*node, HealthIssue::NoFunds);
        }
        assert!(!nobody_can_pay(&state));
        state.members.values_mut().next().unwrap().join.join.raft_url = OUTBOUND_RAFT_URL.to_owned();
        assert!(nobody_can_pay(&state));
        let (node, member) = state.members.iter_mut().next_back().unwrap();
        member.obstacles.insert(*node, HealthIssue::NoBundle);
        assert!(nobody_can_pay(&state));
        state.members.values_mut().skip(1).for_each(|member| member.down = true);
        assert!(!nobody_can_pay(&state), "no possible aggregator is up");
    }

    #[test]
    fn only_a_run_of_full_blocks_is_a_surge() {
        let calm_for = |base_fees: &[u128]| {
            let mut hold = FeeHold::default();
            for (second, base_fee) in (0..).zip(base_fees) {
                hold.record_block(*base_fee, Duration::from_secs(second));
            }
            hold.calm_for(Duration::from_secs(10))
        };
        assert_eq!(calm_for(&[100, 112, 126, 142, 160, 160]), Duration::from_secs(6));
        assert_eq!(calm_for(&[100, 112, 126, 126, 142, 160]), Duration::MAX);
        assert_eq!(calm_for(&[0, 0]), Duration::MAX);
    }
}
