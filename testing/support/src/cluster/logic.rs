//! The AVS logic for cluster tests. It echoes the request, unless the test holds its responses back.

use std::sync::Arc;

use async_trait::async_trait;
use eigenshift_engine::Timer;
use eigenshift_engine::logic::signer::Signer;
use eigenshift_engine::logic::{Callbacks, Rotation, Schedule, TaskSource, TaskSubmission};
use eigenshift_types::logic::{
    AggregateKey, CallError, Candidate, EventFilter, NewTask, PeerResponse, ProcessError, Signable,
    SubmissionCertificate, SubmissionDecision, Task, Transaction, Trigger, TriggerPlan,
};
use eigenshift_types::{Address, B256, BlockRef, Bytes, OperatorId, ResponseKey, TaskIndex, U256, keccak256};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::forgetful::Forgetful;

/// Requests that make a faulty operator panic, fail, trap or return a wrong result. Honest operators handle them as usual.
pub mod order {
    pub const PANIC: &[u8] = b"panic";
    pub const FAIL: &[u8] = b"fail";
    pub const TRAP: &[u8] = b"trap";
    pub const WRONG_RESULT: &[u8] = b"lie";
    /// Signs a digest that does not match the payload.
    pub const FORGE: &[u8] = b"forge";
}

/// The logic panics when it checks a response that ends with these bytes.
pub const TRAP: &[u8] = b"boom";

/// Overrides how the logic handles a trigger. `None` selects the default.
type Script = dyn Fn(&Trigger) -> Option<Result<TriggerPlan, CallError>> + Send;

/// One operator's logic, with the test's controls for it.
#[derive(Clone)]
pub struct Probe {
    calls: watch::Sender<u32>,
    /// While this is false, the operator sends no responses.
    may_answer: watch::Sender<bool>,
    /// While this is false, the operator checks no responses.
    may_check: watch::Sender<bool>,
    /// The block from which the contract reports an answer, even without a transaction that the operator sees.
    answered: watch::Sender<Option<u64>>,
    /// The chain as the operator sees it, while its node runs.
    chain: Arc<Mutex<Option<Forgetful>>>,
    /// Whether the logic fails when it is asked to choose the next leader.
    cannot_choose: watch::Sender<bool>,
    /// Whether this operator's logic disagrees with the others about the next leader.
    cheats: watch::Sender<bool>,
    /// Whether the logic submits an answer only when it must decide.
    hesitates: bool,
    /// If set, `submit` returns it.
    decision: watch::Sender<Option<SubmissionDecision>>,
    /// Whether the operator misbehaves as the requests in [`order`] tell it to. Honest operators do not.
    obeys: bool,
    /// The address to which it sends a transaction for each certified task. If `None`, it sends none.
    submits_to: Option<Address>,
    /// Whether timers create tasks.
    timed: bool,
    /// Whether it claims that every operator gets the same plan for a trigger.
    is_reproducible: bool,
    schedules: Arc<Mutex<Vec<Schedule>>>,
    /// The contracts whose events create tasks.
    hears: Arc<Mutex<Vec<Address>>>,
    script: Arc<Mutex<Box<Script>>>,
    /// All triggers that the logic was asked about.
    triggers: Arc<Mutex<Vec<Trigger>>>,
    /// While this is false, the callbacks for triggers and rotation block.
    may_decide: watch::Sender<bool>,
    /// `on_trigger` blocks for the events with this log index.
    stalled_log: watch::Sender<Option<u32>>,
    /// Whether the logic panics when the node asks for its timers.
    panics: watch::Sender<bool>,
    timer_looks: watch::Sender<u32>,
    /// What every task fails with.
    task_error: watch::Sender<Option<CallError>>,
}

impl Probe {
    pub fn new(obeys: bool) -> Self {
        Self {
            calls: watch::Sender::new(0),
            may_answer: watch::Sender::new(true),
            may_check: watch::Sender::new(true),
            answered: watch::Sender::new(None),
            chain: Arc::default(),
            cannot_choose: watch::Sender::new(false),
            cheats: watch::Sender::new(false),
            hesitates: false,
            decision: watch::Sender::new(None),
            obeys,
            submits_to: None,
            timed: false,
            is_reproducible: false,
            schedules: Arc::default(),
            hears: Arc::default(),
            script: Arc::new(Mutex::new(Box::new(|_| None))),
            triggers: Arc::default(),
            may_decide: watch::Sender::new(true),
            stalled_log: watch::Sender::new(None),
            panics: watch::Sender::new(false),
            timer_looks: watch::Sender::new(0),
            task_error: watch::Sender::new(None),
        }
    }

    pub fn timed(self) -> Self {
        Self { timed: true, ..self }
    }

    pub fn reproducible(self) -> Self {
        Self { is_reproducible: true, ..self }
    }

    /// This schedule creates tasks, too. Only for a probe with timers.
    pub fn schedule(&self, schedule: Schedule) {
        self.schedules.lock().push(schedule);
    }

    /// Events of this contract create tasks, too. Only for a probe with timers.
    pub fn hear(&self, contract: Address) {
        self.hears.lock().push(contract);
    }

    pub fn hold_event(&self, tx: Option<B256>) {
        self.on_triggers(move |trigger| {
            let must_wait = matches!(trigger, Trigger::Event(event) if Some(event.tx) == tx);
            must_wait.then_some(Err(CallError::RetryAfter(std::time::Duration::from_millis(100))))
        });
    }

    pub fn on_triggers(&self, script: impl Fn(&Trigger) -> Option<Result<TriggerPlan, CallError>> + Send + 'static) {
        *self.script.lock() = Box::new(script);
    }

    /// How often the node has polled the logic's timers. A leader does so in each pass over its triggers.
    pub fn timer_looks(&self) -> u32 {
        *self.timer_looks.borrow()
    }

    pub fn triggers(&self) -> Vec<Trigger> {
        self.triggers.lock().clone()
    }

    pub fn set_deciding(&self, may_decide: bool) {
        self.may_decide.send_replace(may_decide);
    }

    pub fn stall_log(&self, index: Option<u32>) {
        self.stalled_log.send_replace(index);
    }

    pub fn submitting(self) -> Self {
        self.submitting_to(Address::repeat_byte(0x5b))
    }

    pub fn submitting_to(self, contract: Address) -> Self {
        Self { submits_to: Some(contract), ..self }
    }

    pub fn hesitating(self) -> Self {
        Self { hesitates: true, ..self }
    }

    pub fn decide_submissions(&self, decision: SubmissionDecision) {
        self.decision.send_replace(Some(decision));
    }

    pub fn fail_tasks(&self, error: Option<CallError>) {
        self.task_error.send_replace(error);
    }

    pub fn cheat(&self) {
        self.cheats.send_replace(true);
    }

    pub fn set_answered(&self, answered: bool) {
        self.answered.send_replace(answered.then_some(0));
    }

    pub fn set_answered_from(&self, block: u64) {
        self.answered.send_replace(Some(block));
    }

    pub fn sees(&self, chain: Forgetful) {
        *self.chain.lock() = Some(chain);
    }

    /// Makes the logic fail when it is asked to choose the next leader.
    pub fn break_choice(&self) {
        self.cannot_choose.send_replace(true);
    }

    /// Makes the logic panic once where the node does not expect it.
    pub fn panic_once(&self) {
        self.panics.send_replace(true);
    }

    /// Makes the operator wait before it checks responses, until [`Probe::release_checks`].
    pub fn hold_checks(&self) {
        self.may_check.send_replace(false);
    }

    pub fn release_checks(&self) {
        self.may_check.send_replace(true);
    }

    /// Holds back the operator's responses until [`Probe::release_answers`].
    pub fn hold_answers(&self) {
        self.may_answer.send_replace(false);
    }

    pub fn release_answers(&self) {
        self.may_answer.send_replace(true);
    }

    /// Returns how often the operator was asked for a response.
    pub fn calls(&self) -> u32 {
        *self.calls.borrow()
    }

    pub async fn wait_calls(&self, least: u32) {
        let mut calls = self.calls.subscribe();
        calls.wait_for(|calls| *calls >= least).await.unwrap();
    }

    pub fn callbacks(&self) -> Arc<dyn Callbacks> {
        Arc::new(self.clone())
    }
}

/// Builds a payload: the task's index, a byte that is 0 in a correct response, and the request.
pub fn payload(task: TaskIndex, deviation: u8, request: &[u8]) -> Bytes {
    [task.to_be_bytes().as_slice(), &[deviation], request].concat().into()
}

pub fn digest(payload: &Bytes) -> B256 {
    keccak256(payload)
}

pub fn key() -> ResponseKey {
    ResponseKey::new(b"answer".to_vec()).unwrap()
}

#[async_trait]
impl Callbacks for Probe {
    fn bundle_digest(&self) -> B256 {
        keccak256("echo")
    }

    fn max_keys(&self) -> usize {
        1
    }

    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        self.calls.send_modify(|calls| *calls += 1);
        self.may_answer
            .subscribe()
            .wait_for(|may| *may)
            .await
            .map_err(|error| CallError::Internal(error.to_string()))?;
        if let Some(error) = self.task_error.borrow().clone() {
            return Err(error);
        }
        let order: &[u8] = if self.obeys { &task.request } else { &[] };
        match order {
            order::PANIC => panic!("a callback that panics, as the test asked"),
            order::FAIL => Err(CallError::InvalidTask("as the test asked".to_owned())),
            order::TRAP => Err(CallError::Trap("as the test asked".to_owned())),
            order::WRONG_RESULT => Ok(vec![payload(task.index, 1, &task.request)]),
            _ => Ok(vec![payload(task.index, 0, &task.request)]),
        }
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        _: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        let forges = self.obeys && task.request.as_ref() == order::FORGE;
        let sign = |payload: &Bytes| Signable {
            key: key(),
            payload: payload.clone(),
            digest: if forges { B256::ZERO } else { digest(payload) },
            extension: Bytes::new(),
        };
        Ok(responses.iter().map(sign).collect())
    }

    async fn on_leader_process_task_response(
        &self,
        _: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        let closed = |error: watch::error::RecvError| CallError::Internal(error.to_string());
        self.may_check.subscribe().wait_for(|may| *may).await.map_err(closed)?;
        let Some((task, _)) = response.payload.split_first_chunk::<4>() else {
            let message = "an answer begins with the task's number".to_owned();
            return Err(ProcessError::Rejected { code: "no-answer".to_owned(), message });
        };
        assert!(!response.payload.ends_with(TRAP), "an answer that makes the logic panic, as the test asked");
        Ok(AggregateKey { task_index: TaskIndex::from_be_bytes(*task), key: key(), digest: digest(&response.payload) })
    }

    fn source(&self) -> Option<&dyn TaskSource> {
        self.timed.then_some(self)
    }

    fn submission(&self) -> Option<&dyn TaskSubmission> {
        self.submits_to.is_some().then_some(self)
    }

    fn rotation(&self) -> Option<&dyn Rotation> {
        Some(self)
    }
}

/// Creates one task for each slot of a timer, and for each event. The request is the slot's number, or the event's transaction.
#[async_trait]
impl TaskSource for Probe {
    fn timers(&self) -> Vec<Timer> {
        assert!(!self.panics.send_replace(false), "as the test asked");
        self.timer_looks.send_modify(|looks| *looks += 1);
        Vec::new()
    }

    fn is_reproducible(&self) -> bool {
        self.is_reproducible
    }

    fn schedules(&self) -> Vec<Schedule> {
        self.schedules.lock().clone()
    }

    async fn event_filters(&self) -> Result<Vec<EventFilter>, CallError> {
        Ok(self.hears.lock().iter().map(|address| EventFilter { address: *address, topics0: Vec::new() }).collect())
    }

    async fn on_trigger(&self, _: BlockRef, trigger: &Trigger) -> Result<TriggerPlan, CallError> {
        self.triggers.lock().push(trigger.clone());
        self.may_decide.subscribe().wait_for(|may| *may).await.unwrap();
        if let Trigger::Event(event) = trigger {
            self.stalled_log.subscribe().wait_for(|stalled| *stalled != Some(event.index)).await.unwrap();
        }
        if let Some(plan) = self.script.lock()(trigger) {
            return plan;
        }
        match trigger {
            Trigger::Timer { slot, .. } => {
                let request = slot.to_be_bytes().to_vec().into();
                Ok(TriggerPlan::Create(NewTask { index: None, request, keys_expected: 1 }))
            }
            Trigger::Event(event) => {
                let request = Bytes::copy_from_slice(event.tx.as_slice());
                Ok(TriggerPlan::Create(NewTask { index: None, request, keys_expected: 1 }))
            }
            Trigger::Request(_) => Ok(TriggerPlan::Ignore("no timer".to_owned())),
        }
    }
}

/// Simulates a contract. It reports an answer once a transaction has submitted one, or when the test overrides it.
#[async_trait]
impl TaskSubmission for Probe {
    async fn submit(
        &self,
        task: &Task,
        _: &[SubmissionCertificate],
        is_final: bool,
        _: BlockRef,
    ) -> Result<SubmissionDecision, CallError> {
        let decision = self.decision.borrow().clone();
        if let Some(decision) = decision {
            return Ok(decision);
        }
        if self.hesitates && !is_final {
            return Ok(SubmissionDecision::NotYet);
        }
        let to = self.submits_to.ok_or(CallError::Unsupported)?;
        Ok(SubmissionDecision::Submit(Transaction {
            to,
            data: payload(task.index, 0, &task.request),
            value: U256::ZERO,
        }))
    }

    async fn is_answered(&self, task: &Task, at: BlockRef) -> Result<bool, CallError> {
        let chain = self.chain.lock().clone();
        let is_mined = match chain {
            Some(chain) => chain.has_mined(&payload(task.index, 0, &task.request)).await,
            None => false,
        };
        Ok(is_mined || self.answered.borrow().is_some_and(|first| first <= at.number))
    }
}

/// Rotates through the operators in reverse order, if the cluster's settings let the plugin choose.
#[async_trait]
impl Rotation for Probe {
    async fn next(&self, candidates: &[Candidate], last: Option<OperatorId>, _: B256) -> Result<usize, CallError> {
        self.may_decide.subscribe().wait_for(|may| *may).await.unwrap();
        if *self.cannot_choose.borrow() {
            return Err(CallError::Trap("as the test asked".to_owned()));
        }
        let at = candidates.iter().position(|candidate| Some(candidate.operator_id) == last);
        let next = at.and_then(|at| at.checked_sub(1)).unwrap_or(candidates.len() - 1);
        Ok((next + 2 * usize::from(*self.cheats.borrow())) % candidates.len())
    }
}
