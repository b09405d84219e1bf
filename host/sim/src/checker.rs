//! Asks questions on chain, and black-box checks a run with an adversary or outages: against the chain, and against what honest operators
//! see. A question is a contract event that the cluster must turn into a task and answer on chain.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use alloy_sol_types::{SolCall, SolValue};
use eigenshift_chain::{Chain, Error, Header, registry};
use eigenshift_engine::{AvsHandle, source_question_id};
use eigenshift_env::sim::Dice;
use eigenshift_ledger::command::ComplaintKind;
use eigenshift_ledger::queue::{Closed, Closing, QuestionId};
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::state::{Complaints, TaskId};
use eigenshift_ledger::{Phase, State, Task, TriggerId};
use eigenshift_node::local::setup;
use eigenshift_types::{Address, B256, BlockRef, EventLog, NodeId, OperatorSet, Outcome, TaskSpec};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::batches;
use crate::cluster::{BLOCK_INTERVAL, Cluster, Forgery, Operator, until};
use crate::contract::logs;
use crate::fees::faults;
use crate::questions::{self, ELSEWHERE, IGNORED, INVALID, Request, Response, TRAPS, URGENT, askManyCall};
use crate::report::fail;
use crate::source_chain::{CHAIN_ID, Source};

/// The reason text in every command of a malicious member.
pub const INVENTED: &str = "invented";

/// Under attack, the contract gets a new answer within this time, and each task ends within twice this time.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);
/// When all faults have stopped, each open question is answered within this time. It covers the longest backoff and a few attempts.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(900);
/// Without a fault for this long before its deadline, a question was answerable. Under the short deadlines of these runs, it
/// covers the backoff and an attempt.
const RECOVERY_TIME: Duration = Duration::from_secs(90);
/// How long after its deadline a question's answer may be mined.
const MAX_LATENESS: Duration = Duration::from_secs(60);
/// An honest operator pays for at most one useless transaction for each question, plus this many.
const MAX_EXTRA_TRANSACTIONS: usize = 4;
/// The maximum delay between the voters seeing a task and the checker seeing it.
const MAX_LAG: Duration = Duration::from_secs(4);

#[derive(Clone)]
pub struct Question {
    /// For a question of the source chain, the block and the log index are its position on the AVS's chain.
    pub event: EventLog,
    pub request: Request,
    /// Timestamp of the event's block.
    pub time: u64,
    /// The block of the source chain in which the question was asked.
    pub source_block: Option<BlockRef>,
}

impl Question {
    pub const fn trigger(&self, cluster: &Cluster) -> TriggerId {
        TriggerId::of_event(cluster.service.chain_id, &self.event)
    }
}

/// Public on-chain data, which the adversary may read too.
#[derive(Clone, Default)]
pub struct Record {
    pub questions: Vec<Question>,
    /// The timestamp of the block that contains each answer, keyed by question index.
    answers: BTreeMap<u32, u64>,
    /// How many transactions of each operator are mined.
    pub nonces: BTreeMap<Address, u64>,
    pub operators: Option<OperatorSet>,
}

impl Record {
    pub fn unanswered(&self) -> impl Iterator<Item = &Question> {
        let asked = self.questions.iter().filter(|question| question.request.number & IGNORED == 0);
        asked.filter(|question| !self.answers.contains_key(&question.request.index))
    }
}

pub struct Checker {
    cluster: Arc<Cluster>,
    /// Numbers of the honest operators, with their node ids.
    honest: BTreeMap<u64, NodeId>,
    record: Mutex<Arc<Record>>,
    /// When each task was first seen. `None` once its outcome has been checked.
    tasks: Mutex<BTreeMap<TaskId, Option<Instant>>>,
    /// Why questions were closed without an answer, according to an honest operator's ledger.
    closed: Mutex<BTreeMap<QuestionId, Closing>>,
    /// The number of the next question. The lock also serializes the owner's transactions.
    next_number: tokio::sync::Mutex<u64>,
    is_finishing: AtomicBool,
    loss: Mutex<Loss>,
    /// The chain's time at the end of the last fault that may keep any question from its answer.
    hindered_until: Mutex<u64>,
}

/// The state at the time when the majority was lost.
#[derive(Clone, Default)]
struct Loss {
    without_guard: BTreeSet<u64>,
    /// The head's block number at that time. `answered` holds the questions that had an answer by then.
    block: u64,
    answered: BTreeSet<u32>,
}

impl Checker {
    /// Starts asking questions and watching the chain. Returns once the first question is answered.
    pub async fn start(cluster: &Arc<Cluster>, malicious: &[u64], dice: &Dice) -> Arc<Self> {
        cluster.settled().await;
        let checker = Self::new(cluster, malicious);
        tokio::spawn(Arc::clone(&checker).keep_asking(dice.clone()));
        tokio::spawn(Arc::clone(&checker).watch());
        let is_unanswered = || checker.record().answers.is_empty().then(String::new);
        until("a healthy cluster answers tasks", cluster.stretch(Duration::from_secs(60)), is_unanswered).await;
        checker
    }

    /// Only keeps the record up to date, for the adversary of a run that has its own questions and judges.
    pub fn passive(cluster: &Arc<Cluster>, malicious: &[u64]) -> Arc<Self> {
        let checker = Self::new(cluster, malicious);
        let weak = Arc::downgrade(&checker);
        tokio::spawn(async move {
            while let Some(checker) = weak.upgrade() {
                if let Ok(record) = checker.read_chain().await {
                    *checker.record.lock() = Arc::new(record);
                }
                sleep(BLOCK_INTERVAL).await;
            }
        });
        checker
    }

    fn new(cluster: &Arc<Cluster>, malicious: &[u64]) -> Arc<Self> {
        let honest = cluster.operators.iter().filter(|operator| !malicious.contains(&operator.number));
        let honest = honest.map(|operator| (operator.number, operator.avs().identity().node)).collect();
        Arc::new(Self {
            cluster: Arc::clone(cluster),
            honest,
            record: Mutex::default(),
            tasks: Mutex::default(),
            closed: Mutex::default(),
            next_number: tokio::sync::Mutex::default(),
            is_finishing: AtomicBool::new(false),
            loss: Mutex::default(),
            hindered_until: Mutex::default(),
        })
    }

    pub fn record(&self) -> Arc<Record> {
        Arc::clone(&self.record.lock())
    }

    fn honest(&self) -> impl Iterator<Item = &Operator> {
        self.cluster.operators.iter().filter(|operator| self.honest.contains_key(&operator.number))
    }

    /// Reads the ledger of the honest operator with the highest applied index.
    pub fn read<T>(&self, read: impl FnOnce(&State) -> T) -> Option<T> {
        let furthest = self.honest().filter_map(Operator::handle).max_by_key(|avs| avs.read(|state| state.applied));
        furthest.map(|avs: AvsHandle| avs.read(read))
    }

    pub fn is_finishing(&self) -> bool {
        self.is_finishing.load(Ordering::Relaxed)
    }

    fn is_attacked(&self) -> bool {
        self.honest.len() < self.cluster.operators.len()
    }

    /// Asks `many` questions in one transaction, with the bits of `kind` set in their numbers. Returns the first number.
    /// If there is a source chain, most questions are asked there.
    pub async fn ask(&self, kind: u64, many: u32) -> u64 {
        let is_elsewhere =
            self.cluster.source.as_ref().is_some_and(|source| source.is_only_trigger || !source.dice.once_in(4));
        self.ask_on(if is_elsewhere { kind | ELSEWHERE } else { kind }, many).await
    }

    /// Like [`Self::ask`], on the chain that `kind` selects.
    pub async fn ask_on(&self, kind: u64, many: u32) -> u64 {
        let cluster = &self.cluster;
        let (chain, contract) = match cluster.source.as_ref().filter(|_| kind & ELSEWHERE != 0) {
            Some(source) => (&source.chain, source.contract),
            None => (&cluster.chain, cluster.service.service_manager),
        };
        let mut next = self.next_number.lock().await;
        let first = *next | kind;
        *next += u64::from(many);
        let owner = setup(chain, &cluster.env, &cluster.owner);
        if let Err(error) = owner.send(contract, askManyCall { first, many }.abi_encode()).await {
            tracing::info!("no question: {error}");
        }
        first
    }

    async fn keep_asking(self: Arc<Self>, dice: Dice) {
        let longest = Duration::from_secs(if self.is_attacked() { 15 } else { 50 });
        while !self.is_finishing() {
            self.ask(0, batches::burst(&self.cluster, &dice, 3)).await;
            // A cluster with one open task answers fewer questions on a slower chain.
            sleep(self.cluster.stretch(dice.between(Duration::from_secs(3), longest))).await;
        }
    }

    /// Records that these operators are losing their signing guards.
    pub fn note_loss(&self, operators: impl Iterator<Item = u64>) {
        let block = self.cluster.head().number;
        let answered = self.record().answers.keys().copied().collect();
        *self.loss.lock() = Loss { without_guard: operators.collect(), block, answered };
    }

    /// Records the questions that, according to the recovery report, the successor cluster skips. They are identified by block and log
    /// index.
    pub fn note_skipped(&self, listed: &[(String, B256)]) {
        let record = self.record();
        let ids = record.questions.iter().map(|question| QuestionId::of_event(&question.event));
        let skipped = ids.filter(|id| listed.contains(&(id.to_string(), id.tx)));
        self.closed.lock().extend(skipped.map(|id| (id, Closing::Abandoned)));
    }

    async fn watch(self: Arc<Self>) {
        loop {
            // Voters may end a task once the contract has its answer. So endings are judged by a record that is newer than the ledger.
            let earlier = self.is_attacked().then(|| self.read(State::clone)).flatten();
            match self.read_chain().await {
                Ok(record) => {
                    *self.record.lock() = Arc::new(record);
                    if let Some(state) = &earlier {
                        state.tasks.values().for_each(|task| self.check_task(state, task));
                    }
                }
                Err(error) => tracing::info!("the chain is not readable: {error}"),
            }
            self.read(|state| {
                self.check_closings(state);
                if self.is_attacked() {
                    self.check_members(state);
                    state.tasks.values().for_each(|task| self.check_batch_size(task));
                    state.tasks.values().for_each(|task| self.check_position(task));
                }
            });
            sleep(BLOCK_INTERVAL).await;
        }
    }

    async fn read_chain(&self) -> Result<Record, Error> {
        let cluster = &self.cluster;
        let before = self.record();
        let chain = &cluster.chain;
        let header = cluster.chain.head().await?;
        let head = header.block;
        let mut record = Record { operators: before.operators.clone(), ..Record::default() };
        if record.operators.is_none() {
            let settings = &cluster.settings;
            record.operators = Some(registry::operators(chain, settings.registry, settings.curve, &[0], head).await?);
        }
        if let Some(source) = &cluster.source {
            record.questions = source_questions(source, chain, header, &before).await?;
        }
        for event in logs(chain, cluster.service.service_manager, Vec::new(), head.number).await? {
            if let Some(request) = questions::asked(&event) {
                let time = match before.questions.iter().find(|known| known.event.block == event.block) {
                    Some(known) => known.time,
                    None => chain.header_by_hash(event.block.hash).await?.map_or(0, |header| header.timestamp),
                };
                record.questions.push(Question { event, request, time, source_block: None });
            } else if let Some(response) = questions::answered(&event) {
                let question = record.questions.iter().find(|known| known.request.index == response.question);
                if question.is_none_or(|question| questions::value(&question.request) != response.value) {
                    fail("the contract accepts only right answers", format_args!("it has accepted {response:?}"));
                }
                let time = match before.answers.get(&response.question) {
                    Some(time) => *time,
                    None => chain.header_by_hash(event.block.hash).await?.map_or(0, |header| header.timestamp),
                };
                let latest = self
                    .deadline()
                    .zip(question)
                    .map(|(deadline, question)| question.time + deadline + cluster.stretch(MAX_LATENESS).as_secs());
                if latest.is_some_and(|latest| time > latest) {
                    fail("no question is answered after its deadline", format_args!("{response:?} is"));
                }
                record.answers.insert(response.question, time);
            }
        }
        for account in cluster.operators.iter().map(|operator| operator.keys.wallet.address()) {
            record.nonces.insert(account, chain.transaction_count(account).await?);
        }
        Ok(record)
    }

    /// The cluster's deadline in seconds, if it is not the default.
    fn deadline(&self) -> Option<u64> {
        Some(self.cluster.attack?.deadline?.as_secs())
    }

    /// Records that a fault which may keep any question from its answer has begun or ended.
    pub fn set_hindered(&self, is_hindered: bool) {
        let now = self.cluster.chain.heads().borrow().timestamp;
        *self.hindered_until.lock() = if is_hindered { u64::MAX } else { now };
    }

    /// Whether a correct cluster would have answered the question by the time `end`. A source chain fails throughout its run.
    fn was_answerable(&self, question: &Question, end: u64) -> bool {
        question.request.number & (TRAPS | INVALID | URGENT) == 0
            && self.cluster.source.is_none()
            && self.hindered_until.lock().saturating_add(self.cluster.stretch(RECOVERY_TIME).as_secs()) <= end
    }

    /// Checks that questions are abandoned only for valid reasons.
    fn check_closings(&self, state: &State) {
        let record = self.record();
        let now = self.cluster.chain.heads().borrow().timestamp;
        let settings = &self.cluster.settings;
        // Running attempts may still fail after intake has paused.
        let max_waiting = settings.max_open_questions() + settings.max_open_tasks as usize;
        // Attempts in progress stay in the queue.
        if state.queue.waiting.len() > max_waiting + state.unsettled.len() {
            fail("the waiting questions are bounded", format_args!("{} wait", state.queue.waiting.len()));
        }
        let mut known = self.closed.lock();
        for Closed { id, why, .. } in state.queue.closed.iter().filter(|closed| closed.why.leaves_unanswered()) {
            let Some(question) = record.unanswered().find(|question| QuestionId::of_event(&question.event) == *id)
            else {
                continue;
            };
            let holds = match why {
                _ if known.contains_key(id) => continue,
                Closing::Rejected => question.request.number & INVALID != 0,
                Closing::Deadline => {
                    let end = self.deadline().map(|deadline| question.time + deadline);
                    if end.is_some_and(|end| self.was_answerable(question, end)) {
                        fail("no answerable question misses its deadline", format_args!("{:?}", question.request));
                    }
                    state.deadline_ms().is_none() || end.is_some_and(|end| end <= now)
                }
                _ => false,
            };
            if !holds {
                fail("no question is given up early", format_args!("{:?} is closed: {why}", question.request));
            }
            known.insert(*id, *why);
        }
    }

    /// The main invariant: each question is answered on chain, or was explicitly abandoned. A question on which the
    /// logic traps stays open until its deadline.
    async fn until_all_answered(&self) {
        // The last question must be in the record, and final.
        drop(self.next_number.lock().await);
        let lag = self.cluster.source.as_ref().map_or(Duration::ZERO, |source| source.lag * 2);
        sleep(self.cluster.stretch(BLOCK_INTERVAL * 3) + lag).await;
        until("each question gets its answer", self.cluster.stretch(DRAIN_TIMEOUT), || {
            let record = self.record();
            let closed = self.closed.lock().clone();
            let is_accounted = |question: &Question| {
                let id = QuestionId::of_event(&question.event);
                let waits = || self.read(|state| state.queue.waiting.contains_key(&id)) == Some(true);
                closed.contains_key(&id)
                    || (question.request.number & TRAPS != 0 && self.deadline().is_none() && waits())
            };
            let lost = record.unanswered().find(|question| !is_accounted(question))?;
            let id = QuestionId::of_event(&lost.event);
            let known =
                self.read(|state| (state.intake(&id), state.queue.waiting.get(&id).cloned(), state.queue.cursor));
            Some(format!("{:?} at {id} is {known:?}; {}", lost.request, self.describe()))
        })
        .await;
    }

    fn check_members(&self, state: &State) {
        if let Some((number, _)) = self.honest.iter().find(|(_, node)| !state.members.contains_key(node)) {
            fail("no honest operator is removed", format_args!("operator {number} is"));
        }
    }

    /// A larger batch size would prolong an aggregator's turn.
    fn check_batch_size(&self, task: &Task) {
        // Operators may have signed an earlier task with this index.
        let is_first = task.first_created_at == task.created_at;
        if !is_first || task.batch_size <= self.cluster.batch.map_or(0, |batch| batch.size) {
            return;
        }
        let index = task.spec.index;
        if self.honest().any(|operator| self.cluster.truth.has_responded(&operator.id().to_string(), index)) {
            let what = format_args!("task {index} has the batch size {}", task.batch_size);
            fail("honest operators sign no task with a batch size above the bundle's", what);
        }
    }

    /// A leader that chose the position of a source chain's event would choose the stakes, and the blocks that the logic reads. The
    /// contract cannot notice that, because this logic gives the same answer at every block.
    fn check_position(&self, task: &Task) {
        if self.cluster.attack.is_none_or(|attack| attack.forgery != Forgery::Position)
            || task.first_created_at != task.created_at
        {
            return;
        }
        let TaskSpec { index, request, reference_block, .. } = &task.spec;
        let is_moved = |question: &Question| {
            *request == question.request.abi_encode() && reference_block.number > question.event.block.number
        };
        let has_responded = |operator: &Operator| self.cluster.truth.has_responded(&operator.id().to_string(), *index);
        if self.record().questions.iter().any(is_moved) && self.honest().any(has_responded) {
            let what = format_args!("task {index} is at block {}", reference_block.number);
            fail("honest operators sign an event only at its own position", what);
        }
    }

    /// No member can end the task of an open question early.
    fn check_task(&self, state: &State, task: &Task) {
        let mut tasks = self.tasks.lock();
        let seen = tasks.entry(task.id()).or_insert_with(|| Some(Instant::now()));
        let is_given_up = match &task.phase {
            Phase::Closed(Outcome::Failed { reason }) => reason == INVENTED,
            phase => *phase == Phase::Closed(Outcome::Expired),
        };
        let Some(since) = seen.take_if(|_| is_given_up) else { return };
        let is_early = match self.cluster.settings.expiry {
            Expiry::Ms(ms) => since.elapsed() + MAX_LAG < Duration::from_millis(ms),
            Expiry::Blocks(blocks) => self.cluster.head().number < task.spec.reference_block.number + blocks,
        };
        // No attempt can succeed with another question's certificate, so the voters may end it. The question still needs its answer.
        let is_of_another = |question: &Question| {
            let responses = task.certificates.values().filter_map(|known| Response::abi_decode(&known.payload).ok());
            task.first_created_at != task.created_at
                && responses.map(|response| response.question).any(|index| index != question.request.index)
        };
        let is_its_task = |question: &Question| {
            question.trigger(&self.cluster) == task.trigger
                && task.spec.request == question.request.abi_encode()
                && !is_of_another(question)
        };
        let must_be_answered = is_early || self.cluster.attack.is_some_and(|attack| attack.has_honest_leader);
        // The voters may end an attempt whose operator set is fabricated.
        let is_invented = |known: &Complaints| {
            (known.kind, known.task) == (ComplaintKind::OperatorSet, Some(task.spec.index))
                && self.honest.values().any(|node| known.by.contains_key(node))
        };
        if must_be_answered && !state.complaints.iter().any(is_invented) && self.record().unanswered().any(is_its_task)
        {
            fail("no member ends a task alone", format_args!("task {} is {:?}", task.spec.index, task.phase));
        }
    }

    /// Waits for `length`, and until the cluster has recovered from the attack. Returns the time until the first answer to a question that
    /// was asked after the attack began.
    pub async fn wait_out_attack(&self, length: Duration) -> Duration {
        let start = Instant::now();
        // Questions that were already open do not count.
        let first = self.record().questions.len() as u64;
        let is_answered = || self.record().answers.keys().any(|index| u64::from(*index) >= first);
        let answered = async {
            let timeout = self.cluster.stretch(ANSWER_TIMEOUT) + faults::max_delay(&self.cluster);
            until("questions keep getting answers", timeout, || (!is_answered()).then(|| self.describe())).await;
            start.elapsed()
        };
        let (held_up, ()) = futures::future::join(answered, sleep(length)).await;
        // A malicious leader may plan the same trigger again after its earlier plan has ended.
        let open = Mutex::new(self.read(unfinished).unwrap_or_default());
        let is_open = || {
            let mut open = open.lock();
            self.read(unfinished).inspect(|now| open.retain(|known| now.contains(known)));
            !open.is_empty()
        };
        let timeout = self.cluster.stretch(ANSWER_TIMEOUT * 2);
        until("every task ends in time", timeout, || is_open().then(|| self.describe())).await;
        held_up
    }

    fn describe(&self) -> String {
        let state = self.read(|state| (crate::storm::open_tasks(state), crate::cluster::missing_members(state, 0)));
        format!("{} questions are open; {state:?}", self.record().unanswered().count())
    }

    /// Checks what honest operators have signed and paid, and that the cluster works with all of them.
    pub async fn finish(&self) -> String {
        self.is_finishing.store(true, Ordering::Relaxed);
        let unhealthy = |state: &State| {
            let is_healthy = |operator: &&Operator| {
                state.member_of(operator.keys.wallet.address()).is_some_and(|(node, _)| state.is_healthy(node))
            };
            self.honest().find(|operator| !is_healthy(operator)).map(|operator| format!("operator {}", operator.number))
        };
        until("an honest operator is not suspended for good", ANSWER_TIMEOUT * 2, || self.read(unhealthy).flatten())
            .await;
        self.until_all_answered().await;
        let loss = self.loss.lock().clone();
        // Read the chain last, so that the record contains the question behind each digest.
        let digests = self.cluster.digests.lock().clone();
        let record = self.read_chain().await.map_or_else(|_| self.record(), Arc::new);
        let mut signed = BTreeMap::new();
        for operator in self.honest() {
            let own = self.cluster.truth.digests_of(&operator.id().to_string());
            let has_signed = |digest: B256| own.contains(&self.cluster.signed_digest(digest).to_string());
            for (digest, request) in digests.iter().filter(|(digest, _)| has_signed(**digest)) {
                let Some(question) = record.questions.iter().find(|question| question.request == *request) else {
                    fail(
                        "honest operators sign only what was asked",
                        format_args!("{} has signed {request:?}", operator.number),
                    );
                };
                let was_open_at_loss = loss.without_guard.contains(&operator.number)
                    && question.event.block.number <= loss.block
                    && !loss.answered.contains(&request.index);
                if signed.insert((operator.number, request), digest).is_some() && !was_open_at_loss {
                    fail(
                        "nobody signs two answers to one question",
                        format_args!("{} has, to {request:?}", operator.number),
                    );
                }
            }
            let bill = operator.endpoint.bill().await;
            let useless = bill.useless;
            // An operator that cannot get its answer mined hands the task over, and must cancel its transaction.
            let cancelled = if self.cluster.fees.has_faults { bill.cancellations } else { 0 };
            let excused = record.questions.len().min(if self.is_attacked() { useless } else { cancelled });
            if useless > excused + MAX_EXTRA_TRANSACTIONS {
                let what = format_args!("operator {} has paid for {useless} useless transactions", operator.number);
                fail("honest operators pay for few useless transactions", what);
            }
        }
        if signed.is_empty() {
            crate::report::untested("an honest operator signs");
        }
        let answered = record.answers.len();
        let given_up = self.closed.lock().len();
        format!("{answered} of {} questions answered, {given_up} given up", answered + record.unanswered().count())
    }
}

/// Returns the ids of the unsettled tasks (`Ok`), and of the triggers that have a pending plan (`Err`).
fn unfinished(state: &State) -> BTreeSet<Result<TaskId, TriggerId>> {
    state.unsettled_tasks().map(|task| Ok(task.id())).chain(state.plans.keys().cloned().map(Err)).collect()
}

/// The source chain's questions that have a position on the AVS's chain up to `head`.
async fn source_questions(
    source: &Source,
    chain: &dyn Chain,
    head: Header,
    before: &Record,
) -> Result<Vec<Question>, Error> {
    let to = source.chain.heads().borrow().block.number;
    let mut questions: Vec<Question> = Vec::new();
    for log in logs(&source.chain, source.contract, Vec::new(), to).await? {
        let Some(request) = questions::asked(&log) else { continue };
        let mut location = None;
        if let Some(known) = before.questions.iter().find(|known| known.source_block == Some(log.block)) {
            let is_settled = known.event.block.number + 10 < head.block.number;
            if is_settled || chain.is_canonical(known.event.block).await? {
                location = Some((known.event.block, known.time));
            }
        }
        if location.is_none() {
            location = source.locate(chain, head, log.block).await?.map(|header| (header.block, header.timestamp));
        }
        let Some((block, time)) = location else { break };
        let index = source_question_id(CHAIN_ID, &log, block).position.log_index;
        let source_block = Some(log.block);
        questions.push(Question { event: EventLog { block, index, ..log }, request, time, source_block });
    }
    Ok(questions)
}
