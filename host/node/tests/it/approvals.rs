//! Bundles that wait for an operator's approval.

use eigenshift_ledger::State;
use eigenshift_ledger::command::HealthIssue;
use eigenshift_node::{Approval, Logic};
use eigenshift_plugin::Grants;
use eigenshift_testing::cluster::rounds::wait_active;
use eigenshift_testing::cluster::versions::{keeper, version as numbered};
use eigenshift_testing::cluster::{AVS, Cluster, Plan, until, wait};
use eigenshift_types::{Bundle, Outcome};

use crate::http::text;
use crate::swap::{deploy, start, two_of_three};

/// Approves a bundle when the node says that it waits for its operator. Returns what the bundle asks for that is new.
pub async fn approve(cluster: &Cluster, number: usize, bundle: &Bundle) -> Vec<String> {
    let digest = bundle.digest();
    let handle = cluster.handle(number);
    until("it waits for its operator", || handle.status().bundles.unapproved.contains(&digest)).await;
    let new = handle.status().bundles.asks[&digest].new.clone();
    handle.approve_bundle(digest).await.unwrap();
    new
}

fn is_loaded(cluster: &Cluster, number: usize, bundle: &Bundle) -> bool {
    cluster.handle(number).status().bundles.loaded.contains(&bundle.digest())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_active_bundle_runs_only_after_the_operator_approves_it() {
    let first = numbered(0, 0);
    let second = numbered(1, 0);
    let mut cluster = Cluster::prepare(&Plan { failover: true, ..two_of_three() }).await;
    cluster.operators[2].approval = Approval::Manual;
    for number in 0..3 {
        cluster.run(number, Logic::plugin(first.clone(), Grants::all())).await;
    }
    cluster.wait_voters(3).await;
    let refused = cluster.handle(2).approve_bundle(second.digest()).await.unwrap_err();
    assert_eq!(refused.code(), "unknown-bundle");
    let calls = |cluster: &Cluster| cluster.handle(2).usage().unwrap().totals.calls;
    let before = calls(&cluster);

    deploy(&cluster, 0, &second).await;
    wait_active(&cluster, second.digest()).await;
    let waits = |cluster: &Cluster| cluster.handle(2).status().bundles.unapproved == [second.digest()];
    until("it waits for its operator", || waits(&cluster)).await;
    let shown = text(&cluster.env, &cluster.http_url(2), "/metrics").await;
    assert!(shown.contains(&format!("eigenshift_plugin_unapproved{{avs=\"{AVS}\"}} 1")), "{shown}");
    let asks = cluster.handle(2).status().bundles.asks[&second.digest()].clone();
    assert_eq!((asks.new, asks.before), (Vec::new(), first.digest()));
    assert!(asks.all.contains(&"the import chain".to_owned()), "{:?}", asks.all);
    let index = cluster.request("without operator 2", [7; 32]).await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!((cluster.signers(&task), outcome), (vec![0, 1], Outcome::Done));
    assert_eq!(calls(&cluster), before, "not even `describe` ran");
    let node = cluster.handle(2).identity().node;
    let issue = |state: &State| state.members[&node].obstacles.get(&node).copied();
    let unhealthy = |state: &State| (issue(state) == Some(HealthIssue::NoBundle)).then_some(());
    wait(cluster.handle(0), "operator 2 is unhealthy", unhealthy).await;

    cluster.stop(2).await;
    cluster.run(2, Logic::plugin(first.clone(), Grants::all())).await;
    until("it waits again after a restart", || waits(&cluster)).await;
    assert!(!is_loaded(&cluster, 2, &second));
    approve(&cluster, 2, &second).await;
    wait(cluster.handle(0), "operator 2 is healthy", |state| issue(state).is_none().then_some(())).await;
    // Now the quorum needs operator 2.
    cluster.stop(1).await;
    let index = cluster.request("with operator 2", [7; 32]).await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!((cluster.signers(&task), outcome), (vec![0, 2], Outcome::Done));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_bundle_permissions_need_operator_approval_and_approvals_persist() {
    let first = numbered(0, 0);
    let greedy = keeper(0);
    let modest = keeper(1);
    let mut cluster = start(&first).await;
    deploy(&cluster, 0, &greedy).await;
    for number in 0..3 {
        assert_eq!(cluster.handle(number).read(|state| state.bundle), first.digest());
        let new = approve(&cluster, number, &greedy).await;
        assert_eq!(new, ["the import keyvalue", "keyvalue.bytes = 16777216", "keyvalue.operations-per-call = 256"]);
    }
    wait_active(&cluster, greedy.digest()).await;
    // It asks for no more than the one before, so nobody needs to approve it.
    deploy(&cluster, 1, &modest).await;
    wait_active(&cluster, modest.digest()).await;

    // The second time, the directory looks as older software leaves it, which ran all bundles that a publisher signed.
    for is_old in [false, true] {
        cluster.stop(2).await;
        if is_old {
            let bundles = cluster.operators[2].directory.join("avs").join(AVS).join("bundles");
            for file in std::fs::read_dir(bundles).unwrap().map(|file| file.unwrap().path()) {
                if file.extension().is_none_or(|extension| extension != "bundle") {
                    std::fs::remove_file(file).unwrap();
                }
            }
        }
        cluster.run(2, Logic::plugin(first.clone(), Grants::all())).await;
        until("it is loaded again", || is_loaded(&cluster, 2, &modest)).await;
        assert!(cluster.handle(2).status().bundles.unapproved.is_empty());
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn approving_a_bundle_unblocks_later_bundles_with_the_same_permissions() {
    let greedy = keeper(0);
    let modest = keeper(1);
    let mut cluster = Cluster::prepare(&two_of_three()).await;
    for number in 0..3 {
        cluster.run(number, Logic::plugin(numbered(0, 0), Grants::all())).await;
    }
    cluster.wait_voters(3).await;
    deploy(&cluster, 0, &greedy).await;
    for number in 0..2 {
        approve(&cluster, number, &greedy).await;
    }
    wait_active(&cluster, greedy.digest()).await;
    deploy(&cluster, 0, &modest).await;
    wait_active(&cluster, modest.digest()).await;
    until("both wait", || cluster.handle(2).status().bundles.unapproved.len() == 2).await;
    approve(&cluster, 2, &greedy).await;
    until("the newer one is loaded", || is_loaded(&cluster, 2, &modest)).await;
    cluster.end().await;
}
