//! Operators whose logic misbehaves.

use std::time::Duration;

use eigenshift_chain::registry::set_stakes_calldata;
use eigenshift_engine::answers::Answer;
use eigenshift_node::local::setup;
use eigenshift_testing::cluster::logic::{self, Probe, order};
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, until};
use eigenshift_testing::wait::Wait;
use eigenshift_types::{Outcome, Stake};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_byzantine_failing_or_panicking_operator_stops_nobody() {
    let cluster = Cluster::start(Plan { last_obeys: true, ..Plan::of(4) }).await;
    let counters = cluster.handle(3).counters();
    // Eight tasks for four operators that take turns, so the bad operator also aggregates some of them.
    for order in [
        order::WRONG_RESULT,
        order::FAIL,
        order::PANIC,
        order::TRAP,
        order::PANIC,
        order::WRONG_RESULT,
        order::TRAP,
        order::FAIL,
    ] {
        let what = String::from_utf8_lossy(order);
        let tasks = cluster.handle(0).read(|state| state.tasks.len());
        let code = if order == order::FAIL { "given-up" } else { "will-retry" };
        let before = counters.get("no-answer", code);
        // The bad operator goes first. Otherwise the task could end before it is asked.
        cluster.operators[..3].iter().for_each(|operator| operator.probe.hold_answers());
        let index = cluster.request(&format!("{what}-{tasks}"), order.to_vec()).await;
        until("the bad operator fails", || order == order::WRONG_RESULT || counters.get("no-answer", code) > before)
            .await;
        cluster.release_answers();
        let (task, outcome) = cluster.ended(index).await;
        assert_eq!(outcome, Outcome::Done, "{what}");
        assert_eq!(task.certificates[&logic::key()].payload, logic::payload(index, 0, order), "{what}: the truth");
        assert_eq!(cluster.signers(&task), [0, 1, 2], "{what}");
    }
    // On a slow machine, a trap may also use up its attempt's calls.
    assert!(counters.get("no-answer", "given-up") >= 2, "a refusal is final");
    assert!(counters.get("no-answer", "will-retry") >= 4, "a trap or a panic is not, and is counted");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signatures_over_different_digests_are_never_added_up() {
    // No response is counted again because it was resent.
    let plan =
        Plan { timeouts: |timeouts| timeouts.resend = Duration::from_secs(600), last_obeys: true, ..Plan::of(4) };
    let mut cluster = Cluster::prepare(&plan).await;
    cluster.operators[2].probe = Probe::new(true);
    for number in 0..4 {
        cluster.run(number, cluster.native(number)).await;
    }
    cluster.wait_voters(4).await;
    // Two operators give a false response and two do not. All four sign, but no digest reaches 67 percent.
    let index = cluster.request("split", order::WRONG_RESULT.to_vec()).await;
    let aggregator = cluster.handle(0).read(|state| state.tasks[&index].aggregator);
    let counters = cluster.handle(cluster.number_of(aggregator).unwrap()).counters().clone();
    until("all four are counted", || counters.get("response", "counted") >= 4).await;
    cluster.blocks(5).await;
    cluster.expire(index).await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!(outcome, Outcome::Expired);
    assert!(task.certificates.is_empty());
    // The same operators agree on the next task.
    let index = cluster.request("whole", *b"truth").await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_signs_only_digests_that_its_logic_derives_from_the_response() {
    let cluster = Cluster::start(Plan { last_obeys: true, ..Plan::of(1) }).await;
    let handle = cluster.handle(0);
    let index = cluster.request("forge", order::FORGE.to_vec()).await;
    until("it gives up", || handle.counters().get("no-answer", "given-up") == 1).await;
    // The node records the reason after it has counted the refusal.
    let reason = async || match handle.answers(index).await.remove(&handle.identity().node) {
        Some(Answer::Missing { why }) => why.contains("does not derive").then_some(()),
        answer => panic!("{answer:?}"),
    };
    Wait::STEP.until_async("it names the reason", reason).await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_wrong_reply_about_the_stakes_does_not_keep_an_operator_from_signing() {
    let cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(2) }).await;
    let follower = &cluster.operators[1 - cluster.leader().await];
    let before = cluster.chain.head().await.unwrap().block.hash;
    let raise = set_stakes_calldata(follower.keys.wallet.address(), &[(0, Stake::from(1_000_000))]);
    setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner).send(cluster.registry.address(), raise).await.unwrap();
    cluster.blocks(3).await;
    follower.sight.misread(before);
    let index = cluster.request("task", *b"x").await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    cluster.end().await;
}
