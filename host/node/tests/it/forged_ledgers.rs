//! Forged ledgers with cron schedules and WebAssembly plugins, which the simulator does not run.
//!
//! Each cluster has one node, so no checkpoint of another member exposes the forgery first.

use std::collections::BTreeMap;
use std::fs::DirEntry;

use eigenshift_engine::answers::Answer;
use eigenshift_engine::logic::Schedule;
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Phase, Settings, State, Task, TriggerId};
use eigenshift_node::Logic;
use eigenshift_plugin::Grants;
use eigenshift_testing::cluster::rounds::{publisher, wait_active};
use eigenshift_testing::cluster::versions::version;
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, shared_plugins, until};
use eigenshift_testing::wait::Wait;
use eigenshift_types::logic::{NewTask, Trigger, TriggerPlan};
use eigenshift_types::{Bundle, Bytes, Outcome, TaskIndex, TaskSpec};

use crate::swap::deploy;
use crate::terms::terms;

async fn until_refused(cluster: &Cluster, index: TaskIndex, reason: &str) {
    let is_refusal = |answer: &Answer| matches!(answer, Answer::Missing { why } if why.contains(reason));
    cluster.answers_when("the operator refuses", index, |answers| answers.values().any(is_refusal)).await;
    assert!(cluster.handle(0).task(index).unwrap().certificates.is_empty());
}

/// Forges the ledger once the node is idle. An entry that it applied meanwhile would be lost.
async fn forge(cluster: &Cluster, change: impl FnOnce(&mut State)) {
    cluster.blocks(5).await;
    cluster.handle(0).forge(change).unwrap();
}

/// Makes the node store its current ledger, from which it then restarts.
async fn store_snapshot(cluster: &Cluster) {
    let handle = cluster.handle(0);
    let applied = handle.read(|state| state.applied);
    let folder = cluster.operators[0].directory.join("raft/snapshots");
    let index_of = |file: DirEntry| file.file_name().to_str()?.rsplit('-').next()?.parse::<u64>().ok();
    let stored = async || {
        handle.group().snapshot_now().await.unwrap();
        std::fs::read_dir(&folder).unwrap().flatten().filter_map(index_of).find(|index| *index >= applied)
    };
    Wait::STEP.until_async("the snapshot is stored", stored).await.unwrap();
}

/// Starts a node with reproducible logic, and returns a task that it has completed.
async fn start_with_a_task() -> (Cluster, Task) {
    let mut cluster = Cluster::prepare(&Plan { settings: keep_leader, ..Plan::of(1) }).await;
    let probe = cluster.operators[0].probe.clone().timed().reproducible();
    probe.on_triggers(|trigger| {
        let Trigger::Request(request) = trigger else { return None };
        Some(Ok(TriggerPlan::Create(NewTask { index: None, request: request.clone(), keys_expected: 1 })))
    });
    cluster.operators[0].probe = probe;
    cluster.run(0, cluster.native(0)).await;
    cluster.leader().await;
    let (genuine, outcome) = cluster.ended(cluster.request("genuine", *b"x").await).await;
    assert_eq!(outcome, Outcome::Done);
    (cluster, genuine)
}

/// Puts a timer's task into the ledger, and returns its index.
async fn forge_slot(cluster: &Cluster, genuine: Task, name: &str, second: u64, request: &[u8]) -> TaskIndex {
    // The index leaves room for a task of a schedule's latest firing.
    let index = genuine.spec.index + 10;
    let forged = Task {
        spec: TaskSpec { index, request: Bytes::copy_from_slice(request), ..genuine.spec.clone() },
        trigger: TriggerId::Timer { name: name.to_owned(), start: second * 1000 },
        phase: Phase::Open,
        certificates: BTreeMap::new(),
        ..genuine
    };
    forge(cluster, |state| state.tasks.extend([(index, forged)])).await;
    index
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_future_cron_slot_is_not_signed_although_the_ledger_has_its_task() {
    /// The first second of the year 2100.
    const SLOT: u64 = 4_102_444_800;
    let (cluster, genuine) = start_with_a_task().await;
    let schedule = Schedule::Cron { name: "yearly".to_owned(), schedule: "0 0 1 1 *".parse().unwrap() };
    cluster.operators[0].probe.schedule(schedule);
    let index = forge_slot(&cluster, genuine, "yearly", SLOT, &SLOT.to_be_bytes()).await;
    until_refused(&cluster, index, "slot has not begun").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undeclared_timer_carries_no_request_of_the_ledgers_choice() {
    let (cluster, genuine) = start_with_a_task().await;
    let index = forge_slot(&cluster, genuine, "invented", 1, b"invented").await;
    until_refused(&cluster, index, "derives a different task").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_its_fix_has_barred_signs_nothing_when_the_ledger_returns_to_it_even_after_a_restart() {
    let settings = |settings: &mut Settings| {
        keep_leader(settings);
        settings.publishers = vec![publisher().address()];
        // The refused tasks stay open.
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 4;
    };
    let mut cluster = Cluster::prepare(&Plan { settings, ..Plan::of(1) }).await;
    cluster.plugins = shared_plugins(&cluster.env);
    let faulty = version(0, 0);
    let next = version(1, 0);
    let fix = Bundle::new(next.component().clone(), format!("rollback = false\n{}", next.manifest()));
    cluster.run(0, Logic::plugin(faulty.clone(), Grants::all())).await;
    cluster.leader().await;
    assert_eq!(cluster.ended(cluster.request("before the fix", *b"x").await).await.1, Outcome::Done);
    deploy(&cluster, 0, &fix).await;
    wait_active(&cluster, fix.digest()).await;
    until("the bar is pinned", || terms(&cluster, 0).min_sequence.is_some()).await;

    let erase_fix = |state: &mut State| {
        state.bundle = faulty.digest();
        state.former_bundles.clear();
        state.publications.clear();
    };
    forge(&cluster, erase_fix).await;
    let index = cluster.request("after the forgery", *b"x").await;
    until_refused(&cluster, index, "`rollback = false` has replaced").await;

    // Replaying the log would bring the fix back. With this snapshot, only the signing guard remembers it.
    store_snapshot(&cluster).await;
    cluster.stop(0).await;
    cluster.run(0, Logic::plugin(faulty.clone(), Grants::all())).await;
    cluster.leader().await;
    assert_eq!(cluster.handle(0).read(|state| state.bundle), faulty.digest());
    let index = cluster.request("after the restart", *b"x").await;
    until_refused(&cluster, index, "`rollback = false` has replaced").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn omitting_its_signature_does_not_revive_an_approved_version() {
    let settings = |settings: &mut Settings| {
        keep_leader(settings);
        settings.publishers = vec![publisher().address()];
    };
    let mut cluster = Cluster::prepare(&Plan { settings, ..Plan::of(1) }).await;
    cluster.plugins = shared_plugins(&cluster.env);
    let first = version(0, 0);
    let signed = version(1, 0);
    cluster.run(0, Logic::plugin(first.clone(), Grants::all())).await;
    cluster.leader().await;
    deploy(&cluster, 0, &signed).await;
    wait_active(&cluster, signed.digest()).await;

    forge(&cluster, |state| state.publications.clear()).await;
    store_snapshot(&cluster).await;
    cluster.stop(0).await;
    cluster.run(0, Logic::plugin(first, Grants::all())).await;
    let is_refused = || cluster.handle(0).counters().get("bundle-load", "untrusted") > 0;
    until("the version is untrusted", is_refused).await;
    cluster.end().await;
}
