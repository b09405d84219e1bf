//! The ring decides who aggregates, so every release must compute the same one.

use alloy_primitives::{Address, B256, U256};
use eigenshift_ledger::State;
use eigenshift_ledger::command::HealthIssue;
use eigenshift_ledger::rotation::{RingMember, ring};
use eigenshift_ledger::settings::Mode;
use eigenshift_testing::ledger::Sim;
use eigenshift_types::{NodeId, OperatorId, OperatorRecord, OperatorSet, Stake};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestRunner};

/// The algorithm of release 0.3, which scans the set once per member.
fn reference_ring(state: &State, set: &OperatorSet, mode: Mode) -> Vec<RingMember> {
    let members = |is_eligible: &dyn Fn(NodeId) -> bool| {
        let mut found = Vec::new();
        for (node, member) in state.members.iter().filter(|(node, member)| !member.down && is_eligible(**node)) {
            let Some(record) = set.by_address(member.operator()) else { continue };
            let stake = record.stakes.first().map_or(U256::ZERO, |stake| stake.get());
            found.push(RingMember { operator: record.id, node: *node, stake });
        }
        found.sort_by_key(|member| member.operator);
        found
    };
    let healthy = members(&|node| state.is_healthy(node) && (mode == Mode::Assignment || state.voters.contains(&node)));
    if healthy.is_empty() && mode == Mode::Assignment {
        members(&|node| !state.is_outbound_only(node))
    } else {
        healthy
    }
}

#[test]
fn the_ring_equals_that_of_earlier_releases_even_if_accounts_repeat() {
    let sim = Sim::on_version_2(Mode::Assignment);
    let template = sim.state().members.values().next().unwrap().clone();
    let members = vec((0..16_u8, any::<[bool; 3]>()), 0..24);
    let records = vec((any::<u8>(), 0..16_u8, any::<u64>()), 0..24);
    let mut runner = TestRunner::new(Config { rng_seed: RngSeed::Fixed(1), ..Config::default() });
    let outcome = runner.run(&(members, records), |(members, records)| {
        let mut state = sim.state().clone();
        state.members.clear();
        state.voters.clear();
        for (number, (account, [is_down, has_issue, votes])) in (1_u64..).zip(members) {
            let node = NodeId(number);
            let mut member = template.clone();
            member.join.join.operator = Address::repeat_byte(account);
            member.down = is_down;
            member.obstacles.extend(has_issue.then_some((node, HealthIssue::NoFunds)));
            state.members.insert(node, member);
            state.voters.extend(votes.then_some(node));
        }
        let record = |(id, account, stake): (u8, u8, u64)| OperatorRecord {
            id: OperatorId(B256::repeat_byte(id)),
            address: Address::repeat_byte(account),
            stakes: vec![Stake::from(U256::from(stake))],
            ..sim.set.operators[0].clone()
        };
        let set = OperatorSet { operators: records.into_iter().map(record).collect(), ..sim.set.clone() };
        for mode in [Mode::Leadership, Mode::Assignment] {
            prop_assert_eq!(ring(&state, &set, mode), reference_ring(&state, &set, mode));
        }
        Ok(())
    });
    outcome.unwrap();
}
