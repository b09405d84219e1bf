//! Durable questions on ledger version 5.

use alloy_primitives::B256;
use eigenshift_aggregation::operators::assemble;
use eigenshift_ledger::command::{Attempt, Claim, CreateTask};
use eigenshift_ledger::queue::{Closing, Intake, MAX_CHANGES, Position, QueueChange, QueueUpdate};
use eigenshift_ledger::settings::{Mode, Policy};
use eigenshift_ledger::state::CLUSTER_INDEX_FLAG;
use eigenshift_ledger::{Command, Settings, State, TriggerId};
use eigenshift_testing::ledger::{Sim, block, outcome, service};
use eigenshift_types::{Outcome, Stake, TaskIndex, TaskSpec};

use crate::golden::{plan, proposal};
use crate::queue::{closings, create, expire, question, reject, retry, set_deadline};
use crate::table::must;

pub const PAST_BLOCK_10: QueueChange = QueueChange::Advance(Position::start_of(11));

/// Operator 0 leads and aggregates. 8 tasks are retained, 256 events and 16 requests may wait, and 128 be declined.
pub fn cluster(version: u32) -> Sim {
    let publishers = vec![Sim::empty().operators[3].address()];
    let mut sim = Sim::from_version_2(|settings| {
        settings.ledger_version = version;
        settings.publishers = publishers;
        settings.rotation.mode = Mode::Assignment;
        settings.rotation.policy = Policy::Sticky;
        settings.max_open_tasks = 8;
    });
    set_deadline(&mut sim, 60_000);
    sim
}

fn log(sim: &mut Sim, command: impl FnOnce(&Sim) -> Command) -> String {
    let command = command(sim);
    outcome(&sim.log_as(0, &command)).to_owned()
}

pub fn event(number: u32) -> TriggerId {
    question(number).trigger(service().chain_id)
}

pub fn request(number: u32) -> TriggerId {
    TriggerId::Request { key: format!("application/{number}") }
}

/// A task under the active bundle, which ends with its certificate.
pub fn task(sim: &Sim, trigger: TriggerId, index: TaskIndex) -> CreateTask {
    let spec = TaskSpec { reference_block: block(10), bundle_digest: sim.state().bundle, ..sim.spec(index) };
    CreateTask { trigger, spec, submits: false }
}

fn open(sim: &mut Sim, trigger: TriggerId, index: TaskIndex) -> String {
    log(sim, |sim| Command::creating(task(sim, trigger, index), 0))
}

fn certify(sim: &mut Sim, index: TaskIndex) {
    assert_eq!(log(sim, |sim| sim.certify(index, "k", &[0, 1, 2], 1)), "accepted");
}

pub fn attempt(sim: &Sim, trigger: TriggerId, index: TaskIndex, change: impl FnOnce(&mut Attempt)) -> Command {
    let mut attempt = Attempt {
        previous: sim.state().former_attempt(&trigger, 10).map_or(0, |former| former.created_at),
        activations: sim.state().activations,
        create: task(sim, trigger, index),
        batch_size: 0,
        keeps_certificates: false,
    };
    change(&mut attempt);
    Command::Attempt { approvals: sim.approvals(Claim::Attempt(&attempt)), attempt: Box::new(attempt) }
}

pub fn updating(sim: &Sim, changes: &[QueueChange]) -> Command {
    let update = QueueUpdate { releases: sim.state().queue.releases, changes: changes.to_vec() };
    Command::UpdateQueue { approvals: sim.approvals(Claim::Queue(&update)), update }
}

pub fn update(sim: &mut Sim, changes: impl IntoIterator<Item = QueueChange>) {
    for changes in Vec::from_iter(changes).chunks(MAX_CHANGES) {
        assert_eq!(log(sim, |sim| updating(sim, changes)), "accepted");
    }
}

pub fn defer(number: u32) -> QueueChange {
    QueueChange::Defer { id: question(number), time: 0, reason: String::new() }
}

pub fn decline(number: u32, activations: u64) -> QueueChange {
    QueueChange::Decline { activations, id: question(number), why: Closing::Rejected, time: 0, reason: String::new() }
}

pub fn claim_answered(number: u32) -> QueueChange {
    let id = question(number);
    QueueChange::Decline { activations: 0, id, why: Closing::Answered, time: 0, reason: String::new() }
}

pub fn upgrade(sim: &mut Sim) {
    let settings = Box::new(Settings { ledger_version: 5, ..sim.state().settings.clone().unwrap() });
    let approvals = sim.approvals(Claim::settings(&settings, None, 2));
    must(sim, 0, &Command::ClusterSettings { settings, revision: 2, approvals });
}

/// Alternates between two bundles.
pub fn swap(sim: &mut Sim) {
    let sequence = sim.state().activations;
    let digest = B256::repeat_byte(if sequence.is_multiple_of(2) { 0xb1 } else { 0xb0 });
    if sequence == 0 {
        assert_eq!(log(sim, |sim| proposal(sim, digest, None)), "accepted");
    }
    let approvals = sim.approvals(Claim::Activation { digest, sequence });
    must(sim, 0, &Command::Activate { digest, approvals });
}

fn intake<const N: usize>(sim: &Sim, numbers: [u32; N]) -> [Intake; N] {
    numbers.map(|number| sim.state().intake(&question(number)))
}

/// Ends enough tasks to push all earlier ones beyond the retention.
pub fn flood(sim: &mut Sim) {
    for _ in 0..9 {
        let index = sim.state().free_index(0);
        assert_eq!(open(sim, TriggerId::Request { key: index.to_string() }, index), "accepted");
        expire(sim, index);
    }
}

#[test]
fn a_question_that_waits_during_the_upgrade_gets_the_fix_and_keeps_its_certificate() {
    let mut sim = cluster(4);
    create(&mut sim, 0);
    certify(&mut sim, 0);
    expire(&mut sim, 0);
    update(&mut sim, [defer(1), PAST_BLOCK_10]);
    assert_eq!(sim.state().queue.durable, Default::default());
    let first = sim.state().tasks[&0].clone();

    upgrade(&mut sim);
    assert!(sim.state().queue.durable.waiting_bytes > 0);
    swap(&mut sim);
    let keep = |attempt: &mut Attempt| attempt.keeps_certificates = true;
    assert_eq!(log(&mut sim, |sim| attempt(sim, event(0), 5, keep)), "invalid-task");
    assert_eq!(log(&mut sim, |sim| attempt(sim, event(0), 0, keep)), "accepted");
    let second = &sim.state().tasks[&0];
    assert_eq!((&second.certificates, second.first_created_at), (&first.certificates, first.created_at));
    assert_eq!(intake(&sim, [0, 1, 2]), [Intake::Taken, Intake::Deferred, Intake::Taken]);
}

#[test]
fn a_fix_reopens_the_questions_from_before_the_upgrade_that_were_claimed_answered() {
    for has_floor in [false, true] {
        let mut sim = cluster(4);
        create(&mut sim, 0);
        expire(&mut sim, 0);
        update(&mut sim, [defer(1), PAST_BLOCK_10]);
        upgrade(&mut sim);
        update(&mut sim, has_floor.then_some(QueueChange::Advance(Position::start_of(12))));
        update(&mut sim, [0, 1].map(claim_answered));
        assert!(sim.state().queue.waiting.is_empty());
        swap(&mut sim);
        assert_eq!(log(&mut sim, |sim| attempt(sim, event(0), 0, |_| {})), "accepted");
        assert_eq!(open(&mut sim, event(1), 1), "accepted");
    }
}

#[test]
fn a_claim_of_an_answer_is_revised_if_the_floor_passes_it_before_or_during_the_sweep() {
    for is_sweeping in [false, true] {
        let mut sim = cluster(5);
        update(&mut sim, [defer(0), defer(2000), claim_answered(0), claim_answered(2000)]);
        if is_sweeping {
            update(&mut sim, [PAST_BLOCK_10]);
            swap(&mut sim);
        }
        let close = |number| QueueChange::Close { id: question(number), why: Closing::Deadline };
        let advance = QueueChange::Advance(question(1000).position);
        update(&mut sim, (1..1000).map(close).chain([advance]).chain((1000..1030).map(close)).chain([PAST_BLOCK_10]));
        if !is_sweeping {
            assert_eq!(intake(&sim, [0]), [Intake::Taken]);
            swap(&mut sim);
        }
        assert_eq!(intake(&sim, [0, 2000]), [Intake::Deferred, Intake::New]);
    }
}

#[test]
fn questions_that_were_answered_without_an_attempt_displace_no_rejected_one() {
    let mut sim = cluster(5);
    update(&mut sim, [decline(0, 0)]);
    update(&mut sim, (1..=130).flat_map(|number| [defer(number), claim_answered(number)]));
    assert_eq!(sim.state().queue.durable.declined.len(), 128);
    swap(&mut sim);
    assert_eq!(intake(&sim, [0, 1, 130]), [Intake::Deferred, Intake::New, Intake::New]);
}

#[test]
fn a_verdict_that_was_approved_before_the_upgrade_closes_nothing_after_it() {
    for why in [Closing::Rejected, Closing::Answered] {
        let mut sim = cluster(4);
        update(&mut sim, [defer(0)]);
        let outdated = updating(&sim, &[QueueChange::Close { id: question(0), why }]);
        upgrade(&mut sim);
        must(&mut sim, 0, &outdated);
        assert_eq!(intake(&sim, [0]), [Intake::Deferred]);
    }
}

#[test]
fn older_versions_do_not_know_the_new_commands() {
    for version in 2..=4 {
        let mut sim = Sim::from_version_2(|settings| settings.ledger_version = version);
        let changes = [
            decline(0, 0),
            QueueChange::Floor(Position::default()),
            QueueChange::Sweep { activations: 0, to: Position::default() },
            QueueChange::CloseRetry { task: (0, 0), why: Closing::Deadline },
            QueueChange::Reopen { task: (0, 0) },
        ];
        let mut commands = Vec::from(changes.map(|change| updating(&sim, &[defer(0), change])));
        commands.extend([attempt(&sim, event(0), 0, |_| {}), Command::Verified { ends: 0 }]);
        for command in commands {
            assert_eq!(outcome(&sim.log_as(0, &command)), "unknown-command");
        }
    }
}

#[test]
fn an_attempt_needs_fresh_approvals_of_its_content_and_a_free_index() {
    let mut sim = cluster(5);
    create(&mut sim, 0);
    create(&mut sim, 1);
    expire(&mut sim, 1);
    assert_eq!(log(&mut sim, |sim| attempt(sim, event(0), 1, |_| {})), "index-used");
    let outdated = attempt(&sim, event(0), 0, |_| {});
    swap(&mut sim);
    let fresh = attempt(&sim, event(0), 0, |_| {});
    let mut altered = fresh.clone();
    if let Command::Attempt { attempt, .. } = &mut altered {
        attempt.create.spec.index = 7;
    }
    let replies = [outdated, altered, fresh.clone(), fresh].map(|command| log(&mut sim, |_| command));
    assert_eq!(replies, ["invalid-question", "not-approved", "accepted", "invalid-question"]);
}

#[test]
fn a_sweep_reaches_back_to_the_start_block_but_only_voters_open_what_it_finds() {
    let mut sim = cluster(5);
    open(&mut sim, event(0), 0);
    certify(&mut sim, 0);
    update(&mut sim, [PAST_BLOCK_10]);
    swap(&mut sim);
    assert_eq!(sim.state().queue.durable.sweep, Some(Position::start_of(3)));
    let swept = |activations| QueueChange::Sweep { activations, to: Position::start_of(11) };
    update(&mut sim, [swept(0), decline(1, 0)]);
    assert_eq!(intake(&sim, [0, 1]), [Intake::Taken, Intake::New]);
    assert_eq!(open(&mut sim, event(1), 1), "invalid-question");
    assert_eq!(log(&mut sim, |sim| attempt(sim, event(1), 1, |_| {})), "invalid-question");
    update(&mut sim, [defer(0), defer(1), swept(1)]);
    assert_eq!(intake(&sim, [0, 1, 2]), [Intake::Taken, Intake::Deferred, Intake::Taken]);
    assert_eq!(open(&mut sim, event(1), 1), "accepted");
}

#[test]
fn a_full_queue_pauses_intake_and_evicts_nothing() {
    let mut sim = cluster(5);
    update(&mut sim, (0..300).map(defer).chain([decline(300, 0)]));
    swap(&mut sim);
    assert_eq!((sim.state().queue.waiting.len(), sim.state().queue.closings), (256, 0));
    assert_eq!([256, 0].map(|number| open(&mut sim, event(number), number)), ["too-many-open-tasks", "accepted"]);
    certify(&mut sim, 0);
    assert_eq!(open(&mut sim, event(256), 256), "accepted");
}

#[test]
fn far_above_the_byte_quota_a_question_outlives_its_task() {
    let mut sim = cluster(5);
    create(&mut sim, 0);
    let mut state = sim.state().clone();
    state.queue.durable.waiting_bytes = 24 << 20;
    sim.machine.restore(&state.snapshot()).unwrap();
    expire(&mut sim, 0);
    flood(&mut sim);
    assert!(sim.state().is_intake_paused() && !sim.state().tasks.contains_key(&0));
    assert_eq!(log(&mut sim, |sim| attempt(sim, event(0), 0, |_| {})), "accepted");
}

#[test]
fn a_full_history_moves_the_floor() {
    let mut sim = cluster(5);
    update(&mut sim, [PAST_BLOCK_10]);
    swap(&mut sim);
    update(&mut sim, (0..1030).map(|number| QueueChange::Close { id: question(number), why: Closing::Deadline }));
    let durable = &sim.state().queue.durable;
    assert_eq!((durable.history.len(), durable.floor), (1024, Some(question(6).position)));
    assert_eq!(intake(&sim, [5, 6, 1030]), [Intake::Taken, Intake::Taken, Intake::New]);
}

#[test]
fn rejected_events_beyond_the_list_are_offered_to_the_fix_or_reported() {
    let mut sim = cluster(5);
    create(&mut sim, 0);
    update(&mut sim, (0..130).map(|number| decline(number, 0)));
    assert!(closings(&sim).contains(&(0, Closing::Overflow)));
    assert_eq!(intake(&sim, [0, 1, 2]), [Intake::Taken; 3]);
    swap(&mut sim);
    assert_eq!(intake(&sim, [0, 1, 2]), [Intake::Taken, Intake::New, Intake::Deferred]);
}

#[test]
fn a_question_keeps_its_age_when_its_declined_task_is_evicted_or_a_later_attempt_is_rejected() {
    let losses: [fn(&mut Sim); 2] = [
        |sim| {
            update(sim, [decline(0, 0)]);
            flood(sim);
            swap(sim);
        },
        |sim| {
            expire(sim, 0);
            retry(sim, 0);
            reject(sim, 0);
        },
    ];
    for lose in losses {
        let mut sim = cluster(5);
        create(&mut sim, 0);
        let first = sim.index;
        lose(&mut sim);
        assert_eq!(open(&mut sim, event(0), 50), "invalid-question");
        assert_eq!(log(&mut sim, |sim| attempt(sim, event(0), 0, |_| {})), "accepted");
        assert_eq!((sim.state().tasks[&0].first_created_at, sim.state().has_recycled_index(0)), (first, false));
    }
}

#[test]
fn the_index_of_a_declined_or_evicted_task_counts_as_recycled() {
    let mut sim = cluster(5);
    create(&mut sim, 0);
    assert!(!sim.state().has_recycled_index(0));
    update(&mut sim, [decline(0, 0)]);
    for is_evicted in [false, false, true] {
        if is_evicted {
            flood(&mut sim);
        }
        assert_eq!(open(&mut sim, event(1), 0), "accepted");
        assert!(sim.state().has_recycled_index(0));
        reject(&mut sim, 0);
    }
}

#[test]
fn censoring_complaints_does_not_evict_a_forged_answer() {
    for voters in [2, 3] {
        let mut sim = cluster(5);
        open(&mut sim, event(0), 0);
        certify(&mut sim, 0);
        assert_eq!(log(&mut sim, |_| Command::Verified { ends: 2 }), "invalid-task");
        (0..voters).for_each(|operator| must(&mut sim, operator, &Command::Verified { ends: 1 }));
        flood(&mut sim);
        assert_eq!(sim.state().tasks.contains_key(&0), voters == 2);
        assert_eq!(sim.state().awaits_verification(sim.operators[3].node), voters == 2);
        if voters == 2 {
            reject(&mut sim, 0);
            assert_eq!(intake(&sim, [0]), [Intake::New]);
        }
    }
}

#[test]
fn waiting_tasks_give_up_their_operator_sets_but_stay() {
    let mut sim = cluster(5);
    for index in 0..66_u32 {
        let mut operators = sim.set.operators.clone();
        operators[0].stakes = vec![Stake::from(101 + u128::from(index))];
        sim.set = assemble(block(5), &[0], operators).unwrap();
        assert_eq!(log(&mut sim, |sim| Command::OperatorSet(Box::new(sim.set.clone()))), "accepted");
        create(&mut sim, index);
        expire(&mut sim, index);
    }
    assert_eq!((sim.state().sets.len(), sim.state().tasks.len(), sim.state().queue.closings), (64, 66, 0));
}

#[test]
fn a_leader_loses_no_waiting_slot_by_forging_a_newer_one_or_an_event() {
    let slot = |start| TriggerId::Timer { name: "job".to_owned(), start };
    let mut sim = cluster(5);
    for (start, index) in [(10, CLUSTER_INDEX_FLAG), (11, 1)] {
        open(&mut sim, slot(start), index);
        expire(&mut sim, index);
    }
    assert_eq!([CLUSTER_INDEX_FLAG, 1].map(|index| open(&mut sim, event(0), index)), ["index-used", "accepted"]);
    assert_eq!([retry(&mut sim, CLUSTER_INDEX_FLAG), open(&mut sim, slot(11), 2)], ["accepted"; 2]);
}

#[test]
fn a_leader_frees_a_failed_slot_only_after_the_voters_give_it_up() {
    let slot = TriggerId::Timer { name: "job".to_owned(), start: 10 };
    let free = Command::FreeTimers { after: 0 };
    let mut sim = cluster(5);
    open(&mut sim, slot.clone(), 0);
    for _ in 0..2 {
        must(&mut sim, 0, &free);
        expire(&mut sim, 0);
        must(&mut sim, 0, &free);
        assert_eq!(retry(&mut sim, 0), "accepted");
    }
    expire(&mut sim, 0);
    let task = sim.state().tasks[&0].id();
    update(&mut sim, [QueueChange::CloseRetry { task, why: Closing::Abandoned }]);
    assert!(sim.state().is_used(&slot));
    must(&mut sim, 0, &free);
    assert!(!sim.state().is_used(&slot));
}

#[test]
fn an_answered_request_reopens_only_under_another_bundle() {
    let mut sim = cluster(5);
    open(&mut sim, request(0), 0);
    let task = sim.state().tasks[&0].id();
    let ending = Command::ending(sim.state(), task, Outcome::answered_elsewhere(), None);
    let Command::EndTask(mut end) = ending else { panic!() };
    end.approvals = sim.approvals(Claim::Answered(task));
    must(&mut sim, 0, &Command::EndTask(end));
    update(&mut sim, [QueueChange::Reopen { task }]);
    assert!(sim.state().queue.durable.retries.is_empty());
    swap(&mut sim);
    update(&mut sim, [QueueChange::Reopen { task }]);
    assert_eq!(log(&mut sim, |sim| attempt(sim, request(0), 0, |_| {})), "accepted");
}

#[test]
fn a_request_whose_task_the_voters_reject_is_listed_as_given_up() {
    for version in [4, 5] {
        let mut sim = cluster(version);
        open(&mut sim, request(0), 0);
        reject(&mut sim, 0);
        let expected = (version == 5).then(|| (request(0), 0, Closing::Abandoned));
        assert_eq!(sim.state().queue.durable.closed_retries.back(), expected.as_ref());
    }
}

#[test]
fn requests_are_refused_at_the_quota_until_the_voters_give_one_up() {
    let mut sim = cluster(5);
    for index in 0..16 {
        open(&mut sim, request(index), index);
        expire(&mut sim, index);
    }
    let close = |sim: &Sim| QueueChange::CloseRetry { task: sim.state().tasks[&0].id(), why: Closing::Deadline };
    let outdated = close(&sim);
    retry(&mut sim, 0);
    expire(&mut sim, 0);
    update(&mut sim, [outdated]);
    assert_eq!(open(&mut sim, request(16), 16), "too-many-open-tasks");
    let current = close(&sim);
    update(&mut sim, [current]);
    assert_eq!([0, 16].map(|number| open(&mut sim, request(number), 16)), ["trigger-used", "accepted"]);
}

#[test]
fn a_snapshot_links_a_request_to_its_transaction() {
    let mut sim = cluster(5);
    must(&mut sim, 0, &plan(request(0)));
    let txs = sim.state().plans[&request(0)].txs.clone();
    let approvals = sim.approvals(Claim::Mined(&request(0)));
    must(&mut sim, 0, &Command::ClosePlan { trigger: request(0), approvals });
    let state = State::restore(&sim.machine.snapshot()).unwrap();
    assert_eq!(state.queue.durable.request_transactions, [("application/0".to_owned(), txs)]);
}

#[test]
fn only_its_own_departure_keeps_a_member_from_signing_earlier_tasks() {
    let mut sim = cluster(5);
    assert_eq!(log(&mut sim, |sim| sim.add(sim.join(3, B256::repeat_byte(10)))), "accepted");
    let signs_after = |operator: usize| sim.state().member_of(sim.operators[operator].address()).unwrap().1.joined_at;
    assert_eq!([2, 3].map(signs_after), [0, sim.index]);
}
