//! What wrote the frozen logs of ledger versions 5 to 7.

use std::collections::BTreeSet;

use alloy_primitives::{Address, B256};
use eigenshift_ledger::command::{Claim, ComplaintKind, CreateTask, HealthIssue};
use eigenshift_ledger::failure::{FailedCall, FailureReport};
use eigenshift_ledger::group::MAX_GROUP_COMMANDS;
use eigenshift_ledger::queue::{Closing, Position, QueueChange, QueueUpdate};
use eigenshift_ledger::settings::{Mode, Order, Policy};
use eigenshift_ledger::state::{CHECKPOINT_INTERVAL, CLUSTER_INDEX_FLAG};
use eigenshift_ledger::{Command, Payload, Settings, TriggerId};
use eigenshift_testing::ledger::{Sim, block, digest, ecdsa_registries, key, outcome, service};
use eigenshift_types::{NodeId, Outcome, TaskIndex, TaskSpec};

use crate::golden::{plan, proposal};
use crate::groups::{creating, expect_group, forged_certificate, group, valid_certificate};
use crate::queue::{question, retry};
use crate::table::{certified, must};
use crate::version_5::{
    PAST_BLOCK_10, attempt, claim_answered, cluster, decline, defer, event, flood, request, swap, task, update, upgrade,
};
use crate::{delegated_joins, publishers};

/// The name of a log, and what wrote it.
type Scenario = (&'static str, fn() -> Sim);

pub const SCENARIOS_OF_5: [Scenario; 5] = [
    ("bls", || every_command(5)),
    ("ecdsa", || ecdsa_tasks(5)),
    ("durable", || durable_questions(5)),
    ("upgrade", upgrade_from_version_4),
    ("accounts", || publishers_and_delegates(5)),
];

pub const SCENARIOS_OF_6: [Scenario; 6] = [
    ("bls", || every_command(6)),
    ("ecdsa", || ecdsa_tasks(6)),
    ("durable", || durable_questions(6)),
    ("upgrade", parking_after_an_upgrade),
    ("accounts", || publishers_and_delegates(6)),
    ("groups", || turns_of_groups(6)),
];

pub const SCENARIOS_OF_7: [Scenario; 5] = [
    ("bls", || every_command(7)),
    ("ecdsa", || ecdsa_tasks(7)),
    ("durable", || durable_questions(7)),
    ("accounts", || publishers_and_delegates(7)),
    ("groups", || turns_of_groups(7)),
];

/// Operator 0 leads and aggregates, until the last part.
fn every_command(version: u32) -> Sim {
    let mut sim = Sim::from_version_2(|settings| {
        settings.ledger_version = version;
        settings.publishers = publisher_accounts();
        settings.rotation.mode = Mode::Assignment;
        settings.rotation.policy = Policy::Sticky;
        settings.max_open_tasks = 8;
    });
    for part in [questions, batch, timers, reorg, bundles, groups, failures, members] {
        part(&mut sim);
    }
    while sim.index < CHECKPOINT_INTERVAL {
        sim.append(Payload::Blank);
    }
    let (index, digest) = sim.state().checkpoint;
    must(&mut sim, 1, &Command::StateDigest { index, digest });
    sim
}

/// Logs a command that depends on the current state.
fn log(sim: &mut Sim, operator: usize, command: impl FnOnce(&Sim) -> Command) {
    let command = command(sim);
    must(sim, operator, &command);
}

/// Logs a command of operator 0 that must be refused with `code`.
fn refused(sim: &mut Sim, code: &str, command: impl FnOnce(&Sim) -> Command) {
    let command = command(sim);
    assert_eq!(outcome(&sim.log_as(0, &command)), code, "{command:?}");
}

fn publisher_accounts() -> Vec<Address> {
    Sim::empty().operators[1..].iter().map(|operator| operator.address()).collect()
}

fn needs_two_publishers(sim: &mut Sim) {
    refused(sim, "invalid-bundle", |sim| publishers::proposal(publishers::signed_by(sim, &[1])));
    log(sim, 0, |sim| publishers::proposal(publishers::signed_by(sim, &[1, 2])));
}

fn create(sim: &mut Sim, index: TaskIndex, trigger: TriggerId, submits: bool) {
    log(sim, 0, |sim| Command::creating(CreateTask { submits, ..task(sim, trigger, index) }, 0));
}

fn certify(sim: &mut Sim, index: TaskIndex) {
    log(sim, 0, |sim| valid_certificate(sim, index));
}

fn end(sim: &mut Sim, index: TaskIndex, outcome: Outcome) {
    let id = sim.state().tasks[&index].id();
    let Command::EndTask(mut end) = Command::ending(sim.state(), id, outcome, None) else { unreachable!() };
    end.approvals = sim.approvals(Claim::ending(id, &end.outcome));
    must(sim, 0, &Command::EndTask(end));
}

fn finalized(tx: u8) -> Outcome {
    Outcome::Finalized { tx: B256::repeat_byte(tx), block: block(12) }
}

fn majority_complains(sim: &mut Sim, kind: ComplaintKind, task: TaskIndex) {
    let complaint = Command::Complaint { term: 1, kind, task: Some(task), evidence: "seen".into() };
    (1..4).for_each(|operator| must(sim, operator, &complaint));
}

fn questions(sim: &mut Sim) {
    let settings = Box::new(sim.state().settings.clone().unwrap());
    let approvals = sim.approvals(Claim::settings(&settings, Some(60_000), 1));
    must(sim, 0, &Command::SettingsWithDeadline { settings, deadline_ms: 60_000, revision: 1, approvals });
    // The first question is answered in its second attempt.
    create(sim, 0, event(0), true);
    certify(sim, 0);
    // Refused, because the voters have not approved it.
    sim.log_as(0, &Command::Close { task: 0, outcome: Outcome::Expired, at: None });
    end(sim, 0, Outcome::Expired);
    log(sim, 0, |sim| Command::RetryTask { task: 0, created_at: sim.state().tasks[&0].created_at });
    log(sim, 0, |sim| sim.intent(0, 5, 0xaa));
    end(sim, 0, finalized(0xaa));
    // The second is abandoned.
    create(sim, 1, event(1), true);
    end(sim, 1, Outcome::Expired);
    must(sim, 2, &Command::Disagreement { task: 1, key: key("k"), digest: digest(2) });
    must(sim, 3, &Command::NoAnswer { task: 1, reason: "trap".into() });
    (1..4).for_each(|operator| must(sim, operator, &Command::Abandon(question(1))));
    // The third is closed without a task, and the fourth still waits.
    let defer = |log_index| QueueChange::Defer { id: question(log_index), time: 1_000, reason: "later".into() };
    let close = QueueChange::Close { id: question(2), why: Closing::Deadline };
    let changes = vec![defer(2), defer(3), close, QueueChange::Advance(Position { block: 10, log_index: 2 })];
    let update = QueueUpdate { releases: sim.state().queue.releases, changes };
    let approvals = sim.approvals(Claim::Queue(&update));
    must(sim, 0, &Command::UpdateQueue { update, approvals });
}

fn batch(sim: &mut Sim) {
    for index in [2, 3] {
        log(sim, 0, |sim| sim.create_batched(index, 2));
        certify(sim, index);
    }
    log(sim, 0, |sim| sim.intents(&[2, 3], 6, 0xbb));
    must(sim, 0, &Command::Close { task: 2, outcome: finalized(0xbb), at: None });
    majority_complains(sim, ComplaintKind::Receipt, 2);
    log(sim, 0, |sim| Command::Assign { task: 3, aggregator: sim.operators[1].node, assignment_epoch: 1, idle: true });
    majority_complains(sim, ComplaintKind::Certificate, 3);
    end(sim, 3, Outcome::Failed { reason: "because".into() });
}

fn timers(sim: &mut Sim) {
    let slot = |name: &str, start| TriggerId::Timer { name: name.to_owned(), start };
    let today = 1_728_000_000_000;
    create(sim, 4, slot("daily", today), false);
    majority_complains(sim, ComplaintKind::InvalidTask, 4);
    for (index, trigger) in [(5, slot("daily", today)), (6, slot("blocks", 10)), (7, slot("blocks", 1_000))] {
        create(sim, index, trigger, false);
        certify(sim, index);
    }
    must(sim, 0, &Command::FreeTimers { after: 100 });
    let trigger = slot("hourly", today);
    must(sim, 0, &plan(trigger.clone()));
    let approvals = sim.approvals(Claim::Mined(&trigger));
    must(sim, 0, &Command::ClosePlan { trigger, approvals });
}

fn reorg(sim: &mut Sim) {
    let in_block = |sim: &Sim, number| {
        let reference_block = block(number);
        let trigger = TriggerId::Event {
            chain_id: service().chain_id,
            block_hash: reference_block.hash,
            tx: B256::ZERO,
            log_index: 0,
        };
        CreateTask { trigger, spec: TaskSpec { reference_block, ..sim.spec(8) }, submits: false }
    };
    log(sim, 0, |sim| Command::creating(in_block(sim, 11), 0));
    let moved = in_block(sim, 12);
    // Refused, because the voters have not approved it.
    sim.log_as(0, &Command::creating(moved.clone(), 0));
    let approvals = sim.approvals(Claim::Replaceable(sim.state().tasks[&8].id()));
    must(sim, 0, &Command::ReplaceTask { create: Box::new(moved), batch_size: 0, approvals });
    certify(sim, 8);
}

fn bundles(sim: &mut Sim) {
    let digest = B256::repeat_byte(0xb1);
    log(sim, 1, |sim| proposal(sim, digest, None));
    // Two signatures replace the one of that proposal.
    assert_eq!(publishers::set_threshold(sim, 2), "accepted");
    needs_two_publishers(sim);
    for operator in [1, 3] {
        must(sim, operator, &Command::BundleWaiting { digest, why: "secret".into() });
    }
    must(sim, 1, &Command::BundleReady { digest });
    must(sim, 2, &Command::BundleRefused { digest, why: "fuel".into() });
    let approvals = sim.approvals(Claim::Activation { digest, sequence: 0 });
    must(sim, 0, &Command::Activate { digest, approvals });
}

fn groups(sim: &mut Sim) {
    let cases = [
        (creating(sim, request(9), 9), "accepted"),
        (creating(sim, request(10), 10), "accepted"),
        (Command::creating(task(sim, request(11), 11), 2), "accepted"),
        (forged_certificate(sim, 9), "invalid-certificate"),
        (valid_certificate(sim, 9), "accepted"),
        (creating(sim, event(9), 9), "index-used"),
        (Command::Rotate, "unknown-command"),
        (group(&[]), "unknown-command"),
    ];
    expect_group(sim, 0, &cases);
    let oversized = vec![Command::Rotate; MAX_GROUP_COMMANDS + 1];
    refused(sim, "too-large", |_| group(&oversized));
    refused(sim, "index-used", |sim| attempt(sim, request(10), 11, |_| {}));
    log(sim, 0, |sim| attempt(sim, request(10), 10, |_| {}));
    certify(sim, 10);
    certify(sim, 11);
    log(sim, 1, |sim| Command::Verified { ends: sim.state().ends });
}

fn failures(sim: &mut Sim) {
    let report = |activations: u64, call: Option<FailedCall>| {
        Command::BundleFailure(Box::new(FailureReport { activations, unix_ms: 1_000, call, reason: "trap".into() }))
    };
    refused(sim, "invalid-bundle", |_| report(0, None));
    for (operator, call) in [
        (0, None),
        (0, Some(FailedCall::EventFilters)),
        (1, Some(FailedCall::Trigger { id: event(3), block: 10 })),
        (2, Some(FailedCall::Submit(10))),
        (3, Some(FailedCall::IsAnswered(10))),
    ] {
        must(sim, operator, &report(1, call));
    }
}

fn members(sim: &mut Sim) {
    let node = sim.operators[3].node;
    must(sim, 0, &Command::Down { node });
    must(sim, 3, &Command::Up { node });
    for issue in [
        HealthIssue::Obstructive,
        HealthIssue::WrongClock,
        HealthIssue::SignerFails,
        HealthIssue::EndpointRefuses,
        HealthIssue::ConfigurationRefuses,
    ] {
        must(sim, 2, &Command::Fitness { node, obstacle: Some(issue) });
    }
    log(sim, 1, |sim| Command::ChangeUrls { join: Box::new(sim.join(1, B256::repeat_byte(9))) });
    let mut settings = Settings { max_open_tasks: 1, ..sim.state().settings.clone().unwrap() };
    settings.rotation.mode = Mode::Leadership;
    settings.rotation.order = Order::Plugin;
    let approvals = sim.approvals(Claim::settings(&settings, None, 3));
    must(sim, 0, &Command::ClusterSettings { settings: Box::new(settings), revision: 3, approvals });
    must(sim, 0, &Command::Rotate);
    let seed = sim.state().rotation.undecided.unwrap();
    log(sim, 0, |sim| Command::Turn { seed, operator: sim.operators[1].bls.operator_id() });
    sim.elect(1);
    log(sim, 1, |sim| sim.remove(3));
}

fn ecdsa_tasks(version: u32) -> Sim {
    let mut sim = Sim::from_version_2(|settings| {
        settings.ledger_version = version;
        settings.registry = ecdsa_registries()[1];
        settings.rotation.policy = Policy::Sticky;
    });
    certified(&mut sim, false);
    let cases = [
        (sim.create(1, false), "accepted"),
        (forged_certificate(&sim, 1), "invalid-certificate"),
        (valid_certificate(&sim, 1), "accepted"),
    ];
    expect_group(&mut sim, 0, &cases);
    // A stake registry has no delegates.
    refused(&mut sim, "invalid-join", |sim| sim.add(delegated_joins::signed_by(sim, 2, 0x99)));
    sim
}

/// The ledger skips a queue change that does not apply, so the effect of each one is asserted.
fn durable_questions(version: u32) -> Sim {
    let mut sim = cluster(version);
    create(&mut sim, 0, event(0), false);
    certify(&mut sim, 0);

    // A slot is given up after its second attempt.
    let flagged = CLUSTER_INDEX_FLAG | 1;
    create(&mut sim, flagged, TriggerId::Timer { name: "job".to_owned(), start: 10 }, false);
    end(&mut sim, flagged, Outcome::Expired);
    assert_eq!(retry(&mut sim, flagged), "accepted");
    end(&mut sim, flagged, Outcome::Expired);
    let close = QueueChange::CloseRetry { task: sim.state().tasks[&flagged].id(), why: Closing::Deadline };
    update(&mut sim, [close]);
    assert_eq!(sim.state().queue.durable.retry_closings, 1);

    // The first bundle declines a request and two events.
    create(&mut sim, 2, request(0), false);
    end(&mut sim, 2, Outcome::answered_elsewhere());
    update(&mut sim, [decline(1, 0), defer(2), claim_answered(2)]);
    // The cursor does not advance in an update that has released an event.
    update(&mut sim, [PAST_BLOCK_10]);
    assert_eq!(sim.state().queue.durable.declined.len(), 2);

    // The second bundle answers the request and one event. Its sweep finds an event that the first one missed.
    swap(&mut sim);
    assert!(sim.state().queue.durable.sweep.is_some());
    let reopen = QueueChange::Reopen { task: sim.state().tasks[&2].id() };
    update(&mut sim, [reopen, defer(3), QueueChange::Sweep { activations: 1, to: Position::start_of(11) }]);
    assert!(sim.state().queue.durable.sweep.is_none());
    log(&mut sim, 0, |sim| attempt(sim, request(0), 2, |_| {}));
    certify(&mut sim, 2);
    create(&mut sim, 3, event(1), false);
    certify(&mut sim, 3);

    // The first answer outlives its retention until a majority has verified it.
    flood(&mut sim);
    assert!(sim.state().tasks.contains_key(&0));
    for operator in 0..3 {
        log(&mut sim, operator, |sim| Command::Verified { ends: sim.state().ends });
    }
    update(&mut sim, [QueueChange::Floor(Position::start_of(11))]);
    assert_eq!(sim.state().queue.durable.floor, Some(Position::start_of(11)));
    assert!(!sim.state().tasks.contains_key(&0));

    must(&mut sim, 0, &plan(request(1)));
    let approvals = sim.approvals(Claim::Mined(&request(1)));
    must(&mut sim, 0, &Command::ClosePlan { trigger: request(1), approvals });
    sim
}

/// A certified question waits during the upgrade, and keeps its certificate under the next bundle.
fn upgrade_from_version_4() -> Sim {
    let mut sim = cluster(4);
    create(&mut sim, 0, event(0), true);
    certify(&mut sim, 0);
    end(&mut sim, 0, Outcome::Expired);
    update(&mut sim, [defer(1), PAST_BLOCK_10]);
    refused(&mut sim, "unknown-command", |sim| group(&[sim.create(1, false)]));
    upgrade(&mut sim);
    swap(&mut sim);
    log(&mut sim, 0, |sim| attempt(sim, event(0), 0, |next| next.keeps_certificates = true));
    sim
}

fn publishers_and_delegates(version: u32) -> Sim {
    let mut sim = Sim::empty();
    sim.operators[0].node = NodeId(1);
    let settings = Settings {
        ledger_version: version,
        publishers: publisher_accounts(),
        ..Settings::new(delegated_joins::MIDDLEWARE)
    };
    let Command::Bootstrap(mut bootstrap) = sim.bootstrap(settings) else { unreachable!() };
    bootstrap.publisher_threshold = Some(2);
    must(&mut sim, 0, &Command::Bootstrap(bootstrap));
    sim.append(Payload::Voters(BTreeSet::from([NodeId(1)])));
    needs_two_publishers(&mut sim);
    // The second join replaces the node of the first, which records a departure.
    for challenge in [0x99, 0x9a] {
        log(&mut sim, 0, |sim| sim.add(delegated_joins::signed_by(sim, 2, challenge)));
    }
    sim.operators[1].node = NodeId(sim.index);
    assert_eq!([3, 2].map(|signer| delegated_joins::change_urls(&mut sim, signer)), ["invalid-join", "accepted"]);
    sim
}

/// The quota is full during the upgrade from version 5. Of two further questions, only the certified one keeps its task.
fn parking_after_an_upgrade() -> Sim {
    let mut sim = cluster(5);
    update(&mut sim, (100..356).map(defer));
    let settings = Box::new(Settings { ledger_version: 6, ..sim.state().settings.clone().unwrap() });
    let approvals = sim.approvals(Claim::settings(&settings, None, 2));
    must(&mut sim, 0, &Command::ClusterSettings { settings, revision: 2, approvals });
    update(&mut sim, [QueueChange::Defer { id: question(356), time: 0, reason: "é".repeat(100) }]);
    create(&mut sim, 0, event(0), true);
    create(&mut sim, 1, event(1), true);
    certify(&mut sim, 1);
    end(&mut sim, 0, Outcome::Expired);
    end(&mut sim, 1, Outcome::Expired);
    flood(&mut sim);
    assert_eq!([0, 1].map(|number| sim.state().queue.waiting[&question(number)].task), [None, Some(1)]);
    log(&mut sim, 0, |sim| attempt(sim, event(0), 0, |_| {}));
    sim
}

fn turns_of_groups(version: u32) -> Sim {
    let mut sim = Sim::from_version_2(|settings| {
        settings.ledger_version = version;
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 4;
    });
    for (indexes, submits) in [([0, 1], false), ([2, 3], true)] {
        let cases = indexes.map(|index| (sim.create(index, submits), "accepted"));
        expect_group(&mut sim, 0, &cases);
    }
    let aggregators = Vec::from_iter(sim.state().live_tasks().map(|task| task.aggregator));
    assert_eq!(aggregators, [0, 0, 1, 2].map(|turn| sim.operators[turn].node));
    sim
}
