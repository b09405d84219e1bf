//! Counts the network round trips that a task takes, from its request to the certificate and to the sent transaction.
//!
//! All links have the same latency, and nothing else takes time, so the counts are exact.

use std::time::Duration;

use alloy_sol_types::SolValue;
use eigenshift_engine::{AvsHandle, Triggered};
use eigenshift_env::sim::Slowness;
use eigenshift_types::{Bytes, TaskIndex};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, until};
use crate::contract::{FEED, THRESHOLD, Task};
use crate::report::fail;

/// The latency of each link.
pub const ONE_WAY_DELAY: Duration = Duration::from_millis(100);

const RULE: &str = "a quiet cluster answers";
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const TASKS: u32 = 5;

/// Parses the argument of `--slow-operator`, which applies to the last operator.
pub fn slowness(what: &str) -> Slowness {
    match what {
        "link" => Slowness { link: ONE_WAY_DELAY, ..Slowness::default() },
        "loss" => Slowness { loses_one_in: 10, ..Slowness::default() },
        "disk" => Slowness { disk: Duration::from_secs(1), ..Slowness::default() },
        _ => fail("a slowness exists", format_args!("{what}")),
    }
}

/// Returns the problems that the leader's status reports for its members.
async fn member_problems(leader: &AvsHandle) -> String {
    // One message in ten is lost.
    for _ in 0..20 {
        leader.problems().await;
    }
    let members = leader.status().members.into_iter();
    members.filter_map(|member| Some(format!("\nnode {}: {}", member.node, member.trouble?))).collect()
}

/// Returns the request bytes of a task that the contract knows.
pub fn task(index: TaskIndex) -> Bytes {
    let task = Task {
        index,
        feed: FEED,
        createdBlock: 0,
        quorumNumbers: Bytes::from_static(&[0]),
        thresholdPercentage: THRESHOLD,
    };
    task.abi_encode().into()
}

/// Counts the round trips of several tasks that the leader creates. Returns the highest counts.
pub async fn count(cluster: &Cluster) -> String {
    let nodes = cluster.operators.len();
    let voters = || {
        let least = cluster.fewest_voters();
        (least != nodes).then(|| format!("{least} of {nodes} vote"))
    };
    until(RULE, STEP_TIMEOUT, voters).await;
    let Some(handle) = cluster.handles().next().filter(AvsHandle::leads) else {
        fail(RULE, format_args!("the bootstrap node does not lead"))
    };
    let mut certified = 0.0_f64;
    let mut sent = 0.0_f64;
    // Each operator may aggregate one of the first tasks, and the others connect to it then.
    let first = u32::try_from(nodes).unwrap_or(u32::MAX);
    for index in 0..first + TASKS {
        sleep(Duration::from_secs(5)).await;
        let start = Instant::now();
        let asked = handle.request_task(format!("task {index}"), task(index)).await;
        let Ok(Triggered::Task { index: task }) = asked else { fail(RULE, format_args!("{asked:?}")) };
        let has_certificate = || {
            let open = handle.read(|state| state.tasks.get(&task).is_none_or(|task| task.certificates.is_empty()));
            open.then(|| format!("task {task} has no certificate"))
        };
        let certificate = rounds(start, has_certificate).await;
        let is_sent = || cluster.operators.iter().any(|operator| operator.endpoint.sent_after(start).is_some());
        let sending = rounds(start, || (!is_sent()).then(|| "not sent".to_owned())).await;
        if index >= first {
            certified = certified.max(certificate);
            sent = sent.max(sending);
        }
    }
    let member_problems = member_problems(&handle).await;
    format!("certificate_rounds_{nodes} {certified} rounds\ntransaction_rounds_{nodes} {sent} rounds{member_problems}")
}

/// Waits until `missing` returns nothing. Returns the time since `start` in round trips.
async fn rounds(start: Instant, missing: impl Fn() -> Option<String>) -> f64 {
    while let Some(problem) = missing() {
        if start.elapsed() > STEP_TIMEOUT {
            fail(RULE, format_args!("{problem}"));
        }
        sleep(Duration::from_millis(1)).await;
    }
    (start.elapsed().as_secs_f64() / (ONE_WAY_DELAY * 2).as_secs_f64() * 10.0).round() / 10.0
}
