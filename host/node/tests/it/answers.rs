//! Every node can say why a task has no result, for each operator.

use std::time::Duration;

use eigenshift_chain::TransactionRequest;
use eigenshift_engine::answers::Answer;
use eigenshift_testing::cluster::logic::{Probe, order, payload};
use eigenshift_testing::cluster::{Cluster, EXPIRY, Plan, keep_leader, until, wait};
use eigenshift_types::{Address, Bytes, Outcome, TaskIndex};

use crate::skipping_clock::Skipping;

fn signed(answer: &Answer) -> Option<&Bytes> {
    match answer {
        Answer::Signed { responses, refused: None } => Some(&responses[0].payload),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_that_differ_fail_or_are_gone_are_told_apart() {
    let plan = Plan {
        settings: keep_leader,
        // A response that is sent again as its task ends would be refused.
        timeouts: |timeouts| timeouts.resend = Duration::from_secs(600),
        last_obeys: true,
        failover: true,
        ..Plan::of(3)
    };
    let mut cluster = Cluster::start(plan).await;
    let nodes: Vec<_> = (0..3).map(|number| cluster.handle(number).identity().node).collect();
    let expire = async |cluster: &Cluster, index: TaskIndex| {
        cluster.expire(index).await;
        assert_eq!(cluster.ended(index).await.1, Outcome::Expired);
    };

    // No response comes before the aggregator knows the task, so none is sent twice.
    cluster.hold_answers();
    let index = cluster.request("lie", order::WRONG_RESULT.to_vec()).await;
    cluster.release_answers();
    let counted = |number| cluster.handle(number).counters().get("response", "counted");
    until("all are counted", || cluster.live().map(counted).sum::<u64>() >= 3).await;
    cluster.blocks(3).await;
    // Nobody can copy a response while the task is open.
    let has_signed = |answer: &Answer| matches!(answer, Answer::Signed { refused: None, .. });
    let open = cluster.answers_when("all have signed", index, |answers| answers.values().all(has_signed)).await;
    for answer in open.values() {
        assert_eq!(*answer, Answer::Signed { responses: Vec::new(), refused: None });
    }
    expire(&cluster, index).await;
    let answers = cluster.answers_when("all reply", index, |answers| answers.values().all(has_signed)).await;
    let honest = payload(index, 0, order::WRONG_RESULT);
    let dishonest = payload(index, 1, order::WRONG_RESULT);
    let found: Vec<_> = nodes.iter().map(|node| signed(&answers[node]).cloned()).collect();
    assert_eq!(found, [Some(honest.clone()), Some(honest), Some(dishonest)]);

    let index = cluster.request("fail", order::FAIL.to_vec()).await;
    let missing = Answer::Missing { why: "the plugin refuses the task: as the test asked".to_owned() };
    cluster.answers_when("the plugin refuses", index, |answers| answers[&nodes[2]] == missing).await;
    expire(&cluster, index).await;
    cluster.answers_when("the reason outlasts the task", index, |answers| answers[&nodes[2]] == missing).await;

    cluster.kill(2);
    let index = cluster.request("without the last", *b"task").await;
    expire(&cluster, index).await;
    wait(cluster.handle(0), "it is down", |state| state.members[&nodes[2]].down.then_some(())).await;
    assert_eq!(cluster.handle(0).answers(index).await[&nodes[2]], Answer::Unknown { why: "it is down".to_owned() });
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_aggregator_reports_why_the_contract_refuses_a_result() {
    let mut cluster = Cluster::prepare(&Plan::of(1)).await;
    let clock = Skipping::of(&mut cluster, 0);
    // The registry has no function that accepts results, so it reverts.
    cluster.operators[0].probe = Probe::new(false).submitting_to(cluster.registry.address());
    cluster.run(0, cluster.native(0)).await;
    let index = cluster.request("refused", *b"task").await;
    let is_refused =
        |answer: &Answer| matches!(answer, Answer::Signed { refused: Some(why), .. } if why.contains("contract"));
    cluster.answers_when("the contract refuses", index, |answers| answers.values().all(is_refused)).await;
    let has_expired = || {
        clock.skip(EXPIRY / 10);
        cluster.handle(0).read(|state| !state.tasks[&index].is_live())
    };
    until("the task expires", has_expired).await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!((outcome, task.certificates.len()), (Outcome::Expired, 1));
    let refused = Some("the contract refuses the result: no reason given".to_owned());
    let answer = cluster.handle(0).answers(index).await.remove(&task.aggregator);
    assert!(matches!(&answer, Some(Answer::Signed { refused: why, .. }) if *why == refused), "{answer:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unrelated_successful_transaction_confirms_no_task() {
    let mut cluster = Cluster::prepare(&Plan::of(1)).await;
    // The contract refuses the aggregator's own transaction.
    cluster.operators[0].probe = Probe::new(false).submitting_to(cluster.registry.address());
    cluster.run(0, cluster.native(0)).await;
    let handle = cluster.handle(0);
    let chain = &cluster.chain;
    let wallet = &cluster.operators[0].keys.wallet;
    let index = cluster.request("other", *b"task").await;
    wait(handle, "a certificate", |state| state.tasks[&index].certificates.first_key_value().map(drop)).await;
    let nonce = chain.transaction_count(wallet.address()).await.unwrap();
    let call = TransactionRequest::call(Address::repeat_byte(0x11), Bytes::new());
    let other = chain.prepare(wallet, &call, nonce, 0).await.unwrap();
    chain.send(&other).await.unwrap();
    handle.report_submitted(index, other.hash).await.unwrap();
    let (_, outcome) = cluster.ended(index).await;
    assert!(chain.receipt(other.hash).await.unwrap().unwrap().success);
    assert!(matches!(&outcome, Outcome::Failed { reason } if reason.contains("the contract refuses")), "{outcome:?}");
    cluster.end().await;
}
