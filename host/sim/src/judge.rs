//! Asks the contract questions, and judges a run with an adversary from outside: by the chain, and by what honest operators see.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, SolValue};
use eigenshift_chain::{Chain, Error, LogFilter, registry};
use eigenshift_engine::AvsHandle;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Phase, State, Task, TriggerId};
use eigenshift_node::local::setup;
use eigenshift_types::{Address, EventLog, NodeId, OperatorSet, Outcome};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::cluster::{BLOCK, Cluster, Operator, until};
use crate::questions::{self, Request, askCall};
use crate::report::fail;

/// The reason that malicious members give for everything.
pub const INVENTED: &str = "invented";

/// Under attack, the contract gets a new answer within this time, and each task ends within twice as long.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);
/// Before ledger version 4, an attack is not required to fail. It lasts at most so long.
const OLD_VERSION_ATTACK: Duration = Duration::from_secs(90);
/// An honest operator pays for at most one useless transaction for each question, and so many more.
const MAX_EXTRA_TRANSACTIONS: usize = 4;
/// How much later than the voters the judge may see a task.
const MAX_LAG: Duration = Duration::from_secs(4);

#[derive(Clone)]
pub struct Question {
    pub event: EventLog,
    pub request: Request,
    /// Timestamp of the event's block.
    pub time: u64,
}

impl Question {
    pub const fn trigger(&self, cluster: &Cluster) -> TriggerId {
        TriggerId::of_event(cluster.service.chain_id, &self.event)
    }
}

/// What is on the chain. Anybody can read it.
#[derive(Clone, Default)]
pub struct Record {
    pub questions: Vec<Question>,
    /// The number of the block with each question's answer.
    answers: BTreeMap<u32, u64>,
    /// How many transactions of each operator are mined.
    pub nonces: BTreeMap<Address, u64>,
    pub operators: Option<OperatorSet>,
}

impl Record {
    pub fn unanswered(&self) -> impl Iterator<Item = &Question> {
        self.questions.iter().filter(|question| !self.answers.contains_key(&question.request.index))
    }
}

pub struct Judge {
    cluster: Arc<Cluster>,
    /// Numbers of the honest operators, with their node ids.
    honest: BTreeMap<u64, NodeId>,
    record: Mutex<Arc<Record>>,
    /// When each task was first seen. None once its end is judged.
    tasks: Mutex<BTreeMap<TaskId, Option<Instant>>>,
}

impl Judge {
    /// Begins to ask and to watch. Returns when the first question has its answer.
    pub async fn start(cluster: &Arc<Cluster>, malicious: &[u64], dice: &Dice) -> Arc<Self> {
        cluster.settled().await;
        let honest = cluster.operators.iter().filter(|operator| !malicious.contains(&operator.number));
        let honest = honest.map(|operator| (operator.number, operator.avs().identity().node)).collect();
        let judge =
            Arc::new(Self { cluster: Arc::clone(cluster), honest, record: Mutex::default(), tasks: Mutex::default() });
        tokio::spawn(Arc::clone(&judge).ask(dice.clone()));
        tokio::spawn(Arc::clone(&judge).watch());
        let is_unanswered = || judge.record().answers.is_empty().then(String::new);
        until("a healthy cluster answers tasks", Duration::from_secs(60), is_unanswered).await;
        judge
    }

    pub fn record(&self) -> Arc<Record> {
        Arc::clone(&self.record.lock())
    }

    fn honest(&self) -> impl Iterator<Item = &Operator> {
        self.cluster.operators.iter().filter(|operator| self.honest.contains_key(&operator.number))
    }

    /// Reads the ledger of the honest operator that has come furthest.
    fn read<T>(&self, look: impl FnOnce(&State) -> T) -> Option<T> {
        let furthest = self.honest().filter_map(Operator::handle).max_by_key(|avs| avs.read(|state| state.applied));
        furthest.map(|avs: AvsHandle| avs.read(look))
    }

    async fn ask(self: Arc<Self>, dice: Dice) {
        let cluster = &self.cluster;
        for number in 0.. {
            let owner = setup(&cluster.chain, &cluster.env, &cluster.owner);
            if let Err(error) = owner.send(cluster.service.service_manager, askCall { number }.abi_encode()).await {
                tracing::info!("no question: {error}");
            }
            sleep(dice.between(Duration::from_secs(3), Duration::from_secs(15))).await;
        }
    }

    async fn watch(self: Arc<Self>) {
        loop {
            match self.read_chain().await {
                Ok(record) => *self.record.lock() = Arc::new(record),
                Err(error) => tracing::info!("the chain is not readable: {error}"),
            }
            self.read(|state| {
                self.check_members(state);
                state.tasks.values().for_each(|task| self.check_task(state, task));
            });
            sleep(BLOCK).await;
        }
    }

    async fn read_chain(&self) -> Result<Record, Error> {
        let (cluster, before) = (&self.cluster, self.record());
        let (chain, head) = (&cluster.chain, cluster.chain.head().await?.block);
        let mut record = Record { operators: before.operators.clone(), ..Record::default() };
        if record.operators.is_none() {
            let settings = &cluster.settings;
            record.operators = Some(registry::operators(chain, settings.registry, settings.curve, &[0], head).await?);
        }
        let filter =
            LogFilter { address: cluster.service.service_manager, topics0: Vec::new(), from: 0, to: head.number };
        for event in chain.logs(&filter).await? {
            if let Some(request) = questions::asked(&event) {
                let time = match before.questions.iter().find(|known| known.event.block == event.block) {
                    Some(known) => known.time,
                    None => chain.header_by_hash(event.block.hash).await?.map_or(0, |header| header.timestamp),
                };
                record.questions.push(Question { event, request, time });
            } else if let Some(response) = questions::answered(&event) {
                let question = record.questions.iter().find(|known| known.request.index == response.question);
                if question.is_none_or(|question| questions::value(&question.request) != response.value) {
                    fail("the contract accepts only right answers", format_args!("it has accepted {response:?}"));
                }
                record.answers.insert(response.question, event.block.number);
            }
        }
        for account in cluster.operators.iter().map(|operator| operator.keys.wallet.address()) {
            record.nonces.insert(account, chain.transaction_count(account).await?);
        }
        Ok(record)
    }

    fn check_members(&self, state: &State) {
        if let Some((number, _)) = self.honest.iter().find(|(_, node)| !state.members.contains_key(node)) {
            fail("no honest operator is removed", format_args!("operator {number} is"));
        }
    }

    /// On ledger version 4, no member can end the task of an open question before its time.
    fn check_task(&self, state: &State, task: &Task) {
        let mut tasks = self.tasks.lock();
        let seen = tasks.entry(task.id()).or_insert_with(|| Some(Instant::now()));
        let is_given_up = match &task.phase {
            Phase::Closed(Outcome::Failed { reason }) => reason == INVENTED,
            phase => *phase == Phase::Closed(Outcome::Expired),
        };
        let Some(since) = seen.take_if(|_| is_given_up).filter(|_| state.version() >= 4) else { return };
        let is_early = match self.cluster.settings.expiry {
            Expiry::Ms(ms) => since.elapsed() + MAX_LAG < Duration::from_millis(ms),
            Expiry::Blocks(blocks) => {
                self.cluster.chain.heads().borrow().block.number < task.spec.reference_block.number + blocks
            }
        };
        let is_its_task = |question: &Question| {
            question.trigger(&self.cluster) == task.trigger && task.spec.request == question.request.abi_encode()
        };
        let must_be_answered = is_early || self.cluster.attack.is_some_and(|attack| attack.has_honest_leader);
        if must_be_answered && self.record().unanswered().any(is_its_task) {
            fail("no member ends a task alone", format_args!("task {} is {:?}", task.spec.index, task.phase));
        }
    }

    /// The bounds hold while fewer than a third of the voters are malicious.
    pub async fn until_all_vote(&self) {
        let all = self.cluster.operators.len();
        until("everybody recovers", ANSWER_TIMEOUT, || {
            let runs = self.cluster.operators.iter().all(|operator| operator.handle().is_some());
            let voters = self.read(|state| state.voters.len()).unwrap_or_default();
            (!runs || voters < all).then(|| format!("{voters} vote; {:?}", self.cluster.obstacle()))
        })
        .await;
    }

    /// Waits for `length`, and until the cluster has got over the attack. Returns how long the contract has waited for an answer to a
    /// question from after the attack's start.
    pub async fn outlast(&self, length: Duration) -> Duration {
        let start = Instant::now();
        // What was under way at the start does not count.
        let first = self.record().questions.len() as u64;
        let is_answered = || self.record().answers.keys().any(|index| u64::from(*index) >= first);
        let is_bound = self.cluster.attack.is_some_and(|attack| attack.version >= 4 || attack.is_scripted);
        let answered = async {
            if is_bound {
                until("questions keep getting answers", ANSWER_TIMEOUT, || (!is_answered()).then(|| self.describe()))
                    .await;
            }
            while !is_answered() && start.elapsed() < OLD_VERSION_ATTACK {
                sleep(BLOCK).await;
            }
            start.elapsed()
        };
        let (held_up, ()) = futures::future::join(answered, sleep(length)).await;
        if self.cluster.settings.ledger_version >= 4 {
            // A malicious leader may plan a trigger again after its plan has ended.
            let open = Mutex::new(self.read(unfinished).unwrap_or_default());
            let is_open = || {
                let mut open = open.lock();
                self.read(unfinished).inspect(|now| open.retain(|known| now.contains(known)));
                !open.is_empty()
            };
            until("every task ends in time", ANSWER_TIMEOUT * 2, || is_open().then(|| self.describe())).await;
        }
        held_up
    }

    fn describe(&self) -> String {
        let state = self.read(|state| (crate::storm::open_tasks(state), crate::cluster::missing_members(state, 0)));
        format!("{} questions are open; {state:?}", self.record().unanswered().count())
    }

    /// Checks what honest operators have signed and paid, and that the cluster works with all of them.
    pub async fn finish(&self) -> String {
        let unfit =
            |state: &State| self.honest.values().find(|node| !state.is_fit(**node)).map(|node| format!("node {node}"));
        until("an honest operator is not suspended for good", ANSWER_TIMEOUT * 2, || self.read(unfit).flatten()).await;
        // The chain is read last, so that it has the question of each digest.
        let digests = self.cluster.digests.lock().clone();
        let record = self.read_chain().await.map_or_else(|_| self.record(), Arc::new);
        let mut signed = BTreeMap::new();
        for operator in self.honest() {
            let own = self.cluster.truth.digests_of(&operator.keys.bls.operator_id().to_string());
            for (digest, request) in digests.iter().filter(|(digest, _)| own.contains(&digest.to_string())) {
                if record.questions.iter().all(|question| question.request != *request) {
                    fail(
                        "honest operators sign only what was asked",
                        format_args!("{} has signed {request:?}", operator.number),
                    );
                }
                if signed.insert((operator.number, request), digest).is_some() {
                    fail(
                        "nobody signs two answers to one question",
                        format_args!("{} has, to {request:?}", operator.number),
                    );
                }
            }
            let useless = operator.endpoint.useless_transactions().await.unwrap_or_default();
            if useless > record.questions.len() + MAX_EXTRA_TRANSACTIONS {
                let what = format_args!("operator {} has paid for {useless} useless transactions", operator.number);
                fail("honest operators pay little for an attack", what);
            }
        }
        if signed.is_empty() {
            crate::report::untested("an honest operator signs");
        }
        format!("{} of {} questions answered", record.answers.len(), record.questions.len())
    }
}

/// The unsettled tasks and the plans, by index or trigger.
fn unfinished(state: &State) -> BTreeSet<Result<TaskId, TriggerId>> {
    state.unsettled_tasks().map(|task| Ok(task.id())).chain(state.plans.keys().cloned().map(Err)).collect()
}
