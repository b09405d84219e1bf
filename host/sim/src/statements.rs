//! An operator joins with a join authorization. The cluster's reply is lost, and later the node's disk is lost too.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use crate::cluster::{ALL_BUT_KEY, Cluster, Order};
use crate::report::{fail, untested};
use crate::scenarios::wait_for;
use crate::storm::{finish_one, isolate};

pub async fn answer_and_disk_lost(cluster: Arc<Cluster>) {
    let [one, two, newcomer] = cluster.settled().await;
    let former = newcomer.avs().identity().node;
    newcomer.is_keyless.store(true, Ordering::Relaxed);
    newcomer.end(Order::Leave).await;
    let account = newcomer.keys.wallet.address();
    let logged = || {
        [one, two]
            .iter()
            .find_map(|at| at.handle()?.read(|state| Some(state.member_of(account)?.0)).filter(|node| *node != former))
    };
    let node = wait_for("the operator joins again", logged).await;
    isolate(&cluster, newcomer.number, 0, true);
    cluster.operators.iter().for_each(|other| cluster.world.break_connections(newcomer.number, other.number));
    sleep(Duration::from_secs(5)).await;
    if newcomer.handle().is_some() {
        untested("the answer to a join gets lost");
    }
    isolate(&cluster, newcomer.number, 0, false);
    cluster.settled().await;
    if newcomer.avs().identity().node != node {
        fail("a lost answer costs no second signature", format_args!("node {node} was replaced"));
    }
    // The node retries with the same join authorization and node key. `truth` fails the run if the node gets the same id again.
    newcomer.end(Order::Lose(ALL_BUT_KEY)).await;
    cluster.settled().await;
    finish_one(&cluster).await;
}
