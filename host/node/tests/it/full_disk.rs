//! Full and failing disks.

use std::sync::Arc;

use eigenshift_node::Phase;
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, until, wait, within, within_long};
use eigenshift_types::Outcome;

use crate::gated_disk::Gates;

const OPERATORS: usize = 3;

/// Requests a task, and waits until all nodes have its result.
async fn answer(cluster: &Cluster, key: &str) {
    let task = cluster.request(key, [7; 32]).await;
    assert_eq!(cluster.ended(task).await.1, Outcome::Done, "{key}");
}

async fn begin_snapshots(cluster: &Cluster) {
    for number in 0..OPERATORS {
        cluster.handle(number).group().snapshot_now().await.unwrap();
    }
}

async fn start() -> (Cluster, Gates) {
    let mut cluster = Cluster::prepare(&Plan { settings: keep_leader, ..Plan::of(OPERATORS) }).await;
    let gates = Gates::new(Arc::clone(&cluster.env.disk), cluster.directory.path());
    cluster.env.disk = Arc::new(gates.clone());
    for number in 0..OPERATORS {
        let logic = cluster.native(number);
        cluster.run(number, logic).await;
    }
    cluster.wait_voters(OPERATORS).await;
    (cluster, gates)
}

/// A timeout would advise `--force`, which takes away a vote that the cluster may still need.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_reports_a_failed_store_instead_of_timing_out() {
    let (mut cluster, gates) = start().await;
    let leader = cluster.leader().await;
    let [leaving, absent] = [1, 2].map(|offset| (leader + offset) % OPERATORS);
    let node = cluster.handle(leaving).identity().node;
    within("a pause", cluster.node(leaving).pause(&cluster.service.avs)).await.unwrap();
    cluster.stop(absent).await;
    let handle = cluster.handle(leader);
    let applied = handle.read(|state| state.applied);
    let fail = async {
        wait(handle, "the leaving node votes again", |state| (state.applied > applied).then_some(())).await;
        gates.kill(&cluster.operators[leaving].directory);
        drop(handle.group().transfer_leadership(node).await);
    };
    let (removal, ()) =
        tokio::join!(within_long("the removal", cluster.node(leaving).remove(&cluster.service.avs, false)), fail);
    assert!(removal.as_ref().is_err_and(|error| error.code() != "not-left"), "{removal:?}");
    cluster.kill(leaving);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_complete_on_full_disks_and_snapshots_resume_when_space_is_freed() {
    let (cluster, gates) = start().await;
    answer(&cluster, "with free space").await;
    gates.set_full(true);
    begin_snapshots(&cluster).await;
    until("each snapshot has hit the full disk", || gates.refused() >= OPERATORS).await;
    answer(&cluster, "with a full disk").await;
    gates.set_full(false);
    answer(&cluster, "with free space again").await;

    let has_snapshot = |number: usize| {
        let folder = cluster.operators[number].directory.join("raft/snapshots");
        std::fs::read_dir(folder).unwrap().next().is_some()
    };
    let storing = async {
        while !(0..OPERATORS).all(has_snapshot) {
            begin_snapshots(&cluster).await;
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    within("all nodes store a snapshot", storing).await;
    for number in 0..OPERATORS {
        assert_eq!(cluster.node(number).list().first().map(|avs| avs.phase), Some(Phase::Running));
    }
    cluster.end().await;
}
