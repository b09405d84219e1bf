//! Prints the figures of `cargo xtask bench cluster scale`, one on each line: `name value unit`.
//!
//! Arguments choose groups of figures. Without arguments, both groups run.

mod cluster;
mod scale;

use std::error::Error;
use std::time::{Duration, Instant};

use eigenshift_consensus::Timing;
use eigenshift_engine::Timeouts;
use eigenshift_env::Env;
use eigenshift_ledger::Settings;
use eigenshift_ledger::settings::{Mode, Policy};
use eigenshift_node::NodeOptions;
use futures::future::join_all;

use cluster::{Cluster, Outcome, request, wait};

fn print(name: &str, value: f64, unit: &str) {
    println!("{name} {value:.1} {unit}");
}

fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    let at = (sorted.len() * percent / 100).min(sorted.len().saturating_sub(1));
    sorted.get(at).copied().unwrap_or_default()
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

const OPERATORS: usize = 4;

/// Restores the production timers, because loopback nodes default to shorter timeouts.
fn default_timers(options: &mut NodeOptions) {
    (options.timing, options.timeouts) = (Timing::default(), Timeouts::default());
}

/// Starts a cluster of four operators.
async fn start(env: &Env, change: impl FnOnce(&mut Settings)) -> Outcome<Cluster> {
    start_with(env, change, |_| {}).await
}

async fn start_with(
    env: &Env,
    change: impl FnOnce(&mut Settings),
    options_of: fn(&mut NodeOptions),
) -> Outcome<Cluster> {
    let mut cluster = Cluster::prepare(env, OPERATORS, change, options_of).await?;
    for keys in cluster.register(OPERATORS).await? {
        cluster.join(keys).await?;
    }
    wait(cluster.first()?, |state| (state.voters.len() == OPERATORS).then_some(())).await?;
    Ok(cluster)
}

/// Measures the time between the leader applying a task's log entry and applying its certificate. Only one task is open at a time.
async fn latency(env: &Env) -> Outcome<()> {
    let cluster = start(env, |settings| settings.rotation.policy = Policy::Sticky).await?;
    let (_, leader) = cluster.leader()?;
    let mut times = Vec::new();
    for number in 0..220 {
        let created = async {
            wait(leader, |state| state.tasks.contains_key(&number).then_some(())).await?;
            Ok::<_, Box<dyn Error>>(Instant::now())
        };
        let (asked, created) = tokio::join!(leader.request_task(format!("latency-{number}"), request(number)), created);
        asked?;
        wait(leader, |state| state.tasks.get(&number).filter(|task| !task.certificates.is_empty()).map(drop)).await?;
        // The first 20 tasks only warm up.
        if number >= 20 {
            times.push(created?.elapsed());
        }
        wait(leader, |state| state.tasks.get(&number).filter(|task| !task.is_live()).map(drop)).await?;
    }
    times.sort_unstable();
    print("task_latency_p50_ms", millis(percentile(&times, 50)), "ms");
    print("task_latency_p99_ms", millis(percentile(&times, 99)), "ms");
    cluster.local.stop(false).await;
    Ok(())
}

/// Measures completed tasks per second, with 64 requests in flight.
async fn throughput(env: &Env) -> Outcome<()> {
    const TASKS: u32 = 1_000;
    let cluster = start(env, |settings| {
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 256;
        settings.retention = 4_096;
    })
    .await?;
    let (_, leader) = cluster.leader()?;
    // The first task also commits the operator set, so do not measure it.
    leader.request_task("warm-up".into(), request(0)).await?;
    let start = Instant::now();
    let ask = async |lane: u32| -> Outcome<()> {
        for number in (lane..TASKS).step_by(64) {
            leader.request_task(format!("throughput-{number}"), request(number)).await?;
        }
        Ok(())
    };
    for asked in join_all((0..64).map(ask)).await {
        asked?;
    }
    wait(leader, |state| (state.ended.len() > TASKS as usize).then_some(())).await?;
    print("tasks_per_second", f64::from(TASKS) / start.elapsed().as_secs_f64(), "1/s");
    cluster.local.stop(false).await;
    Ok(())
}

/// Measures the time from the start of a leadership transfer until the next leader is confirmed.
async fn leadership_transfer(env: &Env) -> Outcome<()> {
    let cluster = start(env, |settings| settings.rotation.policy = Policy::Sticky).await?;
    cluster.first()?.request_task("warm-up".into(), request(0)).await?;
    wait(cluster.first()?, |state| (!state.ended.is_empty()).then_some(())).await?;
    let mut times = Vec::new();
    for _ in 0..40 {
        let (number, from) = cluster.leader()?;
        let (_, to) = cluster.local.running().nth(number % OPERATORS).ok_or("a follower")?;
        let start = Instant::now();
        from.group().transfer_leadership(to.identity().node).await?;
        let mut leadership = to.group().leadership();
        tokio::time::timeout(Duration::from_secs(60), leadership.wait_for(|leadership| leadership.ready)).await??;
        times.push(start.elapsed());
    }
    times.sort_unstable();
    print("handover_p50_ms", millis(percentile(&times, 50)), "ms");
    print("handover_p99_ms", millis(percentile(&times, 99)), "ms");
    cluster.local.stop(false).await;
    Ok(())
}

/// Measures the time from a leader crash to the next certificate, with production timers.
async fn failover(env: &Env) -> Outcome<()> {
    let mut times = Vec::new();
    for round in 0..7 {
        let mut cluster = start_with(env, |_| {}, default_timers).await?;
        cluster.first()?.request_task("warm-up".into(), request(0)).await?;
        wait(cluster.first()?, |state| (!state.ended.is_empty()).then_some(())).await?;
        let (leader, _) = cluster.leader()?;
        let start = Instant::now();
        cluster.local.kill(leader);
        cluster.first()?.request_task(format!("failover-{round}"), request(1)).await?;
        let is_certified = |state: &eigenshift_ledger::State| {
            let newest = state.tasks.values().next_back()?;
            (newest.spec.index > 0 && !newest.certificates.is_empty()).then_some(())
        };
        wait(cluster.first()?, is_certified).await?;
        times.push(start.elapsed());
        cluster.local.stop(false).await;
    }
    times.sort_unstable();
    print("failover_p50_ms", millis(percentile(&times, 50)), "ms");
    Ok(())
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let wanted: Vec<String> = std::env::args().skip(1).collect();
    let chosen = |group: &str| wanted.is_empty() || wanted.iter().any(|name| name == group);
    let env = Env::real();
    if chosen("cluster") {
        latency(&env).await?;
        throughput(&env).await?;
        leadership_transfer(&env).await?;
        failover(&env).await?;
    }
    if chosen("scale") {
        scale::bench(&env).await?;
    }
    Ok(())
}
