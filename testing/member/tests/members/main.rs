//! Nodes of two releases run side by side. `cargo xtask mixed` runs this with the programs of both.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests stop at the first surprise"
)]

mod cluster;
mod messages;
mod operators;

use eigenshift_ledger::FIRST_RUNNABLE_VERSION;
use eigenshift_ledger::settings::Expiry;
use eigenshift_testing::releases::PREVIOUS;
use serde_json::json;

use cluster::{Cluster, new_release, old_release};

/// Leadership moves after each task, so each member leads and aggregates within this many.
const TASKS_PER_VERSION: usize = 6;

const ALL: [u8; 4] = [1, 2, 3, 4];

/// The first `old` operators begin with the previous release, and the others with this one.
async fn start(old: u8, ledger_version: u32) -> Cluster {
    // Members that were away for some tasks get a snapshot.
    let mut cluster =
        Cluster::new(4, move |_, _| json!({ "snapshot_every": 48, "ledger_version": ledger_version })).await;
    for operator in ALL {
        cluster.start(operator, &if operator <= old { old_release() } else { new_release() });
        cluster.until_voters(usize::from(operator)).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn members_of_two_releases_answer_tasks_while_they_are_killed_upgraded_and_rolled_back() {
    let old = old_release();
    let new = new_release();
    let mut cluster = start(2, PREVIOUS.ledger_version).await;
    for _ in 0..8 {
        cluster.answer().await;
    }
    cluster.change_settings(1, |settings| settings.expiry = Expiry::Ms(30_000)).await;
    for _ in 0..4 {
        let leader = cluster.leader().await;
        let program = if leader <= 2 { &old } else { &new };
        cluster.kill(leader);
        cluster.answer().await;
        cluster.start(leader, program);
        cluster.until_voters(4).await;
        cluster.answer().await;
    }
    // One after the other gets the new release.
    for operator in [1, 2] {
        cluster.stop(operator);
        cluster.answer().await;
        cluster.start(operator, &new);
        cluster.until_voters(4).await;
        cluster.answer().await;
    }
    // An operator can downgrade, after a graceful shutdown and after a crash.
    for (operator, end) in [(3, Cluster::stop as fn(&mut Cluster, u8)), (4, Cluster::kill)] {
        end(&mut cluster, operator);
        cluster.start(operator, &old);
        cluster.until_voters(4).await;
        cluster.answer().await;
    }
    cluster.check_signatures();
}

/// Upgrades one node after the other while tasks run. Nobody runs `cluster upgrade`.
async fn upgrade_under_load(ledger_version: u32) {
    let mut cluster = start(4, ledger_version).await;
    for operator in ALL {
        let load = cluster.start_load(operator % 4 + 1);
        cluster.until_more_answered(&ALL, TASKS_PER_VERSION).await;
        cluster.stop(operator);
        cluster.start(operator, &new_release());
        cluster.until_more_answered(&ALL, TASKS_PER_VERSION).await;
        cluster.stop_load(load).await;
        cluster.until_voters(4).await;
    }
    assert_eq!(cluster.status(1).await.unwrap().settings.unwrap().ledger_version, FIRST_RUNNABLE_VERSION);
    cluster.check_signatures();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn a_rolling_upgrade_under_load_loses_no_task() {
    upgrade_under_load(PREVIOUS.ledger_version).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn a_rolling_upgrade_under_load_raises_an_old_ledger_and_loses_no_task() {
    upgrade_under_load(FIRST_RUNNABLE_VERSION - 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn a_member_of_the_previous_release_installs_a_snapshot_of_this_one() {
    let mut cluster = start(0, PREVIOUS.ledger_version).await;
    cluster.stop(2);
    // After the next snapshots, the log no longer has the entries that it lacks.
    for _ in 0..30 {
        cluster.answer().await;
    }
    cluster.start(2, &old_release());
    cluster.until_voters(4).await;
    cluster.answer().await;
    // Without operator 4, a certificate needs the signature of the old member.
    cluster.stop(4);
    cluster.answer().await;
    cluster.check_signatures();
}
