//! What one member cannot do alone on ledger version 4, beside what version 3 does with the same commands.

use alloy_primitives::B256;
use eigenshift_ledger::command::{Claim, ComplaintKind, CreateTask, HealthIssue};
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Command, Phase, TriggerId};
use eigenshift_testing::ledger::{Sim, block, outcome, sign_hash};
use eigenshift_types::{Outcome, TaskSpec};

use crate::table::{certified, close, failed, finalized, must, open, submitting};

/// Operator 0 leads, and aggregates the first task.
fn on(version: u32) -> Sim {
    Sim::from_version_2(|settings| {
        settings.ledger_version = version;
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 8;
    })
}

/// The replies on versions 3 and 4 to the command that `prepare` returns, from operator 0.
fn replies(prepare: impl Fn(&mut Sim) -> Command) -> [String; 2] {
    [3, 4].map(|version| {
        let mut sim = on(version);
        let command = prepare(&mut sim);
        outcome(&sim.log_as(0, &command)).to_owned()
    })
}

/// Ends task 0 with the approvals of so many voters.
fn approved(sim: &Sim, outcome: Outcome, voters: usize) -> Command {
    let id = sim.state().tasks[&0].id();
    let Command::EndTask(mut end) = Command::ending(sim.state(), id, outcome, None) else { panic!("not on version 4") };
    end.approvals = sim.approvals(Claim::Unanswered(id)).into_iter().take(voters).collect();
    Command::EndTask(end)
}

fn complaint(kind: ComplaintKind, task: u32) -> Command {
    Command::Complaint { term: 1, kind, task: Some(task), evidence: String::new() }
}

fn majority_complains(sim: &mut Sim, kind: ComplaintKind) {
    (1..4).for_each(|operator| must(sim, operator, &complaint(kind, 0)));
}

/// Task 0 for an event in block 10.
fn event(sim: &Sim, block_hash: B256, log_index: u32) -> Command {
    let trigger = TriggerId::Event { chain_id: 31_337, block_hash, tx: B256::ZERO, log_index };
    Command::CreateTask(Box::new(CreateTask { trigger, spec: sim.spec(0), submits: true }))
}

#[test]
fn a_task_fails_or_expires_only_with_majority_approval() {
    for end in [Outcome::Expired, Outcome::Failed { reason: "because".into() }] {
        let alone = |sim: &mut Sim| {
            open(sim, true);
            close(end.clone())
        };
        assert_eq!(replies(alone), ["accepted", "not-approved"]);
        let mut sim = on(4);
        open(&mut sim, true);
        assert_eq!(outcome(&sim.log_as(0, &approved(&sim, end.clone(), 2))), "not-approved");
        let command = approved(&sim, end, 3);
        must(&mut sim, 0, &command);
    }
}

#[test]
fn a_disputed_task_fails_only_with_majority_approval() {
    let mut sim = on(4);
    submitting(&mut sim);
    must(&mut sim, 0, &finalized(0xaa));
    majority_complains(&mut sim, ComplaintKind::Receipt);
    assert_eq!(outcome(&sim.log_as(3, &failed())), "not-approved");
    let command = approved(&sim, Outcome::Failed { reason: "because".into() }, 3);
    must(&mut sim, 3, &command);
}

#[test]
fn a_stale_end_command_does_not_affect_a_task_recreated_after_a_reorg() {
    let mut sim = on(4);
    let first = event(&sim, block(10).hash, 0);
    must(&mut sim, 0, &first);
    let late = approved(&sim, Outcome::Expired, 4);
    let Command::CreateTask(mut again) = event(&sim, block(11).hash, 0) else { unreachable!() };
    again.spec = TaskSpec { reference_block: block(11), ..again.spec };
    let approvals = sim.approvals(Claim::Replaceable(sim.state().tasks[&0].id()));
    must(&mut sim, 0, &Command::ReplaceTask { create: again, batch_size: 0, approvals });
    assert_eq!(outcome(&sim.log_as(0, &late)), "task-ended");
    assert!(sim.state().live_task(0).is_some());
}

#[test]
fn a_task_must_use_its_event_block_and_the_cluster_thresholds() {
    assert_eq!(replies(|sim| event(sim, B256::repeat_byte(7), 0)), ["accepted", "invalid-task"]);
    let unanimous = |sim: &mut Sim| {
        let Command::CreateTask(mut create) = sim.create(0, true) else { unreachable!() };
        create.spec.quorums.thresholds = vec![100];
        Command::CreateTask(create)
    };
    assert_eq!(replies(unanimous), ["accepted", "invalid-task"]);
}

#[test]
fn a_rejected_task_frees_its_trigger_and_its_index_however_its_leader_has_ended_it() {
    let ends: [fn(&mut Sim); 2] = [
        |_| {},
        |sim| {
            for command in [sim.certify(0, "k", &[0, 1, 2], 1), sim.intent(0, 5, 0xaa), finalized(0xaa)] {
                must(sim, 0, &command);
            }
        },
    ];
    for (end, log_index) in ends.into_iter().flat_map(|end| [(end, 0), (end, 1)]) {
        let mut sim = on(4);
        let invalid = event(&sim, block(10).hash, 0);
        let valid = event(&sim, block(10).hash, log_index);
        must(&mut sim, 0, &invalid);
        end(&mut sim);
        assert_ne!(outcome(&sim.log_as(0, &valid)), "accepted");
        majority_complains(&mut sim, ComplaintKind::InvalidTask);
        must(&mut sim, 0, &valid);
    }
}

#[test]
fn a_certified_request_does_not_block_a_contract_assigned_index() {
    let squatted = |sim: &mut Sim| {
        certified(sim, false);
        event(sim, block(10).hash, 0)
    };
    assert_eq!(replies(squatted), ["index-used", "accepted"]);
}

#[test]
fn a_certificate_rejected_by_a_majority_reopens_and_reassigns_its_task() {
    for (version, submits) in [(3, true), (4, true), (4, false)] {
        let mut sim = on(version);
        certified(&mut sim, submits);
        majority_complains(&mut sim, ComplaintKind::Certificate);
        let task = &sim.state().tasks[&0];
        assert_eq!(task.certificates.is_empty(), version == 4);
        if version == 4 {
            assert_eq!((&task.phase, task.aggregator, task.assignment_epoch), (&Phase::Open, sim.operators[1].node, 1));
            assert!(sim.state().ended.is_empty() && sim.state().complaints.is_empty());
            let certify = sim.certify(0, "k", &[1, 2, 3], 2);
            must(&mut sim, 1, &certify);
        }
    }
}

#[test]
fn a_disputed_task_without_a_certificate_collects_responses_again() {
    let mut sim = on(4);
    submitting(&mut sim);
    majority_complains(&mut sim, ComplaintKind::Certificate);
    must(&mut sim, 1, &finalized(0xaa));
    majority_complains(&mut sim, ComplaintKind::Receipt);
    let task = &sim.state().tasks[&0];
    assert_eq!((&task.phase, task.disputed, task.aggregator), (&Phase::Open, false, sim.operators[2].node));
}

#[test]
fn an_aggregator_cannot_use_up_the_transactions_of_the_next_one() {
    let after_64 = |sim: &mut Sim| {
        certified(sim, true);
        for tx in 0..64 {
            let intent = sim.intent(0, 5, tx);
            must(sim, 0, &intent);
        }
        assert_eq!(outcome(&sim.log_as(0, &sim.intent(0, 5, 64))), "invalid-intent");
        let assign = Command::Assign { task: 0, aggregator: sim.operators[0].node, assignment_epoch: 1, idle: true };
        must(sim, 0, &assign);
        sim.intent(0, 5, 64)
    };
    assert_eq!(replies(after_64), ["invalid-intent", "accepted"]);
}

#[test]
fn two_members_cannot_push_out_the_complaint_of_a_third() {
    for version in [3, 4] {
        let mut sim = on(version);
        sim.term = 100;
        let withholding =
            |term| Command::Complaint { term, kind: ComplaintKind::Withholding, task: None, evidence: String::new() };
        must(&mut sim, 1, &withholding(100));
        for term in 0..80 {
            (2..4).for_each(|operator| must(&mut sim, operator, &withholding(term)));
        }
        let complaints = &sim.state().complaints;
        let is_kept = complaints.iter().any(|known| known.term == 100);
        assert_eq!((is_kept, complaints.len()), if version == 4 { (true, 65) } else { (false, 64) });
    }
}

#[test]
fn the_approvals_of_an_abandoned_join_do_not_replace_a_later_node() {
    let abandoned = |sim: &mut Sim| {
        let mut join = sim.join(1, B256::repeat_byte(0x77));
        join.join.block = block(4);
        join.signature = sign_hash(&sim.operators[1].account, join.join.signing_hash());
        sim.add(join)
    };
    assert_eq!(replies(abandoned), ["accepted", "invalid-join"]);
}

#[test]
fn older_versions_do_not_know_the_new_commands() {
    let mut newer = on(4);
    open(&mut newer, true);
    let suspension = Command::Fitness { node: newer.operators[1].node, obstacle: Some(HealthIssue::Obstructive) };
    for command in [approved(&newer, Outcome::Expired, 4), complaint(ComplaintKind::InvalidTask, 0), suspension] {
        let new = |sim: &mut Sim| {
            open(sim, true);
            command.clone()
        };
        assert_eq!(replies(new), ["unknown-command", "accepted"]);
    }
}
