//! The leader's role: create tasks from triggers (contract events, timers and manual requests).
//!
//! # Layout
//! - this file: [`TaskCreator`] asks the plugin about a trigger, waits for capacity, and proposes the task to the ledger.
//! - [`draft`]: builds the command for one task.
//! - [`admission`]: which work gets capacity. `error`: why a trigger created no task.
//! - `attempt`: proposes and approves later attempts. `terms` derives them, and [`standing`] polls the operators.
//! - [`planned`]: sends and tracks transactions that create tasks on chain.
//! - [`read_ahead`]: queries plugin and chain about the next events of a backlog.
//! - [`replacement`]: whether a new task may take another one's index.

pub(crate) mod admission;
mod attempt;
pub(crate) mod draft;
mod error;
pub(crate) mod planned;
pub(crate) mod read_ahead;
pub(crate) mod replacement;
pub(crate) mod standing;
mod terms;

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Error;
use eigenshift_engine_authority::origin::OriginMemory;
use eigenshift_engine_diagnosis::causes;
use eigenshift_engine_diagnosis::reason::Reason;
use eigenshift_engine_logic::numbering::check_plugin_index;
use eigenshift_engine_outbox::{IntentError, Outbox};
use eigenshift_engine_reads::feed::Event;
use eigenshift_ledger::command::Cause;
use eigenshift_ledger::{State, TriggerId};
use eigenshift_types::logic::{Blame, CallError, NewTask, Trigger, TriggerPlan};
use eigenshift_types::{BlockRef, Bytes, TaskIndex};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::context::AvsContext;
use crate::context::blocks::FreshHead;
use crate::context::claims::scope_of;
use crate::health::{ChainRead, Health};
pub use crate::peers::bodies::Triggered;
use crate::tasks::create::admission::{Capacity, Demand, Work, admits, lacks_funds, lacks_stake};
use crate::tasks::create::draft::Drafted;
use crate::tasks::create::read_ahead::{Prepared, plan_unanswered};
use crate::tasks::observe::schedule::Gathers;
use crate::tasks::observe::service::ObservationService;
use crate::tasks::sources::assess::block_time;
use crate::tasks::validate::check::task_of_event;
use crate::tasks::validate::origin::OriginChecker;

pub use error::TriggerError;

/// How long an administrator's request waits while too many tasks are open or a leadership transfer is due.
const CAPACITY_TIMEOUT: Duration = Duration::from_secs(30);

/// Delay before retrying when another request took the last free capacity.
const CONTENTION_DELAY: Duration = Duration::from_millis(5);

const EVENTS_ONLY: &str = "the leader has `events-only` set, so only contract events create tasks";

/// Maximum number of requests handled concurrently. Further ones wait.
const MAX_CONCURRENT_REQUESTS: usize = 64;

/// Maximum number of attempts that a voter checks concurrently.
const MAX_ATTEMPT_CHECKS: usize = 32;

const INDEX_TAKEN: &str = "another task has the plugin's index; let the cluster number the tasks";
const INDEX_RESERVED: &str = "the plugin's index contradicts `numbering` or `first-index` in avs.toml";

/// A trigger that has fired.
pub(crate) struct Firing {
    pub id: TriggerId,
    trigger: Trigger,
    /// The source chain of an event.
    chain_id: Option<u64>,
    /// The task's chain reads see the state after this block. If none, [`TaskCreator::reference_block`] chooses it.
    block: Option<BlockRef>,
    /// What was read ahead for an event.
    pub prepared: Option<Box<Prepared>>,
}

impl Firing {
    pub const fn new(id: TriggerId, trigger: Trigger, block: Option<BlockRef>) -> Self {
        Self { id, trigger, chain_id: None, block, prepared: None }
    }

    pub fn of_event(ctx: &AvsContext, Event { id, log, chain_id }: Event, prepared: Option<Box<Prepared>>) -> Self {
        let block = Some(id.block());
        Self { id: id.trigger(ctx.service.chain_id), trigger: Trigger::Event(log), chain_id, block, prepared }
    }
}

/// Creates tasks. Cheap to clone.
#[derive(Clone)]
pub(crate) struct TaskCreator {
    ctx: Arc<AvsContext>,
    outbox: Arc<Outbox>,
    health: Arc<Health>,
    observing: Arc<ObservationService>,
    pub gathers: Arc<Gathers>,
    request_permits: Arc<Semaphore>,
    /// Each request that is becoming a task holds a receiver.
    requests: watch::Sender<()>,
    /// One more than the highest task index that this process has proposed, so that concurrent requests get different indexes.
    next_index: Arc<Mutex<TaskIndex>>,
    /// Held while proposing an operator set.
    set_proposal_lock: Arc<tokio::sync::Mutex<()>>,
    fresh_head: Arc<FreshHead>,
    /// Checks attempts that are not in the ledger yet, so it shares no verdicts with the signer's checker.
    origins: Arc<OriginChecker>,
    /// Tells the authority which tasks this node has drafted itself.
    own_drafts: Arc<OriginMemory>,
    attempt_checks: Arc<Semaphore>,
    /// Lock order: never read the ledger while borrowing this.
    demand: watch::Sender<Demand>,
}

/// Number of recent blocks for which every endpoint, even a non-archive one, must serve state.
pub(crate) const RECENT_STATE_BLOCKS: u64 = 100;

impl TaskCreator {
    pub fn new(
        ctx: Arc<AvsContext>,
        outbox: Arc<Outbox>,
        health: Arc<Health>,
        observing: Arc<ObservationService>,
        own_drafts: Arc<OriginMemory>,
    ) -> Self {
        Self {
            own_drafts,
            origins: Arc::new(OriginChecker::new(Arc::clone(&ctx), Arc::clone(&health))),
            attempt_checks: Arc::new(Semaphore::new(MAX_ATTEMPT_CHECKS)),
            gathers: Arc::new(Gathers::new(Arc::clone(&ctx), Arc::clone(&observing), |state| {
                Capacity::of(state).free()
            })),
            ctx,
            outbox,
            health,
            observing,
            request_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS)),
            requests: watch::Sender::default(),
            next_index: Arc::default(),
            set_proposal_lock: Arc::default(),
            fresh_head: Arc::default(),
            demand: watch::Sender::default(),
        }
    }

    /// Records what waits for capacity, and wakes the waiting requests if that has changed.
    pub(crate) fn update_demand(&self, change: impl FnOnce(&mut Demand)) {
        self.demand.send_if_modified(|demand| {
            let before = demand.clone();
            change(demand);
            *demand != before
        });
    }

    pub(crate) fn admits(&self, state: &State, work: Work) -> bool {
        !(matches!(work, Work::Event(_)) && state.is_intake_paused())
            && admits(Capacity::of(state), &self.demand.borrow(), work)
    }

    /// Whether an event, timer or request is waiting for capacity.
    pub(crate) fn is_contested(&self) -> bool {
        let term = self.ctx.group.leadership().borrow().term;
        self.demand.borrow().has_triggers(term) || self.request_permits.available_permits() < MAX_CONCURRENT_REQUESTS
    }

    /// If the cluster currently cannot answer any question at all, returns the reason.
    pub(crate) async fn blocker(&self) -> Option<Reason> {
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
        match ctx.reads.operator_sets.newest(&scope_of(&ctx.ledger.read(settings_if_stake_is_low)?)).await {
            Ok(set) => ctx.ledger.read(|state| lacks_stake(state, &set, &up)),
            Err(error) => matches!(error, Error::NoTable).then(|| Reason::plain(error)),
        }
    }

    /// Rejects a question that cannot be answered: no member can pay for a transaction, or too little time is left.
    async fn check_question(&self, id: &TriggerId, block: BlockRef) -> Result<(), TriggerError> {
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
            return Err(TriggerError::invalid("the question's deadline has passed"));
        }
        // The leader sheds overload for all. If each operator did, they would pay for different questions.
        if ctx.is_too_late(asked_at, ctx.long_calls.unfinished().max(self.gathers.unfinished()))
            && !self.gathers.has_started(id)
        {
            return Err(TriggerError::NotNow(Reason::new(
                causes::Cause::Overloaded,
                "its call would end after the deadline",
            )));
        }
        Ok(())
    }

    /// Creates a task for an administrator. `key` is an idempotency key: a second request with the same key creates no task.
    pub async fn request(&self, key: String, payload: Bytes) -> Result<Triggered, TriggerError> {
        if self.ctx.authority.is_events_only() {
            return Err(TriggerError::invalid(EVENTS_ONLY));
        }
        let id = TriggerId::Request { key };
        let _permit = self.request_permits.acquire().await.map_err(|_| TriggerError::NotLeader)?;
        let trigger = Trigger::Request(payload);
        let deadline = self.ctx.now() + CAPACITY_TIMEOUT;
        loop {
            let left = deadline.saturating_sub(self.ctx.now());
            match self.create(Firing::new(id.clone(), trigger.clone(), None), left).await {
                Err(TriggerError::NoRoom(_)) if left.is_zero() => return Err(TriggerError::NoRoom(CAPACITY_TIMEOUT)),
                Err(TriggerError::NoRoom(_)) => self.ctx.env.clock.sleep(CONTENTION_DELAY).await,
                done => return done,
            }
        }
    }

    /// Creates a task for a trigger, waiting up to `timeout` for capacity.
    pub async fn create(&self, firing: Firing, timeout: Duration) -> Result<Triggered, TriggerError> {
        let _request = matches!(firing.id, TriggerId::Request { .. }).then(|| self.requests.subscribe());
        match self.draft(firing, timeout).await? {
            Drafted::Ended(triggered) => Ok(triggered),
            Drafted::Task(draft) => {
                let proposed = self.ctx.ledger.propose_grouped(&draft.command, self.linger(&draft.id)).await;
                self.conclude(&draft, proposed)
            }
        }
    }

    /// Like [`Self::create`], but the caller proposes a new task, and passes the reply to [`Self::conclude`].
    pub async fn draft(&self, firing: Firing, timeout: Duration) -> Result<Drafted, TriggerError> {
        let id = firing.id.clone();
        let block = firing.block;
        if !self.ctx.rules().is_runnable() {
            return Err(TriggerError::not_now(crate::rpc::requests::OLD_LEDGER));
        }
        let drafted = self.try_draft(firing, timeout).await;
        if !matches!(drafted, Ok(Drafted::Task(_))) {
            self.record(&id, block, drafted.as_ref().err());
        }
        drafted
    }

    /// Records how a trigger has ended, for the diagnosis and this node's health.
    fn record(&self, id: &TriggerId, block: Option<BlockRef>, error: Option<&TriggerError>) {
        // Only an event stays open if it gets no task.
        if matches!(id, TriggerId::Event { .. }) {
            TriggerError::report(error, &self.ctx.diagnosis, id, self.ctx.ledger.read(|state| state.bundle));
        }
        // A non-archive endpoint has no state for older blocks.
        let oldest = self.ctx.chain.heads().borrow().block.number.saturating_sub(RECENT_STATE_BLOCKS);
        if block.is_none_or(|block| block.number >= oldest) {
            match error {
                Some(TriggerError::Chain(why)) => self.health.record_read(ChainRead::Operators, Some(why)),
                None | Some(TriggerError::NotLeader) => self.health.record_read(ChainRead::Operators, None),
                Some(_) => {}
            }
        }
    }

    async fn try_draft(&self, firing: Firing, timeout: Duration) -> Result<Drafted, TriggerError> {
        let Firing { ref id, ref trigger, chain_id, block, prepared } = firing;
        let number = block.map_or(0, |block| block.number);
        if self.gathers.is_pending(id) {
            return Err(TriggerError::Observing);
        }
        self.wait_for_capacity(id, number, timeout).await?;
        if self.ctx.ledger.read(|state| state.is_used_at(id, number)) {
            return Ok(Drafted::Ended(Triggered::Used));
        }
        let gathered_at = match self.gathers.block_of(id) {
            Some(old) if !matches!(id, TriggerId::Event { .. }) && self.observing.is_reorged(old).await => None,
            known => known,
        };
        let block = match gathered_at.or(block) {
            Some(block) => block,
            None => self.reference_block(id).await?,
        };
        let logic = self.ctx.active_logic();
        let logic = logic.ok_or_else(|| TriggerError::not_now("the active bundle is not loaded here yet"))?;
        let mut prepared = prepared.filter(|prepared| prepared.is_current(&self.ctx, logic.as_ref()));
        let operators = prepared.as_mut().and_then(|prepared| prepared.operators.take());
        let failed = |error: CallError| {
            self.ctx.suspect_trigger(id, block.number, &error);
            if error.blame() == Blame::Plugin {
                self.ctx.refusals.note_under(logic.bundle_digest(), id, Some(&error), self.ctx.now());
            }
            TriggerError::Plugin(error)
        };
        let plan = match (prepared, logic.source(), trigger) {
            (Some(prepared), ..) => prepared.plan.map_err(failed)?,
            (None, Some(source), _) => {
                plan_unanswered(&self.ctx, logic.as_ref(), source, block, trigger, chain_id).await.map_err(failed)?
            }
            (None, None, Trigger::Request(payload)) => {
                TriggerPlan::Create(NewTask { index: None, request: payload.clone(), keys_expected: 1 })
            }
            (None, None, _) => {
                return Err(TriggerError::invalid("the bundle has no task-source, so only requests create tasks"));
            }
        };
        match plan {
            TriggerPlan::Create(_) if self.ctx.authority.is_events_only() && !matches!(trigger, Trigger::Event(_)) => {
                Err(TriggerError::invalid(EVENTS_ONLY))
            }
            TriggerPlan::Create(task) => {
                if matches!(trigger, Trigger::Event(_)) {
                    self.check_question(id, block).await?;
                }
                if let Some(Err(error)) = task.index.map(|index| check_plugin_index(logic.as_ref(), index)) {
                    tracing::warn!("the plugin's task breaks a rule: {error}");
                    return Err(TriggerError::index_taken(INDEX_RESERVED));
                }
                if self.ctx.ledger.read(|state| {
                    state.former_attempt(id, block.number).is_some() && !state.is_used_at(id, block.number)
                }) {
                    return Ok(Drafted::Ended(Triggered::Task { index: self.next_attempt(id, block).await? }));
                }
                self.check_not_displacing(&task).await?;
                let draft = self.draft_task(id, trigger, task, block, logic.as_ref(), operators).await?;
                Ok(Drafted::Task(Box::new(draft)))
            }
            TriggerPlan::Transact(transaction) if !transaction.value.is_zero() => {
                Err(TriggerError::invalid("a transaction that creates a task must not transfer value"))
            }
            TriggerPlan::Transact(transaction) => {
                let cause = Cause { id: id.clone(), trigger: trigger.clone(), block };
                let call = self.outbox.allow(logic.as_ref(), transaction)?;
                match planned::record_and_send(&self.outbox, cause, call, None).await {
                    Ok(tx) => Ok(Drafted::Ended(Triggered::Planned { tx })),
                    Err(IntentError::Chain(Error::Reverted(data))) => {
                        Err(TriggerError::Reverted(logic.explain_revert(&data)))
                    }
                    Err(error) => Err(TriggerError::not_now(error)),
                }
            }
            TriggerPlan::Ignore(reason) => Ok(Drafted::Ended(Triggered::Ignored { reason })),
        }
    }

    /// The ledger would hand over the index of a declined question, which needs it again after the next activation.
    async fn check_not_displacing(&self, task: &NewTask) -> Result<(), TriggerError> {
        let declined = self.ctx.ledger.read(|state| {
            let id = state.tasks.get(&task.index?)?.question_id()?;
            state.queue.durable.declined.get(&id)?.former.map(|_| id)
        });
        let Some((id, logic)) = declined.zip(self.ctx.active_logic()) else { return Ok(()) };
        // A leader may have forged the index of the declined task.
        let own = task_of_event(&self.ctx, &id.trigger(self.ctx.service.chain_id), id.block(), logic.as_ref()).await;
        if matches!(own, Ok(Some(own)) if own.index == task.index)
            && self.ctx.chain.is_canonical(id.block()).await.map_err(TriggerError::chain)?
        {
            return Err(TriggerError::index_taken(INDEX_TAKEN));
        }
        Ok(())
    }

    /// How long a new task waits to share its log entry. Only concurrent requests wait: a single client's next
    /// request does not come until this task exists, and the scan forms its own groups.
    fn linger(&self, id: &TriggerId) -> Option<Duration> {
        let requests = self.requests.receiver_count();
        self.ctx.ledger.linger(requests).filter(|_| requests > 1 && matches!(id, TriggerId::Request { .. }))
    }

    async fn wait_for_capacity(&self, id: &TriggerId, block: u64, timeout: Duration) -> Result<(), TriggerError> {
        let ctx = &self.ctx;
        let mut changes = ctx.ledger.changes();
        let mut demand = self.demand.subscribe();
        let deadline = ctx.now() + timeout;
        loop {
            changes.borrow_and_update();
            demand.borrow_and_update();
            if !ctx.leads() {
                return Err(TriggerError::NotLeader);
            }
            let has_task_source = ctx.active_logic().is_some_and(|logic| logic.source().is_some());
            if ctx.ledger.read(|state| self.admits(state, Work::of(state, id, block, has_task_source))) {
                return Ok(());
            }
            let left = deadline.saturating_sub(ctx.now());
            if left.is_zero() {
                return Err(TriggerError::NoRoom(timeout));
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return Err(TriggerError::NotLeader) },
                _ = demand.changed() => {}
                // A node may lose leadership without applying an entry, so check again after a tick.
                () = ctx.env.clock.sleep(left.min(ctx.timeouts.tick)) => {}
                () = ctx.stop.cancelled() => return Err(TriggerError::NotLeader),
            }
        }
    }

    /// The block whose state new tasks read: `reference-lag` blocks behind the head, unless the members already observe
    /// at another one.
    async fn reference_block(&self, id: &TriggerId) -> Result<BlockRef, TriggerError> {
        if let Some(block) = self.observing.adopted_block(id).await {
            return Ok(block);
        }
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
        header
            .map(|header| header.block)
            .ok_or_else(|| TriggerError::not_now(format_args!("block {number} is not known")))
    }
}
