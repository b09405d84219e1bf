//! The leader's role: create tasks from triggers (contract events, timers and manual requests).
//!
//! # Layout
//! - this file: [`TaskCreator`] asks the plugin about a trigger, waits for capacity, and proposes the task to the ledger.
//! - [`gather`](mod@gather): collects observations for a new task.
//! - [`planned`]: sends and tracks transactions that create tasks on chain.
//! - [`read_ahead`]: queries plugin and chain about the next events of a backlog.

pub(crate) mod gather;
pub(crate) mod planned;
pub(crate) mod read_ahead;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use eigenshift_chain::{Error, revert};
use eigenshift_ledger::command::{Cause, Command, CreateTask};
use eigenshift_ledger::queue::{Position, QuestionId};
use eigenshift_ledger::state::MAX_BATCH_SIZE;
use eigenshift_ledger::{Accepted, Member, State, Task, TriggerId};
use eigenshift_types::logic::{CallError, NewTask, TransactionError, Trigger, TriggerPlan};
use eigenshift_types::{Address, BlockRef, Bytes, OperatorSet, Quorums, TaskIndex, TaskSpec};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::chain::operator_sets::{self, TaskOperators};
use crate::chain::source_events::is_of_chain;
use crate::context::AvsContext;
use crate::context::blocks::FreshHead;
use crate::context::fees::nobody_can_pay;
use crate::health::{ChainRead, Health};
use crate::logic::Callbacks;
use crate::outbox::{IntentError, Outbox};
use crate::peers::approvals;
pub use crate::peers::bodies::Triggered;
use crate::replication::ledger::CommandError;
use crate::tasks::create::gather::{GatherError, gather};
use crate::tasks::create::read_ahead::{Prepared, plan_unanswered};
use crate::tasks::sources::assess::block_time;
use crate::tasks::submit::batch;
use crate::tasks::validate::observe::ObservationService;
use crate::tasks::validate::origin::RecentTriggers;

/// Why a trigger created no task.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TriggerError {
    /// Only the leader creates tasks, and another node leads or is about to.
    #[error("this node is not the leader; send the request to the leader")]
    NotLeader,
    /// The cluster has reached its limit of open tasks, or a leadership transfer is in progress.
    #[error("no task could be created within {0:?}: too many are open, or a leadership transfer is due; try again")]
    NoRoom(Duration),
    /// The plugin's `on-trigger` failed.
    #[error("the plugin failed to create a task: {0}")]
    Plugin(CallError),
    /// The chain endpoint or the cluster did not reply.
    #[error("temporarily unavailable: {0}; try again")]
    NotNow(String),
    /// This node cannot read the chain data that a task needs.
    #[error("the leader cannot read the chain: {0}")]
    Chain(String),
    /// The members cannot reach the stake threshold, or the AVS's chain has no valid operator table.
    #[error("no task can be certified now: {0}; try again")]
    NoOperators(String),
    /// The operators that provided an observation in time do not reach the stake threshold, or the plugin's `combine` produced no result
    /// from the observations.
    #[error("no task was created: {0}")]
    NotObserved(String),
    /// The plugin cannot create tasks from this kind of trigger, or what it returned is not allowed.
    #[error("invalid trigger: {0}")]
    Invalid(&'static str),
    /// The transaction that would create the task reverts in simulation.
    #[error("task creation reverted in simulation: {0}; fix the request, or retry if the cause is temporary")]
    Reverted(String),
    /// The plugin is not allowed to send the transaction that would create the task.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

impl TriggerError {
    /// Stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NotLeader => "not-leader",
            Self::NoRoom(_) => "no-room",
            Self::Plugin(error) => error.code(),
            Self::NotNow(_) | Self::Chain(_) => "not-now",
            Self::NoOperators(_) => "no-operators",
            Self::NotObserved(_) => "not-observed",
            Self::Invalid(_) => "invalid-trigger",
            Self::Reverted(_) => "transaction-reverted",
            Self::Transaction(error) => error.code(),
        }
    }

    /// Whether a client should repeat the same request. A revert counts as permanent, because only the client can judge its reason.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::NotLeader
            | Self::NoRoom(_)
            | Self::NotNow(_)
            | Self::Chain(_)
            | Self::NoOperators(_)
            | Self::NotObserved(_) => true,
            Self::Plugin(error) => error.is_transient(),
            Self::Invalid(_) | Self::Reverted(_) | Self::Transaction(_) => false,
        }
    }

    pub(crate) fn not_now(error: impl std::fmt::Display) -> Self {
        Self::NotNow(error.to_string())
    }

    fn chain(error: impl std::fmt::Display) -> Self {
        Self::Chain(error.to_string())
    }
}

/// How long an administrator's request waits while too many tasks are open or a leadership transfer is due.
const CAPACITY_TIMEOUT: Duration = Duration::from_secs(30);

/// Delay before retrying when another request took the last free capacity.
const CONTENTION_DELAY: Duration = Duration::from_millis(5);

/// The ledger's reason for refusing a new task or its operator set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LedgerRefusal {
    /// Too many tasks are open, a leadership transfer is due, or another bundle was just activated.
    Contention,
    NotLeader,
    IndexUsed,
    /// The task breaks a rule, so a retry would also fail.
    InvalidTask,
    /// The operator set is inconsistent or empty.
    InvalidOperatorSet,
    Other,
}

impl LedgerRefusal {
    /// Parses an [`eigenshift_ledger::Refusal::code`]. The ledger's reply has only the code and a message.
    fn of(code: &str) -> Self {
        match code {
            "too-many-open-tasks" | "hand-over-due" | "wrong-bundle" => Self::Contention,
            "not-leader" => Self::NotLeader,
            "index-used" => Self::IndexUsed,
            "invalid-task" | "too-large" => Self::InvalidTask,
            "invalid-operator-set" => Self::InvalidOperatorSet,
            _ => Self::Other,
        }
    }
}

const EVENTS_ONLY: &str = "the leader has `events-only` set, so only contract events create tasks";

/// Maximum number of requests handled concurrently. Further ones wait.
const MAX_CONCURRENT_REQUESTS: usize = 64;

/// Creates tasks. Cheap to clone.
#[derive(Clone)]
pub(crate) struct TaskCreator {
    ctx: Arc<AvsContext>,
    outbox: Arc<Outbox>,
    health: Arc<Health>,
    observing: Arc<ObservationService>,
    request_permits: Arc<Semaphore>,
    /// One more than the highest task index that this process has proposed, so that concurrent requests get different indexes.
    next_index: Arc<Mutex<TaskIndex>>,
    /// Held while proposing an operator set.
    set_proposal_lock: Arc<tokio::sync::Mutex<()>>,
    fresh_head: Arc<FreshHead>,
    pub causes: Arc<RecentTriggers>,
    /// The term in which this node leads, provided that no event or timer is waiting for capacity. Otherwise none.
    idle_term: watch::Sender<Option<u64>>,
    /// For each chain, the position of the event that is waiting for capacity. The key is none for the AVS's own chain.
    waiting_events: Arc<Mutex<BTreeMap<Option<u64>, Position>>>,
    /// Whether the last task that this node created came from a request.
    last_was_request: Arc<AtomicBool>,
    /// Whether capacity for one task is reserved for the retry of a question (a contract event) in the [queue](crate::tasks::queue).
    reserved: Arc<AtomicBool>,
}

/// Number of recent blocks for which every endpoint, even a non-archive one, must serve state.
pub(crate) const RECENT_STATE_BLOCKS: u64 = 100;

/// Whether the ledger would accept another task now.
pub(crate) fn has_capacity(state: &State) -> bool {
    !state.rotation.is_moving() && free_capacity(state) > 0
}

/// How many more tasks may be open.
pub(crate) fn free_capacity(state: &State) -> usize {
    let max = state.settings.as_ref().map_or(0, |settings| settings.max_open_tasks as usize);
    max.saturating_sub(state.live_tasks().count())
}

/// The earlier tasks that were created for events of the same transaction as `id`. They exist if a reorg moved that transaction to another
/// block, or dropped the answer to the event.
fn previous_tasks<'a>(state: &'a State, id: &'a TriggerId) -> impl Iterator<Item = &'a Task> {
    state.tasks.values().filter(move |task| match (&task.trigger, id) {
        (
            TriggerId::Event { tx: former, block_hash: before, .. },
            TriggerId::Event { tx: current, block_hash: now, .. },
        ) => {
            former == current
                && task.trigger.source_event() == id.source_event()
                && (before != now || (task.trigger == *id && !task.certificates.is_empty()))
        }
        _ => false,
    })
}

/// Returns a message if the current members cannot reach the stake threshold in some quorum. Only current members count, because an
/// operator that joins later does not respond to earlier tasks.
fn missing_stake(state: &State, set: &OperatorSet, quorums: &Quorums) -> Option<String> {
    let missing = operator_sets::missing_stake(set, quorums, state.members.values().map(Member::operator))?;
    Some(format!("too few operators have joined: {missing}"))
}

/// Returns a message if the members, or the operators among them that are `up`, cannot reach the stake threshold in some quorum.
pub(crate) fn lacks_stake(state: &State, set: &OperatorSet, up: &BTreeSet<Address>) -> Option<String> {
    let quorums = &state.settings.as_ref()?.quorums;
    let missing_while_up = || operator_sets::missing_stake(set, quorums, up.iter().copied());
    missing_stake(state, set, quorums).or_else(|| Some(format!("too few operators are up: {}", missing_while_up()?)))
}

/// Returns a reason if no member can pay for a transaction. New tasks would then only fail, and fill the queue of waiting questions.
pub(crate) fn lacks_funds(state: &State) -> Option<String> {
    (state.deadline_ms().is_some() && nobody_can_pay(state)).then(|| "no operator can pay for a transaction".to_owned())
}

impl TaskCreator {
    pub fn new(
        ctx: Arc<AvsContext>,
        outbox: Arc<Outbox>,
        health: Arc<Health>,
        observing: Arc<ObservationService>,
    ) -> Self {
        Self {
            ctx,
            outbox,
            health,
            observing,
            request_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS)),
            next_index: Arc::default(),
            set_proposal_lock: Arc::default(),
            fresh_head: Arc::default(),
            causes: Arc::default(),
            idle_term: watch::Sender::new(None),
            waiting_events: Arc::default(),
            last_was_request: Arc::default(),
            reserved: Arc::default(),
        }
    }

    pub(crate) fn set_idle_term(&self, term: Option<u64>) {
        self.idle_term.send_if_modified(|idle_term| std::mem::replace(idle_term, term) != term);
    }

    pub(crate) fn set_waiting_event(&self, chain_id: Option<u64>, position: Option<Position>) {
        let mut events = self.waiting_events.lock();
        events.remove(&chain_id);
        events.extend(position.map(|position| (chain_id, position)));
    }

    /// Whether an older event of another chain is waiting for capacity. It goes first, or the voters would take it for withheld.
    fn is_behind_other_chain(&self, id: &QuestionId) -> bool {
        let is_older = |(chain_id, position): (&Option<u64>, &Position)| {
            *position < id.position && !is_of_chain(id.position.log_index, *chain_id)
        };
        self.waiting_events.lock().iter().any(is_older)
    }

    /// Whether a manual request must let an event or timer go first. Any member may send requests, so while events or timers are waiting,
    /// at most every second task comes from a request.
    fn must_yield(&self, id: &TriggerId) -> bool {
        let is_request = |id: &TriggerId| matches!(id, TriggerId::Request { .. });
        let ctx = &self.ctx;
        is_request(id)
            && self.has_waiting_triggers()
            && ctx.active_logic().is_some_and(|logic| logic.source().is_some())
            && self.last_was_request.load(Ordering::Relaxed)
    }

    fn has_waiting_triggers(&self) -> bool {
        *self.idle_term.borrow() != Some(self.ctx.group.leadership().borrow().term)
            || !self.waiting_events.lock().is_empty()
    }

    /// Whether an event, timer or request is waiting for capacity.
    pub(crate) fn is_contested(&self) -> bool {
        self.has_waiting_triggers() || self.request_permits.available_permits() < MAX_CONCURRENT_REQUESTS
    }

    pub(crate) fn reserve(&self, is_reserved: bool) {
        self.reserved.store(is_reserved, Ordering::Relaxed);
    }

    /// If the cluster currently cannot answer any question at all, returns the reason.
    pub(crate) async fn blocker(&self) -> Option<String> {
        let ctx = &self.ctx;
        let up = self.ctx.reachable_operators();
        let settings_if_stake_is_low = |state: &State| {
            let latest = state.latest_set.and_then(|digest| state.sets.get(&digest));
            state.settings.clone().filter(|_| latest.is_none_or(|set| lacks_stake(state, set, &up).is_some()))
        };
        if let Some(why) = ctx.ledger.read(lacks_funds) {
            return Some(why);
        }
        // The missing operators may have left the registry since the last task.
        match ctx.operator_sets.newest(&ctx.ledger.read(settings_if_stake_is_low)?).await {
            Ok(set) => ctx.ledger.read(|state| lacks_stake(state, &set, &up)),
            Err(error) => matches!(error, Error::NoTable).then(|| error.to_string()),
        }
    }

    /// Rejects a question that cannot be answered: no member can pay for a transaction, or the question's deadline has passed.
    async fn check_question(&self, block: BlockRef) -> Result<(), TriggerError> {
        let ctx = &self.ctx;
        if let Some(why) = ctx.ledger.read(lacks_funds) {
            return Err(TriggerError::NoOperators(why));
        }
        if ctx.ledger.read(State::deadline_ms).is_none() {
            return Ok(());
        }
        let asked_at = block_time(ctx, block).await.map_err(TriggerError::not_now)?;
        let now = ctx.chain.heads().borrow().timestamp;
        if ctx.ledger.read(|state| state.is_past_deadline(asked_at, now)) {
            return Err(TriggerError::Invalid("the question's deadline has passed"));
        }
        Ok(())
    }

    /// Creates a task for an administrator. `key` is an idempotency key: a second request with the same key creates no task.
    pub async fn request(&self, key: String, payload: Bytes) -> Result<Triggered, TriggerError> {
        if self.ctx.events_only {
            return Err(TriggerError::Invalid(EVENTS_ONLY));
        }
        let id = TriggerId::Request { key };
        let _permit = self.request_permits.acquire().await.map_err(|_| TriggerError::NotLeader)?;
        let trigger = Trigger::Request(payload);
        let deadline = self.ctx.now() + CAPACITY_TIMEOUT;
        loop {
            let left = deadline.saturating_sub(self.ctx.now());
            match self.create(&id, &trigger, None, left).await {
                Err(TriggerError::NoRoom(_)) if left.is_zero() => return Err(TriggerError::NoRoom(CAPACITY_TIMEOUT)),
                Err(TriggerError::NoRoom(_)) => self.ctx.env.clock.sleep(CONTENTION_DELAY).await,
                done => return done,
            }
        }
    }

    /// Creates a task for a trigger, waiting up to `timeout` for capacity. The task's chain reads see the state after `block`. If `block`
    /// is none, [`TaskCreator::reference_block`] chooses it.
    pub async fn create(
        &self,
        id: &TriggerId,
        trigger: &Trigger,
        block: Option<BlockRef>,
        timeout: Duration,
    ) -> Result<Triggered, TriggerError> {
        self.create_from(id, trigger, None, block, timeout).await
    }

    /// Like [`TaskCreator::create`]. `chain_id` is the source chain of an event, and none for all other triggers.
    pub async fn create_from(
        &self,
        id: &TriggerId,
        trigger: &Trigger,
        chain_id: Option<u64>,
        block: Option<BlockRef>,
        timeout: Duration,
    ) -> Result<Triggered, TriggerError> {
        self.create_prepared(id, trigger, chain_id, block, timeout, None).await
    }

    /// Like [`TaskCreator::create_from`], with what was read ahead for an event.
    pub async fn create_prepared(
        &self,
        id: &TriggerId,
        trigger: &Trigger,
        chain_id: Option<u64>,
        block: Option<BlockRef>,
        timeout: Duration,
        prepared: Option<Box<Prepared>>,
    ) -> Result<Triggered, TriggerError> {
        let created = self.try_create(id, trigger, chain_id, block, timeout, prepared).await;
        // A non-archive endpoint has no state for older blocks.
        let oldest = self.ctx.chain.heads().borrow().block.number.saturating_sub(RECENT_STATE_BLOCKS);
        if block.is_none_or(|block| block.number >= oldest) {
            match &created {
                Err(TriggerError::Chain(why)) => self.health.record_read(ChainRead::Operators, Some(why)),
                Ok(_) | Err(TriggerError::NotLeader) => self.health.record_read(ChainRead::Operators, None),
                Err(_) => {}
            }
        }
        created
    }

    async fn try_create(
        &self,
        id: &TriggerId,
        trigger: &Trigger,
        chain_id: Option<u64>,
        block: Option<BlockRef>,
        timeout: Duration,
        prepared: Option<Box<Prepared>>,
    ) -> Result<Triggered, TriggerError> {
        let number = block.map_or(0, |block| block.number);
        self.wait_for_capacity(id, number, timeout).await?;
        if self.ctx.ledger.read(|state| state.is_used_at(id, number)) {
            return Ok(Triggered::Used);
        }
        let block = match block {
            Some(block) => block,
            None => self.reference_block().await?,
        };
        let logic = self.ctx.active_logic();
        let logic = logic.ok_or_else(|| TriggerError::not_now("the active bundle is not loaded here yet"))?;
        let mut prepared = prepared.filter(|prepared| prepared.is_current(&self.ctx, logic.as_ref()));
        let operators = prepared.as_mut().and_then(|prepared| prepared.operators.take());
        let plan = match (prepared, logic.source(), trigger) {
            (Some(prepared), ..) => prepared.plan.map_err(TriggerError::Plugin)?,
            (None, Some(source), _) => plan_unanswered(&self.ctx, logic.as_ref(), source, block, trigger, chain_id)
                .await
                .map_err(TriggerError::Plugin)?,
            (None, None, Trigger::Request(payload)) => {
                TriggerPlan::Create(NewTask { index: None, request: payload.clone(), keys_expected: 1 })
            }
            (None, None, _) => {
                return Err(TriggerError::Invalid("the bundle has no task-source, so only requests create tasks"));
            }
        };
        match plan {
            TriggerPlan::Create(_) if self.ctx.events_only && !matches!(trigger, Trigger::Event(_)) => {
                Err(TriggerError::Invalid(EVENTS_ONLY))
            }
            TriggerPlan::Create(task) => {
                if matches!(trigger, Trigger::Event(_)) {
                    self.check_question(block).await?;
                }
                self.propose_task(id, trigger, task, block, logic.as_ref(), operators).await
            }
            TriggerPlan::Transact(transaction) if !transaction.value.is_zero() => {
                Err(TriggerError::Invalid("a transaction that creates a task must not transfer value"))
            }
            TriggerPlan::Transact(transaction) => {
                let cause = Cause { id: id.clone(), trigger: trigger.clone(), block };
                let call = self.outbox.allow(logic.as_ref(), transaction)?;
                match planned::record_and_send(&self.outbox, cause, call, None).await {
                    Ok(tx) => Ok(Triggered::Planned { tx }),
                    Err(IntentError::Chain(Error::Reverted(data))) => {
                        Err(TriggerError::Reverted(revert::explain(&data)))
                    }
                    Err(error) => Err(TriggerError::not_now(error)),
                }
            }
            TriggerPlan::Ignore(reason) => Ok(Triggered::Ignored { reason }),
        }
    }

    async fn wait_for_capacity(&self, id: &TriggerId, block: u64, timeout: Duration) -> Result<(), TriggerError> {
        let ctx = &self.ctx;
        let mut changes = ctx.ledger.changes();
        let mut idle_term = self.idle_term.subscribe();
        let deadline = ctx.now() + timeout;
        loop {
            changes.borrow_and_update();
            idle_term.borrow_and_update();
            if !ctx.leads() {
                return Err(TriggerError::NotLeader);
            }
            // A restarted task replaces the former one, so it needs no extra capacity.
            let can_create = |state: &State| {
                let question = QuestionId::of_trigger(id, block);
                let is_queued = question.is_some_and(|id| state.queue.waiting.contains_key(&id));
                let is_next = is_queued || question.is_none_or(|id| !self.is_behind_other_chain(&id));
                let reserved_capacity = usize::from(self.reserved.load(Ordering::Relaxed) && !is_queued);
                (is_next && has_capacity(state) && free_capacity(state) > reserved_capacity)
                    || previous_tasks(state, id).any(Task::is_live)
            };
            if ctx.ledger.read(can_create) && !self.must_yield(id) {
                return Ok(());
            }
            let left = deadline.saturating_sub(ctx.now());
            if left.is_zero() {
                return Err(TriggerError::NoRoom(timeout));
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return Err(TriggerError::NotLeader) },
                _ = idle_term.changed() => {}
                // A node may lose leadership without applying an entry, so check again after a tick.
                () = ctx.env.clock.sleep(left.min(ctx.timeouts.tick)) => {}
                () = ctx.stop.cancelled() => return Err(TriggerError::NotLeader),
            }
        }
    }

    /// The block whose state new tasks read: `reference-lag` blocks behind the head.
    async fn reference_block(&self) -> Result<BlockRef, TriggerError> {
        let chain = &self.ctx.chain;
        let head = self.fresh_head.read(&self.ctx).await.map_err(TriggerError::chain)?;
        let lag = self.ctx.setting(|settings| settings.reference_lag);
        if lag == 0 {
            return Ok(head.block);
        }
        let number = head.block.number.saturating_sub(lag);
        if head.block.number - number == 1 {
            return Ok(BlockRef { number, hash: head.parent });
        }
        let header = chain.header_by_number(number).await.map_err(TriggerError::chain)?;
        header.map(|header| header.block).ok_or_else(|| TriggerError::NotNow(format!("block {number} is not known")))
    }

    /// Proposes an operator set if the ledger does not have it yet. If stakes change while many tasks are being created, only one of the
    /// concurrent calls proposes the new set.
    async fn propose_set(&self, set: &OperatorSet, block: BlockRef) -> Result<(), TriggerError> {
        let ledger = &self.ctx.ledger;
        let is_known = || ledger.read(|state| state.sets.contains_key(&set.digest));
        if is_known() {
            return Ok(());
        }
        let _guard = self.set_proposal_lock.lock().await;
        if is_known() {
            return Ok(());
        }
        let proposed = ledger.propose(&Command::OperatorSet(Box::new(set.clone()))).await;
        proposed.map(drop).map_err(|error| match error {
            CommandError::Refused { code, message }
                if LedgerRefusal::of(&code) == LedgerRefusal::InvalidOperatorSet =>
            {
                tracing::warn!(%block, "no task can be created: {message}");
                TriggerError::Invalid("the registry has no valid operator set at this block")
            }
            error => TriggerError::not_now(error),
        })
    }

    /// Proposes a new task, and its operator set if the ledger does not have it yet.
    async fn propose_task(
        &self,
        id: &TriggerId,
        trigger: &Trigger,
        task: NewTask,
        block: BlockRef,
        logic: &dyn Callbacks,
        mut operators: Option<TaskOperators>,
    ) -> Result<Triggered, TriggerError> {
        let ctx = &self.ctx;
        let header = ctx.chain.header_by_hash(block.hash).await.map_err(TriggerError::chain)?;
        let header = header.ok_or_else(|| TriggerError::NotNow(format!("block {block} is not known")))?;
        let settings = ctx.ledger.read(|state| state.settings.clone()).ok_or(TriggerError::NotLeader)?;
        if matches!(id, TriggerId::Event { .. })
            && ctx.ledger.read(|state| state.tasks.values().any(|task| task.trigger == *id))
        {
            // The voters may have rejected the earlier task because of its operator set.
            ctx.operator_sets.forget(block.hash);
            operators = None;
        }
        let operators = match operators {
            Some(operators) => Ok(operators),
            None => ctx.operator_sets.at(&settings, &header).await,
        };
        let TaskOperators { set, table_time } = operators.map_err(|error| match error {
            Error::NoTable => TriggerError::NoOperators(error.to_string()),
            // Endpoints have no common error code for pruned state.
            Error::UnknownBlock(_) | Error::Refused { .. }
                if block.number.saturating_add(RECENT_STATE_BLOCKS) < ctx.chain.heads().borrow().block.number =>
            {
                TriggerError::Chain(format!(
                    "its endpoints have neither the state of block {} nor the registry's history since then: {error}",
                    block.number
                ))
            }
            error => TriggerError::chain(error),
        })?;
        let up = ctx.reachable_operators();
        if let Some(missing) = ctx.ledger.read(|state| lacks_stake(state, &set, &up)) {
            return Err(TriggerError::NoOperators(missing));
        }
        self.propose_set(&set, block).await?;
        let former = ctx.ledger.read(|state| {
            let former = previous_tasks(state, id).find(|former| ctx.task(&former.spec).request == task.request);
            former.map(|former| former.spec.index)
        });
        let task = NewTask { index: task.index.or(former), ..task };
        let mut spec = TaskSpec {
            index: task.index.unwrap_or_else(|| ctx.ledger.read(|state| state.next_index)),
            request: task.request,
            keys_expected: task.keys_expected,
            quorums: settings.quorums.clone(),
            set_digest: set.digest,
            reference_block: block,
            reference_time: header.timestamp,
            table_time,
            bundle_digest: logic.bundle_digest(),
        };
        if let Some(observer) = logic.observer() {
            let gather_job = Box::pin(gather(ctx, &self.observing, observer, id, &spec, &set));
            let to_trigger_error = |error: GatherError| match trigger {
                _ if !ctx.leads() => TriggerError::NotLeader,
                Trigger::Event(_) if error.is_invalid() => {
                    TriggerError::Plugin(CallError::InvalidTask(error.to_string()))
                }
                _ => TriggerError::NotObserved(error.to_string()),
            };
            spec.request = gather_job.await.map_err(to_trigger_error)?;
            // While the observations were gathered, the operator sets of other tasks may have replaced this one in the ledger.
            self.propose_set(&set, block).await?;
        }
        // Take the index last, so that a failure leaves no gap in the task indexes.
        let index = task.index.unwrap_or_else(|| {
            let mut next = self.next_index.lock();
            let index = ctx.ledger.read(|state| state.free_index(*next));
            *next = index.saturating_add(1);
            index
        });
        spec.index = index;
        if logic.source().is_some() && !matches!(trigger, Trigger::Event(_)) {
            self.causes.note(id, trigger, &spec);
        }
        let batch = logic.batch().filter(|_| logic.submission().is_some() && batch::blocker(&settings).is_none());
        let batch_size = batch.map_or(0, |batch| batch.size.min(MAX_BATCH_SIZE));
        let create = CreateTask { trigger: id.clone(), spec, submits: logic.submits() };
        let command = approvals::creating(ctx, create, batch_size).await.map_err(TriggerError::not_now)?;
        let proposed = ctx.ledger.propose(&command).await;
        if let Ok(Some(Accepted::Task { index, .. })) = proposed {
            self.last_was_request.store(matches!(trigger, Trigger::Request(_)), Ordering::Relaxed);
            return Ok(Triggered::Task { index });
        }
        // The reply to this proposal may have been lost, or a duplicate request may have won. If the ledger has released the trigger
        // (allowed it to get a new task), its former task does not count.
        let existing_index = |state: &State| {
            state
                .tasks
                .values()
                .rfind(|task| task.trigger == *id)
                .filter(|_| state.is_used_at(id, block.number))
                .map(|task| task.spec.index)
        };
        if let Some(index) = ctx.ledger.read(existing_index) {
            return Ok(Triggered::Task { index });
        }
        let Err(error) = proposed else {
            return Err(TriggerError::not_now("whether the task was created is not known yet"));
        };
        let CommandError::Refused { code, message } = &error else { return Err(TriggerError::not_now(error)) };
        if ctx.setting(|now| *now != settings) {
            // The settings changed while the task was being built, so its trigger is retried.
            return Err(TriggerError::NoRoom(CAPACITY_TIMEOUT));
        }
        Err(match LedgerRefusal::of(code) {
            // A malicious leader may have used the event's index for another task. The index becomes free when that task ends.
            LedgerRefusal::IndexUsed
                if matches!(trigger, Trigger::Event(_))
                    && ctx.ledger.read(|state| state.live_task(index).is_some()) =>
            {
                TriggerError::not_now(message)
            }
            // The cluster assigned the index, so the next attempt takes another one.
            LedgerRefusal::IndexUsed if task.index.is_none() => TriggerError::not_now(&error),
            LedgerRefusal::IndexUsed | LedgerRefusal::InvalidTask => {
                tracing::warn!(task = index, "the plugin's task breaks a rule: {message}");
                TriggerError::Invalid("the plugin's task breaks a rule of the cluster; see the leader's log")
            }
            LedgerRefusal::Contention => TriggerError::NoRoom(CAPACITY_TIMEOUT),
            LedgerRefusal::NotLeader => TriggerError::NotLeader,
            LedgerRefusal::InvalidOperatorSet | LedgerRefusal::Other => TriggerError::not_now(&error),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use eigenshift_testing::ledger::Sim;

    #[test]
    fn no_task_is_created_while_members_lack_the_stake() {
        let mut sim = Sim::with(|_| {});
        let quorums = Quorums { numbers: vec![0], thresholds: vec![67] };
        let missing = |sim: &Sim| missing_stake(sim.state(), &sim.set, &quorums);
        // Each of the four has 100. It does not matter whether a member is up.
        sim.log_as(0, &sim.remove(1));
        assert_eq!(missing(&sim), None);
        sim.log_as(0, &sim.remove(2));
        let why = missing(&sim).unwrap_or_default();
        assert!(why.contains("their stake in quorum 0 is 200 of 400, and 67 % are needed"), "{why}");
    }
}
