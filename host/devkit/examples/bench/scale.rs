//! `cargo xtask bench scale`: how the cost per operator grows with the cluster size.

use std::time::{Duration, Instant};

use eigenshift_aggregation::{Operators, check_certificate};
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_env::Env;
use eigenshift_ledger::{Settings, State};
use eigenshift_testing::usage;

use crate::cluster::{Cluster, Outcome, request, wait};
use crate::{default_timers, millis, percentile, print};

const SIZES: [usize; 4] = [4, 16, 64, 200];
const TASKS: u32 = 20;
/// Number of operators that join at each cluster size, to measure the join time.
const JOINS: usize = 3;
/// Iterations of the reference measurement.
const RUNS: u32 = 50;

/// Measures one cluster while it grows. It has the default settings, so each task has another aggregator.
pub async fn bench(env: &Env) -> Outcome<()> {
    let max = SIZES.last().map_or(0, |last| last + JOINS);
    let mut cluster =
        Cluster::prepare(env, max, |settings| *settings = Settings::recommended(settings.registry), default_timers)
            .await?;
    let mut next = 0;
    for size in SIZES {
        let missing = size.saturating_sub(cluster.local.size());
        for keys in cluster.register(missing).await? {
            cluster.join(keys).await?;
        }
        next = tasks(&cluster, size, next).await?;
        let mut times = Vec::new();
        for keys in cluster.register(JOINS).await? {
            let start = Instant::now();
            cluster.join(keys).await?;
            times.push(start.elapsed());
        }
        times.sort_unstable();
        print(&format!("join_ms_{size}"), millis(percentile(&times, 50)), "ms");
    }
    cluster.local.stop(false).await;
    Ok(())
}

/// Measures tasks, one at a time, starting at the task index `from`. Returns the next free index.
async fn tasks(cluster: &Cluster, size: usize, from: u32) -> Outcome<u32> {
    let leader = cluster.first()?;
    let has_ended = |number: u32| {
        move |state: &State| state.tasks.get(&number).filter(|task| !task.is_live()).map(|task| task.spec.clone())
    };
    let finish = async |number: u32| -> Outcome<_> {
        leader.request_task(format!("scale-{number}"), request(number)).await?;
        wait(leader, has_ended(number)).await
    };
    // The first task also commits the operator set.
    finish(from).await?;
    // Operators that have just joined are still replaying the log, which is not the cost of a task.
    let catch_up = async |number: u32| -> Outcome<()> {
        for (_, operator) in cluster.local.running() {
            wait(operator, has_ended(number)).await?;
        }
        Ok(())
    };
    catch_up(from).await?;
    let start = Instant::now();
    let before = operators_cpu()?;
    for number in from + 1..=from + TASKS {
        finish(number).await?;
    }
    let elapsed = start.elapsed();
    catch_up(from + TASKS).await?;
    let operators = cluster.local.size() as f64;
    let cpu = operators_cpu()?.saturating_sub(before);
    print(&format!("task_ms_{size}"), millis(elapsed / TASKS), "ms");
    print(&format!("cpu_ms_per_operator_{size}"), millis(cpu / TASKS) / operators, "ms");
    print(&format!("ref_cpu_ms_per_operator_{size}"), millis(min_cpu_time(leader, from + TASKS)?), "ms");
    Ok(from + TASKS + 1)
}

/// CPU time of this process so far, excluding the embedded chain, which is not part of an operator's cost.
fn operators_cpu() -> Outcome<Duration> {
    let mut chain = Duration::ZERO;
    for thread in std::fs::read_dir("/proc/self/task")? {
        // The thread may have exited since the directory was listed.
        let stat = std::fs::read_to_string(thread?.path().join("stat")).unwrap_or_default();
        if stat.contains("(embedded-chain") {
            chain += usage::cpu_in(&stat);
        }
    }
    Ok(usage::cpu().saturating_sub(chain))
}

/// The lower bound on an operator's CPU time per task: signing its response and verifying the certificate.
fn min_cpu_time(leader: &eigenshift_engine::AvsHandle, task: u32) -> Outcome<Duration> {
    let found = leader.read(|state| {
        let task = state.tasks.get(&task)?;
        let certificate = task.certificates.values().next()?.clone();
        Some((task.spec.quorums.clone(), certificate, state.sets.get(&task.spec.set_digest)?.clone()))
    });
    let (quorums, certificate, set) = found.ok_or("a certificate")?;
    let operators = Operators::from_set(&set)?;
    let key = SecretKey::from_bytes(Curve::Bn254, &[7; 32])?;
    let start = Instant::now();
    for _ in 0..RUNS {
        std::hint::black_box(key.sign(certificate.digest));
        if !check_certificate(&operators, &quorums, &certificate)?.verifies() {
            return Err("a valid certificate".into());
        }
    }
    Ok(start.elapsed() / RUNS)
}
