//! Nodes compare their work with the questions of an `AvsBase`.

use std::time::Duration;

use alloy_sol_types::SolValue;
use eigenshift_engine::AvsHandle;
use eigenshift_engine::status::{MissCause, TallyStatus};
use eigenshift_ledger::{Settings, State};
use eigenshift_node::Logic;
use eigenshift_node::local::setup;
use eigenshift_plugin::Grants;
use eigenshift_testing::cluster::forgetful::Refuses;
use eigenshift_testing::cluster::rounds::{deploy, publisher, wait_active};
use eigenshift_testing::cluster::{Cluster, Plan, shared_plugins, until, wait};
use eigenshift_testing::sandbox::shipped;
use eigenshift_testing::wait::Wait;
use eigenshift_types::logic::{Trigger, TriggerPlan};
use eigenshift_types::{B256, Bundle, U256};

use crate::events::mine;
use crate::fees::calldata;
use crate::health::take_turns;
use crate::http::text;
use crate::skipping_clock::Skipping;

const SQUARES: &str = include_str!("../../../../plugins/templates/squares/rust/contracts/out/Squares.json");

/// The cursor can move every 3 seconds, and a tally is stale after half a second.
fn plan(operators: usize) -> Plan {
    let settings = |settings: &mut Settings| {
        take_turns(settings);
        settings.publishers = vec![publisher().address()];
        // With the default expiry, the cluster has a deadline.
        settings.expiry = Settings::new(settings.registry).expiry;
    };
    Plan { settings, timeouts: |timeouts| timeouts.overdue = Duration::from_secs(6), ..Plan::of(operators) }
}

/// Makes the template's contract the service manager. Starts no node.
async fn prepare(plan: Plan) -> Cluster {
    let mut cluster = Cluster::prepare(&plan).await;
    let checker = cluster.registry.address().abi_encode();
    let deployed = setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner).deploy(SQUARES, &checker).await;
    cluster.service.service_manager = deployed.unwrap();
    cluster.plugins = shared_plugins(&cluster.env);
    cluster
}

fn squares() -> Logic {
    Logic::plugin(shipped("squares-avs"), Grants::all())
}

/// A plugin that was built for another contract's event.
fn with_wrong_filter() -> Bundle {
    Bundle::new(shipped("hello-world").component().clone(), shipped("squares-avs").manifest())
}

/// Asks for the square of 7, and returns the question's block.
async fn ask(cluster: &Cluster) -> u64 {
    let owner = setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner);
    let asked = owner.send(cluster.service.service_manager, calldata("ask(uint256)", &7_u32.abi_encode())).await;
    asked.unwrap().block.number
}

async fn until_answered(cluster: &Cluster, index: u32) {
    let answered = async || {
        let head = cluster.chain.head().await.unwrap().block.hash;
        let data = calldata("answers(uint32)", &index.abi_encode());
        let stored = cluster.chain.call(cluster.service.service_manager, data.into(), head).await.unwrap();
        (U256::from_be_slice(&stored) == U256::from(49)).then_some(())
    };
    Wait::STEP.until_async(&format!("the contract has the answer to {index}"), answered).await.unwrap();
}

async fn tally_when(handle: &AvsHandle, what: &str, holds: impl Fn(&TallyStatus) -> bool) {
    let refreshed = async || {
        handle.refresh_tally().await;
        handle.tally().iter().any(&holds).then_some(())
    };
    let found = Wait::STEP.until_async(what, refreshed).await;
    found.unwrap_or_else(|error| panic!("{error}: {:?}", handle.tally()));
}

fn missed_warnings(handle: &AvsHandle) -> Vec<String> {
    let mut warnings = handle.warnings();
    warnings.retain(|warning| MissCause::ALL.iter().any(|cause| warning.contains(cause.explanation())));
    warnings
}

/// Waits until a node names exactly these questions in a warning, after it has read the current head.
async fn until_named(cluster: &Cluster, number: usize, indexes: &str, cause: MissCause) {
    let handle = cluster.handle(number);
    let head = cluster.chain.heads().borrow().block.number;
    let end = format!("{}: {indexes}: {}", cluster.service.service_manager, cause.explanation());
    let is_named = |tally: &TallyStatus| {
        tally.block >= head && matches!(missed_warnings(handle).as_slice(), [warning] if warning.ends_with(&end))
    };
    tally_when(handle, &end, is_named).await;
}

async fn assert_warnings_end(handle: &AvsHandle, count: u32) {
    tally_when(handle, "all questions are answered", |tally| tally.asked == count && tally.answered == count).await;
    assert_eq!(missed_warnings(handle), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_with_a_wrong_filter_raises_the_alert_and_its_fix_answers_the_missed_questions() {
    let mut cluster = prepare(plan(2)).await;
    for number in 0..2 {
        cluster.operators[number].sight.stall_finality(Some(0));
        cluster.run(number, Logic::plugin(with_wrong_filter(), Grants::all())).await;
    }
    cluster.wait_voters(2).await;
    // Once these blocks are final, the cursor can take one step, which would pass the questions.
    mine(&cluster, 256).await;
    let first = ask(&cluster).await;
    ask(&cluster).await;
    ask(&cluster).await;
    mine(&cluster, 70).await;
    for number in 0..2 {
        until_named(&cluster, number, "0-2", MissCause::Filtered).await;
        let ready = text(&cluster.env, &cluster.http_url(number), "/readyz").await;
        assert!(ready.contains(&missed_warnings(cluster.handle(number))[0]), "{ready}");
    }
    cluster.operators.iter().for_each(|operator| operator.sight.stall_finality(None));
    let cursor = wait(cluster.handle(0), "the cursor moves", |state| state.queue.cursor).await;
    assert_eq!(cursor.block, first);

    let fix = shipped("squares-avs");
    deploy(&cluster.service, cluster.handle(0), &fix).await;
    wait_active(&cluster, fix.digest()).await;
    for index in 0..3 {
        until_answered(&cluster, index).await;
    }
    for number in 0..2 {
        assert_warnings_end(cluster.handle(number), 3).await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_question_with_pruned_logs_is_named_delays_no_other_and_is_answered_when_its_logs_return() {
    let mut cluster = prepare(plan(1)).await;
    let clock = Skipping::of(&mut cluster, 0);
    cluster.run(0, squares()).await;
    cluster.leader().await;
    cluster.stop(0).await;
    let pruned = ask(&cluster).await;
    cluster.operators[0].sight.prune_logs_before(pruned + 1);
    cluster.run(0, squares()).await;
    ask(&cluster).await;
    until_answered(&cluster, 1).await;
    until_named(&cluster, 0, "0", MissCause::NoEvent).await;

    cluster.operators[0].sight.prune_logs_before(0);
    // The leader asks for pruned blocks again after this time.
    clock.skip(Duration::from_secs(30));
    until_answered(&cluster, 0).await;
    assert_warnings_end(cluster.handle(0), 2).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_question_that_the_plugin_ignores_is_named_and_does_not_hold_the_cursor() {
    let mut cluster = prepare(plan(1)).await;
    let probe = cluster.operators[0].probe.clone().timed();
    probe.hear(cluster.service.service_manager);
    probe.on_triggers(|trigger| {
        let is_first = matches!(trigger, Trigger::Event(event) if event.topics.get(1) == Some(&B256::ZERO));
        is_first.then(|| Ok(TriggerPlan::Ignore("not ours".to_owned())))
    });
    cluster.operators[0].probe = probe;
    cluster.run(0, cluster.native(0)).await;
    ask(&cluster).await;
    let last = ask(&cluster).await;
    assert_eq!(cluster.ended(0).await.0.spec.reference_block.number, last);
    mine(&cluster, 70).await;
    let has_passed = |state: &State| state.queue.cursor.filter(|cursor| cursor.block > last);
    wait(cluster.handle(0), "the cursor passes both questions", has_passed).await;
    until_named(&cluster, 0, "0", MissCause::Ignored).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tallied_contract_that_stops_replying_is_a_failure_until_it_replies_again() {
    let mut cluster = prepare(plan(1)).await;
    let sight = cluster.operators[0].sight.clone();
    cluster.run(0, squares()).await;
    let handle = cluster.handle(0);
    until("the first round", || !handle.tally().is_empty()).await;
    sight.refuse(Some(Refuses::Getters(cluster.service.service_manager)));
    let is_reported = |tally: &TallyStatus| tally.error.as_ref().is_some_and(|error| error.contains("no longer"));
    tally_when(handle, "the tally fails", is_reported).await;
    sight.refuse(None);
    tally_when(handle, "the tally resumes", |tally| tally.error.is_none()).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_tally_takes_one_request_per_round() {
    // With the default timeouts, rounds are six minutes apart, so the test starts all but the first.
    let mut cluster = prepare(Plan { timeouts: |_| {}, ..plan(1) }).await;
    let clock = Skipping::of(&mut cluster, 0);
    // A moving cursor would start rounds too.
    let sight = cluster.operators[0].sight.clone();
    sight.stall_finality(Some(0));
    cluster.run(0, squares()).await;
    let handle = cluster.handle(0);
    until("the first round", || !handle.tally().is_empty()).await;
    let round = async || {
        cluster.blocks(1).await;
        let head = cluster.chain.heads().borrow().block.number;
        clock.skip(Duration::from_secs(31));
        handle.refresh_tally().await;
        until("a round", || handle.tally()[0].block >= head).await;
        handle.tally().remove(0)
    };
    ask(&cluster).await;
    until_answered(&cluster, 0).await;
    let tally = round().await;
    assert_eq!([tally.asked, tally.answered], [1, 1]);
    sight.stall_finality(Some(tally.block));
    round().await;

    sight.take_reads();
    for _ in 0..3 {
        round().await;
    }
    let count = calldata("count()", &[]);
    let mut reads = sight.take_reads();
    let task = reads.iter().find(|read| read.calldata == count).unwrap().task;
    reads.retain(|read| read.task == task);
    assert!(reads.len() == 3 && reads.iter().all(|read| read.calldata == count), "{reads:?}");
    cluster.end().await;
}
