//! Operators that accept no connections: by choice, or because of a firewall. A certificate needs five of the seven, and only three have a
//! listener.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::Command;
use eigenshift_types::TaskIndex;
use tokio::time::{Instant, sleep};

use crate::cluster::{BLOCK_INTERVAL, Cluster, Operator, Order, Ports, until};
use crate::contract;
use crate::logic::version;
use crate::report::{fail, untested};
use crate::scenarios::{until_elected, wait_for};
use crate::storm::{Acknowledged, check_end, isolate, publish, recover};

pub const OPERATORS: u64 = 7;

const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// A node that the leader cannot reach must say so within this time.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(15);
/// Covers three consecutive questions. It is shorter than the interval between routine probes of the leader.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(25);
/// More log entries than a node keeps after a snapshot.
const ENTRIES_TO_FORCE_SNAPSHOT: usize = 70;

/// Asks a question on chain, and waits until all of the contract's questions have an answer.
async fn ask(cluster: &Cluster, when: &str) {
    const RULE: &str = "a cluster with outbound-only members answers questions";
    let manager = cluster.service.service_manager;
    if let Err(error) = cluster.send(contract::create_task()).await {
        fail(RULE, format_args!("{when}: no question was asked: {error}"));
    }
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        sleep(BLOCK_INTERVAL).await;
        let answers = contract::answers(&cluster.chain, manager).await.unwrap_or_default();
        let answered: BTreeSet<TaskIndex> = answers.into_iter().map(|(task, _)| task).collect();
        let mut open = contract::tasks(&cluster.chain, manager).await.unwrap_or_default();
        open.retain(|task| !answered.contains(task));
        if open.is_empty() && !answered.is_empty() {
            return;
        }
        if Instant::now() >= deadline {
            fail(RULE, format_args!("{when}: {open:?} have no answer"));
        }
    }
}

/// Waits until exactly the operators with open ports vote, and every node is ready.
async fn settle(cluster: &Cluster) {
    recover(cluster).await;
    let wrong_vote = |operator: &Operator| {
        let avs = operator.avs();
        let votes = avs.read(|state| state.voters.contains(&avs.identity().node));
        let ports = *operator.ports.lock();
        (votes != (ports == Ports::Open))
            .then(|| format!("operator {} has {ports:?}, and votes: {votes}", operator.number))
    };
    until("the members with a listener vote", STEP_TIMEOUT, || cluster.operators.iter().find_map(wrong_vote)).await;
    // The second step of a membership change may still be pending.
    sleep(Duration::from_secs(2)).await;
    for operator in &cluster.operators {
        until_problems(operator, "a healthy node is ready", STEP_TIMEOUT, |problems| problems.is_empty()).await;
    }
}

async fn until_problems(operator: &Operator, rule: &str, limit: Duration, holds: fn(&[String]) -> bool) {
    let deadline = Instant::now() + limit;
    loop {
        let avs = operator.avs();
        let problems = avs.problems().await;
        if holds(&problems) {
            return;
        }
        if Instant::now() >= deadline {
            fail(rule, format_args!("operator {} says {problems:?} after {limit:?}", operator.number));
        }
        sleep(Duration::from_millis(500)).await;
    }
}

async fn restart_with(operator: &Operator, ports: Ports) {
    *operator.ports.lock() = ports;
    operator.end(Order::Restart).await;
    wait_for("the node runs again", || operator.handle()).await;
}

/// Questions are answered despite a leader crash, a new plugin version, and a restart of each operator.
pub async fn outbound_only(cluster: Arc<Cluster>) {
    cluster.settled().await;
    settle(&cluster).await;
    ask(&cluster, "at the start").await;

    let leader = until_elected(&cluster).await;
    // Isolate the leader, because it restarts within seconds and must not contribute to the recovery.
    isolate(&cluster, leader.number, 0, true);
    leader.end(Order::Crash).await;
    ask(&cluster, "after the leader's death").await;
    isolate(&cluster, leader.number, 0, false);
    settle(&cluster).await;

    // Only the voters can fetch the bundle from this operator. The other members must get it from the voters.
    let last = cluster.operator(OPERATORS);
    publish(&cluster, last, 1).await;
    let digest = version(1).digest();
    let lacks_version = |operator: &Operator| {
        let bundles = operator.avs().status().bundles;
        (bundles.active != digest || !bundles.loaded.contains(&digest)).then(|| format!("operator {}", operator.number))
    };
    until("every member runs the new version", STEP_TIMEOUT, || cluster.operators.iter().find_map(lacks_version)).await;
    ask(&cluster, "with the new version").await;

    isolate(&cluster, last.number, 0, true);
    let first = cluster.operator(1).avs();
    for _ in 0..ENTRIES_TO_FORCE_SNAPSHOT {
        if first.propose(&Command::Up { node: first.identity().node }).await.is_err() {
            untested("a member needs a snapshot");
        }
    }
    isolate(&cluster, last.number, 0, false);
    settle(&cluster).await;

    for operator in &cluster.operators {
        operator.end(Order::Restart).await;
        ask(&cluster, &format!("while operator {} restarts", operator.number)).await;
        settle(&cluster).await;
    }
    check_end(&cluster, &Acknowledged::default()).await;
}

/// Voters close their listeners one by one. The last voter is not allowed to close its listener. Then two other members open their ports.
pub async fn switch(cluster: Arc<Cluster>) {
    cluster.settled().await;
    // Operator 2 is then one of two voters, so the cluster needs its vote to commit its new URLs.
    for number in [1, 2] {
        restart_with(cluster.operator(number), Ports::OutboundOnly).await;
        settle(&cluster).await;
        ask(&cluster, "after a voter has closed its ports").await;
    }
    let last_voter = cluster.operator(3);
    restart_with(last_voter, Ports::OutboundOnly).await;
    let is_told = |problems: &[String]| problems.iter().any(|problem| problem.contains("last voter with a listener"));
    until_problems(last_voter, "the last voter is told to keep its listener", STEP_TIMEOUT, is_told).await;
    restart_with(last_voter, Ports::Open).await;
    for number in [1, 4] {
        settle(&cluster).await;
        restart_with(cluster.operator(number), Ports::Open).await;
    }
    settle(&cluster).await;
    ask(&cluster, "after members have opened their ports").await;
    check_end(&cluster, &Acknowledged::default()).await;
}

/// A firewall closes a follower's ports. Its own connections work.
pub async fn closed(cluster: Arc<Cluster>) {
    let [_, _, victim] = cluster.settled().await;
    restart_with(victim, Ports::Closed).await;
    let names_cause = |problems: &[String]| problems.iter().any(|problem| problem.contains("open the port"));
    until_problems(victim, "a node that the leader cannot reach is not ready", NOTICE_TIMEOUT, names_cause).await;
    restart_with(victim, Ports::Open).await;
    settle(&cluster).await;
}

/// A firewall closes the leader's ports. Its heartbeats still arrive, so no election timeout ends its term.
pub async fn leader_firewalled(cluster: Arc<Cluster>) {
    cluster.settled().await;
    ask(&cluster, "at the start").await;
    let leader = until_elected(&cluster).await;
    cluster.world.firewall(leader.number, true);
    for other in cluster.operators.iter().filter(|other| other.number != leader.number) {
        cluster.world.break_connections(leader.number, other.number);
    }
    let start = Instant::now();
    for _ in 0..3 {
        ask(&cluster, "behind the leader's firewall").await;
    }
    if start.elapsed() > FAILOVER_TIMEOUT {
        fail("a leader that nobody reaches is replaced", format_args!("three questions took {:?}", start.elapsed()));
    }
    cluster.world.firewall(leader.number, false);
    settle(&cluster).await;
}

/// No faults: only questions, with idle periods between them.
pub async fn healthy(cluster: Arc<Cluster>) {
    cluster.settled().await;
    for _ in 0..3 {
        ask(&cluster, "without a fault").await;
        sleep(Duration::from_secs(40)).await;
    }
    settle(&cluster).await;
}
