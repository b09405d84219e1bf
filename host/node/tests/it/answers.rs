//! Every node can say why a task has no answer, for each operator.

use eigenshift_chain::TransactionRequest;
use eigenshift_engine::answers::Answer;
use eigenshift_ledger::settings::Expiry;
use eigenshift_testing::cluster::logic::{Probe, order, payload};
use eigenshift_testing::cluster::{Cluster, Plan, wait, within};
use eigenshift_types::{Address, Bytes, Outcome, TaskIndex};

fn signed(answer: &Answer) -> Option<&Bytes> {
    match answer {
        Answer::Signed { responses, refused: None } => Some(&responses[0].payload),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_that_differ_fail_or_are_gone_are_told_apart() {
    // The operators send each response again after a second. One that arrives as the task ends would be refused.
    let plan = Plan { settings: |settings| settings.expiry = Expiry::Ms(2_500), last_obeys: true, ..Plan::of(3) };
    let mut cluster = Cluster::start(plan).await;
    let nodes: Vec<_> = (0..3).map(|number| cluster.handle(number).identity().node).collect();
    let expired = async |cluster: &Cluster, order: &[u8]| -> TaskIndex {
        let index = cluster.request(&String::from_utf8_lossy(order), order.to_vec()).await;
        assert_eq!(cluster.ended(index).await.1, Outcome::Expired);
        index
    };

    // Nobody can copy an answer while the task is open.
    let index = cluster.request("open", order::LIE.to_vec()).await;
    let has_signed = |answer: &Answer| matches!(answer, Answer::Signed { .. });
    let open = within("all have signed", async {
        loop {
            let answers = cluster.handle(0).answers(index).await;
            if answers.values().all(has_signed) {
                return answers;
            }
        }
    });
    for answer in open.await.values() {
        assert_eq!(*answer, Answer::Signed { responses: Vec::new(), refused: None });
    }
    assert_eq!(cluster.ended(index).await.1, Outcome::Expired);

    let index = expired(&cluster, order::LIE).await;
    let answers = cluster.handle(0).answers(index).await;
    let (honest, lie) = (payload(index, 0, order::LIE), payload(index, 1, order::LIE));
    let found: Vec<_> = nodes.iter().map(|node| signed(&answers[node]).cloned()).collect();
    assert_eq!(found, [Some(honest.clone()), Some(honest), Some(lie)]);

    let index = expired(&cluster, order::FAIL).await;
    let answers = cluster.handle(0).answers(index).await;
    let why = "the plugin refuses the task: as the test asked".to_owned();
    assert_eq!(answers[&nodes[2]], Answer::Missing { why });

    cluster.kill(2);
    let index = expired(&cluster, b"without the last").await;
    wait(cluster.handle(0), "it is down", |state| state.members[&nodes[2]].down.then_some(())).await;
    assert_eq!(cluster.handle(0).answers(index).await[&nodes[2]], Answer::Unknown { why: "it is down".to_owned() });
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_aggregator_says_why_the_contract_refuses_an_answer() {
    let plan = Plan { settings: |settings| settings.expiry = Expiry::Ms(3_000), ..Plan::of(1) };
    let mut cluster = Cluster::prepare(&plan).await;
    // The registry has no function for answers, so it reverts.
    cluster.operators[0].probe = Probe::new(false).submitting_to(cluster.registry.address());
    cluster.run(0, cluster.native(0)).await;
    let index = cluster.request("refused", *b"task").await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!((outcome, task.certificates.len()), (Outcome::Expired, 1));
    let refused = Some("the contract refuses the answer: no reason given".to_owned());
    let answer = cluster.handle(0).answers(index).await.remove(&task.aggregator);
    assert!(matches!(&answer, Some(Answer::Signed { refused: why, .. }) if *why == refused), "{answer:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_successful_transaction_that_does_something_else_answers_no_task() {
    let mut cluster = Cluster::prepare(&Plan::of(1)).await;
    // The contract refuses the aggregator's own transaction.
    cluster.operators[0].probe = Probe::new(false).submitting_to(cluster.registry.address());
    cluster.run(0, cluster.native(0)).await;
    let (handle, chain, wallet) = (cluster.handle(0), &cluster.chain, &cluster.operators[0].keys.wallet);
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
