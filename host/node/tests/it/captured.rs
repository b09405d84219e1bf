//! Honest operators leave a cluster that still replies.

use eigenshift_engine::settings::terms_of;
use eigenshift_ledger::Command;
use eigenshift_ledger::state::first_index;
use eigenshift_node::{AvsSetup, NodeError, Phase, RecoverRequest, Recovering};
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, until};
use eigenshift_types::{Epoch, Outcome};

/// The operator's configuration has other terms than it has pinned.
async fn setup(cluster: &Cluster, number: usize) -> AvsSetup {
    let mut settings = cluster.settings.clone();
    settings.quorums.thresholds = vec![90];
    let mut setup = AvsSetup::from(cluster.avs_options(number, cluster.native(number)).await);
    setup.cluster_settings = Some(settings);
    setup
}

async fn until_phase(cluster: &Cluster, number: usize, phase: Phase) {
    until("the AVS's phase", || cluster.node(number).list().iter().any(|entry| entry.phase == phase)).await;
}

async fn recover(cluster: &mut Cluster, number: usize, request: RecoverRequest) -> Recovering {
    let setup = setup(cluster, number).await;
    let recovering = cluster.node(number).recover_captured(setup, request, false).await.unwrap();
    until_phase(cluster, number, Phase::Running).await;
    let handle = cluster.node(number).running(&cluster.service.avs).unwrap();
    cluster.operators[number].running.as_mut().unwrap().1 = handle;
    recovering
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_and_removed_nodes_leave_a_cluster_that_still_replies() {
    let mut cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(4) }).await;
    let index = cluster.request("before", [7; 32]).await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    until("the first pin", || cluster.handle(1).status().terms.is_some_and(|terms| terms.pinned.is_some())).await;
    let node = cluster.handle(1).identity().node;
    let removal = Command::RemoveOperator { node, reason: "captured".to_owned(), approvals: Vec::new() };
    // The node may stop before it gets the reply.
    let _ = cluster.handle(1).propose(&removal).await;
    until_phase(&cluster, 1, Phase::Failed).await;

    let refused = cluster.node(0).recover(setup(&cluster, 0).await, RecoverRequest::default()).await;
    assert!(matches!(&refused, Err(NodeError::NoRecovery(why)) if why.contains("--captured")), "{refused:?}");
    // The removed node reads its closed guard.
    let dry_run = RecoverRequest { dry_run: true, ..RecoverRequest::default() };
    for (resets_terms, threshold) in [(false, 67), (true, 90)] {
        let planned = cluster.node(1).recover_captured(setup(&cluster, 1).await, dry_run.clone(), resets_terms).await;
        assert_eq!(planned.unwrap().captured.unwrap().terms.quorums.thresholds, [threshold]);
    }

    let recovering = recover(&mut cluster, 0, RecoverRequest::default()).await;
    assert_eq!(recovering.epoch, Epoch(1));
    assert_eq!(recovering.captured.unwrap().terms, terms_of(&cluster.settings));
    let join = RecoverRequest { join: Some(cluster.http_url(0)), ..RecoverRequest::default() };
    for number in [1, 2] {
        recover(&mut cluster, number, join.clone()).await;
    }
    cluster.stop(3).await;
    cluster.wait_voters(3).await;
    let index = cluster.request("after", [8; 32]).await;
    assert!(index >= first_index(Epoch(1)).unwrap());
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    cluster.end().await;
}
