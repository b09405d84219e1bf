//! Counts the messages and bytes that the leader, a voter and a learner exchange with other members, per task and per idle
//! second. Requests to the chain do not cross the simulated network.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_engine::{AvsHandle, Triggered};
use eigenshift_env::sim::net::Traffic;
use eigenshift_ledger::Phase;
use eigenshift_types::Outcome;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, until};
use crate::report::fail;
use crate::rounds::task;

/// The latency of each link.
pub const ONE_WAY_DELAY: Duration = Duration::from_millis(10);

const RULE: &str = "a quiet cluster answers";
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const TASKS: u32 = 8;
const IDLE_TIME: Duration = Duration::from_secs(10);
/// Covers the voters' check of a task, which waits for finality, and the closing of unused connections.
const SETTLE_TIME: Duration = Duration::from_secs(35);

/// The traffic of all machines during some time.
struct Window {
    traffic: BTreeMap<u64, Traffic>,
    seconds: f64,
}

impl Window {
    async fn of(cluster: &Cluster, work: impl Future<Output = ()>) -> Self {
        drop(cluster.world.take_traffic());
        let start = Instant::now();
        work.await;
        Self { traffic: cluster.world.take_traffic(), seconds: start.elapsed().as_secs_f64() }
    }

    /// The mean over these machines.
    fn mean(&self, machines: &[u64], count: fn(&Traffic) -> u64) -> f64 {
        let sum: u64 = machines.iter().filter_map(|machine| self.traffic.get(machine)).map(count).sum();
        sum as f64 / machines.len() as f64
    }
}

/// Requests a task, and waits until its answer is mined.
async fn finish(handle: &AvsHandle, number: u32) {
    let asked = handle.request_task(format!("task {number}"), task(number)).await;
    let Ok(Triggered::Task { index }) = asked else { fail(RULE, format_args!("{asked:?}")) };
    let unanswered = || {
        let phase = handle.read(|state| state.tasks.get(&index).map(|known| known.phase.clone()));
        let is_mined = matches!(phase, Some(Phase::Closed(Outcome::Finalized { .. })));
        (!is_mined).then(|| format!("task {index} is {phase:?}"))
    };
    until(RULE, STEP_TIMEOUT, unanswered).await;
}

/// The numbers of the operators, by role.
fn roles(cluster: &Cluster) -> BTreeMap<&'static str, Vec<u64>> {
    let mut roles: BTreeMap<&'static str, Vec<u64>> = BTreeMap::new();
    for operator in &cluster.operators {
        let avs = operator.avs();
        let node = avs.identity().node;
        let role = match (avs.leads(), avs.read(|state| state.voters.contains(&node))) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        roles.entry(role).or_default().push(operator.number);
    }
    roles
}

/// Returns one line per figure, such as `learner_messages_per_task_200 41.0`. Each is the mean over the operators in that role,
/// so it includes their turns as aggregator.
pub async fn measure(cluster: &Cluster) -> String {
    let nodes = cluster.operators.len();
    let [first, _, _] = cluster.settled().await;
    let handle = first.avs();
    let seats = nodes.min(cluster.settings.max_voters as usize);
    let free_seats = || {
        let voters = handle.read(|state| state.voters.len());
        (voters < seats).then(|| format!("{voters} of {seats} vote"))
    };
    until(RULE, STEP_TIMEOUT, free_seats).await;
    // The first task also commits the operator set.
    finish(&handle, 0).await;
    sleep(SETTLE_TIME).await;
    let baseline = Window::of(cluster, sleep(IDLE_TIME)).await;
    let tasks = async {
        for number in 1..=TASKS {
            finish(&handle, number).await;
        }
        sleep(SETTLE_TIME).await;
    };
    let busy = Window::of(cluster, tasks).await;
    // Measured after the tasks, so that connections to former aggregators count.
    let idle = Window::of(cluster, sleep(IDLE_TIME)).await;
    let messages: fn(&Traffic) -> u64 = |traffic| traffic.messages;
    let bytes: fn(&Traffic) -> u64 = |traffic| traffic.bytes;
    let mut lines = Vec::new();
    for (role, machines) in roles(cluster) {
        for (unit, count) in [("messages", messages), ("bytes", bytes)] {
            let background = baseline.mean(&machines, count) / baseline.seconds * busy.seconds;
            let per_task = (busy.mean(&machines, count) - background) / f64::from(TASKS);
            let per_second = idle.mean(&machines, count) / idle.seconds;
            lines.push(format!("{role}_{unit}_per_task_{nodes} {per_task:.1}"));
            lines.push(format!("{role}_{unit}_per_idle_second_{nodes} {per_second:.1}"));
        }
    }
    lines.join("\n")
}
