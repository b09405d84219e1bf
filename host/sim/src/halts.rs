//! Nodes that run, but do not work: they must say so, and there must be a way out.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_consensus::{Recovery, byzantine};
use eigenshift_env::sim::Slowness;
use eigenshift_ledger::{Phase, TriggerId};
use eigenshift_node::RecoverRequest;
use eigenshift_types::Outcome;
use tokio::time::sleep;

use crate::cluster::{Cluster, Operator, Order, until};
use crate::report::{fail, untested};
use crate::rounds::task;
use crate::scenarios::{until_elected, wait_for};
use crate::storm::recover;

/// Scenarios with this prefix have four voters.
pub const SCENARIO_PREFIX: &str = "halt-";
const DETECTION_TIME: Duration = Duration::from_secs(15);

async fn leader_and_followers(cluster: &Arc<Cluster>) -> (&Operator, Vec<&Operator>) {
    cluster.until_seats_are_taken().await;
    let leader = until_elected(cluster).await;
    request(leader, 0).await;
    recover(cluster).await;
    (leader, cluster.operators.iter().filter(|operator| operator.number != leader.number).collect())
}

async fn request(at: &Operator, index: u32) {
    if let Err(error) = at.avs().request_task(format!("task {index}"), task(index)).await {
        tracing::info!("request {index} failed: {error}");
    }
}

async fn check_unready(operator: &Operator, cause: &str) {
    let avs = operator.avs();
    let problems = avs.problems().await.concat();
    let headline = format!("{:?}", avs.questions_status().headline);
    if !problems.contains(cause) || !headline.contains("no working leader") {
        fail(
            "a node knows when it does not work",
            format_args!("operator {}: {problems}; {headline}", operator.number),
        );
    }
}

/// A follower restarts on an earlier copy of its whole disk. It must sit out its forgotten votes, and then work under its own id.
pub async fn restored_disk(cluster: Arc<Cluster>) {
    let (leader, followers) = leader_and_followers(&cluster).await;
    let Some(restored) = followers.first() else { return };
    let node = restored.avs().identity().node;
    restored.end(Order::BackUp).await;
    recover(&cluster).await;
    request(leader, 1).await;
    sleep(DETECTION_TIME).await;
    restored.end(Order::RestoreAll).await;
    let avs = wait_for("the restored node runs", || restored.handle()).await;
    let recovery = avs.group().recovery();
    let is_pending = || recovery.borrow().is_some_and(Recovery::is_pending);
    if !is_pending() || avs.identity().node != node {
        fail("nobody votes twice under one id", format_args!("node {node} does not recover its votes"));
    }
    until("a restored node recovers", DETECTION_TIME * 4, || is_pending().then(|| "it still waits".to_owned())).await;
    recover(&cluster).await;
    // `storm::finish_one` would send a request that this cluster's AVS cannot decode.
    request(leader, 2).await;
    let trigger = TriggerId::Request { key: "task 2".to_owned() };
    until("a healthy cluster answers tasks", DETECTION_TIME * 4, || {
        let phase = avs.read(|state| Some(state.tasks.values().find(|task| task.trigger == trigger)?.phase.clone()));
        let is_answered = matches!(phase, Some(Phase::Closed(Outcome::Done | Outcome::Finalized { .. })));
        (!is_answered).then(|| format!("the restored node sees the new task as {phase:?}"))
    })
    .await;
}

/// Two of four voters acknowledge heartbeats, but store nothing.
pub async fn no_commit(cluster: Arc<Cluster>) {
    let (leader, followers) = leader_and_followers(&cluster).await;
    let Some((healthy, slow)) = followers.split_first() else { return };
    let set_disks = |disk| {
        slow.iter().for_each(|slow| cluster.world.slow_down(slow.number, Slowness { disk, ..Slowness::default() }))
    };
    sleep(DETECTION_TIME).await;
    set_disks(DETECTION_TIME * 2);
    let checks = async {
        sleep(DETECTION_TIME).await;
        check_unready(leader, "cannot commit").await;
        check_unready(healthy, "cannot commit").await;
        set_disks(Duration::ZERO);
    };
    futures::future::join(request(leader, 1), checks).await;
    recover(&cluster).await;
    let is_stalled = || leader.avs().group().stall().map(|stall| format!("{stall:?}"));
    until("a stall ends with its cause", DETECTION_TIME * 4, is_stalled).await;
}

/// Under release 0.4, a leader has made itself necessary for every quorum. It still replies, but neither leads nor votes.
pub async fn extra_voter_set(cluster: Arc<Cluster>) {
    let (leader, followers) = leader_and_followers(&cluster).await;
    let Some((first, others)) = followers.split_first() else { return };
    if first.avs().plan_successor().await.is_ok() {
        fail("a working cluster gets no successor", format_args!("operator {} plans one", first.number));
    }
    sleep(DETECTION_TIME).await;
    byzantine::stop_raft(leader.avs().group());
    for follower in &followers {
        if byzantine::accept_extra_voter_set(follower.avs().group()).await.is_none() {
            untested("the followers accept the membership");
        }
        follower.end(Order::Kill).await;
    }
    sleep(DETECTION_TIME * 2).await;
    check_unready(first, "").await;
    cluster.truth.begin_successor();
    cluster.recover(first, RecoverRequest::default()).await;
    let join = first.node.lock().as_ref().map(|node| node.http_url().to_owned());
    for other in others {
        cluster.recover(other, RecoverRequest { join: join.clone(), ..RecoverRequest::default() }).await;
    }
    request(first, 1).await;
    let is_uncertified = || first.avs().read(|state| state.tasks.values().all(|task| task.certificates.is_empty()));
    until("survivors can recover", DETECTION_TIME * 4, || is_uncertified().then(String::new)).await;
}
