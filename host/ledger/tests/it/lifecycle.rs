//! Tests over several log entries: rotation, retention, halting, replay of commands.

use alloy_primitives::{Address, B256};
use eigenshift_ledger::command::{Claim, ComplaintKind};
use eigenshift_ledger::settings::{LEDGER_VERSIONS, Mode, Order, Policy};
use eigenshift_ledger::{Accepted, Command, Halt, Payload, Phase, Reply, RestoreError, Settings, TriggerId};
use eigenshift_testing::ledger::{CLUSTER, EPOCH, Sim, outcome};
use eigenshift_types::{CommandId, NodeId, Outcome, Stake};

use crate::authors::with;
use crate::table::must;

/// Runs one task under the current leader, from its creation to its end. Returns the aggregator.
fn whole_task(sim: &mut Sim, index: u32) -> NodeId {
    let leader = sim.leader_operator();
    let create = sim.create(index, false);
    let Reply::Accepted(Accepted::Task { aggregator, .. }) = sim.log_as(leader, &create) else { panic!("not created") };
    let aggregator_operator = sim.operators.iter().position(|operator| operator.node == aggregator).unwrap();
    let certify = sim.certify(index, "k", &[0, 1, 2], 1);
    assert_eq!(outcome(&sim.log_as(aggregator_operator, &certify)), "accepted");
    aggregator
}

#[test]
fn leadership_goes_round_after_each_task() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    let mut led = Vec::new();
    for index in 0..8 {
        led.push(whole_task(&mut sim, index));
        let due = sim.state().rotation.due.expect("a leadership transfer is pending");
        let next = sim.operators.iter().position(|operator| operator.node == due).unwrap();
        sim.elect(next);
        assert_eq!(sim.state().rotation.due, None, "the new leader's first entry completes the transfer");
    }
    // The operators are sorted by id, as the ring is.
    let ring: Vec<NodeId> = sim.operators.iter().map(|operator| operator.node).collect();
    assert_eq!(led, [ring.clone(), ring].concat());
}

#[test]
fn a_refused_command_is_refused_again_when_its_reply_was_lost() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    let refused = sim.signed(1, &Command::Rotate).encode();
    assert_eq!(outcome(&sim.append(Payload::Command(refused.clone().into()))), "not-leader");
    assert_eq!(outcome(&sim.append(Payload::Command(refused.into()))), "refused-before");
    let accepted = sim.signed(0, &Command::Rotate).encode();
    assert_eq!(outcome(&sim.append(Payload::Command(accepted.clone().into()))), "accepted");
    assert_eq!(outcome(&sim.append(Payload::Command(accepted.into()))), "no-op");
}

/// Each change of stakes gives a new operator set, and ended tasks keep theirs.
#[test]
fn tasks_go_on_after_more_changes_of_stakes_than_sets_are_kept() {
    let mut sim = Sim::from_version_2(|settings| {
        settings.retention = 1024;
        settings.rotation.policy = Policy::Sticky;
    });
    for index in 0..70 {
        let mut set = sim.set.clone();
        let more = u128::from(index) + 1;
        set.operators[0].stakes = vec![Stake::from(100 + more)];
        set.quorums[0].total_stake = Stake::from(400 + more);
        set.digest = set.compute_digest();
        assert_eq!(outcome(&sim.log_as(0, &Command::OperatorSet(Box::new(set.clone())))), "accepted");
        sim.set = set;
        whole_task(&mut sim, index);
    }
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_a_snapshot_stays_below_its_limit_however_large_the_tasks_are() {
    let mut sim = Sim::from_version_2(|settings| {
        settings.retention = 1024;
        settings.max_request_bytes = 256 * 1024;
        settings.rotation.policy = Policy::Sticky;
    });
    let mut largest = 0;
    for index in 0..300 {
        let mut create = sim.create(index, false);
        if let Command::CreateTask(create) = &mut create {
            create.spec.request = vec![index as u8; 256 * 1024].into();
        }
        assert_eq!(outcome(&sim.log_as(0, &create)), "accepted");
        let close = Command::Close { task: index, outcome: Outcome::Failed { reason: String::new() }, at: None };
        assert_eq!(outcome(&sim.log_as(0, &close)), "accepted");
        largest = largest.max(sim.state().tasks.len());
    }
    assert!((100..200).contains(&largest), "{largest} tasks were kept");
    assert!(sim.machine.snapshot().len() < 48 << 20);
}

#[test]
fn members_that_are_down_or_gone_get_no_turn() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    let second = sim.operators[1].node;
    let third = sim.operators[2].node;
    let fourth = sim.operators[3].node;
    whole_task(&mut sim, 0);
    assert_eq!(sim.state().rotation.due, Some(second));
    sim.log_as(0, &Command::Down { node: second });
    assert_eq!(sim.state().rotation.due, Some(third), "the one after it is due instead");
    sim.log_as(0, &sim.remove(2));
    assert_eq!(sim.state().rotation.due, Some(fourth));
    sim.log_as(0, &Command::Up { node: second });
    sim.log_as(0, &Command::Down { node: fourth });
    assert_eq!(sim.state().rotation.due, Some(second), "it is up again");
    sim.log_as(0, &Command::Down { node: second });
    assert_eq!(sim.state().rotation.due, None, "only the leader is left: nothing is due");
}

#[test]
fn the_plugins_leader_choice_is_recorded_once_and_verifiable() {
    let mut sim = Sim::from_version_2(|settings| settings.rotation.order = Order::Plugin);
    whole_task(&mut sim, 0);
    assert_eq!(sim.state().rotation.due, None);
    let seed = sim.state().rotation.undecided.expect("the leader has yet to ask the plugin");
    let create = sim.create(1, false);
    assert_eq!(outcome(&sim.log_as(0, &create)), "hand-over-due", "no task begins meanwhile");
    let turn = |sim: &Sim, operator: usize| Command::Turn { seed, operator: sim.operators[operator].bls.operator_id() };
    let third = turn(&sim, 2);
    assert_eq!(outcome(&sim.log_as(1, &third)), "not-leader");
    let other = Command::Turn { seed: B256::repeat_byte(9), operator: sim.operators[2].bls.operator_id() };
    assert_eq!(outcome(&sim.log_as(0, &other)), "invalid-turn");
    let non_member = Command::Turn { seed, operator: Default::default() };
    assert_eq!(outcome(&sim.log_as(0, &non_member)), "invalid-turn");
    assert_eq!(outcome(&sim.log_as(0, &third)), "accepted");
    assert_eq!(sim.state().rotation.due, Some(sim.operators[2].node));
    assert_eq!(outcome(&sim.log_as(0, &third)), "invalid-turn", "once");
    let choice = sim.state().rotation.choice.clone().unwrap();
    assert_eq!((choice.candidates.len(), choice.seed), (4, seed));
    // The chosen member goes down before it takes over, so the plugin must choose again.
    let node = sim.operators[2].node;
    sim.log_as(0, &Command::Down { node });
    assert!(sim.state().rotation.undecided.is_some() && sim.state().rotation.due.is_none());
}

#[test]
fn several_reasons_for_a_leadership_transfer_cause_only_one() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    for _ in 0..3 {
        sim.log_as(0, &Command::Rotate);
        assert_eq!(sim.state().rotation.due, Some(sim.operators[1].node));
    }
}

#[test]
fn leadership_moves_after_every_second_task() {
    let mut sim = Sim::from_version_2(|settings| settings.rotation.policy = Policy::Every(2));
    whole_task(&mut sim, 0);
    assert_eq!(sim.state().rotation.due, None);
    whole_task(&mut sim, 1);
    assert!(sim.state().rotation.due.is_some());
}

#[test]
fn each_task_gets_the_next_aggregator_while_many_are_open() {
    let mut sim = Sim::on_version_2(Mode::Assignment);
    let mut named = Vec::new();
    for index in 0..8 {
        let create = sim.create(index, false);
        let Reply::Accepted(Accepted::Task { aggregator, .. }) = sim.log_as(0, &create) else { panic!("not created") };
        named.push(aggregator);
    }
    let ring: Vec<NodeId> = sim.operators.iter().map(|operator| operator.node).collect();
    assert_eq!(named, [ring.clone(), ring].concat());
    let ninth = sim.create(8, false);
    assert_eq!(outcome(&sim.log_as(0, &ninth)), "too-many-open-tasks");
    assert_eq!(sim.state().rotation.due, None, "leadership stays where it is");
}

#[test]
fn a_sticky_aggregator_changes_only_on_rotate() {
    let mut sim = Sim::from_version_2(|settings| {
        settings.rotation.mode = Mode::Assignment;
        settings.rotation.policy = Policy::Sticky;
        settings.max_open_tasks = 8;
    });
    let first = whole_task(&mut sim, 0);
    assert_eq!(whole_task(&mut sim, 1), first);
    sim.log_as(0, &Command::Rotate);
    let second = whole_task(&mut sim, 2);
    assert_ne!(second, first);
    assert_eq!(whole_task(&mut sim, 3), second);
}

#[test]
fn drawn_orders_depend_only_on_the_block_hash() {
    for order in [Order::BlockHash, Order::Stake] {
        let draw = || {
            let mut sim = Sim::from_version_2(|settings| {
                settings.rotation.mode = Mode::Assignment;
                settings.rotation.order = order;
                settings.max_open_tasks = 8;
            });
            (0..8).map(|index| whole_task(&mut sim, index)).collect::<Vec<_>>()
        };
        assert_eq!(draw(), draw(), "equal logs draw equally");
        let mut drawn = draw();
        drawn.sort();
        drawn.dedup();
        assert!(drawn.len() > 1, "{order:?} draws different members");
    }
}

#[test]
fn ended_tasks_beyond_the_retention_are_evicted_permanently() {
    let mut sim = Sim::from_version_2(|settings| {
        settings.rotation.policy = Policy::Sticky;
        settings.retention = 3;
    });
    for index in 0..5 {
        whole_task(&mut sim, index);
    }
    assert_eq!(sim.state().tasks.keys().copied().collect::<Vec<_>>(), vec![2, 3, 4]);
    let again = sim.create(1, false);
    assert_eq!(outcome(&sim.log_as(0, &again)), "trigger-used");
    let mut again = sim.create(1, false);
    if let Command::CreateTask(create) = &mut again {
        create.trigger = TriggerId::Request { key: "new".into() };
    }
    assert_eq!(outcome(&sim.log_as(0, &again)), "index-used");
}

#[test]
fn a_command_counts_once_and_only_for_its_cluster_and_epoch() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    let signed = sim.signed(0, &Command::Down { node: sim.operators[1].node });
    assert_eq!(outcome(&sim.append(Payload::Command(signed.encode().into()))), "accepted");
    sim.log_as(0, &Command::Up { node: sim.operators[1].node });
    assert_eq!(outcome(&sim.append(Payload::Command(signed.encode().into()))), "no-op");
    assert!(!sim.state().members[&sim.operators[1].node].down, "the replay changed nothing");

    let mut forged = signed.clone();
    forged.id = CommandId(9_999);
    assert_eq!(outcome(&sim.append(Payload::Command(forged.encode().into()))), "bad-signature");
    let author = &sim.operators[0];
    let other = eigenshift_ledger::SignedCommand::new(
        &author.key,
        CLUSTER,
        eigenshift_types::Epoch(EPOCH.0 + 1),
        author.node,
        CommandId(10_000),
        &Command::Rotate,
    );
    assert_eq!(outcome(&sim.append(Payload::Command(other.encode().into()))), "bad-signature");
    let mut non_member = signed;
    non_member.author = NodeId(777);
    assert_eq!(outcome(&sim.append(Payload::Command(non_member.encode().into()))), "unknown-author");
    assert_eq!(outcome(&sim.append(Payload::Command(b"\x01garbage".to_vec().into()))), "malformed");
    // An id far above the last one, then one far below.
    sim.next_id = 1_000_000;
    sim.log_as(0, &Command::Rotate);
    sim.next_id = 50;
    assert_eq!(outcome(&sim.log_as(0, &Command::Rotate)), "stale-id");
}

#[test]
fn a_command_that_cannot_be_decoded_is_refused_and_changes_nothing() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    for bytes in [&[2, 0, 0, 0, 0][..], &[1], &[]] {
        assert_eq!(outcome(&sim.append(Payload::Command(bytes.to_vec().into()))), "malformed");
    }
    let mut signed = sim.signed(0, &Command::Rotate);
    let body: alloy_primitives::Bytes = eigenshift_types::frame::canonical("FromTheFuture").into();
    let author = &sim.operators[0];
    let bytes =
        eigenshift_types::frame::canonical(&("eigenshift command v1", CLUSTER, EPOCH, author.node, signed.id, &body));
    signed.signature = author.key.sign(&bytes);
    signed.body = body;
    assert_eq!(outcome(&sim.append(Payload::Command(signed.encode().into()))), "unknown-command");
    assert_eq!(sim.machine.halted(), None);
    assert_eq!(outcome(&sim.log_as(0, &Command::Rotate)), "accepted");
}

#[test]
fn only_a_digest_of_more_than_half_the_voters_halts_the_machine() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    while sim.state().checkpoint.0 == 0 {
        sim.append(Payload::Blank);
    }
    let (index, digest) = sim.state().checkpoint;
    let wrong = Command::StateDigest { index, digest: B256::ZERO };
    assert_eq!(outcome(&sim.log_as(0, &Command::StateDigest { index: index - 1, digest: B256::ZERO })), "no-op");
    assert_eq!(outcome(&sim.log_as(0, &wrong)), "accepted", "a malicious leader cannot halt the others");
    assert_eq!(outcome(&sim.log_as(1, &Command::StateDigest { index, digest })), "accepted");
    assert_eq!(outcome(&sim.log_as(2, &wrong)), "accepted", "two of four are not more than half");
    assert_eq!(sim.machine.halted(), None);
    assert_eq!(outcome(&sim.log_as(3, &wrong)), "halted");
    assert!(matches!(sim.machine.halted(), Some(Halt::Diverged { .. })));
    let before = sim.machine.snapshot();
    assert_eq!(outcome(&sim.log_as(0, &Command::Rotate)), "halted");
    assert_eq!(sim.machine.snapshot(), before);
}

#[test]
fn complaints_of_a_majority_start_a_leadership_transfer() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    let complaint =
        Command::Complaint { term: sim.term, kind: ComplaintKind::Withholding, task: None, evidence: "silence".into() };
    for operator in [1, 1, 2] {
        sim.log_as(operator, &complaint);
        assert_eq!(
            sim.state().rotation.due,
            None,
            "two of four are not more than half, and two complaints of one member count once"
        );
    }
    sim.log_as(3, &complaint);
    assert!(sim.state().rotation.due.is_some());
}

#[test]
fn one_member_cannot_push_out_the_complaints_of_others() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    let complaint = |term, kind| Command::Complaint { term, kind, task: None, evidence: "?".into() };
    while sim.term < 100 {
        sim.elect(0);
    }
    sim.log_as(1, &complaint(1, ComplaintKind::Rotation));
    for term in 1..=90 {
        sim.log_as(2, &complaint(term, ComplaintKind::Withholding));
    }
    let by = |node: NodeId| sim.state().complaints.iter().filter(|known| known.by.contains_key(&node)).count();
    assert_eq!((by(sim.operators[1].node), by(sim.operators[2].node)), (1, 8));
}

#[test]
fn a_task_with_forged_stakes_fails_when_a_majority_reads_different_ones() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    whole_task(&mut sim, 0);
    let complaint = Command::Complaint {
        term: sim.term,
        kind: ComplaintKind::OperatorSet,
        task: Some(0),
        evidence: "another set".into(),
    };
    for operator in [1, 2] {
        sim.log_as(operator, &complaint);
        assert_eq!(sim.state().tasks[&0].phase, Phase::Closed(Outcome::Done), "two of four are not more than half");
    }
    sim.log_as(3, &complaint);
    assert!(matches!(sim.state().tasks[&0].phase, Phase::Closed(Outcome::Failed { .. })));
}

#[test]
fn an_event_whose_task_had_invented_stakes_makes_a_right_one() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    let event = TriggerId::Event { chain_id: 31_337, block_hash: B256::ZERO, tx: B256::ZERO, log_index: 0 };
    let create = with(sim.create(5, true), |create| create.trigger = event.clone());
    must(&mut sim, 0, &create);
    assert_eq!(outcome(&sim.log_as(0, &create)), "trigger-used");
    let complaint = Command::Complaint {
        term: sim.term,
        kind: ComplaintKind::OperatorSet,
        task: Some(5),
        evidence: "another set".into(),
    };
    for operator in [1, 2, 3] {
        must(&mut sim, operator, &complaint);
    }
    assert!(!sim.state().is_used(&event));
    let next = sim.operators.iter().position(|operator| Some(operator.node) == sim.state().rotation.due).unwrap();
    sim.elect(next);
    must(&mut sim, next, &create);
    assert!(sim.state().tasks[&5].is_live());
    assert_eq!(outcome(&sim.log_as(next, &create)), "trigger-used");
}

#[test]
fn a_timer_fires_in_slots_that_a_leader_used_up_before_they_began() {
    let mut sim = Sim::from_version_2(|settings| settings.rotation.policy = Policy::Sticky);
    let slot = |start| TriggerId::Timer { name: "hourly".into(), start };
    for (index, start) in [(0, 1_000), (1, 2_000)] {
        let create = with(sim.create(index, false), |create| create.trigger = slot(start));
        must(&mut sim, 0, &create);
        must(&mut sim, 0, &Command::Close { task: index, outcome: Outcome::Expired, at: None });
    }
    let free = Command::FreeTimers { after: 1_000 };
    assert_eq!(outcome(&sim.log_as(1, &free)), "not-leader");
    must(&mut sim, 0, &free);
    assert_eq!([1_000, 2_000].map(|start| sim.state().is_used(&slot(start))), [true, false]);
}

#[test]
fn approved_settings_of_an_unknown_version_halt_the_machine() {
    let changes: [fn(&mut Settings); 2] = [
        |settings| settings.fuel_schedule = "wasmtime-60".into(),
        |settings| settings.ledger_version = LEDGER_VERSIONS.end() + 1,
    ];
    for change in changes {
        let mut sim = Sim::on_version_2(Mode::Leadership);
        let mut settings = sim.state().settings.clone().unwrap();
        change(&mut settings);
        let approvals = sim.approvals(Claim::Settings { revision: 1, digest: settings.digest() });
        let command = |approvals: &[_]| Command::ClusterSettings {
            settings: Box::new(settings.clone()),
            revision: 1,
            approvals: approvals.to_vec(),
        };
        let few = command(&approvals[..2]);
        let enough = command(&approvals[..3]);
        assert_eq!(outcome(&sim.log_as(0, &few)), "not-approved");
        assert_eq!(outcome(&sim.log_as(0, &enough)), "halted");
        assert!(matches!(sim.machine.halted(), Some(Halt::UnknownRules { .. })));
        // A snapshot with such settings is refused too.
        let mut state = sim.state().clone();
        state.settings = Some(settings);
        let before = sim.machine.snapshot();
        let refused = sim.machine.restore(&state.snapshot());
        assert!(matches!(refused, Err(RestoreError::UnknownRules(_))), "{refused:?}");
        assert_eq!(sim.machine.snapshot(), before);
    }
}

#[test]
fn version_3_allows_registry_changes_and_forbids_downgrades() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    let mut replace = |change: fn(&mut Settings)| {
        let mut settings = sim.state().settings.clone().unwrap();
        let revision = sim.state().settings_revision + 1;
        change(&mut settings);
        let approvals = sim.approvals(Claim::Settings { revision, digest: settings.digest() });
        let command = Command::ClusterSettings { settings: Box::new(settings), revision, approvals };
        outcome(&sim.log_as(0, &command)).to_owned()
    };
    let other_registry = |settings: &mut Settings| settings.registry = Address::repeat_byte(8).into();
    assert_eq!(replace(other_registry), "invalid-settings");
    assert_eq!(replace(|settings| settings.ledger_version = 3), "accepted");
    assert_eq!(replace(other_registry), "accepted");
    assert_eq!(replace(|settings| settings.ledger_version = 2), "invalid-settings");
}

#[test]
fn ended_tasks_are_evicted_when_the_stakes_keep_changing() {
    let mut sim = Sim::from_version_2(|settings| {
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 8;
        settings.retention = 1_024;
    });
    for index in 0..200_u32 {
        let mut set = sim.set.clone();
        let stake = Stake::from(100 + u128::from(index));
        set.operators[0].stakes = vec![stake];
        set.quorums[0].total_stake = Stake::from(400 + u128::from(index));
        set.digest = set.compute_digest();
        if index > 0 {
            must(&mut sim, 0, &Command::OperatorSet(Box::new(set.clone())));
        }
        sim.set = set;
        let create = sim.create(index, false);
        must(&mut sim, 0, &create);
        must(&mut sim, 0, &Command::Close { task: index, outcome: Outcome::Expired, at: None });
        assert!(sim.state().sets.len() <= 64);
    }
}
