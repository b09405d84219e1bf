//! Decides how long an aggregator waits for more signers once the thresholds are met. The functions here do no I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use eigenshift_aggregation::Policy;
use eigenshift_ledger::{Settings, State, Task};
use eigenshift_types::{Address, CollectTree, Stake};

use crate::context::members::is_expected_to_sign;

pub(super) fn policy_of(state: &State, settings: &Settings, task: &Task) -> Policy {
    let at_most = Duration::from_millis(settings.window_ms);
    if settings.has_auto_window() {
        // With ECDSA it is each signer that costs gas.
        if task.submits && settings.scheme().curve().is_some() {
            Policy::Wait { at_most, non_signers: absent_operators(state, task) }
        } else {
            Policy::AtQuorum
        }
    } else if at_most.is_zero() {
        Policy::AtQuorum
    } else {
        Policy::Wait { at_most, non_signers: settings.window_non_signers as usize }
    }
}

/// Counts the task's operators that have stake, but no member that is expected to sign.
fn absent_operators(state: &State, task: &Task) -> usize {
    let expected = state.members.iter().filter(|(node, _)| is_expected_to_sign(state, **node, task.spec.bundle_digest));
    let expected: BTreeSet<Address> = expected.map(|(_, member)| member.operator()).collect_tree();
    let operators = state.sets.get(&task.spec.set_digest).into_iter().flat_map(|set| &set.operators);
    operators
        .filter(|record| record.stakes.iter().any(|stake| *stake != Stake::default()))
        .filter(|record| !expected.contains(&record.address))
        .count()
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::{Sim, ecdsa_registries};
    use eigenshift_types::NodeId;

    use super::*;

    const NODE: NodeId = NodeId(1);

    /// The policy for a task in a cluster of four, after a change of its ledger.
    fn policy(settings: &Settings, submits: bool, change: impl FnOnce(&mut State)) -> Policy {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, submits));
        let mut state = sim.state().clone();
        change(&mut state);
        policy_of(&state, settings, &state.tasks[&0])
    }

    fn mark_down(state: &mut State) {
        state.members.get_mut(&NODE).unwrap().down = true;
    }

    fn remove(state: &mut State) {
        state.members.remove(&NODE);
    }

    fn decline(state: &mut State) {
        let bundle = state.tasks[&0].spec.bundle_digest;
        state.bundle_reports.entry(bundle).or_default().refused.insert(NODE, String::new());
    }

    #[test]
    fn the_auto_window_waits_only_for_members_that_can_sign() {
        let settings = Settings::new(Address::ZERO).with_auto_window();
        let Policy::Wait { at_most, non_signers } = policy(&settings, true, |_| {}) else { panic!("no wait") };
        assert_eq!(at_most, Duration::from_millis(250));
        let changes: [fn(&mut State); 3] = [mark_down, remove, decline];
        for change in changes {
            assert_eq!(policy(&settings, true, change), Policy::Wait { at_most, non_signers: non_signers + 1 });
        }
    }

    #[test]
    fn the_auto_window_delays_neither_off_chain_results_nor_ecdsa() {
        assert_eq!(policy(&Settings::new(Address::ZERO).with_auto_window(), false, |_| {}), Policy::AtQuorum);
        for registry in ecdsa_registries() {
            assert_eq!(policy(&Settings::new(registry).with_auto_window(), true, |_| {}), Policy::AtQuorum);
        }
    }

    #[test]
    fn an_explicit_window_applies_to_every_task_and_operator() {
        for window_ms in [0, 250] {
            let settings = Settings { window_ms, ..Settings::new(Address::ZERO) };
            assert_eq!(policy(&settings, false, mark_down), Policy::window(Duration::from_millis(window_ms)));
        }
    }
}
