//! Compares the rotation modes: how long a task takes from its request to its mined answer, with and without faults.

use std::sync::atomic::Ordering;
use std::time::Duration;

use eigenshift_engine::Triggered;
use eigenshift_ledger::Phase;
use eigenshift_ledger::settings::Mode;
use eigenshift_types::Outcome;
use futures::future::join;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, Operator};
use crate::report::fail;
use crate::rounds::{ONE_WAY_DELAY, task};
use crate::storm::isolate;

pub const MODES: [(&str, Mode); 2] = [("leadership", Mode::Leadership), ("assignment", Mode::Assignment)];

/// Time between two tasks. It is deliberately not a multiple of the block interval.
const TASK_INTERVAL: Duration = Duration::from_millis(3_100);
const STEP_TIMEOUT: Duration = Duration::from_secs(180);

/// Requests a task at an operator's node until it is accepted. Returns the seconds until that node sees the answer mined.
async fn answered(at: &Operator, number: u32) -> f64 {
    let handle = at.avs();
    let start = Instant::now();
    let is_answered = || {
        let is_mined = |phase: &Phase| matches!(phase, Phase::Closed(Outcome::Finalized { .. }));
        let request = task(number);
        handle.read(|state| state.tasks.values().any(|task| task.spec.request == request && is_mined(&task.phase)))
    };
    let mut is_taken = false;
    while !is_answered() {
        if start.elapsed() > STEP_TIMEOUT {
            fail("a cluster answers tasks", format_args!("task {number} has no answer"));
        }
        if !is_taken {
            let asked = handle.request_task(number.to_string(), task(number)).await;
            is_taken = matches!(asked, Ok(Triggered::Task { .. } | Triggered::Used));
        }
        sleep(Duration::from_millis(10)).await;
    }
    start.elapsed().as_secs_f64()
}

/// Returns the figures of the cluster's mode.
pub async fn measure(cluster: &Cluster) -> String {
    let [first, second, _] = cluster.settled().await;
    let mut quiet = Vec::new();
    let mut failing = Vec::new();
    let mut numbers = 0..;
    let mut number = || numbers.next().unwrap_or_default();
    // Each operator takes each role.
    for operator in cluster.operators.iter().flat_map(|operator| [operator; 5]) {
        sleep(TASK_INTERVAL).await;
        quiet.push(answered(operator, number()).await);
    }

    // The operators do not agree on one task.
    cluster.nondeterministic.store(true, Ordering::Relaxed);
    drop(first.avs().request_task("no answer".to_owned(), task(number())).await);
    sleep(TASK_INTERVAL).await;
    cluster.nondeterministic.store(false, Ordering::Relaxed);
    let behind = answered(first, number()).await;

    // A machine is partitioned just as the operators sign. Each one takes a turn, starting with the leader.
    for round in 0..3 * cluster.operators.len() {
        cluster.settled().await;
        let leader = cluster.operators.iter().position(|operator| operator.avs().leads()).unwrap_or_default();
        let Some(victim) = cluster.operators.iter().cycle().nth(leader + round) else { break };
        let mut signatures = cluster.truth.signatures();
        let dying = async {
            drop(signatures.changed().await);
            sleep(ONE_WAY_DELAY / 2).await;
            isolate(cluster, victim.number, 0, true);
        };
        let at = if victim.number == first.number { second } else { first };
        let during = join(answered(at, number()), dying).await.0;
        failing.extend([during, answered(at, number()).await]);
        isolate(cluster, victim.number, 0, false);
    }

    let mode = MODES.into_iter().find(|(_, mode)| *mode == cluster.settings.rotation.mode).map_or("", |(name, _)| name);
    let mean = |times: &[f64]| times.iter().sum::<f64>() / times.len() as f64;
    let figures = [
        ("mean", mean(&quiet)),
        ("behind_no_answer", behind),
        ("failure_mean", mean(&failing)),
        ("failure_longest", failing.into_iter().fold(0.0, f64::max)),
    ];
    figures.map(|(name, seconds)| format!("{mode}_{name} {seconds:.1} s")).join("\n")
}
