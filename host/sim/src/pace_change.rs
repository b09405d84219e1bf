//! The chain changes its block time while the nodes run, and the cluster keeps the settings that it chose for the former one.

use std::sync::Arc;

use eigenshift_chain::Chain;
use eigenshift_env::sim::Dice;

use crate::cluster::{Cluster, Order, Pace};
use crate::draw::any;
use crate::report::{note, required};
use crate::storm::{self, Acknowledged, RECOVERY_TIMEOUT};

/// Changes the block time around a request. An operator restarts or rejoins, and a new task must be answered. Then the chain returns to
/// its former block time, because an expiry in blocks may now be too short for slow links.
pub async fn run(cluster: &Arc<Cluster>, later: Pace, dice: &Dice) {
    let former = cluster.pace();
    let acknowledged = Acknowledged::default();
    cluster.until_healthy(RECOVERY_TIMEOUT).await;
    let at = any(cluster, dice).map_or(1, |operator| operator.number);
    let requesting = storm::request(Arc::clone(cluster), at, "other-pace".to_owned(), Arc::clone(&acknowledged));
    futures::future::join(requesting, set_pace(cluster, later)).await;
    if let Some(victim) = any(cluster, dice) {
        victim.end(if dice.once_in(2) { Order::Leave } else { Order::Crash }).await;
    }
    storm::recover(cluster).await;
    cluster.until_healthy(RECOVERY_TIMEOUT).await;
    storm::finish_one_named(cluster, "at-other-pace").await;
    storm::check_end(cluster, &acknowledged).await;
    set_pace(cluster, former).await;
}

/// Returns after the last block that may have the former interval.
async fn set_pace(cluster: &Cluster, pace: Pace) {
    note(format_args!("the block time becomes {:?}", pace.block_time()));
    cluster.world.note(("block time", pace.block_time()));
    required(cluster.chain.set_block_interval(pace.block_time()));
    let head = cluster.head().number;
    drop(cluster.chain.heads().wait_for(|next| next.block.number > head).await);
    *cluster.pace.lock() = pace;
}
