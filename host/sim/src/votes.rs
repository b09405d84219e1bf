//! Checks that a Raft vote survives a crash.

use std::sync::Arc;

use futures::future::join_all;

use crate::cluster::{Cluster, Operator, Order};
use crate::report::fail;
use crate::scenarios::{elected, rotate, until_elected, wait_for};
use crate::storm::{cut_link, isolate, recover};

/// A voter restarts just after it has elected a new leader. Then it reaches only the former leader, which does not know of the
/// election.
pub async fn voter_restarts(cluster: Arc<Cluster>) {
    for round in 0..8 {
        // Unless all three operators vote, two of them are not enough for an election.
        wait_for("everybody votes", || cluster.can_lose_one().then_some(())).await;
        let leading = until_elected(&cluster).await;
        let former = leading.number;
        let Some(handle) = leading.handle() else { return };
        isolate(&cluster, former, 0, true);
        let next = wait_for("the others elect a leader", || elected(&cluster, Some(former))).await;
        let term = next.avs().group().health().term;
        let next = next.number;
        isolate(&cluster, next, 0, true);
        let voters: Vec<_> = cluster.operators.iter().filter(|voter| ![former, next].contains(&voter.number)).collect();
        if round % 2 == 0 {
            voters.iter().for_each(|voter| voter.order(Order::Crash));
        } else {
            check_after_crash(&cluster, &voters, term).await;
            isolate(&cluster, next, 0, true);
        }
        voters.iter().for_each(|voter| cut_link(&cluster, former, voter.number, false));
        let last = cluster.truth.last_applied();
        rotate(handle);
        wait_for("the others go on", || (cluster.truth.last_applied() > last).then_some(())).await;
        isolate(&cluster, next, 0, false);
        recover(&cluster).await;
    }
}

/// Crashes the operators that may have elected a leader in `term`. Fails if none of them knows that term afterwards. They are isolated
/// meanwhile, so they can only learn it from their disks. Restores their links at the end.
async fn check_after_crash(cluster: &Cluster, voters: &[&Operator], term: u64) {
    voters.iter().for_each(|voter| isolate(cluster, voter.number, 0, true));
    let restarts = voters.iter().map(async |voter| {
        voter.end(Order::Crash).await;
        wait_for("a voter runs again", || voter.handle()).await.group().health().term
    });
    let terms = join_all(restarts).await;
    if terms.iter().all(|known| *known < term) {
        fail(
            "a vote outlasts a crash",
            format_args!("a leader was elected in term {term}, and the voters know {terms:?}"),
        );
    }
    voters.iter().for_each(|voter| isolate(cluster, voter.number, 0, false));
}
