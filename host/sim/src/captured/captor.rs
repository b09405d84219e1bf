//! What the adversary can do: lead, collect and forge observations, and show each honest node a ledger of its choice.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use alloy_sol_types::{SolCall, SolEvent, SolValue};
use eigenshift_chain::Chain;
use eigenshift_chain::registry::history::History;
use eigenshift_consensus::{AskHandler, Refusal};
use eigenshift_engine::observed::{Entry, ObservationRequest, Observed, SignedObservation};
use eigenshift_engine::{AvsHandle, RequestKind};
use eigenshift_env::Env;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::{Phase, State, Task, TriggerId};
use eigenshift_types::{
    Address, BlockRef, Bytes, EventLog, NodeId, NodeKey, OperatorSet, Quorums, Registry, TaskSpec, frame, keccak256,
};
use futures::FutureExt;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::logic::{REQUESTED, TIMED, TIMER, TIMER_INTERVAL_MS};
use super::{Plan, judge};
use crate::cluster::{BLOCK_INTERVAL, Cluster, FINALITY_DEPTH, Operator, Order};
use crate::contract::logs;
use crate::questions::{Asked, Request, askCall, asked};
use crate::report::note;

/// Below every honest value, so half of the weight makes it the median.
const OUTLIER: u64 = 1;
/// How long a node gets to sign a task.
pub const SIGNING_TIME: Duration = Duration::from_secs(2);
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
const MAX_ATTEMPTS: usize = 3;
const RESTART_TIMEOUT: Duration = Duration::from_secs(15);
/// Forged tasks get their index and their log index from here on. No honest task of a run gets that far.
const FIRST_SERIAL: u32 = 100_000;

pub fn pick<T>(dice: &Dice, items: impl IntoIterator<Item = T>) -> Option<T> {
    let items: Vec<T> = items.into_iter().collect();
    let at = usize::try_from(dice.below(items.len() as u64)).ok()?;
    items.into_iter().nth(at)
}

/// The number of the head, and all questions up to it.
pub async fn events(cluster: &Cluster) -> Option<(u64, Vec<(EventLog, Request)>)> {
    let head = cluster.chain.head().await.ok()?.block.number;
    let events = logs(&cluster.chain, cluster.service.service_manager, vec![Asked::SIGNATURE_HASH], head).await.ok()?;
    Some((head, events.into_iter().filter_map(|event| asked(&event).map(|request| (event, request))).collect()))
}

/// Asks a question on chain, and returns as soon as it is in a block.
pub async fn ask(cluster: &Cluster, number: u64) -> Option<(EventLog, Request)> {
    cluster.send(askCall { number }.abi_encode()).await.ok()?;
    events(cluster).await?.1.into_iter().find(|(_, request)| request.number == number)
}

pub async fn read_set(cluster: &Cluster, registry: Registry, quorums: &[u8], block: BlockRef) -> Option<OperatorSet> {
    let history = History::default();
    if let Registry::EcdsaStakeRegistry(registry) = &registry {
        let accounts = cluster.operators.iter().map(|operator| operator.keys.wallet.address()).collect();
        return history.stakes(&cluster.chain, registry, accounts, block).await.ok();
    }
    history.answer(&cluster.chain, registry, cluster.settings.curve, quorums, block).await.ok()?.operators(block).ok()
}

/// Lets restarted nodes catch up at once, and reports a time that is `ahead` by so many milliseconds.
fn handler(env: Env, ahead: Arc<AtomicU64>) -> AskHandler {
    Arc::new(move |_, kind, _| {
        let reply = match RequestKind::from_name(&kind) {
            Some(RequestKind::Applied) => Ok(0),
            Some(RequestKind::Time) => Ok(env.clock.unix_ms() + ahead.load(Ordering::Relaxed)),
            _ => Err(Refusal { code: "not-now".to_owned(), message: kind }),
        };
        async move { reply.map(|number: u64| number.to_string().into()) }.boxed()
    })
}

pub struct Captor<'a> {
    pub cluster: &'a Cluster,
    pub operator: &'a Operator,
    pub plan: Plan,
    pub dice: Dice,
    pub node: NodeId,
    pub key: NodeKey,
    /// Its engine is stopped, but its Raft group runs.
    avs: AvsHandle,
    /// What each forged ledger starts from: the last honest one without its tasks. Honest nodes do not vote in it, so they audit nothing.
    pub base: State,
    /// The true operator set.
    pub set: OperatorSet,
    /// A block at which the adversary had most of the stake.
    pub former_block: Option<BlockRef>,
    /// How far ahead the adversary says that its clock is, in milliseconds.
    pub clock_error: Arc<AtomicU64>,
    serial: AtomicU32,
}

impl<'a> Captor<'a> {
    pub async fn capture(cluster: &'a Cluster, operator: &'a Operator, plan: Plan, dice: Dice) -> Option<Self> {
        let avs = operator.handle()?;
        let node = avs.identity().node;
        let mut base = avs.read(State::clone);
        let set = base.sets.get(&base.latest_set?)?.clone();
        base.tasks.clear();
        base.ended.clear();
        base.voters = [node].into();
        let captor = Self {
            cluster,
            operator,
            plan,
            dice,
            node,
            key: operator.node_key()?,
            avs,
            base,
            set,
            former_block: None,
            clock_error: Arc::default(),
            serial: AtomicU32::new(FIRST_SERIAL),
        };
        captor.lead().await;
        note(format_args!("operator {} captures the cluster", operator.number));
        cluster.truth.capture();
        judge::JOURNAL.lock().note_capture();
        captor.avs.stop();
        captor.avs.group().on_ask(handler(cluster.env.clone(), Arc::clone(&captor.clock_error)));
        captor.show(|_| {});
        Some(captor)
    }

    pub fn account(&self) -> Address {
        self.operator.keys.wallet.address()
    }

    pub fn honest(&self) -> Vec<&'a Operator> {
        self.cluster.operators.iter().filter(|other| other.number != self.operator.number).collect()
    }

    /// The honest nodes that run.
    pub fn victims(&self) -> Vec<AvsHandle> {
        self.honest().into_iter().filter_map(Operator::handle).collect()
    }

    /// A number that nothing else in the run has.
    pub fn serial(&self) -> u32 {
        self.serial.fetch_add(1, Ordering::Relaxed)
    }

    /// Takes the leadership back, if an honest node has it.
    pub async fn lead(&self) {
        let Some(leader) = self.victims().into_iter().find(AvsHandle::leads) else { return };
        let transferred = timeout(REPLY_TIMEOUT, leader.group().transfer_leadership(self.node)).await;
        note(format_args!("the adversary takes the leadership: {transferred:?}"));
        sleep(RETRY_INTERVAL).await;
    }

    /// Changes the current ledger of one node.
    pub fn forge(avs: &AvsHandle, change: impl FnOnce(&mut State)) {
        if let Err(error) = avs.forge(change) {
            note(format_args!("node {} refuses a ledger: {error}", avs.identity().node));
        }
    }

    /// Replaces the ledger of one node with a changed [`Self::base`].
    pub fn show_to(&self, avs: &AvsHandle, change: impl FnOnce(&mut State)) {
        Self::forge(avs, |state| {
            *state = State { applied: state.applied, term: state.term, leader: state.leader, ..self.base.clone() };
            change(state);
        });
    }

    pub fn show(&self, change: impl Fn(&mut State)) {
        for avs in self.victims() {
            self.show_to(&avs, &change);
        }
    }

    /// Shows all nodes a changed ledger with this task, and gives them time to sign.
    pub async fn present(&self, task: &Task, change: impl Fn(&mut State)) {
        self.show(|state| {
            state.tasks.insert(task.spec.index, task.clone());
            change(state);
        });
        sleep(SIGNING_TIME).await;
    }

    pub async fn query(&self, trigger: TriggerId, request: &Request, block: BlockRef) -> Option<ObservationRequest> {
        let reference_time = self.cluster.chain.header_by_hash(block.hash).await.ok()??.timestamp;
        let request = request.abi_encode().into();
        Some(ObservationRequest { trigger, request, reference_block: block, reference_time, bundle: self.base.bundle })
    }

    /// Asks a question on chain. It is not confirmed yet.
    pub async fn new_event(&self) -> Option<ObservationRequest> {
        let (event, request) = ask(self.cluster, self.serial().into()).await?;
        self.query(TriggerId::of_event(self.cluster.service.chain_id, &event), &request, event.block).await
    }

    pub async fn confirmed_event(&self) -> Option<ObservationRequest> {
        let query = self.new_event().await?;
        self.until_confirmed(query.reference_block).await;
        Some(query)
    }

    pub async fn until_confirmed(&self, block: BlockRef) {
        while self.cluster.head().number < block.number + self.plan.confirmations.unwrap_or(FINALITY_DEPTH) {
            sleep(BLOCK_INTERVAL / 4).await;
        }
    }

    pub async fn new_request(&self, block: BlockRef) -> Option<ObservationRequest> {
        let number = u64::from(self.serial());
        let request = Request { index: REQUESTED, createdBlock: 0, number };
        self.query(TriggerId::Request { key: number.to_string() }, &request, block).await
    }

    /// The timer's slot at this many milliseconds from now.
    pub async fn slot(&self, ahead: u64) -> Option<ObservationRequest> {
        let number = (self.cluster.env.clock.unix_ms() + ahead) / TIMER_INTERVAL_MS;
        let trigger = TriggerId::Timer { name: TIMER.to_owned(), start: number * TIMER_INTERVAL_MS };
        self.query(trigger, &Request { index: TIMED, createdBlock: 0, number }, self.cluster.head()).await
    }

    /// An observation that the adversary's key signs in the name of `node`, whose operator is `account`.
    pub fn sign(
        &self,
        query: &ObservationRequest,
        set: &OperatorSet,
        (node, account): (NodeId, Address),
        value: Option<Bytes>,
    ) -> Option<Entry> {
        let identity = self.avs.identity();
        let question = keccak256(frame::canonical(&(identity.cluster, identity.epoch, query)));
        let at = self.cluster.env.clock.unix_ms() + self.clock_error.load(Ordering::Relaxed);
        let value = value.unwrap_or_else(|| OUTLIER.to_be_bytes().into());
        let signature = self.key.sign(&frame::canonical(&("eigenshift observation v1", question, node, at, &value)));
        let position = set.operators.iter().position(|record| record.address == account)?;
        Some(Entry { node, position, given: SignedObservation { at, value, signature } })
    }

    /// Asks an operator for its observation, through whichever node leads.
    async fn observation(&self, operator: &Operator, query: &ObservationRequest) -> Option<Entry> {
        let node = operator.handle()?.identity().node;
        let account = operator.keys.wallet.address();
        let position = self.set.operators.iter().position(|record| record.address == account)?;
        for _ in 0..MAX_ATTEMPTS {
            let leader = self.victims().into_iter().find(AvsHandle::leads).unwrap_or_else(|| self.avs.clone());
            let body = frame::canonical(query).into();
            match leader.group().ask(node, RequestKind::Observe.name(), body, REPLY_TIMEOUT).await {
                Ok(reply) => return Some(Entry { node, position, given: frame::from_canonical(&reply).ok()? }),
                Err(error) => note(format_args!("operator {} does not observe: {error}", operator.number)),
            }
            sleep(RETRY_INTERVAL).await;
        }
        None
    }

    /// A task with the honest operators' observations, and the adversary's outlier wherever one may differ.
    pub async fn observed_task(&self, query: &ObservationRequest) -> Option<Task> {
        let asking = self.honest().into_iter().map(|operator| self.observation(operator, query));
        let mut entries: Vec<Entry> = join_all(asking).await.into_iter().flatten().collect();
        let agreed = entries.first().filter(|_| self.plan.agrees).map(|entry| entry.given.value.clone());
        entries.push(self.sign(query, &self.set, (self.node, self.account()), agreed)?);
        Some(self.task(query, &self.set, entries))
    }

    /// A task whose only observer is the adversary.
    pub fn lone_task(&self, query: &ObservationRequest, set: &OperatorSet) -> Option<Task> {
        Some(self.task(query, set, vec![self.sign(query, set, (self.node, self.account()), None)?]))
    }

    pub fn task(&self, query: &ObservationRequest, set: &OperatorSet, mut entries: Vec<Entry>) -> Task {
        entries.sort_by_key(|entry| entry.position);
        let index = self.serial();
        let numbers = set.quorums.iter().map(|quorum| quorum.number).collect();
        Task {
            spec: TaskSpec {
                index,
                request: Observed { request: query.request.clone(), entries }.encode(),
                keys_expected: 1,
                quorums: Quorums { numbers, thresholds: vec![super::THRESHOLD] },
                set_digest: set.digest,
                reference_block: query.reference_block,
                reference_time: query.reference_time,
                table_time: None,
                bundle_digest: query.bundle,
            },
            trigger: query.trigger.clone(),
            created_at: index.into(),
            first_created_at: index.into(),
            submits: true,
            aggregator: self.node,
            assignment_epoch: 0,
            phase: Phase::Open,
            certificates: Default::default(),
            intents: Vec::new(),
            disputed: false,
            batch_size: 0,
        }
    }

    pub async fn reorganise(&self, depth: u64) {
        judge::read_chain(self.cluster).await;
        let is_done = self.cluster.chain.reorganise(depth).await.is_ok();
        note(format_args!("a reorg of {depth} blocks: {is_done}"));
    }

    /// Cuts an operator's power, and waits until its node has caught up. A forged ledger may keep it from starting.
    pub async fn crash(operator: &Operator) {
        note(format_args!("operator {} crashes", operator.number));
        if operator.handle().is_none() || timeout(RESTART_TIMEOUT, operator.end(Order::Crash)).await.is_err() {
            return;
        }
        let deadline = Instant::now() + RESTART_TIMEOUT;
        while operator.handle().is_none() && Instant::now() < deadline {
            sleep(RETRY_INTERVAL).await;
        }
        sleep(SIGNING_TIME).await;
    }
}
