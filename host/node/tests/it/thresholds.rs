//! The ledger's thresholds and registry can make an operator refuse, but never accept.

use std::time::Duration;

use alloy_sol_types::SolValue;
use eigenshift_engine::answers::Answer;
use eigenshift_ledger::Settings;
use eigenshift_node::Logic;
use eigenshift_node::local::setup;
use eigenshift_plugin::Grants;
use eigenshift_testing::cluster::forgetful::Refuses;
use eigenshift_testing::cluster::versions::observer;
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, shared_plugins, until, within};
use eigenshift_testing::wait::{STEP_TIMEOUT, Wait};
use eigenshift_types::{Address, Outcome, TaskIndex};

/// It requires 67 % in quorum 0.
const SQUARES: &str = include_str!("../../../../plugins/templates/squares/rust/contracts/out/Squares.json");

/// Four equal operators, two of which meet the cluster's threshold.
pub async fn prepare(has_contract: bool) -> Cluster {
    let settings = |settings: &mut Settings| {
        keep_leader(settings);
        settings.quorums.thresholds = vec![50];
        settings.allow_minority_thresholds = true;
    };
    let mut cluster = Cluster::prepare(&Plan { settings, ..Plan::of(4) }).await;
    cluster.plugins = shared_plugins(&cluster.env);
    if has_contract {
        let checker = cluster.registry.address().abi_encode();
        let deployed = setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner).deploy(SQUARES, &checker).await;
        cluster.service.service_manager = deployed.unwrap();
    }
    cluster
}

/// Runs the first `count` operators with a plugin that needs all their observations.
pub async fn run_observers(cluster: &mut Cluster, count: u8) {
    for number in 0..usize::from(count) {
        cluster.run(number, Logic::plugin(observer(0, "", count), Grants::all())).await;
    }
    cluster.wait_voters(count.into()).await;
}

/// Waits until operator 1 says that it does not sign, for a reason with all these parts.
pub async fn until_refused(cluster: &Cluster, index: TaskIndex, parts: &[&str]) {
    let node = cluster.handle(1).identity().node;
    let is_refusal =
        |answer: &Answer| matches!(answer, Answer::Missing { why } if parts.iter().all(|part| why.contains(part)));
    cluster.answers_when("operator 1 refuses", index, |answers| answers.get(&node).is_some_and(is_refusal)).await;
}

/// Waits until a node has verified a task's certificate.
async fn until_served(cluster: &Cluster, number: usize, index: TaskIndex) {
    let handle = cluster.handle(number);
    let served = async || {
        let tasks = handle.verified(vec![handle.task(index).unwrap()]).await;
        tasks.into_iter().find(|task| !task.certificates.is_empty())
    };
    Wait::STEP.until_async("the certificate is served", served).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_signs_no_value_whose_observers_miss_the_contracts_threshold() {
    let mut cluster = prepare(true).await;
    // The leader follows the cluster's threshold. The other operator's consent to it does not override the contract.
    cluster.operators[0].sight.refuse(Some(Refuses::Getters(cluster.service.service_manager)));
    cluster.operators[1].setup = Box::new(|setup| setup.min_threshold = Some(50));
    run_observers(&mut cluster, 2).await;
    let index = cluster.request("two", [7; 32]).await;
    until_refused(&cluster, index, &["too few observers", "67 %", "raise `thresholds`"]).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_gathers_observations_up_to_the_contracts_threshold() {
    let mut cluster = prepare(true).await;
    for number in 0..3 {
        cluster.run(number, Logic::plugin(observer(0, "", 3), Grants::all())).await;
        cluster.wait_voters(number + 1).await;
        if number == 1 {
            let request = cluster.handle(0).request_task("two".to_owned(), vec![7; 32].into());
            let refused = within("the request", request).await.unwrap_err().to_string();
            assert!(refused.contains("67 % are needed"), "{refused}");
        }
    }
    let index = cluster.request("three", [7; 32]).await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_below_its_contracts_threshold_answers_at_the_contracts() {
    let mut cluster = prepare(true).await;
    for number in 0..3 {
        cluster.run(number, cluster.native(number)).await;
        let warns = |warning: &String| warning.contains("below the contract's 67 %");
        until("the node warns", || cluster.handle(number).warnings().iter().any(warns)).await;
    }
    cluster.wait_voters(3).await;
    cluster.operators[2].probe.hold_answers();
    let index = cluster.request("three", [7; 32]).await;
    let is_signed = |answer: &&Answer| matches!(answer, Answer::Signed { .. });
    cluster.answers_when("two operators sign", index, |answers| answers.values().filter(is_signed).count() == 2).await;
    cluster.blocks(3).await;
    assert!(cluster.handle(0).task(index).unwrap().certificates.is_empty());

    cluster.release_answers();
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!(outcome, Outcome::Done);
    assert_eq!(cluster.signers(&task), [0, 1, 2]);
    until_served(&cluster, 1, index).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_below_the_contracts_threshold_is_not_served() {
    let mut cluster = prepare(true).await;
    // The aggregator then collects only up to the cluster's threshold.
    cluster.operators[0].sight.refuse(Some(Refuses::Getters(cluster.service.service_manager)));
    for number in 0..2 {
        cluster.run(number, cluster.native(number)).await;
    }
    cluster.wait_voters(2).await;
    let index = cluster.request("two", [7; 32]).await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    until_served(&cluster, 0, index).await;

    let handle = cluster.handle(1);
    let error = handle.result(index, STEP_TIMEOUT).await.unwrap().unwrap_err();
    assert!(!error.is_transient() && error.to_string().contains("67 percent are needed"), "{error}");
    let stored = handle.task(index).unwrap();
    assert_eq!(stored.certificates.len(), 1);
    let served = handle.verified(vec![stored]).await.pop().unwrap();
    assert!(served.certificates.is_empty() && served.unverified.is_some(), "{served:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_neither_signs_nor_serves_under_a_registry_that_it_has_not_configured() {
    let mut cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(4) }).await;
    cluster.stop(1).await;
    cluster.registry = Address::repeat_byte(0x77).into();
    cluster.run(1, cluster.native(1)).await;
    // Without operator 3, the task stays open.
    cluster.operators[3].probe.hold_answers();
    let index = cluster.request("one", [7; 32]).await;
    until_refused(&cluster, index, &["not the configured one"]).await;
    cluster.operators[3].probe.release_answers();
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    let error = cluster.handle(1).result(index, Duration::ZERO).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("not the configured one"), "{error}");
    cluster.end().await;
}
