//! Tasks that share a transaction: their intents, and the turn of their aggregator.

use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::state::{MAX_BATCH_SIZE, MAX_INTENTS};
use eigenshift_ledger::{Command, Phase};
use eigenshift_testing::ledger::{Sim, outcome};
use eigenshift_types::TaskIndex;

use crate::table::must;

/// Operator 0 leads, and aggregates the first task. Without batches, the turn ends after each task.
fn on(version: u32) -> Sim {
    Sim::from_version_2(|settings| {
        settings.ledger_version = version;
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 128;
    })
}

/// Creates the next task, and returns the operator that aggregates it.
fn create(sim: &mut Sim, batch_size: u32) -> usize {
    let index = sim.state().next_index;
    let command = sim.create_batched(index, batch_size);
    must(sim, 0, &command);
    let aggregator = sim.state().tasks[&index].aggregator;
    sim.operators.iter().position(|operator| operator.node == aggregator).unwrap()
}

fn certify(sim: &mut Sim, index: TaskIndex) {
    let command = sim.certify(index, "k", &[0, 1, 2], 1);
    must(sim, 0, &command);
}

/// Operator 0 aggregates `count` certified tasks.
fn certified(count: TaskIndex) -> Sim {
    let mut sim = on(4);
    for index in 0..count {
        assert_eq!(create(&mut sim, MAX_BATCH_SIZE), 0);
        certify(&mut sim, index);
    }
    sim
}

fn assign(sim: &mut Sim, task: TaskIndex, operator: usize) {
    let command = Command::Assign { task, aggregator: sim.operators[operator].node, assignment_epoch: 1, idle: true };
    must(sim, 0, &command);
}

fn record_alone(sim: &mut Sim, task: TaskIndex, nonce: u64, tx: u8) {
    let command = sim.intent(task, nonce, tx);
    must(sim, 0, &command);
}

#[test]
fn a_shared_intent_has_the_effect_of_one_intent_for_each_task() {
    let mut together = certified(3);
    let command = together.intents(&[0, 2], 5, 0xaa);
    must(&mut together, 0, &command);
    let mut alone = certified(3);
    record_alone(&mut alone, 0, 5, 0xaa);
    record_alone(&mut alone, 2, 5, 0xaa);
    assert_eq!(together.state().tasks, alone.state().tasks);
    let phases: Vec<Phase> = together.state().tasks.values().map(|task| task.phase.clone()).collect();
    assert_eq!(phases, [Phase::Submitting, Phase::Open, Phase::Submitting]);
}

/// Name of the case; what happens to task 2 after the command is built; the refusal.
type Case = (&'static str, fn(&mut Sim), &'static str);

#[test]
fn a_shared_intent_is_recorded_for_no_task_if_one_task_refuses_it() {
    let cases: [Case; 6] = [
        ("it has no certificate", |_| {}, "invalid-intent"),
        ("it has another aggregator", |sim| assign(sim, 2, 1), "not-aggregator"),
        ("it was assigned again", |sim| assign(sim, 2, 0), "stale-assignment"),
        (
            "it has this transaction",
            |sim| {
                certify(sim, 2);
                record_alone(sim, 2, 5, 0xaa);
            },
            "invalid-intent",
        ),
        (
            "it has a higher nonce",
            |sim| {
                certify(sim, 2);
                record_alone(sim, 2, 6, 0xbb);
            },
            "invalid-intent",
        ),
        (
            "it has too many intents",
            |sim| {
                certify(sim, 2);
                (0..).take(MAX_INTENTS).for_each(|tx| record_alone(sim, 2, 5, tx));
            },
            "invalid-intent",
        ),
    ];
    for (name, prepare, expected) in cases {
        let mut sim = certified(2);
        create(&mut sim, MAX_BATCH_SIZE);
        let command = sim.intents(&[0, 1, 2], 5, 0xaa);
        prepare(&mut sim);
        let before = sim.state().tasks.clone();
        assert_eq!(outcome(&sim.log_as(0, &command)), expected, "{name}");
        assert_eq!(sim.state().tasks, before, "{name}");
    }
}

#[test]
fn a_shared_intent_lists_1_to_64_known_tasks_in_strictly_ascending_order() {
    let mut sim = certified(MAX_BATCH_SIZE);
    // With this task, only the limit speaks against a list of 65.
    create(&mut sim, MAX_BATCH_SIZE);
    assign(&mut sim, MAX_BATCH_SIZE, 0);
    certify(&mut sim, MAX_BATCH_SIZE);
    let cases: [(Vec<TaskIndex>, &str); 7] = [
        (vec![], "invalid-intent"),
        (vec![1, 0], "invalid-intent"),
        (vec![1, 1], "invalid-intent"),
        ((0..=MAX_BATCH_SIZE).collect(), "invalid-intent"),
        (vec![0, 100], "unknown-task"),
        ((0..MAX_BATCH_SIZE).collect(), "accepted"),
        (vec![MAX_BATCH_SIZE], "accepted"),
    ];
    for (tasks, expected) in cases {
        let command = sim.intents(&tasks, 5, 0xaa);
        assert_eq!(outcome(&sim.log_as(0, &command)), expected, "{tasks:?}");
    }
    assert!(sim.state().tasks.values().all(|task| task.intents.len() == 1));
}

#[test]
fn a_task_has_a_batch_size_of_at_most_64() {
    let mut sim = on(4);
    let command = sim.create_batched(0, MAX_BATCH_SIZE + 1);
    assert_eq!(outcome(&sim.log_as(0, &command)), "invalid-task");
    create(&mut sim, MAX_BATCH_SIZE);
}

#[test]
fn older_versions_do_not_know_the_commands_of_batches() {
    for version in [2, 3] {
        let mut sim = on(version);
        create(&mut sim, 0);
        certify(&mut sim, 0);
        for command in [sim.intents(&[0], 5, 0xaa), sim.create_batched(1, 16)] {
            let mut expected = sim.state().clone();
            assert_eq!(outcome(&sim.log_as(0, &command)), "unknown-command", "{command:?}");
            // A node that cannot decode a command does not use up its id.
            expected.applied = sim.state().applied;
            assert!(*sim.state() == expected, "{command:?}");
        }
    }
}

#[test]
fn an_aggregator_keeps_its_turn_until_its_batch_is_full() {
    for batch_size in [0, 1, 3, 16] {
        let mut sim = on(4);
        let turn = batch_size.max(1) as usize;
        for task in 0..=2 * turn {
            assert_eq!(create(&mut sim, batch_size), task / turn, "task {task} with the size {batch_size}");
        }
    }
}

#[test]
fn a_turn_ends_early_when_its_aggregator_has_no_open_task() {
    let mut sim = certified(2);
    record_alone(&mut sim, 0, 5, 0xaa);
    assert_eq!(create(&mut sim, MAX_BATCH_SIZE), 0, "task 1 still waits");
    certify(&mut sim, 2);
    let command = sim.intents(&[1, 2], 6, 0xbb);
    must(&mut sim, 0, &command);
    assert_eq!(create(&mut sim, MAX_BATCH_SIZE), 1);
}

#[test]
fn a_requested_rotation_does_not_wait_for_a_full_batch() {
    let mut sim = on(4);
    assert_eq!([create(&mut sim, 16), create(&mut sim, 16)], [0, 0]);
    must(&mut sim, 0, &Command::Rotate);
    assert_eq!([create(&mut sim, 16), create(&mut sim, 16)], [1, 1]);
}

#[test]
fn half_of_a_lifetime_is_measured_in_the_unit_of_the_expiry() {
    use eigenshift_ledger::settings::Expiry;
    use std::time::Duration;

    assert_eq!(
        [29, 30].map(|seconds| Expiry::Ms(60_000).is_half_over(10, Duration::from_secs(seconds), 99)),
        [false, true]
    );
    assert_eq!([13, 14].map(|head| Expiry::Blocks(8).is_half_over(10, Duration::MAX, head)), [false, true]);
}
