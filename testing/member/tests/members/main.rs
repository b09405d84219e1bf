//! Nodes of two releases run side by side. `cargo xtask mixed` runs this with the programs of both.
//!
//! A test with a release in its name, such as `_0_1`, runs only with that release, and one with `_since_0_3` also with later ones.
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

use eigenshift_ledger::settings::Expiry;
use eigenshift_testing::releases::{Release, V0_1, V0_2};
use serde_json::json;

use cluster::{Cluster, new_release, old_release};

/// Leadership moves after each task, so each member leads and aggregates within this many.
const TASKS_PER_VERSION: usize = 6;

/// Operators 1 and 2 begin with the old release, 3 and 4 with the new one.
async fn half_and_half(ledger_version: u32) -> Cluster {
    let old = old_release();
    let new = new_release();
    // Members that were away for some tasks get a snapshot.
    let mut cluster =
        Cluster::new(4, move |_, _| json!({ "snapshot_every": 48, "ledger_version": ledger_version })).await;
    for (operator, program) in [(1, &old), (2, &old), (3, &new), (4, &new)] {
        cluster.start(operator, program);
        cluster.until_voters(usize::from(operator)).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn members_of_two_releases_answer_tasks_while_they_are_killed_upgraded_and_rolled_back() {
    let old = old_release();
    let new = new_release();
    let release = Release::selected();
    // The version on which the old release bootstraps its clusters.
    let first_version = if release == V0_2 { 2 } else { release.ledger_version };
    let mut cluster = half_and_half(first_version).await;
    for _ in 0..8 {
        cluster.answer().await;
    }
    cluster.change_settings(1, &[1, 2, 3, 4], |settings| settings.expiry = Expiry::Ms(30_000)).await;
    for _ in 0..4 {
        let leader = cluster.leader().await;
        let program = if leader <= 2 { &old } else { &new };
        cluster.kill(leader);
        cluster.answer().await;
        cluster.start(leader, program);
        cluster.until_voters(4).await;
        cluster.answer().await;
    }
    for next in first_version + 1..=release.ledger_version {
        cluster.change_settings(1, &[1, 2, 3, 4], |settings| settings.ledger_version = next).await;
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
    // After a graceful shutdown, an operator can downgrade.
    cluster.stop(3);
    cluster.start(3, &old);
    cluster.until_voters(4).await;
    cluster.answer().await;
    // After a crash, that takes a release that can read the journal.
    cluster.kill(4);
    cluster.start(4, &old);
    if release == V0_1 {
        let said = cluster.refusal(4);
        assert!(said.contains("its journal is missing, or has another length"), "{said}");
        cluster.start(4, &new);
    }
    cluster.until_voters(4).await;
    cluster.answer().await;
    cluster.check_signatures();
}

/// A cluster in which only operator 2 still has the old release.
async fn all_but_one_upgraded() -> Cluster {
    let mut cluster = half_and_half(2).await;
    cluster.answer().await;
    cluster.stop(1);
    cluster.start(1, &new_release());
    cluster.until_voters(4).await;
    cluster
}

/// Upgrades operator 2, which has stopped, and checks that all of them answer.
async fn upgrade_the_last(mut cluster: Cluster) {
    cluster.start(2, &new_release());
    cluster.until_voters(4).await;
    cluster.answer().await;
    cluster.check_signatures();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of release 0.1: `cargo xtask test all-releases`"]
async fn ledger_version_3_halts_only_the_member_of_0_1() {
    let mut cluster = all_but_one_upgraded().await;
    cluster.change_settings(1, &[1, 3, 4], |settings| settings.ledger_version = 3).await;
    let halts = "sets ledger version 3, which this version of EigenShift does not support; upgrade this node";
    cluster.until("the old member halts", async || cluster.logged(2).contains(halts).then_some(())).await;
    cluster.kill(2);
    cluster.answer().await;
    upgrade_the_last(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of release 0.2: `cargo xtask test all-releases`"]
async fn a_cluster_goes_from_ledger_version_2_to_4_while_tasks_run_and_only_the_member_of_0_2_halts() {
    let old = old_release();
    let new = new_release();
    let mut cluster = Cluster::new(4, |_, _| json!({ "snapshot_every": 48 })).await;
    for (operator, program) in [(1, &new), (2, &old), (3, &new), (4, &new)] {
        cluster.start(operator, program);
        cluster.until_voters(usize::from(operator)).await;
    }
    let load = cluster.start_load(3);
    cluster.until_more_answered(&[1, 2, 3, 4], TASKS_PER_VERSION).await;

    cluster.change_settings(1, &[1, 2, 3, 4], |settings| settings.ledger_version = 3).await;
    cluster.until_more_answered(&[1, 2, 3, 4], TASKS_PER_VERSION).await;

    cluster.change_settings(1, &[1, 3, 4], |settings| settings.ledger_version = 4).await;
    let halts = "sets ledger version 4, which this version of EigenShift does not support; upgrade this node";
    cluster.until("the old member halts", async || cluster.logged(2).contains(halts).then_some(())).await;
    cluster.until_more_answered(&[1, 3, 4], TASKS_PER_VERSION).await;
    for operator in [1, 3, 4] {
        assert_eq!(cluster.status(operator).await.unwrap().halted, None, "operator {operator}");
    }

    cluster.kill(2);
    cluster.start(2, &new);
    cluster.until_more_answered(&[1, 2, 3, 4], 1).await;
    cluster.stop_load(load).await;
    cluster.until_voters(4).await;
    // Without operator 4, a certificate needs the signature of the upgraded member.
    cluster.stop(4);
    cluster.answer().await;
    cluster.check_signatures();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn a_cluster_with_members_since_0_3_goes_through_all_their_ledger_versions_while_tasks_run() {
    const ALL: [u8; 4] = [1, 2, 3, 4];
    let mut cluster = half_and_half(2).await;
    let load = cluster.start_load(3);
    cluster.until_more_answered(&ALL, TASKS_PER_VERSION).await;
    for next in 3..=Release::selected().ledger_version {
        cluster.change_settings(1, &ALL, |settings| settings.ledger_version = next).await;
        cluster.until_more_answered(&ALL, TASKS_PER_VERSION).await;
    }
    cluster.stop_load(load).await;
    cluster.check_signatures();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn a_member_since_0_3_installs_a_snapshot_of_its_newest_ledger_version() {
    let mut cluster = all_but_one_upgraded().await;
    miss_the_upgrade(&mut cluster, Release::selected().ledger_version).await;
    cluster.until_voters(4).await;
    cluster.answer().await;
    // Without operator 4, a certificate needs the signature of the old member.
    cluster.stop(4);
    cluster.answer().await;
    cluster.check_signatures();
}

/// Raises the ledger version while operator 2 is away, for so long that it needs a snapshot. Then starts it again.
async fn miss_the_upgrade(cluster: &mut Cluster, version: u32) {
    cluster.stop(2);
    for next in 3..=version {
        cluster.change_settings(1, &[1, 3, 4], |settings| settings.ledger_version = next).await;
    }
    // After the next snapshots, the log does not have the entry any more.
    for _ in 0..30 {
        cluster.answer().await;
    }
    cluster.start(2, &old_release());
}

/// `version` is a ledger version that the old release does not support.
async fn the_old_member_refuses_a_snapshot(version: u32) {
    let mut cluster = all_but_one_upgraded().await;
    miss_the_upgrade(&mut cluster, version).await;
    let refuses =
        format!("the snapshot has ledger version {version}, which this version of EigenShift does not support");
    cluster.until("it refuses the snapshot", async || cluster.logged(2).contains(&refuses).then_some(())).await;
    cluster.kill(2);
    upgrade_the_last(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of release 0.1: `cargo xtask test all-releases`"]
async fn a_member_of_0_1_refuses_a_snapshot_of_ledger_version_3() {
    the_old_member_refuses_a_snapshot(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of release 0.2: `cargo xtask test all-releases`"]
async fn a_member_of_0_2_refuses_a_snapshot_of_ledger_version_4() {
    the_old_member_refuses_a_snapshot(4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of release 0.3: `cargo xtask test all-releases`"]
async fn a_member_of_0_3_refuses_a_snapshot_of_ledger_version_5() {
    the_old_member_refuses_a_snapshot(5).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of release 0.4: `cargo xtask test all-releases`"]
async fn a_member_of_0_4_refuses_a_snapshot_of_ledger_version_6() {
    the_old_member_refuses_a_snapshot(6).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of release 0.5: `cargo xtask mixed`"]
async fn a_member_of_0_5_refuses_a_snapshot_of_ledger_version_7() {
    the_old_member_refuses_a_snapshot(7).await;
}
