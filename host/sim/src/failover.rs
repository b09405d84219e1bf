//! How quickly a killed leader or a silent aggregator is replaced, and that a live leader is not.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use eigenshift_engine::AvsHandle;
use eigenshift_env::sim::Slowness;
use eigenshift_ledger::{Phase, State, Task, TriggerId};
use futures::future::join;
use tokio::time::{Instant, sleep};

use crate::cluster::{BLOCK_INTERVAL, Cluster, Order, until};
use crate::endpoint::Health;
use crate::fees::set_base_fee;
use crate::report::{fail, required, untested};
use crate::scenarios::{elected, until_elected, wait_for};
use crate::storm::{Acknowledged, isolate, recover, request};
use crate::{contract, rounds};

pub const OPERATORS: u64 = 4;

/// From the kill to the last certificate. Mining the answers takes additional blocks.
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(1500);

/// From the loss of a plan's sender to the confirmation of another transaction.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);

fn is_uncertified(task: &Task) -> bool {
    task.phase == Phase::Open && task.certificates.is_empty()
}

fn uncertified(state: &State) -> Option<String> {
    state.live_tasks().find(|task| is_uncertified(task)).map(|task| format!("task {} is open", task.spec.index))
}

/// The leader is killed while it aggregates a task.
pub async fn leader_killed(cluster: Arc<Cluster>) {
    const RULE: &str = "the tasks of a killed leader are certified promptly";
    cluster.settled().await;
    let requests = tokio::spawn(keep_requesting(Arc::clone(&cluster)));
    let aggregating = || {
        let leader = elected(&cluster, None)?;
        let node = leader.handle()?.identity().node;
        let witness = cluster.operators.iter().find(|operator| operator.number != leader.number)?.handle()?;
        let aggregates =
            witness.read(|state| state.live_tasks().any(|task| task.aggregator == node && is_uncertified(task)));
        aggregates.then_some((leader, node, witness))
    };
    let (leader, node, witness) = wait_for("the leader aggregates a task", aggregating).await;
    requests.abort();

    // The process restarts after a random time. Until the end of the test, its host refuses connections as if it had not.
    cluster.world.firewall(leader.number, true);
    let start = Instant::now();
    leader.end(Order::Kill).await;
    let pending = |state: &State| {
        if state.members.get(&node).is_some_and(|member| !member.down) {
            return Some("the former leader is not marked down".to_owned());
        }
        uncertified(state)
    };
    until(RULE, FAILOVER_TIMEOUT, || witness.read(pending)).await;
    tracing::info!("the last open task was certified within {:?} of the kill", start.elapsed());
    cluster.world.firewall(leader.number, false);
    recover(&cluster).await;
}

/// A follower loses its network, and then gets a task. The responses to it are still in flight when the task is reassigned.
pub async fn aggregator_silent(cluster: Arc<Cluster>) {
    const RULE: &str = "a reassigned task is certified promptly";
    let [first, second, _] = cluster.settled().await;
    let leader = until_elected(&cluster).await;
    let victim = if leader.number == first.number { second } else { first };
    let node = victim.avs().identity().node;
    let leader = leader.avs();
    isolate(&cluster, victim.number, 0, true);
    for (number, _) in (0..).zip(&cluster.operators) {
        drop(leader.request_task(number.to_string(), rounds::task(number)).await);
    }
    let aggregates = || leader.read(|state| state.live_tasks().any(|task| task.aggregator == node));
    wait_for("the silent member gets a task", || aggregates().then_some(())).await;
    wait_for("its task is reassigned", || (!aggregates()).then_some(())).await;
    until(RULE, FAILOVER_TIMEOUT, || leader.read(uncertified)).await;
    isolate(&cluster, victim.number, 0, false);
    recover(&cluster).await;
}

/// The leader records a transaction that never reaches the chain, and is lost. Each later term is shorter than `reassign-grace`.
pub async fn plan_orphaned(cluster: Arc<Cluster>) {
    const RULE: &str = "a planned task is created although leadership keeps moving";
    cluster.calm.store(true, Ordering::Relaxed);
    wait_for("everybody votes", || cluster.can_lose_one().then_some(())).await;
    cluster.set_endpoints(Health::DropsTransactions);
    let key = "orphan".to_owned();
    request(Arc::clone(&cluster), 1, key.clone(), Acknowledged::default()).await;
    let trigger = TriggerId::Request { key };
    let planned_sender = |handle: AvsHandle| handle.read(|state| Some(state.plans.get(&trigger)?.latest.sender));
    let sender = wait_for("a transaction is planned", || cluster.handles().find_map(planned_sender)).await;
    let (lost, others): (Vec<_>, Vec<_>) =
        cluster.operators.iter().partition(|operator| operator.keys.wallet.address() == sender);
    lost.iter().for_each(|operator| isolate(&cluster, operator.number, 0, true));
    others.iter().for_each(|operator| operator.endpoint.set(Health::Healthy));

    let handles = || others.iter().filter_map(|operator| operator.handle());
    let term = || handles().map(|handle| handle.group().health().term).max().unwrap_or_default();
    let first_term = term();
    let is_created = || handles().any(|handle| handle.read(|state| state.triggers.contains(&trigger)));
    let keep_rotating = async {
        while !is_created() {
            if let Some(leader) = handles().find(AvsHandle::leads)
                && let Some(next) = leader.read(State::next_voter)
            {
                drop(leader.group().transfer_leadership(next).await);
            }
            sleep(2 * BLOCK_INTERVAL).await;
        }
    };
    let created = until(RULE, TAKEOVER_TIMEOUT, || (!is_created()).then(|| format!("term {} has begun", term())));
    join(keep_rotating, created).await;
    if term() < first_term + 3 {
        untested("leadership moves while the plan is open");
    }
    cluster.set_endpoints(Health::Healthy);
    lost.iter().for_each(|operator| isolate(&cluster, operator.number, 0, false));
    recover(&cluster).await;
}

/// Fees rise above the bid of a transaction that creates a task, and its sender loses the leadership. Much later, fees fall.
pub async fn plan_underpriced(cluster: Arc<Cluster>) {
    const RULE: &str = "a planned task is created once";
    if !cluster.submits {
        untested("requests create tasks on chain");
    }
    cluster.calm.store(true, Ordering::Relaxed);
    let created = async || required(contract::tasks(&cluster.chain, cluster.service.service_manager).await).len();
    for (round, is_lost) in [false, true].into_iter().enumerate() {
        wait_for("everybody votes", || cluster.can_lose_one().then_some(())).await;
        wait_for("no task is open", || cluster.handles().all(|handle| handle.read(is_idle)).then_some(())).await;
        let leader = until_elected(&cluster).await;
        let block = cluster.head().number;
        wait_for("a block begins", || (cluster.head().number > block).then_some(())).await;
        request(Arc::clone(&cluster), leader.number, format!("underpriced-{round}"), Acknowledged::default()).await;
        set_base_fee(&cluster, 5).await;
        if is_lost {
            isolate(&cluster, leader.number, 0, true);
        } else if let Some(next) = leader.avs().read(State::next_voter) {
            drop(leader.avs().group().transfer_leadership(next).await);
        }
        sleep(2 * BLOCK_INTERVAL).await;
        if created().await > round {
            untested("the transaction stays in the pool");
        }
        sleep(TAKEOVER_TIMEOUT).await;
        if !is_lost && created().await == round {
            fail(RULE, format_args!("the successor of a live leader has created no task"));
        }
        set_base_fee(&cluster, 1).await;
        isolate(&cluster, leader.number, 0, false);
        sleep(TAKEOVER_TIMEOUT).await;
        let count = created().await;
        if count != round + 1 {
            fail(RULE, format_args!("{} requests have created {count} tasks", round + 1));
        }
    }
    recover(&cluster).await;
}

fn is_idle(state: &State) -> bool {
    state.plans.is_empty() && state.live_tasks().next().is_none()
}

async fn keep_requesting(cluster: Arc<Cluster>) {
    for number in 0..u32::MAX {
        request(Arc::clone(&cluster), 1, format!("request-{number}"), Acknowledged::default()).await;
        sleep(Duration::from_millis(500)).await;
    }
}

/// The leader's connections are reset again and again, first on fast links and then on slow ones.
pub async fn connections_reset(cluster: Arc<Cluster>) {
    cluster.settled().await;
    let leader = until_elected(&cluster).await;
    let term = leader.avs().group().health().term;
    for link in [0, 100].map(Duration::from_millis) {
        cluster.world.slow_down(leader.number, Slowness { link, ..Slowness::default() });
        // One follower at a time, and then all at once.
        for victim in 1..=OPERATORS + 1 {
            for other in 1..=OPERATORS {
                if other != leader.number && (victim == other || victim > OPERATORS) {
                    cluster.world.break_connections(leader.number, other);
                }
            }
            sleep(Duration::from_secs(3)).await;
        }
    }
    for operator in &cluster.operators {
        let now = operator.avs().group().health().term;
        if now != term {
            fail("resets and slow links cause no election", format_args!("the term rose from {term} to {now}"));
        }
    }
}
