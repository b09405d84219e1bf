//! One host runs AVSs on two chains, with one account on both.

use std::sync::Arc;

use eigenshift_chain::{Chain, EmbeddedChain, EmbeddedOptions};
use eigenshift_engine::{AvsHandle, Triggered};
use eigenshift_ledger::{Phase, Settings, State};
use eigenshift_node::local::{deploy_registry, register_operators, setup};
use eigenshift_node::{AvsOptions, Curve, Entrance, Logic, OperatorKeys};
use eigenshift_testing::cluster::forgetful::{Forgetful, Sight};
use eigenshift_testing::cluster::logic::Probe;
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, wait, within};
use eigenshift_types::{Address, Outcome, Service, TaskIndex};

/// Chain id of the second chain.
const OTHER: u64 = 77;

async fn request(handle: &AvsHandle, key: &str) -> TaskIndex {
    match within("a request", handle.request_task(key.to_owned(), key.as_bytes().to_vec().into())).await.unwrap() {
        Triggered::Task { index } => index,
        triggered => panic!("no task was made: {triggered:?}"),
    }
}

/// Waits until a task's result is on chain.
async fn answered(handle: &AvsHandle, index: TaskIndex) {
    let outcome = |state: &State| match &state.tasks.get(&index)?.phase {
        Phase::Closed(outcome) => Some(outcome.clone()),
        Phase::Open | Phase::Submitting => None,
    };
    let outcome = wait(handle, "the task ends", outcome).await;
    assert!(matches!(outcome, Outcome::Finalized { .. }), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chain_outage_does_not_affect_avss_on_another_chain() {
    let first = Cluster::start(Plan { submits: true, settings: keep_leader, ..Plan::of(3) }).await;

    let accounts = first.operators.iter().map(|operator| operator.keys.wallet.address());
    let funded: Vec<Address> = accounts.chain([first.owner.address()]).collect();
    let options = EmbeddedOptions { chain_id: OTHER, funded, ..EmbeddedOptions::default() };
    let chain = EmbeddedChain::start(options, &first.env).unwrap();
    let by_owner = setup(&chain, &first.env, &first.owner);
    let registry = deploy_registry(&by_owner, Curve::Bn254).await.unwrap();
    let new_bls = |wallet| OperatorKeys { wallet, ..OperatorKeys::random(&first.env, Curve::Bn254).unwrap() };
    let keys: Vec<OperatorKeys> =
        first.operators.iter().map(|operator| new_bls(operator.keys.wallet.clone())).collect();
    register_operators(&by_owner, registry, &keys).await.unwrap();
    let start_block = chain.head().await.unwrap().block.number;
    let settings = Box::new(Settings { registry: registry.into(), ..first.settings.clone() });

    let sight = Sight::default();
    let mut second = Vec::new();
    for (number, keys) in keys.into_iter().enumerate() {
        let service =
            Service { avs: "second".parse().unwrap(), chain_id: OTHER, service_manager: Address::repeat_byte(6) };
        let entrance = match number {
            0 => Entrance::Found { settings: settings.clone(), start_block },
            _ => Entrance::Join { urls: vec![first.http_url(0)], registry: registry.into() },
        };
        let seen = Forgetful { chain: Arc::new(chain.clone()), sight: sight.clone() };
        let probe = Probe::new(false).submitting();
        probe.sees(seen.clone());
        let options = AvsOptions::new(service, entrance, keys, Arc::new(seen), Logic::Native(probe.callbacks()));
        second.push(within("the second AVS", first.node(number).add(options)).await.unwrap());
    }
    wait(&second[0], "three voters", |state| (state.voters.len() == 3).then_some(())).await;

    // The account's transactions on the two chains have the same nonces.
    for number in 0..3 {
        let key = format!("both-{number}");
        let (on_first, on_second) = futures::join!(request(first.handle(0), &key), request(&second[0], &key));
        futures::join!(answered(first.handle(0), on_first), answered(&second[0], on_second));
    }

    let waiting = request(&second[0], "while it answers").await;
    sight.kill(true);
    for number in 0..5 {
        let index = request(first.handle(0), &format!("alone-{number}")).await;
        answered(first.handle(0), index).await;
    }
    // A member that stalls for a second counts as unreachable until the next question.
    within("the first AVS has no problems", async {
        while !first.handle(0).problems().await.is_empty() {
            first.blocks(1).await;
        }
    })
    .await;
    sight.kill(false);
    answered(&second[0], waiting).await;
    let index = request(&second[0], "after its return").await;
    answered(&second[0], index).await;
    drop(second);
    first.end().await;
}
