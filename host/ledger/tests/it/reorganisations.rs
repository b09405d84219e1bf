//! Tasks whose contract event is in another block after a reorganisation.

use alloy_primitives::B256;
use eigenshift_ledger::command::{Claim, CreateTask};
use eigenshift_ledger::queue::SOURCE_FLAG;
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Command, Phase, TriggerId};
use eigenshift_testing::ledger::{Sim, block, outcome, service};
use eigenshift_types::{BlockRef, Outcome, TaskSpec};

use crate::table::{finalized, must};

const FIRST: B256 = B256::repeat_byte(0x11);
const SECOND: B256 = B256::repeat_byte(0x22);

/// Creates task 0 from an event in the block with this hash.
fn create(sim: &Sim, block_hash: B256) -> Command {
    let trigger = TriggerId::Event { chain_id: 31_337, block_hash, tx: B256::repeat_byte(1), log_index: 0 };
    let mut spec = sim.spec(0);
    spec.reference_block = BlockRef { number: 20, hash: block_hash };
    Command::CreateTask(Box::new(CreateTask { trigger, spec, submits: true }))
}

/// Adds the voters' approvals to a command that replaces a task.
fn approved(sim: &Sim, command: Command) -> Command {
    let Command::CreateTask(create) = command else { panic!("{command:?}") };
    let contested = sim.state().contested_task(create.spec.index, &create.trigger);
    let approvals = contested.map(|id| sim.approvals(Claim::Replaceable(id))).unwrap_or_default();
    Command::ReplaceTask { create, batch_size: 0, approvals }
}

/// A task of the first block whose result transaction `0xaa` has submitted.
fn answered() -> Sim {
    let mut sim =
        Sim::from_version_2(|settings| settings.rotation.policy = eigenshift_ledger::settings::Policy::Sticky);
    let command = create(&sim, FIRST);
    must(&mut sim, 0, &command);
    let command = sim.certify(0, "k", &[0, 1, 2], 1);
    must(&mut sim, 0, &command);
    let command = sim.intent(0, 5, 0xaa);
    must(&mut sim, 0, &command);
    must(&mut sim, 0, &finalized(0xaa));
    sim
}

#[test]
fn a_task_begins_again_when_its_event_moves_to_another_block() {
    let mut sim = answered();
    let again = create(&sim, SECOND);
    must(&mut sim, 0, &again);
    let task = &sim.state().tasks[&0];
    assert_eq!((&task.phase, task.certificates.len()), (&Phase::Open, 0));
    assert_eq!(task.spec.reference_block.hash, SECOND);
    assert_eq!(task.assignment_epoch, 1, "responses to the former task do not count");
    assert_eq!(task.intents.len(), 1, "the earlier transaction may be mined again");
    assert!(sim.state().ended.is_empty());

    must(&mut sim, 0, &finalized(0xaa));
    assert!(matches!(sim.state().tasks[&0].phase, Phase::Closed(Outcome::Finalized { .. })));
    assert_eq!(sim.state().ended, [0]);

    // The chain returns to the first block.
    let back = create(&sim, FIRST);
    must(&mut sim, 0, &back);
    assert_eq!(sim.state().tasks[&0].spec.reference_block.hash, FIRST);
}

#[test]
fn only_another_block_of_the_event_begins_a_task_again() {
    let mut sim = answered();
    let same = create(&sim, FIRST);
    assert_eq!(outcome(&sim.log_as(0, &same)), "trigger-used");
    let request = sim.create(0, true);
    assert_eq!(outcome(&sim.log_as(0, &request)), "index-used");
    let moved = create(&sim, SECOND);
    assert_eq!(outcome(&sim.log_as(1, &moved)), "not-leader");

    let mut sim = Sim::on_version_2(Mode::Leadership);
    let request = sim.create(0, true);
    must(&mut sim, 0, &request);
    let event = create(&sim, FIRST);
    assert_eq!(outcome(&sim.log_as(0, &event)), "index-used", "no event created the first task");
}

#[test]
fn a_moved_task_needs_no_extra_capacity() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    let command = create(&sim, FIRST);
    must(&mut sim, 0, &command);
    let moved = create(&sim, SECOND);
    must(&mut sim, 0, &moved);
    assert_eq!(sim.state().live_tasks().count(), 1);
}

#[test]
fn the_index_of_a_source_chains_event_goes_to_no_other_event() {
    let create = |sim: &mut Sim, index, number, log_index| {
        let reference_block = block(number);
        let trigger = TriggerId::Event {
            chain_id: service().chain_id,
            block_hash: reference_block.hash,
            tx: B256::ZERO,
            log_index,
        };
        let spec = TaskSpec { reference_block, ..sim.spec(index) };
        let command = approved(sim, Command::creating(CreateTask { trigger, spec, submits: true }, 0));
        outcome(&sim.log_as(0, &command)).to_owned()
    };
    let source = SOURCE_FLAG;
    for (first, second, expected) in [
        (source, source, "accepted"),
        (source, source + 1, "index-used"),
        (source, 0, "index-used"),
        (0, source, "index-used"),
        (0, 1, "accepted"),
    ] {
        let mut sim = Sim::from_version_2(|settings| {
            settings.ledger_version = 4;
            settings.rotation.mode = Mode::Assignment;
        });
        assert_eq!(create(&mut sim, u32::MAX, 20, source), "invalid-task");
        assert_eq!(create(&mut sim, 0, 20, first), "accepted");
        assert_eq!(create(&mut sim, 0, 21, second), expected, "{first}, {second}");
    }
}

#[test]
fn a_task_of_an_event_is_replaced_only_with_majority_approval() {
    for is_answered in [false, true] {
        let mut sim = Sim::from_version_2(|settings| {
            settings.ledger_version = 4;
            settings.rotation.policy = eigenshift_ledger::settings::Policy::Sticky;
        });
        let first = create(&sim, FIRST);
        must(&mut sim, 0, &first);
        if is_answered {
            for command in [sim.certify(0, "k", &[0, 1, 2], 1), sim.intent(0, 5, 0xaa), finalized(0xaa)] {
                must(&mut sim, 0, &command);
            }
        }
        let Command::CreateTask(moved) = create(&sim, SECOND) else { unreachable!() };
        let id = sim.state().tasks[&0].id();
        let replace = |approvals| Command::ReplaceTask { create: moved.clone(), batch_size: 0, approvals };
        let all = sim.approvals(Claim::Replaceable(id));
        for command in [
            Command::CreateTask(moved.clone()),
            replace(all[..2].to_vec()),
            replace(sim.approvals(Claim::Unanswered(id))),
        ] {
            assert_eq!(outcome(&sim.log_as(0, &command)), "not-approved", "{is_answered}: {command:?}");
        }
        must(&mut sim, 0, &replace(all[..3].to_vec()));
        assert_eq!(sim.state().tasks[&0].spec.reference_block.hash, SECOND);

        let Command::CreateTask(back) = create(&sim, FIRST) else { unreachable!() };
        let replayed = Command::ReplaceTask { create: back, batch_size: 0, approvals: all };
        assert_eq!(outcome(&sim.log_as(0, &replayed)), "not-approved", "approvals count for one task");
    }
}
