//! Commands that share one signature and one log entry.

use alloy_primitives::Bytes;
use eigenshift_ledger::group::{CommandGroup, MAX_GROUP_COMMANDS};
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Command, LedgerEntry, Machine, Payload, Reply, SignedCommand, Task, TriggerId};
use eigenshift_testing::ledger::{Sim, block, outcome};
use eigenshift_types::{TaskIndex, frame};

use crate::table::must;
use crate::version_5::{attempt, cluster, event, request, task};

/// Operator 0 leads. The operators take turns as aggregator, in order.
fn rotating() -> Sim {
    Sim::from_version_2(|settings| {
        settings.ledger_version = 5;
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 8;
    })
}

pub fn group(commands: &[Command]) -> Command {
    Command::Group(CommandGroup::of(commands))
}

/// The replies to the commands of a group.
pub fn items(reply: &Reply) -> Vec<Reply> {
    let Reply::Group(replies) = reply else { panic!("expected a group's reply: {reply:?}") };
    replies.iter().map(|bytes| Reply::decode(bytes).unwrap()).collect()
}

fn outcomes(reply: &Reply) -> Vec<String> {
    items(reply).iter().map(|item| outcome(item).to_owned()).collect()
}

/// Logs the commands as one group, and checks the outcome of each.
#[track_caller]
pub fn expect_group(sim: &mut Sim, operator: usize, cases: &[(Command, &str)]) {
    let (commands, expected): (Vec<Command>, Vec<&str>) = cases.iter().cloned().unzip();
    assert_eq!(outcomes(&sim.log_as(operator, &group(&commands))), expected);
}

pub fn creating(sim: &Sim, trigger: TriggerId, index: TaskIndex) -> Command {
    Command::creating(task(sim, trigger, index), 0)
}

pub fn valid_certificate(sim: &Sim, index: TaskIndex) -> Command {
    sim.certify(index, "k", &[0, 1, 2], 1)
}

/// Its signature is well-formed, but covers another digest.
pub fn forged_certificate(sim: &Sim, index: TaskIndex) -> Command {
    let mut certificate = Box::new(sim.certificate(index, "k", &[0, 1, 2], 1));
    certificate.signature = sim.certificate(index, "k", &[0, 1, 2], 2).signature;
    Command::Certificate { assignment_epoch: 0, certificate }
}

fn live_indexes(sim: &Sim) -> Vec<TaskIndex> {
    sim.state().live_tasks().map(|live| live.spec.index).collect()
}

fn tasks_without_log_indexes(sim: &Sim) -> Vec<Task> {
    sim.state().tasks.values().map(|known| Task { created_at: 0, first_created_at: 0, ..known.clone() }).collect()
}

#[test]
fn a_group_gives_the_same_tasks_and_aggregators_as_single_commands() {
    let mut single = rotating();
    let mut grouped = rotating();
    let mut commands: Vec<Command> = (0..4).map(|index| single.create(index, false)).collect();
    commands.push(valid_certificate(&single, 0));
    commands.extend((4..8).map(|index| single.create_batched(index, 2)));

    let replies: Vec<Reply> = commands.iter().map(|command| single.log_as(0, command)).collect();
    assert_eq!(items(&grouped.log_as(0, &group(&commands))), replies);
    assert_eq!(tasks_without_log_indexes(&grouped), tasks_without_log_indexes(&single));
    assert_eq!(grouped.state().rotation, single.state().rotation);
    assert_eq!(live_indexes(&grouped), [1, 2, 3, 4, 5, 6, 7]);
    assert_ne!(grouped.state().tasks[&0].aggregator, grouped.state().tasks[&1].aggregator);
}

#[test]
fn a_malformed_nested_or_non_groupable_command_harms_only_itself() {
    let create = cluster(5).create(2, false);
    let mut truncated = frame::canonical(&create);
    truncated.truncate(truncated.len() / 2);
    for (case, body) in [
        ("empty", Vec::new()),
        ("truncated", truncated),
        ("nested", frame::canonical(&group(&[create]))),
        ("not groupable", frame::canonical(&Command::Rotate)),
    ] {
        let mut sim = cluster(5);
        let mut commands = CommandGroup::of(&[sim.create(0, false), sim.create(1, false)]);
        commands.0.insert(1, Bytes::from(body));
        let reply = sim.log_as(0, &Command::Group(commands));
        assert_eq!(outcomes(&reply), ["accepted", "unknown-command", "accepted"], "{case}");
        assert_eq!(live_indexes(&sim), [0, 1], "{case}");
        assert_eq!(sim.state().tasks[&1].aggregator, sim.operators[0].node, "{case}");
    }
}

#[test]
fn an_unauthorized_command_harms_only_itself() {
    let mut sim = rotating();
    let cases = [0, 1].map(|index| (sim.create(index, false), "accepted"));
    expect_group(&mut sim, 0, &cases);
    let cases = [
        (sim.create(2, false), "not-leader"),
        (valid_certificate(&sim, 1), "accepted"),
        (valid_certificate(&sim, 0), "not-aggregator"),
    ];
    expect_group(&mut sim, 1, &cases);
    assert_eq!(live_indexes(&sim), [0]);
}

#[test]
fn a_certificate_with_an_invalid_signature_harms_only_itself() {
    let mut sim = cluster(5);
    let cases = [0, 1, 2].map(|index| (sim.create(index, false), "accepted"));
    expect_group(&mut sim, 0, &cases);
    let cases = [
        (valid_certificate(&sim, 0), "accepted"),
        (forged_certificate(&sim, 1), "invalid-certificate"),
        (valid_certificate(&sim, 2), "accepted"),
    ];
    expect_group(&mut sim, 0, &cases);
    assert_eq!(live_indexes(&sim), [1]);
}

#[test]
fn a_group_of_more_than_64_commands_is_refused_as_a_whole() {
    let mut sim = cluster(5);
    let commands = vec![sim.create(0, false); MAX_GROUP_COMMANDS + 1];
    assert_eq!(outcome(&sim.log_as(0, &group(&commands))), "too-large");
    assert!(sim.state().tasks.is_empty());
    assert_eq!(items(&sim.log_as(0, &group(&commands[1..]))).len(), 64);
    assert_eq!(live_indexes(&sim), [0]);
}

#[test]
fn version_4_does_not_know_groups() {
    let mut sim = cluster(4);
    let command = group(&[sim.create(0, false)]);
    assert_eq!(outcome(&sim.log_as(0, &command)), "unknown-command");
    assert!(sim.state().tasks.is_empty());
}

#[test]
fn a_repeated_group_is_a_no_op() {
    let mut sim = cluster(5);
    // A second run would accept the certificate.
    let command = group(&[valid_certificate(&sim, 0), sim.create(0, false)]);
    let payload = Payload::Command(sim.signed(0, &command).encode().into());
    assert_eq!(outcomes(&sim.append(payload.clone())), ["unknown-task", "accepted"]);
    let mut expected = sim.state().clone();
    expected.applied += 1;
    assert_eq!(sim.append(payload), Reply::NoOp);
    assert_eq!(*sim.state(), expected);
}

#[test]
fn replies_and_state_do_not_depend_on_how_the_log_is_batched() {
    let mut sim = cluster(5);
    let cases = [0, 1, 2].map(|index| (sim.create(index, false), "accepted"));
    expect_group(&mut sim, 0, &cases);
    let forged = forged_certificate(&sim, 0);
    assert_eq!(outcome(&sim.log_as(0, &forged)), "invalid-certificate");
    // `Machine::prepare` may take this refused task for task 2, and find that two signers are enough.
    let mut lenient = task(&sim, request(2), 2);
    lenient.spec.quorums.thresholds = vec![40];
    let cases = [
        (valid_certificate(&sim, 0), "accepted"),
        (forged_certificate(&sim, 1), "invalid-certificate"),
        (Command::creating(lenient, 0), "index-used"),
        (sim.certify(2, "k", &[0, 1], 1), "invalid-certificate"),
        (sim.create(3, false), "accepted"),
        (forged_certificate(&sim, 3), "invalid-certificate"),
        (valid_certificate(&sim, 3), "accepted"),
    ];
    expect_group(&mut sim, 0, &cases);

    let replay = |batch_entries: usize| {
        let mut machine = Machine::default();
        let replies: Vec<Reply> = sim.log.chunks(batch_entries).flat_map(|batch| machine.apply(batch)).collect();
        assert_eq!(machine.state(), sim.state(), "batches of {batch_entries}");
        replies
    };
    let expected = replay(1);
    for batch_entries in [2, 4, sim.log.len()] {
        assert_eq!(replay(batch_entries), expected, "batches of {batch_entries}");
    }
}

#[test]
fn a_group_cannot_create_one_index_twice() {
    let mut sim = cluster(5);
    // In a later entry, an event may take the index of an ended request.
    let replacement = creating(&sim, event(0), 0);
    let cases = [
        (sim.create(0, false), "accepted"),
        (valid_certificate(&sim, 0), "accepted"),
        (replacement.clone(), "index-used"),
        (Command::creating(task(&sim, event(0), 0), 2), "index-used"),
    ];
    expect_group(&mut sim, 0, &cases);
    expect_group(&mut sim, 0, &[(replacement, "accepted")]);
}

#[test]
fn a_refused_creation_leaves_its_index_free() {
    let mut sim = cluster(5);
    let cases = [(sim.create_batched(0, 65), "invalid-task"), (sim.create(0, false), "accepted")];
    expect_group(&mut sim, 0, &cases);
}

#[test]
fn an_attempt_cannot_take_the_index_of_another_task_of_its_group() {
    let mut sim = cluster(5);
    let cases = [0, 1].map(|index| (creating(&sim, event(index), index), "accepted"));
    expect_group(&mut sim, 0, &cases);
    let other = sim.state().tasks[&1].clone();
    assert_eq!(other.created_at, sim.state().tasks[&0].created_at);
    let displacing = attempt(&sim, event(0), 1, |_| {});
    assert_eq!(outcome(&sim.log_as(0, &displacing)), "index-used");
    let in_place = attempt(&sim, event(0), 0, |_| {});
    must(&mut sim, 0, &in_place);
    assert_eq!(sim.state().tasks[&1], other);
}

#[test]
fn no_curve_arithmetic_is_spent_on_a_member_without_the_role() {
    let mut sim = rotating();
    let create = sim.create(0, false);
    sim.log_as(0, &create);
    let commands = [
        valid_certificate(&sim, 0),
        group(&[valid_certificate(&sim, 0)]),
        group(&[sim.create(1, false), valid_certificate(&sim, 1)]),
        Command::OperatorSet(Box::new(sim.ecdsa_set(block(7)))),
    ];
    for command in commands {
        let authorized = sim.signed(0, &command);
        let unauthorized = sim.signed(1, &command);
        let impersonating = SignedCommand { author: authorized.author, ..unauthorized.clone() };
        let prepared = [authorized, unauthorized, impersonating].map(|signed| is_prepared(&sim, &[signed]));
        assert_eq!(prepared, [true, false, false], "{command:?}");
    }
}

#[test]
fn the_certificate_of_an_aggregator_that_the_leader_assigns_in_the_same_batch_is_prepared() {
    let mut sim = rotating();
    sim.log_as(0, &sim.create(0, false));
    let certificate = sim.signed(1, &valid_certificate(&sim, 0));
    let assign = Command::Assign { task: 0, aggregator: certificate.author, assignment_epoch: 1, idle: false };
    for (operator, expected) in [(0, true), (1, false)] {
        let batch = [sim.signed(operator, &assign), certificate.clone()];
        assert_eq!(is_prepared(&sim, &batch), expected);
    }
}

#[test]
fn a_replayed_command_of_the_leader_gets_no_certificate_prepared() {
    let mut sim = rotating();
    sim.log_as(0, &sim.create(0, false));
    let certificate = sim.signed(1, &valid_certificate(&sim, 0));
    let assign = Command::Assign { task: 9, aggregator: certificate.author, assignment_epoch: 1, idle: false };
    let batch = [sim.signed(0, &assign), certificate];
    assert!(is_prepared(&sim, &batch));
    sim.append(Payload::Command(batch[0].encode().into()));
    assert!(!is_prepared(&sim, &batch));
}

fn is_prepared(sim: &Sim, batch: &[SignedCommand]) -> bool {
    let entry = |(signed, index): (&SignedCommand, u64)| {
        let payload = Payload::Command(signed.encode().into());
        LedgerEntry { index, term: sim.term, leader: sim.leader, payload }
    };
    !sim.machine.prepare(&batch.iter().zip(sim.index + 1..).map(entry).collect::<Vec<_>>()).is_empty()
}

#[test]
fn from_version_6_the_off_chain_tasks_of_a_group_take_one_turn() {
    for (version, submits, turns) in [(6, false, [0, 0, 1, 1]), (6, true, [0, 1, 2, 3]), (5, false, [0, 1, 2, 3])] {
        let mut sim = Sim::from_version_2(|settings| {
            settings.ledger_version = version;
            settings.rotation.mode = Mode::Assignment;
            settings.max_open_tasks = 4;
        });
        let creations: Vec<Command> = (0..5).map(|index| sim.create(index, submits)).collect();
        sim.log_as(0, &group(&creations[..2]));
        assert_eq!(outcomes(&sim.log_as(0, &group(&creations[2..])))[2], "too-many-open-tasks");
        let aggregators: Vec<_> = sim.state().live_tasks().map(|task| task.aggregator).collect();
        assert_eq!(aggregators, turns.map(|turn| sim.operators[turn].node), "version {version}, submits: {submits}");
    }
}
