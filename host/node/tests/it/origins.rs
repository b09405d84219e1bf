//! Operators check where a task comes from, and keep signing the tasks of plugins that they cannot reproduce.

use eigenshift_ledger::command::CreateTask;
use eigenshift_ledger::{Command, TriggerId};
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader};
use eigenshift_types::logic::{CallError, NewTask, Transaction, Trigger, TriggerPlan};
use eigenshift_types::{Address, Bytes, Outcome, TaskSpec, U256};

type Script = fn(&Trigger) -> Result<TriggerPlan, CallError>;

/// Three operators whose logic has an event filter, and treats timers and requests by this script.
async fn start(script: Script, events_only: bool) -> Cluster {
    start_with(Plan::of(3), Some(Address::repeat_byte(0x77)), script, events_only).await
}

async fn start_with(plan: Plan, filter: Option<Address>, script: Script, events_only: bool) -> Cluster {
    let mut cluster = Cluster::prepare(&Plan { settings: keep_leader, ..plan }).await;
    for number in 0..3 {
        let probe = cluster.operators[number].probe.clone().timed();
        if let Some(contract) = filter {
            probe.hear(contract);
        }
        probe.on_triggers(move |trigger| Some(script(trigger)));
        cluster.operators[number].probe = probe;
        cluster.operators[number].setup = Box::new(move |setup| setup.events_only = events_only && number > 0);
        cluster.run(number, cluster.native(number)).await;
    }
    cluster.wait_voters(3).await;
    cluster
}

/// Makes a task whose request differs from the payload, for one payload only.
fn command(trigger: &Trigger, otherwise: Result<TriggerPlan, CallError>) -> Result<TriggerPlan, CallError> {
    let task = NewTask { index: None, request: Bytes::from_static(b"encoded"), keys_expected: 1 };
    if *trigger == Trigger::Request(Bytes::from_static(b"price")) { Ok(TriggerPlan::Create(task)) } else { otherwise }
}

/// Completes an honest task. Then the leader proposes another request at the same block. Returns the outcome of that second task.
async fn invented(cluster: &Cluster) -> Outcome {
    let index = cluster.request("honest", *b"price").await;
    let (honest, outcome) = cluster.ended(index).await;
    assert!(matches!(outcome, Outcome::Done | Outcome::Finalized { .. }), "{outcome:?}");
    cluster.blocks(3).await;
    let spec = TaskSpec { index: index + 1, request: Bytes::from_static(b"invented"), ..honest.spec };
    let create =
        CreateTask { trigger: TriggerId::Request { key: "invented".to_owned() }, spec, submits: honest.submits };
    cluster.handle(cluster.leader().await).propose(&Command::CreateTask(Box::new(create))).await.unwrap();
    cluster.ended(index + 1).await.1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_respond_only_to_requests_that_the_plugin_accepts() {
    let cluster = start(|trigger| command(trigger, Ok(TriggerPlan::Ignore("unknown".to_owned()))), false).await;
    assert!(matches!(invented(&cluster).await, Outcome::Failed { .. }));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_without_filters_signs_no_forged_request_for_its_contract() {
    let script = |trigger: &Trigger| command(trigger, Ok(TriggerPlan::Ignore("unknown".to_owned())));
    let cluster = start_with(Plan { submits: true, ..Plan::of(3) }, None, script, false).await;
    assert!(matches!(invented(&cluster).await, Outcome::Failed { .. }));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_that_answers_events_on_chain_signs_no_request_that_it_refuses() {
    let script = |trigger: &Trigger| command(trigger, Err(CallError::InvalidTrigger("unknown".to_owned())));
    let cluster =
        start_with(Plan { submits: true, ..Plan::of(3) }, Some(Address::repeat_byte(0x77)), script, false).await;
    assert!(matches!(invented(&cluster).await, Outcome::Failed { .. }));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forged_request_cannot_take_a_contract_assigned_index() {
    let script = |trigger: &Trigger| match trigger {
        Trigger::Timer { .. } => {
            Ok(TriggerPlan::Transact(Transaction { to: Address::ZERO, data: Bytes::new(), value: U256::ZERO }))
        }
        _ => command(trigger, Err(CallError::InvalidTrigger("unknown".to_owned()))),
    };
    let cluster = start(script, false).await;
    assert!(matches!(invented(&cluster).await, Outcome::Failed { .. }));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_chooses_request_and_block_when_no_contract_assigns_indices() {
    let cluster = start(|trigger| command(trigger, Err(CallError::InvalidTrigger("unknown".to_owned()))), false).await;
    assert_eq!(invented(&cluster).await, Outcome::Done);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_events_only_a_node_neither_signs_nor_creates_the_task_of_a_request() {
    // The first operator leads, and has not set the key.
    let cluster = start(|trigger| command(trigger, Err(CallError::Unsupported)), true).await;
    let index = cluster.request("signed by one", *b"price").await;
    assert!(matches!(cluster.ended(index).await.1, Outcome::Failed { .. }));
    let other = cluster.handle(1);
    eigenshift_testing::cluster::wait(other, "another node leads", |state| (state.leader.0 > 1).then_some(())).await;
    let refused = other.request_task("refused".to_owned(), Bytes::from_static(b"price")).await.unwrap_err();
    assert!(refused.code() == "invalid-trigger" && refused.to_string().contains("events-only"), "{refused}");
    cluster.end().await;
}
