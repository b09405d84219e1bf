//! How quickly a killed leader or a silent aggregator is replaced, and that a live leader is not.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::sim::Slowness;
use eigenshift_ledger::{Phase, State, Task};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, Order, until};
use crate::report::fail;
use crate::rounds;
use crate::scenarios::{elected, until_elected, wait_for};
use crate::storm::{Acknowledged, isolate, recover, request};

pub const OPERATORS: u64 = 4;

/// From the kill to the last certificate. Mining the answers takes additional blocks.
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(1500);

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
