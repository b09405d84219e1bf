//! Publishes correct and faulty versions of the AVS's logic while some results differ at random. The correct versions must stay, and the
//! faulty ones must be rolled back with a reason.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use eigenshift_engine::{AvsHandle, Triggered};
use eigenshift_types::{B256, TaskIndex};
use futures::future::join_all;

use crate::cluster::{Cluster, until};
use crate::logic::{Fault, version};
use crate::report::fail;
use crate::rounds;
use crate::storm::publish;

const RULE: &str = "good versions stay, and bad ones go";
const STEP_TIMEOUT: Duration = Duration::from_secs(600);

/// The number of tasks that are requested concurrently.
const BATCH_SIZE: usize = 5;
/// A faulty version must be rolled back within this many tasks.
const MAX_TASKS_UNTIL_ROLLBACK: usize = 100;

/// The versions in order of publication. A faulty one comes with a fragment of its expected rollback reason.
const VERSIONS: [(u8, Option<&str>); 8] = [
    (1, None),
    (2, None),
    (Fault::Differs as u8, Some("differing responses on node")),
    (3, None),
    (Fault::Traps as u8, Some("unreachable")),
    (4, None),
    (Fault::OutOfFuel as u8, Some("ran out of fuel")),
    (5, None),
];

fn active(handle: &AvsHandle) -> B256 {
    handle.read(|state| state.bundle)
}

/// Requests a task, and waits until it has ended.
async fn task(handle: &AvsHandle, key: String) {
    let asked = handle.request_task(key, rounds::task(0)).await;
    let Ok(Triggered::Task { index }) = asked else { fail(RULE, format_args!("{asked:?}")) };
    let is_open = |index: TaskIndex| handle.read(|state| state.live_task(index).is_some());
    until(RULE, STEP_TIMEOUT, || is_open(index).then(|| format!("task {index} is open"))).await;
}

/// Runs `tasks` tasks on each version.
pub async fn check(cluster: &Arc<Cluster>, tasks: usize) -> String {
    let missing = || {
        let count = cluster.handles().count();
        let least = cluster.fewest_voters();
        (count.min(least) < cluster.operators.len()).then(|| format!("{least} vote"))
    };
    until(RULE, STEP_TIMEOUT, missing).await;
    cluster.noisy.store(true, Ordering::Relaxed);
    let Some((operator, handle)) = cluster.operators.iter().find_map(|operator| Some((operator, operator.handle()?)))
    else {
        fail(RULE, format_args!("no node runs"))
    };
    let mut last = version(0).digest();
    let mut gone = Vec::new();
    for (number, fault) in VERSIONS {
        let digest = version(number).digest();
        publish(cluster, operator, number).await;
        until(RULE, STEP_TIMEOUT, || (active(&handle) != digest).then(|| format!("version {number} is not active")))
            .await;
        let mut left_after = None;
        for round in 0..tasks / BATCH_SIZE {
            join_all((0..BATCH_SIZE).map(|position| task(&handle, format!("{number}-{round}-{position}")))).await;
            if active(&handle) != digest {
                left_after.get_or_insert((round + 1) * BATCH_SIZE);
            }
        }
        let status = handle.status().bundles;
        let why = status.active_why.unwrap_or_default();
        match (fault, left_after) {
            (None, None) => last = digest,
            (Some(words), Some(after))
                if after <= MAX_TASKS_UNTIL_ROLLBACK && status.active == last && why.contains(words) =>
            {
                gone.push(after.to_string());
            }
            _ => fail(RULE, format_args!("version {number} ({fault:?}): left after {left_after:?} tasks: {why}")),
        }
    }
    format!("5 good versions stay, 3 bad ones are gone after {} tasks", gone.join(", "))
}
