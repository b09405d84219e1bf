//! A node pins the cluster's terms, and only its operator's consent weakens them.

use eigenshift_engine::logic::Schedule;
use eigenshift_engine::settings::{Proposal, Terms};
use eigenshift_engine::status::TermsStatus;
use eigenshift_ledger::{Settings, State};
use eigenshift_node::Logic;
use eigenshift_plugin::Grants;
use eigenshift_testing::cluster::versions::observer;
use eigenshift_testing::cluster::{AVS, Cluster, Plan, keep_leader, shared_plugins, until, wait};
use eigenshift_testing::wait::Wait;
use eigenshift_types::Outcome;
use redb::{Database, TableDefinition};

use crate::thresholds::{prepare, run_observers, until_refused};

/// Part of the refusal of an operator whose consent is missing.
const ADVICE: &str = "`eigenshift status` shows how to accept";

pub fn terms(cluster: &Cluster, number: usize) -> TermsStatus {
    cluster.handle(number).status().terms.unwrap()
}

async fn until_pinned(cluster: &Cluster, number: usize, holds: impl Fn(&Terms) -> bool) {
    until("the terms are pinned", || terms(cluster, number).pinned.as_ref().is_some_and(&holds)).await;
}

async fn until_threshold(cluster: &Cluster, number: usize, threshold: u8) {
    until_pinned(cluster, number, |pinned| pinned.quorums.thresholds == [threshold]).await;
}

/// Operator 0 proposes a change, and `approver` approves it. Returns when every running node has the new settings.
async fn change_settings(cluster: &Cluster, approver: usize, change: impl FnOnce(&mut Settings)) {
    let proposer = cluster.handle(0);
    let revision = proposer.read(|state| state.settings_revision + 1);
    let mut settings = proposer.read(|state| state.settings.clone().unwrap());
    change(&mut settings);
    let digest = proposer.propose_settings(Proposal::new(revision, settings)).await.unwrap();
    // On a loaded machine, the exchange of proposals may time out.
    let approve = async || cluster.handle(approver).approve_settings(digest).await.ok();
    Wait::STEP.until_async("the approval", approve).await.unwrap();
    for number in cluster.live() {
        let is_adopted = |state: &State| (state.settings_revision == revision).then_some(());
        wait(cluster.handle(number), "the settings are adopted", is_adopted).await;
    }
}

/// Checks that operator 1 is shown `reason` with a command, and runs that command.
async fn consent(cluster: &Cluster, reason: &str) {
    let handle = cluster.handle(1);
    until("the consent is missing", || terms(cluster, 1).missing_consent.is_some()).await;
    let status = terms(cluster, 1);
    let digest = status.missing_consent.unwrap();
    let command = format!("`eigenshift cluster approve {digest}`");
    for warnings in [status.warnings, handle.warnings()] {
        assert!(warnings.iter().any(|warning| warning.contains(reason) && warning.contains(&command)), "{warnings:?}");
    }
    handle.approve_settings(digest).await.unwrap();
    assert_eq!(terms(cluster, 1).missing_consent, None);
}

/// Logic that needs exactly `count` observations.
fn observing(count: u8) -> Logic {
    Logic::plugin(observer(0, "", count), Grants::all())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_contracts_word_a_low_threshold_needs_a_new_members_consent() {
    let mut cluster = prepare(false).await;
    run_observers(&mut cluster, 2).await;
    let index = cluster.request("before", [7; 32]).await;
    until_refused(&cluster, index, &["67 %", ADVICE]).await;

    // Having stored the cluster's settings is no consent, and the configuration counts only for the first pin.
    cluster.stop(1).await;
    cluster.operators[1].setup = Box::new(|setup| setup.min_threshold = Some(50));
    cluster.run(1, observing(2)).await;
    until_refused(&cluster, index, &["67 %", ADVICE]).await;

    consent(&cluster, "thresholds [50] instead of [67]").await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_lowers_the_threshold_only_for_those_who_approve() {
    // The three running operators have 60 % of the stake.
    let mut cluster = Cluster::prepare(&Plan { settings: keep_leader, ..Plan::of(5) }).await;
    cluster.plugins = shared_plugins(&cluster.env);
    run_observers(&mut cluster, 3).await;
    for number in 0..3 {
        until_threshold(&cluster, number, 67).await;
    }
    change_settings(&cluster, 2, |settings| settings.quorums.thresholds = vec![60]).await;
    for number in [0, 2] {
        until_threshold(&cluster, number, 60).await;
        assert_eq!(terms(&cluster, number).missing_consent, None);
    }
    let index = cluster.request("before", [7; 32]).await;
    until_refused(&cluster, index, &["67 %", ADVICE]).await;

    cluster.stop(1).await;
    cluster.run(1, observing(3)).await;
    until_refused(&cluster, index, &["67 %", ADVICE]).await;

    consent(&cluster, "thresholds [60] instead of [67]").await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!(outcome, Outcome::Done);
    assert_eq!(cluster.signers(&task), [0, 1, 2]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_lowers_the_confirmations_only_for_those_who_approve() {
    let settings = |settings: &mut Settings| {
        keep_leader(settings);
        settings.confirmations = Some(10_000);
    };
    let mut cluster = Cluster::prepare(&Plan { settings, ..Plan::of(3) }).await;
    for number in 0..3 {
        let probe = cluster.operators[number].probe.clone().timed();
        probe.schedule(Schedule::Blocks { name: "job".to_owned(), every: 10 });
        cluster.operators[number].probe = probe;
        cluster.run(number, cluster.native(number)).await;
        until_pinned(&cluster, number, |pinned| pinned.confirmations == Some(10_000)).await;
    }
    cluster.wait_voters(3).await;
    change_settings(&cluster, 2, |settings| settings.confirmations = Some(1)).await;
    let first_task = |state: &State| state.tasks.keys().next().copied();
    let index = wait(cluster.handle(0), "a task of the schedule", first_task).await;
    until_refused(&cluster, index, &["more confirmations", ADVICE]).await;

    cluster.stop(1).await;
    cluster.run(1, cluster.native(1)).await;
    until_refused(&cluster, index, &["more confirmations", ADVICE]).await;
    assert_eq!(cluster.operators[1].probe.calls(), 0);

    consent(&cluster, "confirmations 1 instead of 10000").await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!(outcome, Outcome::Done);
    assert_eq!(cluster.signers(&task), [0, 1, 2]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_with_observations_is_answered_although_the_threshold_rises_while_it_is_open() {
    let mut cluster = prepare(false).await;
    cluster.operators[2].setup = Box::new(|setup| setup.min_threshold = Some(50));
    for number in 0..3 {
        cluster.run(number, observing(2)).await;
    }
    cluster.wait_voters(3).await;
    until_threshold(&cluster, 2, 50).await;
    // Operator 1 observes, but has not accepted 50 %. So the task waits for operator 2.
    cluster.stop(2).await;
    let index = cluster.request("open", [7; 32]).await;
    until_refused(&cluster, index, &["67 %"]).await;
    change_settings(&cluster, 1, |settings| settings.quorums.thresholds = vec![75]).await;

    cluster.run(2, observing(2)).await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!(outcome, Outcome::Done);
    assert_eq!(cluster.signers(&task), [0, 2]);
    cluster.end().await;
}

/// Overwrites the record of terms in a stopped node's signing guard.
fn damage_terms(cluster: &Cluster, number: usize) {
    const SIGNED: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("signed");
    let chain_id = cluster.service.chain_id.to_be_bytes();
    let key = [b"\xffterms".as_slice(), chain_id.as_slice(), cluster.service.service_manager.as_slice()].concat();
    let path = cluster.operators[number].directory.join("avs").join(AVS).join("guard.redb");
    let database = Database::open(path).unwrap();
    let write = database.begin_write().unwrap();
    let has_replaced =
        write.open_table(SIGNED).unwrap().insert(key.as_slice(), b"damaged".as_slice()).unwrap().is_some();
    assert!(has_replaced, "the guard has no record of terms");
    write.commit().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_record_of_terms_stops_signing_until_the_operator_approves_the_clusters() {
    let mut cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(3) }).await;
    until_threshold(&cluster, 1, 67).await;
    cluster.stop(1).await;
    damage_terms(&cluster, 1);
    cluster.run(1, cluster.native(1)).await;
    let index = cluster.request("one", [7; 32]).await;
    until_refused(&cluster, index, &["terms-damaged"]).await;
    assert_eq!(cluster.operators[1].probe.calls(), 0);
    assert!(terms(&cluster, 1).is_damaged);
    let problems = cluster.handle(1).problems().await;
    assert!(problems.iter().any(|problem| problem.contains("terms-damaged")), "{problems:?}");

    consent(&cluster, "terms-damaged").await;
    assert!(!terms(&cluster, 1).is_damaged);
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!(outcome, Outcome::Done);
    assert_eq!(cluster.signers(&task), [0, 1, 2]);
    cluster.end().await;
}
