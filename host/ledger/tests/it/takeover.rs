//! A leader may log any command that it can sign. The next leader still finishes a task.

use alloy_primitives::{Address, B256, Bytes};
use eigenshift_ledger::command::{Cause, ComplaintKind, CreateTask, HealthIssue, PlanTask};
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Command, Payload, TriggerId};
use eigenshift_testing::ledger::{Sim, outcome, service};
use eigenshift_types::logic::Trigger;
use eigenshift_types::{BlockRef, NodeId, OperatorSet, Outcome, Stake};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// A number that a malicious leader would choose.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![0..40_u64, Just(u64::from(u32::MAX) - 1), Just(u64::from(u32::MAX)), Just(u64::MAX), any::<u64>()]
}

#[derive(Clone, Debug)]
enum Attack {
    Create { kind: u8, index: u64, position: u64, block: u64, submits: bool },
    Plan { kind: u8, position: u64, nonce: u64 },
    Certify { index: u64 },
    Close { index: u64, outcome: u8, block: u64 },
    Assign { index: u64, node: u64 },
    Stakes { stake: u128 },
    Digest { index: u64 },
    Down { member: usize },
    Unhealthy { member: usize },
    Complain { index: u64, term: u64 },
    Rotate,
    Bytes(Vec<u8>),
}

fn attack() -> impl Strategy<Value = Attack> {
    prop_oneof![
        6 => (0..3_u8, number(), number(), number(), any::<bool>())
            .prop_map(|(kind, index, position, block, submits)| Attack::Create { kind, index, position, block, submits }),
        3 => (0..3_u8, number(), number()).prop_map(|(kind, position, nonce)| Attack::Plan { kind, position, nonce }),
        2 => number().prop_map(|index| Attack::Certify { index }),
        4 => (number(), 0..4_u8, number()).prop_map(|(index, outcome, block)| Attack::Close { index, outcome, block }),
        1 => (number(), 0..9_u64).prop_map(|(index, node)| Attack::Assign { index, node }),
        3 => (1..u128::MAX / 8).prop_map(|stake| Attack::Stakes { stake }),
        1 => number().prop_map(|index| Attack::Digest { index }),
        2 => (0..4_usize).prop_map(|member| Attack::Down { member }),
        2 => (0..4_usize).prop_map(|member| Attack::Unhealthy { member }),
        1 => (number(), number()).prop_map(|(index, term)| Attack::Complain { index, term }),
        1 => Just(Attack::Rotate),
        1 => proptest::collection::vec(any::<u8>(), 0..40).prop_map(Attack::Bytes),
    ]
}

fn trigger(kind: u8, position: u64) -> TriggerId {
    match kind {
        0 => TriggerId::Timer { name: "hourly".into(), start: position },
        1 => TriggerId::Event {
            chain_id: service().chain_id,
            block_hash: B256::left_padding_from(&position.to_be_bytes()),
            tx: B256::ZERO,
            log_index: 0,
        },
        _ => TriggerId::Request { key: position.to_string() },
    }
}

fn block(number: u64) -> BlockRef {
    BlockRef { number, hash: B256::left_padding_from(&number.to_be_bytes()) }
}

fn command(sim: &Sim, attack: Attack) -> Command {
    // Most attacks target a task that exists.
    let known = |index: u64| {
        let tasks: Vec<u32> = sim.state().tasks.keys().copied().collect();
        tasks.get((index % 7) as usize).copied().unwrap_or(index as u32)
    };
    match attack {
        Attack::Create { kind, index, position, block: number, submits } => {
            let mut spec = sim.spec(index as u32);
            spec.reference_block = block(number);
            spec.set_digest = sim.state().latest_set.unwrap();
            Command::CreateTask(Box::new(CreateTask { trigger: trigger(kind, position), spec, submits }))
        }
        Attack::Plan { kind, position, nonce } => Command::PlanTask(Box::new(PlanTask {
            cause: Cause {
                id: trigger(kind, position),
                trigger: Trigger::Request(Bytes::new()),
                block: block(position),
            },
            sender: Address::ZERO,
            nonce,
            tx: B256::left_padding_from(&nonce.to_be_bytes()),
        })),
        Attack::Certify { index } => sim.certify(known(index), "k", &[0], 1),
        Attack::Close { index, outcome, block: number } => Command::Close {
            task: known(index),
            outcome: match outcome {
                0 => Outcome::Done,
                1 => Outcome::Expired,
                2 => Outcome::Finalized { tx: B256::ZERO, block: block(number) },
                _ => Outcome::Failed { reason: String::new() },
            },
            at: Some(block(number)),
        },
        Attack::Assign { index, node } => {
            let task = known(index);
            let epoch = sim.state().tasks.get(&task).map_or(1, |task| task.assignment_epoch + 1);
            Command::Assign { task, aggregator: NodeId(node), assignment_epoch: epoch, idle: true }
        }
        Attack::Stakes { stake } => {
            let mut set: OperatorSet = sim.set.clone();
            set.operators[0].stakes = vec![Stake::from(stake)];
            set.quorums[0].total_stake = Stake::from(stake + 300);
            set.digest = set.compute_digest();
            Command::OperatorSet(Box::new(set))
        }
        Attack::Digest { index } => Command::StateDigest { index, digest: B256::ZERO },
        Attack::Down { member } => Command::Down { node: sim.operators[member].node },
        Attack::Complain { index, term } => {
            Command::Complaint { term, kind: ComplaintKind::Receipt, task: Some(known(index)), evidence: String::new() }
        }
        Attack::Unhealthy { member } => {
            let obstacle = Some(HealthIssue::Unreachable);
            Command::Fitness { node: sim.operators[member].node, obstacle }
        }
        Attack::Rotate | Attack::Bytes(_) => Command::Rotate,
    }
}

fn accept(sim: &mut Sim, author: usize, command: &Command) -> Result<(), TestCaseError> {
    let reply = sim.log_as(author, command);
    prop_assert_eq!(outcome(&reply), "accepted", "{:?} for {:?}", reply, command);
    Ok(())
}

/// Does what the engine of an honest leader does, until a task has its result.
fn finish_a_task(sim: &mut Sim) -> Result<(), TestCaseError> {
    sim.elect(1);
    let down: Vec<_> = sim.state().members.iter().filter(|(_, member)| member.down).map(|(node, _)| *node).collect();
    for node in down {
        accept(sim, 1, &Command::Up { node })?;
    }
    let plans: Vec<_> = sim.state().plans.keys().cloned().collect();
    for trigger in plans {
        accept(sim, 1, &Command::ClosePlan { trigger, approvals: Vec::new() })?;
    }
    let live: Vec<_> = sim.state().live_tasks().map(|task| task.spec.index).collect();
    for task in live {
        let failed = Outcome::Failed { reason: "no answer".into() };
        accept(sim, 1, &Command::Close { task, outcome: failed, at: None })?;
    }
    if let Some(due) = sim.state().rotation.due {
        let next = sim.operators.iter().position(|operator| operator.node == due);
        sim.elect(next.unwrap());
    }
    let leader = sim.leader_operator();
    let set = Command::OperatorSet(Box::new(sim.set.clone()));
    let reply = sim.log_as(leader, &set);
    prop_assert!(matches!(outcome(&reply), "accepted" | "no-op"), "{:?}", reply);
    // A timer and an event of today, and a request.
    for (kind, position) in [(0, 1_800_000_000_000), (1, 123_456), (2, 777)] {
        let index = if kind == 1 { 100 } else { sim.state().free_index(0) };
        let create = CreateTask { trigger: trigger(kind, position), spec: sim.spec(index), submits: false };
        let leader = sim.leader_operator();
        accept(sim, leader, &Command::CreateTask(Box::new(create)))?;
        let aggregator = sim.state().tasks[&index].aggregator;
        let aggregator = sim.operators.iter().position(|operator| operator.node == aggregator).unwrap();
        let certify = sim.certify(index, "k", &[0, 1, 2, 3], 1);
        accept(sim, aggregator, &certify)?;
        prop_assert!(!sim.state().tasks[&index].is_live());
        if let Some(due) = sim.state().rotation.due {
            sim.elect(sim.operators.iter().position(|operator| operator.node == due).unwrap());
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_next_leader_finishes_tasks_after_arbitrary_commands_by_its_predecessor(
        leadership in any::<bool>(),
        attacks in proptest::collection::vec(attack(), 1..200),
    ) {
        let mut sim = Sim::on_version_2(if leadership { Mode::Leadership } else { Mode::Assignment });
        for attack in attacks {
            if let Attack::Bytes(bytes) = attack {
                sim.append(Payload::Command(bytes.into()));
                continue;
            }
            let command = command(&sim, attack);
            sim.log_as(0, &command);
            // Its own turn never ends.
            if sim.state().rotation.due.is_some() {
                sim.elect(0);
            }
        }
        prop_assert_eq!(sim.machine.halted(), None);
        finish_a_task(&mut sim)?;
    }
}
