//! When the tasks behind an answer that is not final crowd the ledger.

use alloy_primitives::{B256, Bytes};
use eigenshift_ledger::{Command, State, Task};
use eigenshift_types::TaskSpec;

use crate::table::must;
use crate::version_5::{cluster, event, request, task};

const MIB: usize = 1 << 20;

/// An event's answered task, followed by `count` ended requests of `bytes` each. Task `n` has ended when `State::ends` was `n`.
fn answer_and_requests(count: u8, bytes: usize, have_own_sets: bool) -> State {
    let mut sim = cluster(6);
    let create = Command::creating(task(&sim, event(0), 0), 0);
    must(&mut sim, 0, &create);
    let certify = sim.certify(0, "k", &[0, 1, 2], 1);
    must(&mut sim, 0, &certify);
    let mut state = sim.state().clone();
    let answer = state.tasks[&0].clone();
    let payload = Bytes::from(vec![0; bytes]);
    for number in 1..=count {
        let index = u32::from(number);
        let set_digest = if have_own_sets { B256::repeat_byte(number) } else { answer.spec.set_digest };
        let spec = TaskSpec { index, request: payload.clone(), set_digest, ..answer.spec.clone() };
        state.sets.insert(set_digest, sim.set.clone());
        state.tasks.insert(index, Task { trigger: request(index), spec, ..answer.clone() });
        state.ended.push_back(index);
        state.ends += 1;
    }
    state.size = (usize::from(count) * bytes) as u64;
    state
}

#[test]
fn held_tasks_crowd_the_ledger_above_32_mib_or_32_operator_sets() {
    for (count, expected) in [(32, false), (33, true)] {
        assert_eq!(answer_and_requests(count, MIB, false).is_crowded_since(0), expected, "{count} MiB");
        assert_eq!(answer_and_requests(count - 1, 0, true).is_crowded_since(0), expected, "{count} sets");
    }
}

#[test]
fn evictable_tasks_never_count_as_crowding() {
    for state in [answer_and_requests(40, MIB, false), answer_and_requests(40, 0, true)] {
        let crowded = [41, 33, 32, 1, 0].map(|held| state.is_crowded_since(state.ends - held));
        assert_eq!(crowded, [true, true, false, false, false], "with {} sets", state.sets.len());
    }
}

#[test]
fn the_operator_sets_of_unsettled_tasks_count_as_crowding() {
    let mut state = answer_and_requests(40, 0, true);
    let ends = state.ends - 32;
    assert!(!state.is_crowded_since(ends));
    state.tasks.get_mut(&1).unwrap().disputed = true;
    state.unsettled.insert(1);
    assert!(state.is_crowded_since(ends));
}
