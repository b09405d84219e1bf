//! The queue of questions on ledger version 4.

use alloy_primitives::B256;
use eigenshift_ledger::command::{Claim, ComplaintKind, CreateTask};
use eigenshift_ledger::queue::{Closing, Intake, Position, QuestionId, QueueChange, QueueUpdate};
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Command, Phase, Settings};
use eigenshift_testing::ledger::{Sim, block, outcome, service};
use eigenshift_types::{Epoch, NodeId, Outcome, TaskIndex, TaskSpec};

use crate::table::must;

/// Operator 0 leads, and aggregates each task. Questions have a deadline, and 16 may wait.
fn cluster() -> Sim {
    let mut sim = Sim::from_version_2(|settings| {
        settings.ledger_version = 4;
        settings.rotation.mode = Mode::Assignment;
        settings.rotation.policy = eigenshift_ledger::settings::Policy::Sticky;
        settings.max_open_tasks = 8;
    });
    set_deadline(&mut sim, 60_000);
    sim
}

pub fn set_deadline(sim: &mut Sim, deadline_ms: u64) {
    let settings = Box::new(sim.state().settings.clone().unwrap());
    let revision = sim.state().settings_revision + 1;
    let approvals = sim.approvals(Claim::settings(&settings, Some(deadline_ms), revision));
    must(sim, 0, &Command::SettingsWithDeadline { settings, deadline_ms, revision, approvals });
}

/// An event in block 10, the reference block of all tasks here.
pub fn question(log_index: u32) -> QuestionId {
    QuestionId { position: Position { block: 10, log_index }, block_hash: block(10).hash, tx: B256::ZERO }
}

pub fn create(sim: &mut Sim, index: TaskIndex) -> String {
    let spec = TaskSpec { reference_block: block(10), ..sim.spec(index) };
    let create = CreateTask { trigger: question(index).trigger(service().chain_id), spec, submits: true };
    outcome(&sim.log_as(0, &Command::CreateTask(Box::new(create)))).to_owned()
}

pub fn expire(sim: &mut Sim, index: TaskIndex) {
    let id = sim.state().tasks[&index].id();
    let Command::EndTask(mut end) = Command::ending(sim.state(), id, Outcome::Expired, None) else { panic!() };
    end.approvals = sim.approvals(Claim::Unanswered(id));
    must(sim, 0, &Command::EndTask(end));
}

fn update(sim: &mut Sim, change: QueueChange, voters: usize) -> String {
    let update = QueueUpdate { releases: 0, changes: vec![change] };
    let approvals = sim.approvals(Claim::Queue(&update)).into_iter().take(voters).collect();
    outcome(&sim.log_as(0, &Command::UpdateQueue { update, approvals })).to_owned()
}

pub fn retry(sim: &mut Sim, task: TaskIndex) -> String {
    let created_at = sim.state().tasks[&task].created_at;
    outcome(&sim.log_as(0, &Command::RetryTask { task, created_at })).to_owned()
}

pub fn reject(sim: &mut Sim, task: TaskIndex) {
    let complaint =
        Command::Complaint { term: 1, kind: ComplaintKind::InvalidTask, task: Some(task), evidence: String::new() };
    (1..4).for_each(|operator| must(sim, operator, &complaint));
}

pub fn closings(sim: &Sim) -> Vec<(u32, Closing)> {
    sim.state().queue.closed.iter().map(|closed| (closed.id.position.log_index, closed.why)).collect()
}

const PAST_BLOCK_10: QueueChange = QueueChange::Advance(Position::start_of(11));

#[test]
fn a_later_attempt_is_the_same_task_with_its_certificate() {
    let mut sim = cluster();
    create(&mut sim, 0);
    let certify = sim.certify(0, "k", &[1, 2, 3], 2);
    must(&mut sim, 0, &certify);
    let first = sim.state().tasks[&0].clone();
    assert_eq!(retry(&mut sim, 0), "invalid-question", "its attempt has not ended");
    expire(&mut sim, 0);
    assert_eq!((create(&mut sim, 0), retry(&mut sim, 0)), ("trigger-used".to_owned(), "accepted".to_owned()));
    let again = &sim.state().tasks[&0];
    assert_eq!(
        (&again.spec, &again.certificates, again.first_created_at),
        (&first.spec, &first.certificates, first.created_at)
    );
    assert!(again.phase == Phase::Open && again.id() != first.id());
    expire(&mut sim, 0);
    assert_eq!(sim.state().queue.waiting[&question(0)].attempts, 2);
    set_deadline(&mut sim, 0);
    assert_eq!(retry(&mut sim, 0), "invalid-question", "without a deadline there is one attempt");
}

#[test]
fn waiting_tasks_outlast_the_retention_and_the_oldest_is_given_up_when_too_many_wait() {
    let mut sim = cluster();
    for index in 0..18 {
        create(&mut sim, index);
        expire(&mut sim, index);
    }
    assert_eq!(closings(&sim), [(0, Closing::Overflow), (1, Closing::Overflow)]);
    assert!((2..18).all(|index| sim.state().task_of(&question(index)).is_some()));
    assert_eq!((create(&mut sim, 0), retry(&mut sim, 2)), ("trigger-used".to_owned(), "accepted".to_owned()));
}

#[test]
fn only_a_majority_changes_the_queue_or_abandons_a_question() {
    let mut sim = cluster();
    let defer = QueueChange::Defer { id: question(0), time: 0, reason: "line\nbreak".repeat(100) };
    for change in [QueueChange::Close { id: question(1), why: Closing::Rejected }, defer, PAST_BLOCK_10] {
        assert_eq!([2, 3].map(|voters| update(&mut sim, change.clone(), voters)), ["not-approved", "accepted"]);
    }
    let reason = &sim.state().queue.waiting[&question(0)].reason;
    assert!(reason.len() == 256 && !reason.contains('\n'));
    [1, 1, 2].into_iter().for_each(|operator| must(&mut sim, operator, &Command::Abandon(question(0))));
    assert_eq!(sim.state().intake(&question(0)), Intake::Deferred);
    must(&mut sim, 3, &Command::Abandon(question(0)));
    assert_eq!(closings(&sim), [(1, Closing::Rejected), (0, Closing::Abandoned)]);
    assert_eq!(create(&mut sim, 0), "trigger-used");
}

#[test]
fn the_cursor_replaces_the_marks_and_only_a_deferred_question_gets_a_task_before_it() {
    let mut sim = cluster();
    create(&mut sim, 0);
    update(&mut sim, QueueChange::Defer { id: question(1), time: 0, reason: String::new() }, 3);
    update(&mut sim, PAST_BLOCK_10, 3);
    assert!(sim.state().queue.marks.is_empty());
    assert_eq!([0, 1, 2].map(|index| create(&mut sim, index)), ["trigger-used", "accepted", "trigger-used"]);
}

#[test]
fn a_rejected_task_loses_no_question_on_either_side_of_the_cursor() {
    let mut sim = cluster();
    create(&mut sim, 0);
    reject(&mut sim, 0);
    update(&mut sim, PAST_BLOCK_10, 3);
    assert_eq!(
        (sim.state().queue.cursor, create(&mut sim, 0)),
        (None, "accepted".to_owned()),
        "the approval is outdated"
    );

    let mut sim = cluster();
    create(&mut sim, 0);
    update(&mut sim, PAST_BLOCK_10, 3);
    reject(&mut sim, 0);
    assert_eq!((sim.state().intake(&question(0)), create(&mut sim, 0)), (Intake::Deferred, "accepted".to_owned()));
}

#[test]
fn with_too_many_marks_a_later_event_waits_and_an_earlier_one_does_not() {
    let mut sim = cluster();
    for first in (1..=1024).step_by(64) {
        let changes =
            (first..first + 64).map(|index| QueueChange::Close { id: question(index), why: Closing::Deadline });
        let update = QueueUpdate { releases: 0, changes: changes.collect() };
        let approvals = sim.approvals(Claim::Queue(&update));
        must(&mut sim, 0, &Command::UpdateQueue { update, approvals });
    }
    assert_eq!([2000, 0].map(|index| create(&mut sim, index)), ["too-many-open-tasks", "accepted"]);
    assert_eq!(sim.state().queue.marks.len(), 1024);
}

#[test]
fn a_successor_numbers_above_its_predecessors() {
    for (epoch, expected) in [(2, Some(2 << 24)), (256, None)] {
        let mut sim = Sim::empty();
        let Command::Bootstrap(mut bootstrap) = sim.bootstrap(Settings::new(alloy_primitives::Address::ZERO)) else {
            panic!()
        };
        bootstrap.epoch = Epoch(epoch);
        let cluster = bootstrap.join.join.cluster_id;
        let command = Command::Bootstrap(bootstrap);
        let signed = eigenshift_ledger::SignedCommand::new(
            &sim.operators[0].key,
            cluster,
            Epoch(epoch),
            NodeId(1),
            eigenshift_types::CommandId(1),
            &command,
        );
        sim.append(eigenshift_ledger::Payload::Command(signed.encode().into()));
        let state = sim.state();
        let first = state.cluster.as_ref().map(|_| (state.next_index, state.index_floor, state.activations));
        assert_eq!(first, expected.map(|first: u32| (first, first, first.into())));
    }
}

#[test]
fn a_new_member_of_a_successor_may_sign_the_tasks_that_no_former_member_has_seen() {
    let signs_after =
        |sim: &Sim, operator: usize| sim.state().member_of(sim.operators[operator].address()).unwrap().1.joined_at;
    let rejoin = |sim: &mut Sim, operator: usize, challenge: u8| {
        let join = sim.add(sim.join(operator, B256::repeat_byte(challenge)));
        must(sim, 0, &join);
    };
    let first = Sim::of_epoch(Epoch(0), |settings| settings.ledger_version = 4);
    assert_eq!(signs_after(&first, 3), first.operators[3].node.0, "it is no successor");

    let mut sim = Sim::of_epoch(Epoch(1), |settings| settings.ledger_version = 4);
    assert_eq!(signs_after(&sim, 3), 0);
    rejoin(&mut sim, 3, 10);
    assert_eq!(signs_after(&sim, 3), sim.index, "it replaces a node that has lost its disk");

    let mut sim = Sim::of_epoch(Epoch(1), |settings| settings.ledger_version = 4);
    let removal = sim.remove(2);
    must(&mut sim, 0, &removal);
    let removed_at = sim.index;
    rejoin(&mut sim, 2, 11);
    assert_eq!(signs_after(&sim, 2), removed_at);
}
