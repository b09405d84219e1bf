//! Ledger version 4 is closed: its frozen logs give the same replies and states for ever.
//!
//! Each line of a log is an entry as in `testing/replay`, followed by the reply and by the digest of the snapshot after the entry.

use std::collections::BTreeSet;
use std::path::PathBuf;

use alloy_primitives::{B256, hex, keccak256};
use eigenshift_ledger::command::{Claim, ComplaintKind, CreateTask, HealthIssue};
use eigenshift_ledger::queue::{Closing, Position, QuestionId, QueueChange, QueueUpdate};
use eigenshift_ledger::settings::{Mode, Order, Policy};
use eigenshift_ledger::state::CHECKPOINT_INTERVAL;
use eigenshift_ledger::{Command, LedgerEntry, Machine, Payload, Reply, Settings, SignedCommand, State, TriggerId};
use eigenshift_testing::ledger::{Sim, block, digest, ecdsa_registries, key, service};
use eigenshift_types::{NodeId, Outcome, TaskIndex, TaskSpec};
use serde::Deserialize;
use serde::de::value::{self, StrDeserializer};

use crate::golden::{plan, proposal};
use crate::table::{certified, must};

/// The name of a log, and what wrote it.
type Log = (&'static str, fn() -> Sim);

const LOGS: [Log; 2] = [("bls", every_command), ("ecdsa", ecdsa_task)];

fn path(name: &str, extension: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("../../testing/releases/0.3/ledger-4/{name}.{extension}"))
}

fn read_log(name: &str) -> String {
    std::fs::read_to_string(path(name, "log")).unwrap()
}

fn parse(line: &str) -> LedgerEntry {
    let words: Vec<&str> = line.split(' ').collect();
    let number = |word: &str| word.parse::<u64>().unwrap();
    let payload = match words[3] {
        "blank" => Payload::Blank,
        "command" => Payload::Command(hex::decode(words[4]).unwrap().into()),
        _ => Payload::Voters(words[4].split(',').map(|id| NodeId(number(id))).collect()),
    };
    LedgerEntry { index: number(words[0]), term: number(words[1]), leader: NodeId(number(words[2])), payload }
}

/// Applies an entry, and returns its line.
fn apply(machine: &mut Machine, entry: &LedgerEntry) -> String {
    let payload = match &entry.payload {
        Payload::Blank => "blank -".to_owned(),
        Payload::Command(bytes) => format!("command {}", hex::encode(bytes)),
        Payload::Voters(voters) => {
            format!("voters {}", voters.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(","))
        }
    };
    let reply = hex::encode(machine.apply(std::slice::from_ref(entry))[0].encode());
    let state = hex::encode(keccak256(machine.snapshot()));
    format!("{} {} {} {payload} {reply} {state}", entry.index, entry.term, entry.leader.0)
}

#[test]
fn the_logs_of_version_4_give_the_frozen_replies_and_states() {
    for (name, _) in LOGS {
        let mut machine = Machine::default();
        for line in read_log(name).lines() {
            assert_eq!(apply(&mut machine, &parse(line)), line, "{name}: a changed rule needs a new ledger version");
        }
        let snapshot = std::fs::read(path(name, "snapshot")).unwrap();
        assert_eq!(machine.state().version(), 4);
        assert!(machine.snapshot() == snapshot, "{name}");
        assert!(State::restore(&snapshot).unwrap() == *machine.state(), "{name}");
    }
}

/// The names of all variants of [`Command`]. Serde lists them in its error about an unknown one.
fn all_commands() -> BTreeSet<String> {
    let error = Command::deserialize(StrDeserializer::<value::Error>::new("?")).unwrap_err().to_string();
    let (_, names) = error.split_once("expected one of").unwrap();
    names.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[test]
fn the_frozen_log_has_each_command_accepted() {
    let mut machine = Machine::default();
    let mut accepted = BTreeSet::new();
    for entry in read_log("bls").lines().map(parse) {
        let reply = machine.apply(std::slice::from_ref(&entry)).remove(0);
        if let (Payload::Command(bytes), Reply::Accepted(_)) = (&entry.payload, reply) {
            let command = format!("{:?}", SignedCommand::decode(bytes).unwrap().command().unwrap());
            accepted.insert(command.chars().take_while(char::is_ascii_alphanumeric).collect::<String>());
        }
    }
    // Version 5 is not frozen yet.
    accepted.extend(["Attempt", "BundleFailure", "SettingsWithThreshold", "Verified"].map(str::to_owned));
    assert_eq!(accepted, all_commands(), "a new command needs a new ledger version, with a frozen log of its own");
}

#[test]
#[ignore = "writes the frozen files, which happens once"]
fn leaves_the_logs_of_version_4() {
    for (name, write) in LOGS {
        let file = path(name, "log");
        assert!(!file.exists(), "{file:?} exists: frozen files never change");
        let mut machine = Machine::default();
        let lines: String = write().log.iter().map(|entry| apply(&mut machine, entry) + "\n").collect();
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, lines).unwrap();
        std::fs::write(path(name, "snapshot"), machine.snapshot()).unwrap();
    }
}

fn ecdsa_task() -> Sim {
    let mut sim = Sim::with(|settings| {
        settings.ledger_version = 4;
        settings.registry = ecdsa_registries()[1];
    });
    certified(&mut sim, false);
    sim
}

/// Operator 0 leads and aggregates, until the last part.
fn every_command() -> Sim {
    let publishers = vec![Sim::empty().operators[3].address()];
    let mut sim = Sim::with(|settings| {
        settings.ledger_version = 4;
        settings.publishers = publishers;
        settings.rotation.mode = Mode::Assignment;
        settings.rotation.policy = Policy::Sticky;
        settings.max_open_tasks = 8;
    });
    for part in [questions, batch, timers, reorg, bundles, members] {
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

fn create(sim: &mut Sim, index: TaskIndex, trigger: TriggerId, submits: bool) {
    let spec = TaskSpec { reference_block: block(10), ..sim.spec(index) };
    must(sim, 0, &Command::creating(CreateTask { trigger, spec, submits }, 0));
}

fn certify(sim: &mut Sim, index: TaskIndex) {
    log(sim, 0, |sim| sim.certify(index, "k", &[0, 1, 2], 1));
}

fn end(sim: &mut Sim, index: TaskIndex, outcome: Outcome) {
    let id = sim.state().tasks[&index].id();
    let Command::EndTask(mut end) = Command::ending(sim.state(), id, outcome, None) else { panic!("not on version 4") };
    end.approvals = sim.approvals(Claim::Unanswered(id));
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
    let question = |log_index| QuestionId {
        position: Position { block: 10, log_index },
        block_hash: block(10).hash,
        tx: B256::ZERO,
    };
    // The first question is answered in its second attempt.
    create(sim, 0, question(0).trigger(service().chain_id), true);
    certify(sim, 0);
    // Refused, because the voters have not approved it.
    sim.log_as(0, &Command::Close { task: 0, outcome: Outcome::Expired, at: None });
    end(sim, 0, Outcome::Expired);
    log(sim, 0, |sim| Command::RetryTask { task: 0, created_at: sim.state().tasks[&0].created_at });
    log(sim, 0, |sim| sim.intent(0, 5, 0xaa));
    end(sim, 0, finalized(0xaa));
    // The second is abandoned.
    create(sim, 1, question(1).trigger(service().chain_id), true);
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
    for operator in [1, 3] {
        must(sim, operator, &Command::BundleWaiting { digest, why: "secret".into() });
    }
    must(sim, 1, &Command::BundleReady { digest });
    must(sim, 2, &Command::BundleRefused { digest, why: "fuel".into() });
    let approvals = sim.approvals(Claim::Activation { digest, sequence: 0 });
    must(sim, 0, &Command::Activate { digest, approvals });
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
    let approvals = sim.approvals(Claim::settings(&settings, None, 2));
    must(sim, 0, &Command::ClusterSettings { settings: Box::new(settings), revision: 2, approvals });
    must(sim, 0, &Command::Rotate);
    let seed = sim.state().rotation.undecided.unwrap();
    log(sim, 0, |sim| Command::Turn { seed, operator: sim.operators[1].bls.operator_id() });
    sim.elect(1);
    log(sim, 1, |sim| sim.remove(3));
}
