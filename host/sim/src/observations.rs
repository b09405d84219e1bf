//! What Byzantine observers, leaders and aggregators can do to a task with observations. A certificate needs five of the seven operators.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolValue;
use eigenshift_chain::{Chain, TransactionRequest};
use eigenshift_engine::observed::{Entry, ObservationRequest, Observed};
use eigenshift_engine::{AvsHandle, Triggered};
use eigenshift_ledger::command::{ComplaintKind, CreateTask};
use eigenshift_ledger::{Command, TriggerId};
use eigenshift_types::{B256, Bytes, NodeId, TaskIndex, TaskSpec, frame};
use futures::future::join_all;
use tokio::time::sleep;

use crate::cluster::{Cluster, until};
use crate::contract::{self, Response};
use crate::observer::{HONEST_BOUND, ObserverMode, number};
use crate::report::{fail, untested};
use crate::rounds;
use crate::storm::{check_events, isolate, recover};

pub const OPERATORS: u64 = 7;
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const ANSWERED: &str = "a task with observations is answered";
const AMONG_HONEST: &str = "the median is an honest value";
const OUTLIER: u64 = HONEST_BOUND * 2;

fn check(holds: bool, rule: &str, found: impl std::fmt::Debug) {
    if !holds {
        fail(rule, format_args!("{found:?}"));
    }
}

/// Sets the behaviour of all operators from the zero-based position `first` on.
fn set_from(cluster: &Cluster, first: usize, observer_mode: ObserverMode) {
    cluster.operators.iter().skip(first).for_each(|operator| *operator.observer_mode.lock() = observer_mode);
}

async fn leader(cluster: &Cluster) -> AvsHandle {
    cluster.settled().await;
    let leads = |avs: &AvsHandle| {
        avs.leads() && avs.read(|state| !state.rotation.is_moving() && state.voters.len() == state.members.len())
    };
    let find = || cluster.handles().find(leads);
    until("somebody leads", STEP_TIMEOUT, || find().is_none().then(String::new)).await;
    find().unwrap_or_else(|| untested("somebody leads"))
}

/// Waits until a task has ended. Returns its certified result.
async fn answer(avs: &AvsHandle, index: TaskIndex) -> Option<u64> {
    let is_open = || avs.read(|state| state.tasks.get(&index).is_none_or(|task| task.is_live()));
    until("every task ends in time", STEP_TIMEOUT, || is_open().then(|| format!("task {index}"))).await;
    let payload = avs.task(index)?.certificates.pop()?.payload;
    Response::abi_decode(&payload).ok()?.price.try_into().ok()
}

/// Lets the leader create a task honestly. Returns its result and the observed values.
async fn honest_task(avs: &AvsHandle, key: String) -> (u64, Vec<u64>) {
    let asked = avs.request_task(key, rounds::task(0)).await;
    let Ok(Triggered::Task { index }) = asked else { fail(ANSWERED, format_args!("{asked:?}")) };
    let Some(answer) = answer(avs, index).await else { fail(ANSWERED, format_args!("{:?}", avs.task(index))) };
    (answer, avs.observations(index).iter().filter_map(|seen| number(&seen.value)).collect())
}

/// The other members in an operator set, each with its position in that set.
pub fn other_observers(avs: &AvsHandle, set_digest: B256) -> Vec<(NodeId, usize)> {
    let mut nodes: Vec<(NodeId, usize)> = avs.read(|state| {
        let operators = state.sets.get(&set_digest).into_iter().flat_map(|set| &set.operators);
        operators
            .zip(0..)
            .filter_map(|(record, position)| Some((state.member_of(record.address)?.0, position)))
            .collect()
    });
    nodes.retain(|(node, _)| *node != avs.identity().node);
    nodes
}

/// A leader that requests observations and proposes tasks arbitrarily.
struct ByzantineLeader {
    avs: AvsHandle,
    /// An honest task, for its block and operator set.
    spec: TaskSpec,
}

impl ByzantineLeader {
    async fn new(cluster: &Cluster) -> Self {
        let avs = leader(cluster).await;
        honest_task(&avs, format!("{:?}", cluster.world.age())).await;
        let spec = avs.read(|state| state.tasks.values().next_back().map(|task| task.spec.clone()));
        Self { avs, spec: spec.unwrap_or_else(|| untested("there is a task")) }
    }

    /// Returns the values of the other members, the highest first.
    async fn ask(&self, key: &str, request: Bytes) -> Vec<Entry> {
        let TaskSpec { reference_block, reference_time, bundle_digest: bundle, set_digest, .. } = self.spec;
        let asked = ObservationRequest {
            trigger: TriggerId::Request { key: key.to_owned() },
            request,
            reference_block,
            reference_time,
            bundle,
        };
        let mut entries = Vec::new();
        for (node, position) in other_observers(&self.avs, set_digest) {
            let answer = self.avs.group().ask(node, "observe", frame::canonical(&asked).into(), STEP_TIMEOUT).await;
            let given = answer.ok().and_then(|answer| frame::from_canonical(&answer).ok());
            entries.extend(given.map(|given| Entry { node, position, given }));
        }
        entries.sort_by(|one, other| other.given.value.cmp(&one.given.value));
        entries
    }

    /// Proposes a task with these observations. Returns its result.
    async fn log(&self, key: &str, entries: Vec<Entry>) -> Option<u64> {
        let Some(index) = self.propose(key, entries).await else { untested("the Byzantine leader proposes its task") };
        answer(&self.avs, index).await
    }

    /// Returns the new task's index, if the ledger accepts it.
    async fn propose(&self, key: &str, mut entries: Vec<Entry>) -> Option<TaskIndex> {
        entries.sort_by_key(|entry| entry.position);
        let index = self.avs.read(|state| state.next_index);
        let request = Observed { request: rounds::task(0), entries }.encode();
        let trigger = TriggerId::Request { key: key.to_owned() };
        let spec = TaskSpec { index, request, ..self.spec.clone() };
        self.avs.propose(&Command::CreateTask(Box::new(CreateTask { trigger, spec, submits: true }))).await.ok()?;
        self.avs.task(index).map(|_| index)
    }
}

pub async fn one_byzantine_observer(cluster: Arc<Cluster>) {
    let avs = leader(&cluster).await;
    // 32 bytes have the wrong type, and 257 exceed the limit. The leader waits for an observer that is slightly late.
    let silent =
        [ObserverMode::Nothing, ObserverMode::Garbage(0), ObserverMode::Garbage(32), ObserverMode::Garbage(257)]
            .map(|observer_mode| (observer_mode, 6));
    for (observer_mode, count) in silent.into_iter().chain(
        [ObserverMode::Value(0), ObserverMode::Value(OUTLIER), ObserverMode::Late]
            .map(|observer_mode| (observer_mode, 7)),
    ) {
        set_from(&cluster, 6, observer_mode);
        let (answer, seen) = honest_task(&avs, format!("{observer_mode:?}")).await;
        check(
            (1..HONEST_BOUND).contains(&answer) && seen.contains(&answer),
            AMONG_HONEST,
            (observer_mode, answer, &seen),
        );
        check(seen.len() == count, "the leader takes all values that come in time", (observer_mode, &seen));
    }
    for (first, observer_mode, why) in
        [(4, ObserverMode::Nothing, "it is too slow"), (0, ObserverMode::Traps, "unreachable")]
    {
        set_from(&cluster, first, observer_mode);
        let asked = avs.request_task(why.to_owned(), rounds::task(0)).await;
        let is_explained =
            asked.as_ref().is_err_and(|error| error.code() == "not-observed" && error.to_string().contains(why));
        check(is_explained, "the leader says why it makes no task", asked);
    }
}

/// The leader sees all values, and selects the five highest. Two Byzantine observers among those five can shift the median, and three
/// control it.
pub async fn chosen(cluster: Arc<Cluster>) {
    let byzantine = ByzantineLeader::new(&cluster).await;
    for (first, key) in [(5, "two"), (4, "three")] {
        set_from(&cluster, first, ObserverMode::Value(OUTLIER));
        let mut entries = byzantine.ask(key, rounds::task(0)).await;
        let lowest = entries.iter().skip(1).cloned().collect();
        entries.truncate(5);
        let third = entries.get(2).and_then(|entry| number(&entry.given.value));
        let answer = byzantine.log(key, entries).await;
        check(answer == third && (answer == Some(OUTLIER)) == (key == "three"), AMONG_HONEST, (key, answer));
        check(byzantine.propose(key, lowest).await.is_none(), "a trigger has one list of observations", key);
    }
    let left_out: u64 =
        cluster.operators.iter().map(|operator| operator.avs().counters().get("observation", "left-out")).sum();
    check(left_out >= 2, "a node notices that it is left out", left_out);
    // An honest leader cannot prevent this if two honest operators are slower than `wait`.
    cluster
        .operators
        .iter()
        .skip(2)
        .take(2)
        .for_each(|operator| *operator.observer_mode.lock() = ObserverMode::Nothing);
    let (answer, seen) = honest_task(&byzantine.avs, "slow".to_owned()).await;
    check(answer == OUTLIER && seen.len() == 5, "half of the observers choose the median", (answer, seen));
}

pub async fn forged(cluster: Arc<Cluster>) {
    for key in ["changed", "twice", "too few", "other request", "other trigger", "old"] {
        let mut byzantine = ByzantineLeader::new(&cluster).await;
        let trigger = if key == "other trigger" { "?" } else { key };
        let request = rounds::task((key == "other request").into());
        let mut entries = byzantine.ask(trigger, request).await;
        match key {
            "changed" => entries.iter_mut().take(1).for_each(|entry| entry.given.value = OUTLIER.to_be_bytes().into()),
            "twice" => entries.extend(entries.first().cloned()),
            "too few" => entries.truncate(4),
            "old" => {
                // The next leader is Byzantine too. After this delay, no node has its observation cached any more.
                sleep(Duration::from_secs(130)).await;
                byzantine.avs = leader(&cluster).await;
                let values = byzantine.ask("old block", rounds::task(0)).await;
                check(values.is_empty(), "nobody observes at an old block", values);
            }
            _ => {}
        }
        let answer = byzantine.log(key, entries).await;
        check(answer.is_none(), "false observations get no answer", (key, answer));
        // The rejection of the task may be committed before the leadership transfer.
        let still_leads = || byzantine.avs.leads().then(|| key.to_owned());
        until("a leader that logs false observations is replaced", Duration::from_secs(5), still_leads).await;
    }
}

pub async fn dropped(cluster: Arc<Cluster>) {
    let byzantine = ByzantineLeader::new(&cluster).await;
    let first = byzantine.ask("key", rounds::task(0)).await;
    let again = (byzantine.ask("key", rounds::task(0)).await, byzantine.ask("key", rounds::task(1)).await);
    check(first.len() == 6 && again == (first, Vec::new()), "a node gives one value for a trigger", again);
    until("a leader that drops a result is replaced", STEP_TIMEOUT, || byzantine.avs.leads().then(String::new)).await;
    let next = leader(&cluster).await;
    let values = byzantine.ask("other key", rounds::task(0)).await;
    check(values.is_empty(), "only the leader gets values", values);
    honest_task(&next, "key".to_owned()).await;
}

/// Operators sign a result that does not follow from the observations. Each of them is the aggregator in turn.
pub async fn ignored(cluster: Arc<Cluster>) {
    let byzantine = ByzantineLeader::new(&cluster).await;
    set_from(&cluster, 5, ObserverMode::Crooked);
    for task in 0..OPERATORS {
        let (answer, seen) = honest_task(&byzantine.avs, task.to_string()).await;
        check(seen.contains(&answer), AMONG_HONEST, answer);
    }
    for (first, key, expected) in [(3, "four", None), (2, "five", Some(HONEST_BOUND))] {
        set_from(&cluster, first, ObserverMode::Crooked);
        let answer = byzantine.log(key, byzantine.ask(key, rounds::task(0)).await).await;
        check(answer == expected, "another answer needs the threshold", (key, answer));
    }
    let is_unnoticed =
        || byzantine.avs.read(|state| state.complaints.iter().all(|known| known.kind != ComplaintKind::Certificate));
    until("members notice an answer that ignores the observations", STEP_TIMEOUT, || is_unnoticed().then(String::new))
        .await;
}

/// One operator is down, and one is Byzantine.
pub async fn many(cluster: Arc<Cluster>, tasks: u32) {
    let avs = leader(&cluster).await;
    set_from(&cluster, 6, ObserverMode::Value(OUTLIER));
    isolate(&cluster, 6, 0, true);
    let mut all = BTreeSet::new();
    for round in 0..tasks / 8 {
        for (answer, seen) in join_all((0..8).map(|task| honest_task(&avs, format!("{round}-{task}")))).await {
            check(answer < HONEST_BOUND && seen.contains(&answer), AMONG_HONEST, (answer, &seen));
            if !seen.into_iter().all(|value| value == OUTLIER || all.insert(value)) {
                untested("no two operators see the same value");
            }
        }
    }
}

/// Two events arrive in quick succession, and the observed web service is slow for the first one. Then the service fails for more events
/// than are normally allowed to wait.
pub async fn slow_service(cluster: Arc<Cluster>) {
    recover(&cluster).await;
    check_events(&cluster).await;
    recover(&cluster).await;
    let avs = leader(&cluster).await;
    let contract = cluster.service.service_manager;
    let slow = contract::tasks(&cluster.chain, contract).await.unwrap_or_default().last().map_or(0, |last| last + 1);
    set_from(&cluster, 0, ObserverMode::SlowFor(slow));
    for _ in 0..2 {
        if cluster.send(contract::create_task()).await.is_err() {
            untested("a task is created on chain");
        }
    }
    let answers = [answer(&avs, slow).await, answer(&avs, slow + 1).await];
    check(answers.iter().all(Option::is_some), ANSWERED, answers);
    let [first, second] = [slow, slow + 1].map(|index| avs.task(index).map(|task| task.created_at));
    check(second < first, "a slow service holds up only its own tasks", (first, second));

    let observable = slow + 2 + 70;
    set_from(&cluster, 0, ObserverMode::BlindBelow(observable));
    let creating = async {
        let first = cluster.chain.transaction_count(cluster.owner.address()).await?;
        for nonce in first..=first + 70 {
            let request = TransactionRequest::call(contract, contract::create_task());
            cluster.chain.send(&cluster.chain.prepare(&cluster.owner, &request, nonce, 0).await?).await?;
            // The chain accepts at most 64 pending transactions for each account.
            sleep(Duration::from_millis(100)).await;
        }
        Ok::<_, eigenshift_chain::Error>(())
    };
    if let Err(error) = creating.await {
        untested(&format!("many tasks are created on chain: {error}"));
    }
    until("events that nobody can observe hold up no other", Duration::from_secs(50), || {
        avs.task(observable).is_none().then(String::new)
    })
    .await;
}
