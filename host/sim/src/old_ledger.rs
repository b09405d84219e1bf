//! Starts a cluster from the data of an old release: a ledger of version 2, and guards without locks that have signed an open task.

use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolCall;
use eigenshift_engine::AvsHandle;
use eigenshift_ledger::settings::Policy;
use eigenshift_ledger::{FIRST_RUNNABLE_VERSION, State, Task};
use eigenshift_types::TaskIndex;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::cluster::{Attack, BLOCK_INTERVAL, Cluster, Operator, Order, until};
use crate::endpoint::Health;
use crate::questions::askCall;
use crate::report::{fail, untested};
use crate::scenarios::wait_for;
use crate::storm::{isolate, isolate_all};

/// Two of them are a majority, and reach the threshold.
pub const OPERATORS: u64 = 3;
pub const CLUSTER: Attack = Attack::scripted(Policy::AfterTask);

const OLDEST_VERSION: u32 = 2;
const STEP_TIMEOUT: Duration = Duration::from_secs(180);
const SETTLING_TIME: Duration = Duration::from_secs(2);
const RAISES: &str = "an old ledger is raised without a command";

/// Only two operators return at first. Both lose power after each step of the raise.
pub async fn raise(cluster: Arc<Cluster>) {
    let all @ [present @ .., absent] = cluster.settled().await;
    age(&cluster, sign_one(&cluster).await).await;
    join_all(all.map(|operator| operator.end(Order::Crash))).await;
    let mut signatures = cluster.truth.signatures();
    signatures.mark_unchanged();
    cluster.set_endpoints(Health::Healthy);
    isolate_all(&cluster, false);
    isolate(&cluster, absent.number, 0, true);

    let version = || cluster.handles().filter_map(|avs| avs.read(version_of)).max().unwrap_or_default();
    for next in OLDEST_VERSION + 1..=FIRST_RUNNABLE_VERSION {
        let start = Instant::now();
        while version() < next {
            if signatures.has_changed().unwrap_or_default() {
                fail("nothing is signed on an old ledger", format_args!("the version is {}", version()));
            }
            if start.elapsed() > STEP_TIMEOUT {
                fail(RAISES, format_args!("it stays on version {}", version()));
            }
            sleep(Duration::from_millis(1)).await;
        }
        join_all(present.iter().map(|operator| operator.end(Order::Crash))).await;
    }

    until_answered(&cluster, 0, "an old response answers its question").await;
    isolate(&cluster, absent.number, 0, false);
    let is_old = |avs: AvsHandle| avs.read(version_of) != Some(FIRST_RUNNABLE_VERSION);
    until(RAISES, STEP_TIMEOUT, || cluster.handles().any(is_old).then(|| "a member stays behind".to_owned())).await;
    ask(&cluster).await;
    until_answered(&cluster, 1, "a healthy cluster answers tasks").await;
}

async fn ask(cluster: &Cluster) {
    if cluster.send(askCall { number: 0 }.abi_encode()).await.is_err() {
        untested("a question is asked");
    }
}

async fn until_answered(cluster: &Cluster, index: TaskIndex, rule: &str) {
    let start = Instant::now();
    while !cluster.is_answered(index).await.unwrap_or_default() {
        if start.elapsed() > STEP_TIMEOUT {
            fail(rule, format_args!("the contract has no answer to question {index}"));
        }
        sleep(BLOCK_INTERVAL).await;
    }
}

fn version_of(state: &State) -> Option<u32> {
    state.settings.as_ref().map(|settings| settings.ledger_version)
}

/// Lets all operators sign the first question, but keeps its answer off the chain. Returns its task as it was created.
async fn sign_one(cluster: &Cluster) -> Task {
    cluster.set_endpoints(Health::NoGas);
    ask(cluster).await;
    let created = || cluster.handles().find_map(|avs| avs.read(|state| state.tasks.get(&0).cloned()));
    let task = wait_for("a task is created", created).await;
    let has_signed = |operator: &Operator| cluster.truth.has_responded(&operator.id().to_string(), 0);
    wait_for("all operators sign", || cluster.operators.iter().all(has_signed).then_some(())).await;
    sleep(SETTLING_TIME).await;
    task
}

/// Cuts all links, rewrites the guards, and takes the version and the task's certificate back. The ledgers change at one log position, so they
/// stay equal.
async fn age(cluster: &Cluster, open: Task) {
    let is_level = |avs: AvsHandle| avs.read(|state| state.applied) == cluster.truth.last_applied();
    wait_for("all ledgers are level", || cluster.handles().all(is_level).then_some(())).await;
    isolate_all(cluster, true);
    cluster.truth.forget_settings();
    cluster.truth.expect_lower_publisher_threshold();
    let lower = |state: &mut State| {
        state.settings.iter_mut().for_each(|known| known.ledger_version = OLDEST_VERSION);
        state.publisher_threshold = None;
        state.tasks.insert(0, open.clone());
    };
    if !cluster.handles().all(|avs| avs.forge(lower).is_ok() && avs.strip_guard().is_ok()) {
        untested("the data is rewritten");
    }
    for avs in cluster.handles() {
        if avs.group().snapshot_now().await.is_err() {
            untested("the old ledger is stored");
        }
    }
    sleep(SETTLING_TIME).await;
}
