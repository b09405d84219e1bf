//! Properties of version 5 over random logs, whose voters approve every attempt that the leader proposes.

use std::collections::BTreeSet;

use eigenshift_ledger::queue::{Intake, Position, QueueChange};
use eigenshift_ledger::{Command, Machine, Phase, Reply, State};
use eigenshift_testing::ledger::Sim;
use eigenshift_types::Outcome;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::queue::{expire, question, reject};
use crate::version_5::{attempt, cluster, decline, defer, event, request, swap, task, updating};

/// Higher numbers stand for requests.
const EVENTS: u32 = 4;

fn play(sim: &mut Sim, kind: u8, number: u32, other_index: u32) {
    let before = sim.state().clone();
    let trigger = if number < EVENTS { event(number) } else { request(number) };
    let former = before.former_attempt(&trigger, 10);
    let (index, created_at) = former.map_or((other_index, 0), |former| (former.index, former.created_at));
    let is_live = before.live_task(index).is_some();
    let to = Position { block: 10, log_index: number };
    let is_handled = (0..number.min(EVENTS)).all(|earlier| before.intake(&question(earlier)) != Intake::New);
    let command = match kind {
        0..3 if is_live => return expire(sim, index),
        3 if is_live => return reject(sim, index),
        4 => return swap(sim),
        5 => sim.certify(index, "k", &[0, 1, 2], 1),
        6 => Command::RetryTask { task: index, created_at },
        7 => attempt(sim, trigger, index, |_| {}),
        8 => attempt(sim, trigger, other_index, |_| {}),
        9 => updating(sim, &[defer(number)]),
        10 => updating(sim, &[decline(number, before.activations)]),
        11 if is_handled => updating(sim, &[QueueChange::Advance(to)]),
        12 if is_handled => updating(sim, &[QueueChange::Sweep { activations: before.activations, to }]),
        _ => Command::creating(task(sim, trigger, other_index), 0),
    };
    if matches!(sim.log_as(0, &command), Reply::Refused { .. }) {
        let State { applied, members, size, checkpoint, .. } = sim.state().clone();
        assert!(*sim.state() == State { applied, members, size, checkpoint, ..before }, "{command:?} has an effect");
    }
}

fn check(state: &State, answered: &mut BTreeSet<u32>) {
    let queue = &state.queue;
    let durable = &queue.durable;
    for number in 0..EVENTS {
        let id = question(number);
        let tasks: Vec<_> = state.tasks.values().filter(|task| task.trigger == event(number)).collect();
        if tasks.iter().any(|task| task.phase == Phase::Closed(Outcome::Done)) {
            answered.insert(number);
        }
        let live = tasks.iter().filter(|task| task.is_live()).count();
        let is_open = live > 0 || queue.waiting.contains_key(&id) || state.intake(&id) == Intake::New;
        let states = [is_open, durable.declined.contains_key(&id), answered.contains(&number)];
        assert!(live <= 1 && states.iter().filter(|holds| **holds).count() == 1, "{id}: {live} tasks, {states:?}");
    }
    for waiting in queue.waiting.values().chain(durable.retries.values()) {
        assert!(waiting.task.is_none_or(|index| queue.waiting_for(&state.tasks[&index]) == Some(waiting)));
    }
    assert_eq!(durable.waiting_bytes, queue.waiting.values().map(|waiting| waiting.bytes).sum::<usize>());
    assert!([durable.floor, durable.sweep.or(queue.cursor), queue.cursor].is_sorted());
    assert!(durable.recycled.iter().all(|index| state.tasks.contains_key(index)));
    assert_eq!(state.ended.len() + state.live_tasks().count(), state.tasks.len());
    assert!(*state == State::restore(&state.snapshot()).unwrap());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_question_is_lost_or_gets_a_second_task_and_refusals_change_nothing(
        steps in proptest::collection::vec((0..15_u8, 0..=EVENTS, 0..12_u32), 30..90),
    ) {
        let mut sim = cluster(5);
        let mut answered = BTreeSet::new();
        for (kind, number, index) in steps {
            play(&mut sim, kind, number, index);
            check(sim.state(), &mut answered);
        }
        let mut replayed = Machine::default();
        replayed.apply(&sim.log);
        prop_assert_eq!(replayed.snapshot(), sim.machine.snapshot());
    }
}
