//! What a cluster keeps while answers are not final.

use std::time::Duration;

use eigenshift_chain::registry::set_stakes_calldata;
use eigenshift_engine::Timeouts;
use eigenshift_ledger::queue::Closing;
use eigenshift_ledger::{Phase, Settings, State, Task};
use eigenshift_node::local::setup;
use eigenshift_testing::cluster::{Cluster, Plan, until, wait, within_long};
use eigenshift_testing::wait::Wait;
use eigenshift_types::logic::{CallError, SubmissionDecision, Trigger};
use eigenshift_types::{Address, Outcome, Stake, TaskIndex};

use crate::events::{emit, listening, mine};
use crate::health::take_turns;
use crate::waiting::{Alone, create};

/// Nodes check finality and move the cursor every second.
fn scan_often(timeouts: &mut Timeouts) {
    timeouts.overdue = Duration::from_secs(2);
}

/// An operator that sends its answers to events and requests on chain, and for which no new block becomes final.
async fn stalled(settings: fn(&mut Settings)) -> (Cluster, Address) {
    let plan = Plan { settings, submits: true, timeouts: scan_often, ..Plan::of(1) };
    let (Alone { cluster, probe, .. }, [contract, _]) = listening(plan).await;
    probe.on_triggers(|trigger| if matches!(trigger, Trigger::Request(_)) { create() } else { None });
    stall(&cluster);
    (cluster, contract)
}

/// Returns the last final block.
fn stall(cluster: &Cluster) -> u64 {
    let head = cluster.chain.heads().borrow().block.number;
    cluster.operators[0].sight.stall_finality(Some(head));
    head
}

/// Emits an event, and waits until its answer is mined.
async fn ask(cluster: &Cluster, contract: Address) -> TaskIndex {
    let tx = emit(cluster, &[contract]).await[0];
    let mined = |state: &State| {
        let task = state.tasks.values().find(|task| task.question_id().is_some_and(|id| id.tx == tx))?;
        matches!(task.phase, Phase::Closed(Outcome::Finalized { .. })).then_some(task.spec.index)
    };
    wait(cluster.handle(0), "the answer", mined).await
}

/// Requests a task, without waiting for its end.
async fn request(cluster: &Cluster) {
    let key = cluster.handle(0).read(|state| state.applied).to_string();
    cluster.request(&key, []).await;
}

async fn until_all_ended(cluster: &Cluster) {
    wait(cluster.handle(0), "all tasks end", |state| state.live_tasks().next().is_none().then_some(())).await;
}

fn is_kept(cluster: &Cluster, index: TaskIndex) -> bool {
    cluster.handle(0).read(|state| state.tasks.contains_key(&index))
}

fn early_evictions(cluster: &Cluster) -> u64 {
    cluster.handle(0).counters().get("early-eviction", "ledger-full")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_outlasts_the_retention_until_its_answer_is_final() {
    let (cluster, contract) = stalled(|settings| settings.retention = 2).await;
    let first = ask(&cluster, contract).await;
    for _ in 0..6 {
        request(&cluster).await;
        until_all_ended(&cluster).await;
    }
    ask(&cluster, contract).await;
    assert!(is_kept(&cluster, first));

    cluster.operators[0].sight.stall_finality(None);
    within_long("the eviction", async {
        while is_kept(&cluster, first) {
            request(&cluster).await;
            until_all_ended(&cluster).await;
        }
    })
    .await;
    assert_eq!(early_evictions(&cluster), 0);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_that_is_not_final_gives_way_with_an_alert_once_other_tasks_crowd_the_ledger() {
    let settings = |settings: &mut Settings| {
        take_turns(settings);
        settings.retention = 16;
    };
    let (cluster, contract) = stalled(settings).await;
    let sets = || cluster.handle(0).read(|state| state.sets.len());
    let change_stake = async |stake: u128| {
        let data = set_stakes_calldata(cluster.operators[0].keys.wallet.address(), &[(0, Stake::from(stake))]);
        let owner = setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner);
        owner.send(cluster.registry.address(), data).await.unwrap();
        // A task's reference block precedes the head.
        mine(&cluster, 1).await;
    };
    let first = ask(&cluster, contract).await;
    // With the first one, these are the 32 operator sets that held tasks may use.
    for stake in 101..=131 {
        change_stake(stake).await;
        request(&cluster).await;
    }
    ask(&cluster, contract).await;
    until_all_ended(&cluster).await;
    assert!(is_kept(&cluster, first));
    assert_eq!(early_evictions(&cluster), 0);

    within_long("the eviction", async {
        for stake in (132..).take_while(|_| is_kept(&cluster, first)) {
            if sets() < 40 {
                change_stake(stake).await;
            }
            request(&cluster).await;
        }
    })
    .await;
    assert!(early_evictions(&cluster) > 0);
    ask(&cluster, contract).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_question_behind_the_cursor_is_closed_as_answered_only_when_the_answer_is_final() {
    // With the default expiry, the cluster has a deadline.
    let settings = |settings: &mut Settings| settings.expiry = Settings::new(settings.registry).expiry;
    let plan = Plan { settings, submits: true, timeouts: scan_often, ..Plan::of(1) };
    let (Alone { cluster, probe, .. }, [delayed, other]) = listening(plan).await;
    let handle = cluster.handle(0);
    probe.on_triggers(move |trigger| {
        let must_wait = matches!(trigger, Trigger::Event(event) if event.address == delayed);
        must_wait.then_some(Err(CallError::RetryAfter(Duration::from_secs(60))))
    });
    emit(&cluster, &[delayed]).await;
    let id = wait(handle, "the question waits", |state| state.queue.waiting.keys().next().copied()).await;
    // The cursor takes a small step only to drop an event's mark.
    ask(&cluster, other).await;
    mine(&cluster, 70).await;
    wait(handle, "the cursor passes it", |state| state.queue.has_passed(&id).then_some(())).await;

    // Somebody else answers in the first block that is not final.
    probe.set_answered_from(stall(&cluster) + 1);
    cluster.blocks(3).await;
    probe.on_triggers(|_| None);
    let closing = || handle.read(|state| Some(state.queue.closed.iter().find(|closed| closed.id == id)?.why));
    let retry_until = async |what: &str, calls: usize| {
        let retry = async || {
            handle.retry_questions(None).await.unwrap();
            (closing().is_some() || probe.triggers().len() >= calls).then_some(())
        };
        Wait::STEP.until_async(what, retry).await.unwrap();
    };
    // One attempt shows the event to the logic about four times.
    retry_until("several attempts", probe.triggers().len() + 16).await;
    assert_eq!(closing(), None);
    assert!(handle.read(|state| state.queue.waiting.contains_key(&id)));

    cluster.operators[0].sight.stall_finality(None);
    retry_until("the question is closed", usize::MAX).await;
    assert_eq!(closing(), Some(Closing::Answered));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_that_refuses_to_submit_a_second_answer_does_not_reject_a_question_that_awaits_finality() {
    let settings = |settings: &mut Settings| settings.expiry = Settings::new(settings.registry).expiry;
    let plan = Plan { settings, submits: true, timeouts: scan_often, ..Plan::of(1) };
    let (Alone { cluster, probe, .. }, [contract, _]) = listening(plan).await;
    let handle = cluster.handle(0);
    probe.hold_answers();
    emit(&cluster, &[contract]).await;
    let id = wait(handle, "its task", |state| state.tasks.values().find_map(Task::question_id)).await;
    until("the operator works on it", || probe.calls() > 0).await;
    mine(&cluster, 70).await;
    wait(handle, "the cursor passes it", |state| state.queue.has_passed(&id).then_some(())).await;

    probe.set_answered_from(stall(&cluster) + 1);
    cluster.blocks(3).await;
    probe.decide_submissions(SubmissionDecision::Fail("it has an answer".to_owned()));
    probe.release_answers();
    let closing = || handle.read(|state| Some(state.queue.closed.iter().find(|closed| closed.id == id)?.why));
    let attempts = || handle.read(|state| state.queue.waiting.get(&id).map_or(0, |waiting| waiting.attempts));
    let limit = attempts() + 2;
    let retry = async || {
        handle.retry_questions(None).await.unwrap();
        (closing().is_some() || attempts() >= limit).then_some(())
    };
    Wait::STEP.until_async("two more attempts", retry).await.unwrap();
    assert_eq!(closing(), None);
    cluster.end().await;
}
