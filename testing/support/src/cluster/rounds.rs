//! Many plugin swaps and roll-backs under a steady load of tasks, with checks. A test and a benchmark use this.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use eigenshift_chain::Wallet;
use eigenshift_engine::{AvsHandle, Publication, Triggered};
use eigenshift_ledger::command::activation_hash;
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Phase, State, TriggerId};
use eigenshift_node::Logic;
use eigenshift_plugin::{Compiler, Grants};
use eigenshift_types::{B256, Bundle, Bytes, NodeId, Outcome, Service, TaskIndex};
use futures::future::join_all;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use super::versions::{answer, digest, version};
use super::{Cluster, Plan, wait, within};

/// The size of one run.
pub struct Scale {
    pub operators: usize,
    pub tasks_per_second: u32,
    /// Maximum number of open tasks. On a slow machine, this lowers the rate instead of letting tasks pile up.
    pub open: usize,
    pub swaps: u8,
    pub roll_backs: u8,
    /// Number of functions of 4 KiB in the code of each version.
    pub functions: usize,
    /// Number of tasks that must end between two swaps.
    pub between: usize,
}

/// Measurements of one run. The durations are sorted.
#[derive(Default)]
pub struct Figures {
    /// Time from a bundle's deployment to its activation: fetching, validation, compilation, trial runs and reporting.
    pub ready: Vec<Duration>,
    /// Time between the last task of one version and the first task of the next.
    pub gaps: Vec<Duration>,
    /// Time between two tasks of the same version.
    pub usual_gaps: Vec<Duration>,
    /// Latency from request to completion, for tasks that ran while no bundle was proposed.
    pub steady: Vec<Duration>,
    /// Latency from request to completion, for tasks that ran while a bundle was proposed.
    pub swapping: Vec<Duration>,
    /// Tasks per second, on average. It is lower than the requested rate if the machine cannot keep up.
    pub rate: f64,
}

/// The account that may sign bundles.
pub fn publisher() -> Wallet {
    Wallet::from_bytes(&[77; 32]).unwrap()
}

/// Returns the number of the next activation, and the publisher's signature for it.
pub fn signature(service: &Service, handle: &AvsHandle, digest: B256) -> (u64, Bytes) {
    let sequence = handle.read(|state| state.activations);
    (sequence, publisher().sign_hash(activation_hash(service, digest, sequence)).unwrap())
}

/// Proposes a new bundle.
pub async fn deploy(service: &Service, handle: &AvsHandle, bundle: &Bundle) {
    let (sequence, signature) = signature(service, handle, bundle.digest());
    let deployed =
        handle.propose_bundle(bundle.to_bytes(), Publication { sequence, shadow: None, signature }).await.unwrap();
    assert_eq!(deployed, bundle.digest());
}

/// Proposes a bundle that was active before.
pub async fn roll_back(service: &Service, handle: &AvsHandle, digest: B256) {
    let (sequence, signature) = signature(service, handle, digest);
    handle.propose_former(digest, Publication { sequence, shadow: None, signature }).await.unwrap();
}

/// Waits until the bundle is active on every running node.
pub async fn wait_active(cluster: &Cluster, digest: B256) {
    for number in cluster.live() {
        let runs = |state: &State| (state.bundle == digest).then_some(());
        wait(cluster.handle(number), "the bundle is active", runs).await;
    }
}

/// A requested task: its index, the time of the request, and how long the task took to end.
type Asked = (TaskIndex, Instant, Duration);

/// Error codes while leadership moves. The client then repeats the request with the same key.
const TRANSIENT_CODES: [&str; 2] = ["not-now", "no-leader"];

async fn request(handle: &AvsHandle, number: usize) -> TaskIndex {
    let key = format!("round-{number}");
    loop {
        match handle.request_task(key.clone(), Bytes::from([7; 32])).await {
            Ok(Triggered::Task { index }) => return index,
            Ok(Triggered::Used) => {
                let trigger = TriggerId::Request { key };
                let made = |state: &State| {
                    state.tasks.values().find(|task| task.trigger == trigger).map(|task| task.spec.index)
                };
                return wait(handle, "the task made at the first try", made).await;
            }
            Err(error) if TRANSIENT_CODES.contains(&error.code()) => {
                tokio::time::sleep(Duration::from_millis(20)).await
            }
            other => panic!("request {number} made no task: {other:?}"),
        }
    }
}

async fn ask(handle: AvsHandle, number: usize) -> Asked {
    let start = Instant::now();
    let index = within("a request", request(&handle, number)).await;
    let ended = |state: &State| match &state.tasks.get(&index)?.phase {
        Phase::Closed(outcome) => Some(outcome.clone()),
        Phase::Open | Phase::Submitting => None,
    };
    let outcome = wait(&handle, &format!("task {index} ends"), ended).await;
    assert_eq!(outcome, Outcome::Done, "task {index}");
    (index, start, start.elapsed())
}

/// Requests tasks at a steady rate until `stopped`. `limits` are tasks per second, and the largest number of open
/// tasks.
async fn load(handles: Vec<AvsHandle>, limits: (u32, usize), mut stopped: watch::Receiver<bool>) -> Vec<Asked> {
    let (per_second, open) = limits;
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / per_second);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let slots = Arc::new(Semaphore::new(open));
    let mut asked: Vec<JoinHandle<Asked>> = Vec::new();
    loop {
        let slot = async {
            ticks.tick().await;
            Arc::clone(&slots).acquire_owned().await.unwrap()
        };
        let slot = tokio::select! {
            slot = slot => slot,
            _ = stopped.changed() => break,
        };
        let handle = handles[asked.len() % handles.len()].clone();
        let number = asked.len();
        asked.push(tokio::spawn(async move {
            let asked = ask(handle, number).await;
            drop(slot);
            asked
        }));
    }
    join_all(asked).await.into_iter().map(|task| task.unwrap()).collect()
}

/// Each task's bundle and the time at which one node saw the task, keyed by the log index of its creation.
type Created = BTreeMap<u64, (B256, Instant)>;

/// How many of the latest tasks each poll of the ledger reads. Fewer than that are created between two polls.
const MAX_TASKS_PER_POLL: usize = 512;

async fn observe(handle: AvsHandle, mut stopped: watch::Receiver<bool>) -> Created {
    let mut created = Created::new();
    let mut seen = 0;
    let mut changes = handle.changes();
    let mut last = false;
    loop {
        changes.borrow_and_update();
        let now = Instant::now();
        handle.read(|state| {
            let newest = state.tasks.values().rev().take(MAX_TASKS_PER_POLL).filter(|task| task.created_at > seen);
            created.extend(newest.map(|task| (task.created_at, (task.spec.bundle_digest, now))));
            seen = state.applied;
        });
        if last {
            return created;
        }
        tokio::select! {
            changed = changes.changed() => changed.unwrap(),
            _ = stopped.changed() => last = true,
        }
    }
}

/// Does all swaps and roll-backs, one after the other. Returns the versions in the order in which they were active, and
/// the start and end of each proposal.
async fn swap(cluster: &Cluster, scale: &Scale, figures: &mut Figures) -> (Vec<Bundle>, Vec<(Instant, Instant)>) {
    let service = &cluster.service;
    let mut versions = vec![version(0, scale.functions)];
    let mut windows = Vec::new();
    let swaps = usize::from(scale.swaps);
    let roll_backs = usize::from(scale.roll_backs);
    settled(cluster, scale).await;
    for round in 1..=swaps + roll_backs {
        let handle = cluster.handle(round % scale.operators);
        let next = match u8::try_from(round) {
            Ok(number) if round <= swaps => version(number, scale.functions),
            // Each roll-back goes one version further back.
            _ => versions[2 * swaps - round].clone(),
        };
        let start = Instant::now();
        if round <= swaps {
            deploy(service, handle, &next).await;
        } else {
            roll_back(service, handle, next.digest()).await;
        }
        wait(handle, "the activation", |state| (state.bundle == next.digest()).then_some(())).await;
        if round <= swaps {
            figures.ready.push(start.elapsed());
        }
        wait_active(cluster, next.digest()).await;
        windows.push((start, Instant::now()));
        settled(cluster, scale).await;
        versions.push(next);
    }
    (versions, windows)
}

/// Waits until `scale.between` tasks that were created after this call have ended.
async fn settled(cluster: &Cluster, scale: &Scale) {
    let handle = cluster.handle(0);
    let since = handle.read(|state| state.applied);
    let enough = |state: &State| {
        let newest = state.tasks.values().rev().take(MAX_TASKS_PER_POLL).filter(|task| task.created_at > since);
        (newest.filter(|task| !task.is_live()).count() >= scale.between).then_some(())
    };
    wait(handle, "tasks of the version end", enough).await;
}

/// Starts a cluster, does all swaps under load, and checks the result.
///
/// # Panics
/// When a task is lost, fails, or is answered by a version that was not active at its position in the log.
pub async fn run(scale: &Scale, compiler: Compiler) -> Figures {
    let plan = Plan {
        settings: |settings| {
            settings.publishers = vec![publisher().address()];
            settings.rotation.mode = Mode::Assignment;
            settings.max_open_tasks = 256;
            settings.retention = 65_536;
        },
        compiler,
        ..Plan::of(scale.operators)
    };
    let mut cluster = Cluster::prepare(&plan).await;
    for number in 0..scale.operators {
        cluster.run(number, Logic::plugin(version(0, scale.functions), Grants::all())).await;
    }
    cluster.wait_voters(scale.operators).await;
    let stop = watch::Sender::new(false);
    let handles = (0..scale.operators).map(|number| cluster.handle(number).clone()).collect();
    let start = Instant::now();
    let asking = tokio::spawn(load(handles, (scale.tasks_per_second, scale.open), stop.subscribe()));
    let observing = tokio::spawn(observe(cluster.handle(0).clone(), stop.subscribe()));
    let mut figures = Figures::default();
    let (versions, windows) = swap(&cluster, scale, &mut figures).await;
    let asked_for = start.elapsed();
    stop.send_replace(true);
    let asked = asking.await.unwrap();
    let created = observing.await.unwrap();
    figures.rate = f64::from(u32::try_from(asked.len()).unwrap()) / asked_for.as_secs_f64();
    holds(&cluster, &versions, &asked).await;
    for (_, start, took) in &asked {
        let swapping = windows.iter().any(|(from, to)| start < to && *start + *took > *from);
        if swapping { figures.swapping.push(*took) } else { figures.steady.push(*took) }
    }
    for (before, after) in created.values().zip(created.values().skip(1)) {
        let gap = after.1.duration_since(before.1);
        if before.0 == after.0 { figures.usual_gaps.push(gap) } else { figures.gaps.push(gap) }
    }
    let Figures { ready, gaps, usual_gaps, steady, swapping, .. } = &mut figures;
    [ready, gaps, usual_gaps, steady, swapping].into_iter().for_each(|all| all.sort_unstable());
    cluster.end().await;
    figures
}

/// Checks the ledger of every node after the run.
async fn holds(cluster: &Cluster, versions: &[Bundle], asked: &[Asked]) {
    let number_of = |digest: B256| versions.iter().position(|bundle| bundle.digest() == digest).unwrap();
    // Each request has been tracked to completion on one node only. Wait until all nodes have caught up.
    let applied = cluster.live().map(|node| cluster.handle(node).read(|state| state.applied)).max().unwrap();
    for node in cluster.live() {
        wait(cluster.handle(node), "it applies everything", |state| (state.applied >= applied).then_some(())).await;
        assert_eq!(cluster.handle(node).evidence().len(), 0, "nobody signed two answers");
        cluster.handle(node).read(|state| {
            assert_eq!(state.tasks.len(), asked.len(), "each request made one task");
            assert_eq!(state.activations as usize + 1, versions.len());
            assert_eq!(state.bundle, versions.last().unwrap().digest());
            assert!(state.faults.is_empty() && state.complaints.is_empty(), "{:?}", state.complaints);
            assert_eq!(state.no_answers, BTreeMap::<NodeId, String>::new());
            for (index, ..) in asked {
                let task = &state.tasks[index];
                assert_eq!(task.phase, Phase::Closed(Outcome::Done), "task {index}");
                // A certificate proves that its signers signed this digest. Only one version gives this digest.
                let number = u8::try_from(number_of(task.spec.bundle_digest)).unwrap();
                let certificates: Vec<_> = task.certificates.values().collect();
                assert_eq!(certificates.len(), 1, "task {index}");
                assert_eq!(certificates[0].digest, digest(number), "task {index}");
                assert_eq!(certificates[0].payload, answer(number), "task {index}");
            }
            // In log order, all tasks of one version come before the first task of the next version.
            let mut tasks: Vec<_> =
                state.tasks.values().map(|task| (task.created_at, task.spec.bundle_digest)).collect();
            tasks.sort_unstable();
            let mut order: Vec<B256> = tasks.into_iter().map(|(_, digest)| digest).collect();
            order.dedup();
            assert_eq!(order, versions.iter().map(Bundle::digest).collect::<Vec<_>>());
        });
    }
}
