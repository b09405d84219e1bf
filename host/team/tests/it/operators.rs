//! `team allow` and `team eject`.

use alloy_primitives::Address;
use eigenshift_chain::registry::members::OperatorSetContracts;
use eigenshift_chain::{Chain, TransactionRequest};
use eigenshift_team::operators::{Admission, Ejection, Phase, allow, eject};
use eigenshift_team::status::{OperatorFacts, collect};
use eigenshift_team::{Delivered, Delivery, Team, launch};
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_types::{RegistryKind, Stake};

use crate::world::{World, wallet};

const TOKENS: u128 = 10_000;
const SENDER: Address = Address::repeat_byte(0x51);

fn key(world: &World) -> Delivery {
    Delivery::Key(world.owner.clone())
}

fn admission(operator: Address) -> Admission {
    Admission { operators: [operator].into(), ..Admission::default() }
}

fn ejection(operator: Address) -> Ejection {
    Ejection { operators: [operator].into(), ..Ejection::default() }
}

async fn state(team: &Team, operator: Address) -> OperatorFacts {
    collect(team, None).await.unwrap().operators.into_iter().find(|found| found.address == operator).unwrap()
}

/// Two registered operators. The first has a refunded sender.
async fn two_operators(world: &World, kind: RegistryKind) -> Team {
    let mut team = world.launched(kind, 2).await;
    team.file.operators[0].sender = Some(SENDER);
    allow(&team, &admission(world.operator(0)), &key(world)).await.unwrap();
    world.enrol(&team, 0, TOKENS).await;
    world.enrol(&team, 1, TOKENS).await;
    assert_eq!(state(&team, world.operator(0)).await.is_refunded, Some(true));
    team
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_that_the_launch_file_lacks_is_known_to_status_and_eject() {
    let world = World::start().await;
    let mut team = two_operators(&world, RegistryKind::OperatorRegistry).await;
    team.file.operators[1].sender = None;
    let operator = world.operator(1);
    let late = Admission { sender: Some(Address::repeat_byte(0xa7)), ..admission(operator) };
    allow(&team, &late, &Delivery::DryRun).await.unwrap();
    assert_eq!(state(&team, operator).await.sender, None);
    allow(&team, &late, &key(&world)).await.unwrap();
    assert_eq!(state(&team, operator).await.is_refunded, Some(true));
    eject(&team, &ejection(operator), &key(&world)).await.unwrap();
    assert_eq!(state(&team, operator).await.is_refunded, Some(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_registers_only_once_it_is_allowed_and_allowing_again_sends_nothing() {
    let world = World::start().await;
    let team = world.launched(RegistryKind::OperatorRegistry, 1).await;
    let newcomer = world.operator(1);
    let staked = Admission { stake: Some(7), ..admission(newcomer) };
    let before = world.mined().await;
    assert_eq!(allow(&team, &staked, &Delivery::DryRun).await.unwrap(), Delivered::HandedOver);
    let refused = [
        admission(newcomer),
        Admission { stake: Some(0), ..admission(newcomer) },
        Admission { sender: Some(Address::ZERO), ..staked.clone() },
        Admission { operators: [newcomer, world.operator(2)].into(), sender: Some(SENDER), stake: Some(7) },
    ];
    for admission in refused {
        let error = allow(&team, &admission, &key(&world)).await.unwrap_err();
        assert_eq!(error.code(), "admission-arguments", "{admission:?}");
    }
    assert_eq!(world.mined().await, before);
    assert!(world.try_enrol(&team, 1, TOKENS).await.is_err());

    assert_eq!(allow(&team, &staked, &key(&world)).await.unwrap(), Delivered::Mined);
    world.enrol(&team, 1, TOKENS).await;
    let before = world.mined().await;
    for again in [staked, admission(newcomer)] {
        assert_eq!(allow(&team, &again, &key(&world)).await.unwrap(), Delivered::Mined);
    }
    assert_eq!(world.mined().await, before);
    assert_eq!(state(&team, newcomer).await.weights, [Stake::from(7_u128)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ejection_from_the_projects_registry_is_immediate_and_only_allow_undoes_it() {
    let world = World::start().await;
    let team = two_operators(&world, RegistryKind::OperatorRegistry).await;
    let operator = world.operator(0);
    assert_eq!(eject(&team, &ejection(operator), &key(&world)).await.unwrap(), Phase::Finished);
    let found = state(&team, operator).await;
    assert!(found.is_ejected && !found.is_allowed && !found.is_registered, "{found:?}");
    assert_eq!(found.is_refunded, Some(false));
    assert!(world.try_enrol(&team, 0, TOKENS).await.is_err());
    assert!(launch::missing_steps(&team).await.unwrap().is_empty());

    allow(&team, &admission(operator), &Delivery::DryRun).await.unwrap();
    assert!(team.lock().unwrap().ejected.contains(&operator));
    allow(&team, &admission(operator), &key(&world)).await.unwrap();
    let found = state(&team, operator).await;
    assert!(!found.is_ejected && found.is_allowed, "{found:?}");
    assert_eq!(found.is_refunded, Some(true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_or_rehearsed_ejection_changes_nothing() {
    let world = World::start().await;
    let team = two_operators(&world, RegistryKind::OperatorSet).await;
    let before = world.mined().await;
    let everybody = Ejection { operators: [world.operator(0), world.operator(1)].into(), ..Ejection::default() };
    for (ejection, code) in [(everybody, "last-operator"), (ejection(world.operator(9)), "not-admitted")] {
        assert_eq!(eject(&team, &ejection, &key(&world)).await.unwrap_err().code(), code);
    }
    let first = ejection(world.operator(0));
    assert_eq!(eject(&team, &first, &Delivery::DryRun).await.unwrap(), Phase::Removing);
    assert!(team.lock().unwrap().ejected.is_empty());

    // The first ejection is not executed yet, but it counts.
    assert_eq!(eject(&team, &first, &Delivery::Wallet).await.unwrap(), Phase::Removing);
    let error = eject(&team, &ejection(world.operator(1)), &key(&world)).await.unwrap_err();
    assert_eq!(error.code(), "last-operator");
    assert_eq!(world.mined().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ejection_is_finished_only_when_a_table_without_the_operator_is_noted() {
    let world = World::start().await;
    let team = two_operators(&world, RegistryKind::OperatorSet).await;
    world.transport(&team).await;
    let operator = world.operator(0);
    let ejection = ejection(operator);
    let before = world.mined().await;
    for _ in 0..2 {
        assert_eq!(eject(&team, &ejection, &key(&world)).await.unwrap(), Phase::AwaitingTable);
        // The allowlist, the refunds, and four steps for the operator set.
        assert_eq!(world.mined().await, before + 6);
    }
    let found = state(&team, operator).await;
    assert!(!found.is_allowed && !found.is_registered, "{found:?}");
    assert_eq!((found.is_in_table, found.is_refunded), (Some(true), Some(false)));

    world.transport(&team).await;
    assert_eq!(eject(&team, &ejection, &Delivery::Wallet).await.unwrap(), Phase::Noting);
    assert!(!collect(&team, None).await.unwrap().table.unwrap().is_noted);
    for _ in 0..2 {
        assert_eq!(eject(&team, &ejection, &key(&world)).await.unwrap(), Phase::Finished);
        assert_eq!(world.mined().await, before + 7);
    }
    assert!(collect(&team, None).await.unwrap().table.unwrap().is_noted);
    assert_eq!(state(&team, operator).await.is_in_table, Some(false));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for the poll interval"]
async fn long_a_waiting_ejection_finishes_when_the_next_ecdsa_table_arrives() {
    let world = World::start().await;
    let team = two_operators(&world, RegistryKind::EcdsaOperatorSet).await;
    world.transport(&team).await;
    let operator = world.operator(0);
    let delivery = key(&world);
    assert_eq!(eject(&team, &ejection(operator), &delivery).await.unwrap(), Phase::AwaitingTable);
    let waiting = Ejection { wait: true, ..ejection(operator) };
    let both = async { tokio::join!(eject(&team, &waiting, &delivery), world.transport(&team)) };
    let (phase, ()) = world.env.timeout(STEP_TIMEOUT, both).await.unwrap();
    assert_eq!(phase.unwrap(), Phase::Finished);
    assert!(collect(&team, None).await.unwrap().table.unwrap().is_noted);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_ejects_operators_that_leave_or_register_before_it_is_executed() {
    let world = World::start().await;
    let team = world.launched(RegistryKind::EcdsaOperatorSet, 3).await;
    world.enrol(&team, 0, TOKENS).await;
    world.enrol(&team, 2, TOKENS).await;
    let both = Ejection { operators: [world.operator(0), world.operator(1)].into(), ..Ejection::default() };
    let path = world.folder.path().join("batch.json");
    eject(&team, &both, &Delivery::Safe(path.clone())).await.unwrap();

    let head = world.chain.head().await.unwrap().block.hash;
    let contracts = OperatorSetContracts::find(&world.chain, team.operator_set().unwrap(), head).await.unwrap();
    world.by(&wallet("operator 0")).run(&contracts.leave(world.operator(0))).await.unwrap();
    world.enrol(&team, 1, TOKENS).await;
    let batch: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    for call in batch["transactions"].as_array().unwrap() {
        let data: alloy_primitives::Bytes = call["data"].as_str().unwrap().parse().unwrap();
        world
            .setup()
            .run(&TransactionRequest::call(call["to"].as_str().unwrap().parse().unwrap(), data))
            .await
            .unwrap();
    }
    for operator in both.operators {
        let found = state(&team, operator).await;
        assert!(!found.is_allowed && !found.is_registered, "{found:?}");
    }
}
