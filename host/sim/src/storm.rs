//! The default mode: random faults and load from a seed, and the invariants that must hold afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use eigenshift_engine::{AvsHandle, Triggered};
use eigenshift_env::sim::Dice;
use eigenshift_env::sim::disk::DiskFault;
use eigenshift_ledger::command::{Cause, HealthIssue, PlanTask};
use eigenshift_ledger::{Command, Phase, State, Task, TriggerId};
use eigenshift_types::logic::Trigger;
use eigenshift_types::{Address, B256, Bytes, Outcome};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::batches;
use crate::cluster::{ALL_BUT_KEY, Cluster, EVERYTHING, LOG, Operator, Order, until};
use crate::contract;
use crate::draw::{any, seconds};
use crate::endpoint::Health;
use crate::fees::faults;
use crate::logic::{price, version};
use crate::publishers;
use crate::report::fail;
use crate::rounds;
use crate::settings;

/// How long everything may take to recover once the faults have stopped. A task expires after 30 seconds.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(150);
/// How long voters suspend a leader for its first offence.
const SUSPENSION: Duration = Duration::from_secs(300);
/// How long after the faults a suspension that they caused may reach the ledger. The voters agree on it once their links are back, and must
/// then elect a leader.
pub const SUSPENSION_DELAY: Duration = Duration::from_secs(20);
/// A healthy cluster finishes a task in this time.
pub const TASK_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit for each operator's disk.
const MAX_DISK_BYTES: u64 = 64 << 20;

/// The memory limit for the whole simulation.
const MAX_MEMORY_KIB: u64 = 512 << 10;

/// Requests that the cluster has acknowledged.
pub type Acknowledged = Arc<Mutex<BTreeMap<String, Triggered>>>;

/// Cuts or restores all links between an operator and the others. `ways`: 0 both directions, 1 only from it, 2 only to it.
pub fn isolate(cluster: &Cluster, victim: u64, ways: u64, cut: bool) {
    for other in cluster.operators.iter().map(|other| other.number).filter(|other| *other != victim) {
        if ways != 2 {
            cluster.world.cut(victim, other, cut);
        }
        if ways != 1 {
            cluster.world.cut(other, victim, cut);
        }
    }
}

/// Partitions an operator off for `length`. See [`isolate`] for `ways`.
pub async fn isolate_for(cluster: &Cluster, victim: u64, ways: u64, length: Duration) {
    isolate(cluster, victim, ways, true);
    sleep(length).await;
    isolate(cluster, victim, ways, false);
}

/// Cuts or restores all links of the cluster.
pub fn isolate_all(cluster: &Cluster, cut: bool) {
    cluster.operators.iter().for_each(|operator| isolate(cluster, operator.number, 0, cut));
}

/// Cuts or restores the link between two operators, in both directions.
pub fn cut_link(cluster: &Cluster, one: u64, other: u64, cut: bool) {
    cluster.world.cut(one, other, cut);
    cluster.world.cut(other, one, cut);
}

/// Stops an operator's machine for `length`.
pub async fn freeze(cluster: &Cluster, victim: u64, length: Duration) {
    cluster.world.pause(victim, true);
    sleep(length).await;
    cluster.world.pause(victim, false);
}

/// Splits the cluster in two halves. One operator still reaches both, if there is a `bridge`.
fn split(cluster: &Cluster, bridge: bool, cut: bool) {
    let half = cluster.operators.len() as u64 / 2;
    for one in 1..=half {
        for other in half + 1 + u64::from(bridge)..=cluster.operators.len() as u64 {
            cut_link(cluster, one, other, cut);
        }
    }
}

/// The number of the operator that leads.
pub fn leader(cluster: &Cluster) -> Option<u64> {
    let leads = |operator: &&Operator| operator.handle().is_some_and(|handle| handle.leads());
    cluster.operators.iter().find(leads).map(|operator| operator.number)
}

/// Injects one fault, waits, and repairs it.
pub async fn fault(cluster: &Cluster, dice: &Dice) {
    let Some(victim) = any(cluster, dice) else { return };
    let world = &cluster.world;
    let number = victim.number;
    let hold = seconds(dice, 8);
    if cluster.batch.is_some() && dice.once_in(10) {
        // Long enough for a transaction to count as stuck.
        victim.endpoint.set_for(Health::DropsTransactions, Duration::from_secs(15) + hold).await;
        return;
    }
    match dice.below(31) {
        0..3 => victim.order(Order::Crash),
        3..6 => {
            victim.disk().cut_power_within(60, dice);
            sleep(hold).await;
        }
        6 => victim.order(Order::Restart),
        7 => {
            victim.order(Order::Leave);
            sleep(hold).await;
        }
        8 | 9 => {
            // Prefer the leader, so that its followers hold an election.
            let number = if dice.once_in(2) { leader(cluster).unwrap_or(number) } else { number };
            isolate_for(cluster, number, dice.below(3), hold).await;
        }
        10 => {
            let bridge = dice.once_in(2);
            split(cluster, bridge, true);
            sleep(hold).await;
            split(cluster, bridge, false);
        }
        11 => freeze(cluster, number, hold).await,
        12 => {
            // Keep fewer than half of the clocks wrong. Otherwise no node could detect that its own clock is wrong.
            let wrong = cluster.operators.iter().filter(|operator| operator.has_wrong_clock()).count();
            let hour = i64::try_from(dice.below(7_200_000)).unwrap_or(0) - 3_600_000;
            victim.set_clock(if (wrong + 1) * 2 < cluster.operators.len() { hour } else { 0 });
        }
        13 => {
            world.set_loss(dice.below(300));
            for _ in 0..5 {
                if let Some(other) = any(cluster, dice) {
                    world.break_connections(number, other.number);
                }
                sleep(hold / 5).await;
            }
            world.set_loss(0);
        }
        14 => {
            let broken = if dice.once_in(2) { DiskFault::Full } else { DiskFault::Failing };
            victim.disk().set_fault(Some(broken));
            sleep(hold).await;
            victim.disk().set_fault(None);
        }
        15 | 16 => {
            let blocks = 1 + dice.below(5);
            let health = match dice.below(10) {
                0 => Health::Dead,
                1 => Health::Behind(cluster.pace().blocks(blocks)),
                2 => Health::Wrong(blocks),
                3 => Health::NoGas,
                4 => Health::OmitsEvents,
                5 => Health::Copied,
                6 => Health::ReadOnly,
                7 => Health::Stateless,
                8 => Health::RefusesLogs,
                _ => Health::Ahead,
            };
            world.note((number, health));
            victim.endpoint.set_for(health, hold * 2).await;
        }
        17 => {
            if let Err(error) = cluster.chain.reorganise(1 + dice.below(3)).await {
                tracing::info!("no reorganisation: {error}");
            }
        }
        18..21 => propose_invalid(cluster, victim, dice).await,
        21 if cluster.can_lose_one() => {
            // The second step of a membership change may still be pending.
            sleep(Duration::from_secs(2)).await;
            victim.order(Order::Lose([LOG, ALL_BUT_KEY].get(dice.below(3) as usize).unwrap_or(&EVERYTHING)));
        }
        22 => victim.order(Order::Kill),
        23 => {
            let Some(other) = any(cluster, dice) else { return };
            world.cut(number, other.number, true);
            sleep(hold).await;
            world.cut(number, other.number, false);
        }
        24..27 => settings::vote(cluster, victim, dice).await,
        27 | 28 => settings::forge(cluster, victim, dice).await,
        _ => publish(cluster, victim, u8::try_from(dice.below(4)).unwrap_or(0)).await,
    }
}

/// A Byzantine operator proposes a command that is false, or that it is not authorized to propose.
async fn propose_invalid(cluster: &Cluster, byzantine: &Operator, dice: &Dice) {
    let (Some(handle), Some(other)) = (byzantine.handle(), any(cluster, dice).and_then(Operator::handle)) else {
        return;
    };
    let node = other.identity().node;
    let digest = B256::repeat_byte(0x11);
    if node == handle.identity().node {
        // A member is allowed to remove itself.
        return;
    }
    let command = match dice.below(6) {
        0 => {
            let logged = handle.group().propose(vec![2, 0, 0, 0, 0].into()).await;
            return tracing::info!("five bytes instead of a command: {logged:?}");
        }
        1 => Command::StateDigest { index: handle.read(|state| state.applied), digest },
        2 => Command::RemoveOperator { node, reason: "a lie".to_owned(), approvals: Vec::new() },
        3 => Command::Fitness { node, obstacle: Some(HealthIssue::Unreachable) },
        4 => Command::BundleReady { digest },
        _ => {
            let id = TriggerId::Request { key: format!("lie-{}", dice.below(1_000)) };
            let trigger = Trigger::Request(Bytes::from_static(b"a lie"));
            let cause = Cause { id, trigger, block: cluster.head() };
            let sender = byzantine.keys.wallet.address();
            Command::PlanTask(Box::new(PlanTask { cause, sender, nonce: 0, tx: digest }))
        }
    };
    cluster.world.note((byzantine.number, format!("{command:?}")));
    let answer = handle.propose(&command).await;
    tracing::info!("{command:?}: {answer:?}");
}

/// Proposes another version of the logic.
pub async fn publish(cluster: &Cluster, at: &Operator, number: u8) {
    let Some(handle) = at.handle() else { return };
    let bundle = version(number);
    let sequence = handle.read(|state| state.activations);
    let Some(publication) = publishers::sign(cluster, bundle.digest(), sequence) else { return };
    if let Err(error) = handle.propose_bundle(bundle.to_bytes(), publication).await {
        tracing::info!("version {number} is not proposed: {error}");
    }
}

/// Requests a task at an operator's node, as the AVS team would.
pub async fn request(cluster: Arc<Cluster>, at: u64, key: String, acknowledged: Acknowledged) {
    let request = Bytes::copy_from_slice(key.as_bytes());
    request_with(&cluster, at, key, request, &acknowledged).await;
}

async fn request_with(cluster: &Cluster, at: u64, key: String, request: Bytes, acknowledged: &Acknowledged) {
    let Some(handle) = cluster.operator(at).handle() else { return };
    match handle.request_task(key.clone(), request).await {
        Ok(triggered) => drop(acknowledged.lock().insert(key, triggered)),
        Err(error) => tracing::info!("request {key} failed: {error}"),
    }
}

/// Requests tasks until the future is dropped.
pub async fn work(cluster: Arc<Cluster>, dice: Dice, acknowledged: Acknowledged) {
    let mut requests = JoinSet::new();
    for number in 0.. {
        sleep(seconds(&dice, 3)).await;
        if cluster.submits && dice.once_in(4) {
            // Somebody creates a task on chain, without the cluster.
            if let Err(error) = cluster.send(contract::create_task()).await {
                tracing::info!("no task on chain: {error}");
            }
            continue;
        }
        let Some(operator) = any(&cluster, &dice) else { return };
        let requesting =
            request(Arc::clone(&cluster), operator.number, format!("r{number}"), Arc::clone(&acknowledged));
        requests.spawn(requesting);
        for part in 1..batches::burst(&cluster, &dice, 6) {
            let key = format!("r{number}-{part}");
            requests.spawn(request(Arc::clone(&cluster), operator.number, key, Arc::clone(&acknowledged)));
        }
    }
}

/// Describes what the cluster still has to do. Returns `None` if it is idle.
pub fn open_tasks(state: &State) -> Option<String> {
    let transaction = |sender: Address, nonce: u64| format!("transaction {nonce} of {sender}");
    let tasks = state.live_tasks().map(|task| {
        let latest = task.intents.last().map(|intent| transaction(intent.sender, intent.nonce));
        let index = task.spec.index;
        let phase = &task.phase;
        let aggregator = task.aggregator;
        format!("task {index} is {phase:?} at node {aggregator}, {} certificates, {latest:?}", task.certificates.len())
    });
    let plans = state.plans.iter().map(|(trigger, plan)| {
        format!("{trigger:?} is planned with {}", transaction(plan.latest.sender, plan.latest.nonce))
    });
    let open: Vec<String> = tasks.chain(plans).collect();
    (!open.is_empty()).then(|| format!("node {} leads; {}", state.leader, open.join("; ")))
}

/// What some operator still sees as unfinished.
fn unfinished(cluster: &Cluster) -> Option<String> {
    cluster.handles().find_map(|handle| handle.read(open_tasks))
}

async fn until_idle(cluster: &Cluster) {
    until("every task ends in time", cluster.stretch(RECOVERY_TIMEOUT), || unfinished(cluster)).await;
}

/// Injects faults while the operators work, then checks that the cluster recovers. Returns the number of tasks.
pub async fn run(cluster: &Arc<Cluster>, dice: &Dice) -> usize {
    let acknowledged = Acknowledged::default();
    let working = tokio::spawn(work(Arc::clone(cluster), dice.clone(), Arc::clone(&acknowledged)));
    let lanes = 1 + dice.below(2);
    let rounds = 4 + dice.below(10);
    let storm = (0..lanes).map(|_| async {
        for _ in 0..rounds {
            fault(cluster, dice).await;
            sleep(seconds(dice, 4)).await;
        }
    });
    faults::during(cluster, futures::future::join_all(storm)).await;
    working.abort();
    recover(cluster).await;
    break_links_for_long(cluster, dice, 2).await;
    recover(cluster).await;
    finish_one(cluster).await;
    check_end(cluster, &acknowledged).await
}

/// Requests a task at each operator in turn until one accepts, and waits until a task is answered.
pub async fn finish_somewhere(cluster: &Arc<Cluster>, key: &str, rule: &str, timeout: Duration) {
    let newest_answered = || {
        let newest = |handle: AvsHandle| {
            handle.read(|state| {
                let is_answered =
                    |task: &&Task| matches!(task.phase, Phase::Closed(Outcome::Done | Outcome::Finalized { .. }));
                state.tasks.values().filter(is_answered).map(|task| task.spec.index).max()
            })
        };
        cluster.handles().filter_map(newest).max()
    };
    let before = newest_answered();
    // A steady cluster's AVS puts the request into its transaction, so it cannot answer arbitrary bytes.
    let bytes = if cluster.is_steady() {
        rounds::task(before.map_or(0, |index| index + 1))
    } else {
        Bytes::copy_from_slice(key.as_bytes())
    };
    let asking = async {
        let acknowledged = Acknowledged::default();
        for operator in cluster.operators.iter().cycle() {
            request_with(cluster, operator.number, key.to_owned(), bytes.clone(), &acknowledged).await;
            if acknowledged.lock().contains_key(key) {
                return;
            }
        }
    };
    let answered = until(rule, timeout, || {
        (newest_answered() <= before).then(|| format!("{key}: {}", unfinished(cluster).unwrap_or_default()))
    });
    futures::future::join(asking, answered).await;
}

/// Keeps one operator's links broken, possibly in one direction only. Tasks must be answered, whoever leads.
pub async fn break_links_for_long(cluster: &Arc<Cluster>, dice: &Dice, tasks: u32) {
    let Some(victim) = any(cluster, dice).map(|victim| victim.number) else { return };
    // A cluster of two voters tolerates no failure.
    until("three vote again", RECOVERY_TIMEOUT, || {
        (!cluster.can_lose_one()).then(|| "fewer than three vote".to_owned())
    })
    .await;
    // The second step of a membership change may still be pending.
    sleep(Duration::from_secs(2)).await;
    // All of the victim's links break, in one direction or in both. In a cluster of three, the victim may instead keep one link: two
    // operators are still enough for a task.
    let ways = dice.below(if cluster.operators.len() == 3 { 4 } else { 3 });
    let neighbour = victim % 3 + 1;
    let set = |cut| {
        isolate(cluster, victim, ways, cut);
        if ways == 3 {
            cut_link(cluster, victim, neighbour, false);
        }
    };
    set(true);
    for number in 0..tasks {
        let key = format!("broken-{}-{number}", cluster.world.age().as_millis());
        let timeout = cluster.stretch(TASK_TIMEOUT);
        finish_somewhere(cluster, &key, "tasks are answered though one operator's links are broken", timeout).await;
    }
    set(false);
}

/// Stops all faults, and waits until all operators have recovered and no work is pending.
pub async fn recover(cluster: &Cluster) {
    for operator in &cluster.operators {
        operator.disk().keep_power();
        operator.set_clock(0);
    }
    cluster.calm.store(true, Ordering::Relaxed);
    cluster.world.note("calm");
    tracing::info!("the faults have stopped");
    // A leader with broken links can miss the voters' demand to step down, which looks like defiance. Its suspension takes minutes to end.
    let is_suspended = |state: &State| {
        state.members.values().any(|member| member.obstacles.values().any(|issue| *issue == HealthIssue::Obstructive))
    };
    let has_suspension = || cluster.handles().any(|handle| handle.read(is_suspended));
    let stopped_at = Instant::now();
    let may_still_suspend = || stopped_at.elapsed() < SUSPENSION_DELAY && !has_suspension();
    until("everybody recovers", RECOVERY_TIMEOUT, || cluster.problem().filter(|_| may_still_suspend())).await;
    let timeout = RECOVERY_TIMEOUT + if has_suspension() { SUSPENSION } else { Duration::ZERO };
    until("everybody recovers", timeout.saturating_sub(stopped_at.elapsed()), || cluster.problem()).await;
    until_idle(cluster).await;
}

/// Waits until each task has ended, including those that exist only on chain so far.
pub async fn finish_all(cluster: &Cluster) {
    until_idle(cluster).await;
    if cluster.submits {
        check_events(cluster).await;
        until_idle(cluster).await;
    }
}

/// Checks that the recovered cluster answers a new task.
pub async fn finish_one(cluster: &Arc<Cluster>) {
    finish_one_named(cluster, "last").await;
}

/// Like [`finish_one`]. Only a `name` that the run has not used makes a new task.
pub async fn finish_one_named(cluster: &Arc<Cluster>, name: &str) {
    // Many older tasks would delay the new one until it expires.
    finish_all(cluster).await;
    for attempt in 0..8 {
        let key = format!("{name}-{attempt}");
        let acknowledged = Acknowledged::default();
        request(Arc::clone(cluster), 1, key.clone(), Arc::clone(&acknowledged)).await;
        if !acknowledged.lock().contains_key(&key) {
            continue;
        }
        finish_all(cluster).await;
        let Some(handle) = cluster.operators.first().and_then(Operator::handle) else { break };
        // Its links may have been broken until recently.
        let last = cluster.truth.last_applied();
        until("every ledger follows the log", TASK_TIMEOUT, || {
            handle.read(|state| (state.applied < last).then(|| format!("{} of {last} entries", state.applied)))
        })
        .await;
        let newest = handle.read(|state| state.tasks.values().next_back().map(|task| (task.id(), task.phase.clone())));
        if let Some((_, Phase::Closed(Outcome::Done | Outcome::Finalized { .. }))) = newest {
            return;
        }
        fail("a healthy cluster answers tasks", format_args!("the newest one is {newest:?}"));
    }
    fail("a healthy cluster takes requests", format_args!("it took none of 8"));
}

/// Compares the operators' ledgers with each other, with what was acknowledged, and with the chain.
pub async fn check_end(cluster: &Cluster, acknowledged: &Acknowledged) -> usize {
    // Late requests may still be acknowledged during the checks.
    let acknowledged = acknowledged.lock().clone();
    let last = cluster.truth.last_applied();
    let handles: Vec<_> = cluster.handles().collect();
    until("acknowledged commands stay", TASK_TIMEOUT, || {
        let behind = handles.iter().find(|handle| handle.read(|state| state.applied < last))?;
        Some(format!("node {} has not applied entry {last}", behind.identity().node))
    })
    .await;
    until("all ledgers are equal", TASK_TIMEOUT, || {
        let mut copies = handles.iter().map(|handle| handle.read(|state| (state.applied, state.snapshot())));
        let first = copies.next()?;
        copies.find(|copy| copy.0 == first.0 && copy.1 != first.1).map(|_| format!("after entry {}", first.0))
    })
    .await;
    let Some(handle) = handles.first() else { return 0 };
    for (key, triggered) in &acknowledged {
        let trigger = TriggerId::Request { key: key.clone() };
        let made = handle.read(|state| {
            let task = state.tasks.values().find(|task| task.trigger == trigger);
            match triggered {
                Triggered::Task { index } => task.is_some_and(|task| task.spec.index == *index),
                _ => state.is_used(&trigger) || task.is_some(),
            }
        });
        if !made {
            let found: Vec<_> = handle.read(|state| {
                let tasks = state.tasks.values().filter(|task| task.trigger == trigger);
                tasks.map(|task| task.spec.index).collect()
            });
            fail(
                "acknowledged commands stay",
                format_args!("request {key} was acknowledged with {triggered:?}, its tasks are {found:?}"),
            );
        }
    }
    check_chain(cluster, handle).await;
    batches::check_signatures(cluster);
    for operator in &cluster.operators {
        let bytes = operator.disk().bytes();
        if bytes > MAX_DISK_BYTES {
            fail("disks stay small", format_args!("operator {} has {bytes} bytes", operator.number));
        }
        if let Some(evidence) = operator.handle().and_then(|handle| handle.evidence().pop()) {
            fail("nobody signs two answers", format_args!("operator {} has evidence: {evidence:?}", operator.number));
        }
    }
    check_memory();
    handle.read(|state| state.tasks.len())
}

pub fn check_memory() {
    let memory = peak_memory();
    if memory > MAX_MEMORY_KIB {
        fail("memory stays small", format_args!("the simulation took {memory} KiB"));
    }
}

/// The peak resident memory of this process in KiB, or 0 if it is unknown.
fn peak_memory() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse().ok());
    peak.unwrap_or(0)
}

/// How far apart retries are while new questions wait. None unless a deferred question has no task yet.
fn retry_spacing(state: &State) -> Option<Duration> {
    state.queue.waiting.values().find(|waiting| waiting.task.is_none())?;
    (eigenshift_engine::Timeouts::default().overdue * 4).checked_div(state.settings.as_ref()?.max_open_tasks)
}

/// Waits until each task on chain is in the ledger, and has ended. The last events may still wait for confirmations.
pub async fn check_events(cluster: &Cluster) {
    let mut waiting = (0, Instant::now());
    loop {
        let created = contract::tasks(&cluster.chain, cluster.service.service_manager).await.unwrap_or_default();
        let is_missing = |state: &State, task: &u32| !state.tasks.contains_key(task) && *task >= state.index_floor;
        let missing =
            |handle: AvsHandle| handle.read(|state| created.iter().copied().find(|task| is_missing(state, task)));
        let Some(missed) = cluster.handles().find_map(missing) else { return };
        // Later tasks queue behind this one when the limit of open tasks is reached.
        if waiting.0 != missed {
            waiting = (missed, Instant::now());
        }
        let handle = cluster.operators.iter().find_map(Operator::handle);
        let spacing = handle.and_then(|handle| handle.read(retry_spacing)).unwrap_or_default();
        if waiting.1.elapsed() >= cluster.stretch(TASK_TIMEOUT) + spacing {
            fail("each event makes a task", format_args!("task {missed} is on chain only"));
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Checks that each confirmed task has exactly one answer on chain, and that it is correct.
async fn check_chain(cluster: &Cluster, handle: &AvsHandle) {
    let answers = match contract::answers(&cluster.chain, cluster.service.service_manager).await {
        Ok(answers) => answers,
        Err(error) => fail("the chain is readable", format_args!("{error}")),
    };
    let mut accepted = BTreeMap::new();
    for (task, answer) in answers {
        if accepted.insert(task, answer).is_some() {
            fail("the chain accepts one answer per task", format_args!("task {task} has two"));
        }
        if answer != price(task) {
            fail("answers are right", format_args!("task {task} got {answer}, not {}", price(task)));
        }
    }
    let confirmed: Vec<u32> = handle.read(|state| {
        let is_final = |task: &&Task| matches!(task.phase, Phase::Closed(Outcome::Finalized { .. }));
        state.tasks.values().filter(is_final).map(|task| task.spec.index).collect()
    });
    if let Some(missing) = confirmed.iter().find(|task| !accepted.contains_key(task)) {
        fail("finalized tasks are answered on chain", format_args!("task {missing} is not"));
    }
}
