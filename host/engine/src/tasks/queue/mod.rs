//! Keeps each question (a contract event that needs a task) open until it is answered, rejected or past its deadline. Requires ledger
//! version 4.
//!
//! The leader changes the ledger's [queue](eigenshift_ledger::queue) only with the approval of a majority of voters, who check each change
//! against their own RPC endpoints.
//!
//! # Layout
//! - this file: receives reports about questions from the other roles, and handles the voters' approvals.
//! - [`retry`]: defers failed questions, retries them, and closes them.
//! - `schedule`: when each retry is due.
//! - `closing`: whether a question is closed without a result.
//! - [`cursor`]: the position up to which all questions are handled.
//! - [`attempt`]: starts later attempts, and ends stalled ones.
//! - [`sweep`]: shows a new bundle the unanswered events behind the cursor.
//! - [`triggers`]: retries slots and the requests of applications.
//! - [`answered`]: reopens those that a former bundle wrongly called answered.

pub(crate) mod answered;
pub(crate) mod attempt;
mod closing;
pub(crate) mod cursor;
pub(crate) mod retry;
mod schedule;
pub(crate) mod sweep;
pub(crate) mod triggers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use eigenshift_ledger::queue::{
    Intake, MAX_CHANGES, Position, QuestionId, QueueChange, QueueUpdate, Waiting, short_reason,
};
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Command, Task, TriggerId};
use eigenshift_types::logic::CallError;
use eigenshift_types::{NodeId, NodeSignature};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::chain::feed::Event;
use crate::context::AvsContext;
use crate::health::Health;
use crate::logic::refusals::Refusal;
use crate::peers::{approvals, messages};
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::{block_time, find_event};
use crate::telemetry::causes::Cause;
use crate::util::cache::Cache;
use attempt::Obstacle;
use cursor::CursorProgress;
use schedule::Schedule;
use sweep::SweepProgress;

/// If no deadline is configured, an event waits at least this long for its task to be created.
const MIN_CREATION_TIMEOUT: Duration = Duration::from_secs(1800);
/// Maximum number of questions checked against chain and plugin concurrently.
const MAX_CONCURRENT_CHECKS: usize = 8;
/// When this many failed questions are waiting to be recorded in the ledger, the leader stops reading events.
const MAX_FAILED: usize = 4 * MAX_CHANGES;
/// Exceeds the number of questions that can wait.
const MAX_OBSTRUCTED: usize = 20_000;

/// Shortens an error for the ledger. A cause that has a code comes first.
fn public_reason(why: &str) -> String {
    let start = Cause::named_in(why).and_then(|cause| why.find(cause.name()));
    short_reason(start.and_then(|start| why.get(start..)).unwrap_or(why))
}

pub(crate) struct Queue {
    ctx: Arc<AvsContext>,
    health: Arc<Health>,
    /// Questions for which this node could not create a task, with the reasons.
    failed: Mutex<BTreeMap<QuestionId, String>>,
    /// Waiting questions whose attempts continue when their slow gathers end.
    observing: Mutex<BTreeSet<QuestionId>>,
    /// Questions that have a running task, but that this node's plugin considers invalid or already answered.
    closing_hints: Mutex<BTreeSet<QuestionId>>,
    /// For each chain, this node has tried to create the tasks of all events before this position. The key is that of [`Event::chain_id`].
    read_to: Mutex<BTreeMap<Option<u64>, Position>>,
    schedule: Mutex<Schedule>,
    /// The block number of the oldest waiting question, if this node's endpoints do not have the state at that block.
    unreadable: Mutex<Option<u64>>,
    progress: tokio::sync::Mutex<CursorProgress>,
    sweep: tokio::sync::Mutex<SweepProgress>,
    obstacles: Cache<TriggerId, Obstacle, MAX_OBSTRUCTED>,
    /// The tasks that were running when a member asked for a retry, as it does after an unlock.
    urged: Mutex<BTreeSet<TaskId>>,
    /// How often members have asked to retry everything.
    retry_requests: AtomicU64,
    /// Limits the number of updates checked concurrently.
    checks: Semaphore,
    wake: Notify,
}

impl Queue {
    pub fn new(ctx: Arc<AvsContext>, health: Arc<Health>) -> Self {
        Self {
            schedule: Mutex::default(),
            ctx,
            health,
            failed: Mutex::default(),
            observing: Mutex::default(),
            closing_hints: Mutex::default(),
            read_to: Mutex::default(),
            unreadable: Mutex::default(),
            progress: tokio::sync::Mutex::default(),
            sweep: tokio::sync::Mutex::default(),
            obstacles: Cache::default(),
            retry_requests: AtomicU64::new(0),
            urged: Mutex::default(),
            checks: Semaphore::new(4),
            wake: Notify::new(),
        }
    }

    /// Reports that no task could be created for a question. It will be deferred or closed.
    pub(super) fn defer(&self, id: QuestionId, why: &str) {
        self.failed.lock().insert(id, public_reason(why));
        self.wake.notify_one();
    }

    pub(super) fn note_read(&self, chain_id: Option<u64>, position: Position) {
        self.read_to.lock().insert(chain_id, position);
    }

    fn has_read(&self, event: &Event) -> bool {
        self.read_to.lock().get(&event.chain_id).is_some_and(|read_to| event.id.position < *read_to)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.failed.lock().len() >= MAX_FAILED
    }

    /// Reports that this node's plugin considers a question's task invalid or already answered.
    pub(super) fn suspect(&self, id: QuestionId) {
        if self.ctx.leads() && self.ctx.rules().has_question_queue() {
            self.closing_hints.lock().insert(id);
            self.wake.notify_one();
        }
    }

    /// Records whether this node's plugin has produced a response to a task.
    pub(super) fn note_result(&self, task: &Task, error: Option<&CallError>) {
        let ctx = &self.ctx;
        // A task that cannot change its bundle speaks for its question.
        let bundle = ctx
            .ledger
            .read(|state| if state.rules().has_durable_questions() { task.spec.bundle_digest } else { state.bundle });
        ctx.findings.called(&task.trigger, task.spec.bundle_digest, error);
        // An overloaded node has not tried yet.
        ctx.refusals.note_under(bundle, &task.trigger, error.filter(|error| **error != CallError::Busy), ctx.now());
    }

    /// Whether the active bundle rejects a trigger as invalid on this node.
    pub fn rejects(&self, trigger: &TriggerId) -> bool {
        closing::refusal(&self.ctx, trigger) == Some(Refusal::Invalid)
    }

    /// Whether the active bundle's failure on a question is likely to recur.
    fn keeps_failing(&self, id: &QuestionId) -> bool {
        self.ctx.refusals.get(&id.trigger(self.ctx.service.chain_id)) == Some(Refusal::Failed)
    }

    /// Skips the backoff of the waiting question `id`, or of all waiting questions if `id` is none. Returns the number of questions
    /// affected.
    pub fn retry_now(&self, id: Option<QuestionId>) -> usize {
        self.retry_requests.fetch_add(u64::from(id.is_none()), Ordering::Relaxed);
        let count = self.ctx.ledger.read(|state| {
            self.ctx.refusals.set_active(state.bundle);
            let running = state.live_tasks().filter(|task| id.is_none() || QuestionId::of_task(task) == id);
            *self.urged.lock() = running.map(Task::id).collect();
            let mut schedule = self.schedule.lock();
            schedule.see(state, self.ctx.now(), |id| self.keeps_failing(id));
            // If no deadline is configured, a task gets no second attempt.
            let gets_attempt = |waiting: &Waiting| waiting.task.is_none() || state.deadline_ms().is_some();
            let wanted = state.queue.waiting.iter().filter(|(known, _)| id.is_none_or(|id| id == **known));
            wanted.filter(|(_, waiting)| gets_attempt(waiting)).map(|(id, _)| schedule.retry_now(id)).count()
        });
        self.wake.notify_one();
        count
    }

    /// The block number of a waiting question, if this node's endpoints do not have the state at that block.
    pub fn unreadable_block(&self) -> Option<u64> {
        *self.unreadable.lock()
    }

    /// Describes the blocks with pruned logs before which the cursor waits.
    pub fn pruned_logs_warning(&self) -> Option<String> {
        let now = self.ctx.chain.heads().borrow().timestamp;
        self.ctx.ledger.read(|state| self.ctx.events.pruned.warning(state, now))
    }

    /// Signs an update if this node confirms each of its changes.
    pub async fn approve(&self, from: NodeId, update: &QueueUpdate) -> Result<NodeSignature, RequestError> {
        let ctx = &self.ctx;
        if update.changes.len() > MAX_CHANGES {
            return Err(RequestError::not_now("an update of the queue has at most 64 changes"));
        }
        let _check =
            self.checks.try_acquire().map_err(|_| RequestError::not_now("it is busy checking other updates"))?;
        let checks = stream::iter(update.changes.clone()).map(async |change| {
            match self.confirms(from, update.releases, &change).await {
                Ok(true) => Ok(()),
                Ok(false) => Err(RequestCode::NotApproved.error(format_args!("it does not confirm {change:?}"))),
                Err(why) => Err(RequestCode::NotApproved.error(why)),
            }
        });
        checks.buffer_unordered(MAX_CONCURRENT_CHECKS).try_collect::<()>().await?;
        Ok(approvals::grant::<messages::ApproveQueue>(ctx, update))
    }

    async fn confirms(&self, leader: NodeId, releases: u64, change: &QueueChange) -> Result<bool, StepError> {
        let ctx = &self.ctx;
        match change {
            QueueChange::Defer { id, .. } if ctx.ledger.read(|state| state.intake(id)) == Intake::Deferred => Ok(true),
            // Check that the event exists: fabricated questions would evict real ones from the bounded queue.
            QueueChange::Defer { id, time, .. } => {
                Ok(find_event(ctx, id).await?.is_some() && block_time(ctx, id.block()).await? == *time)
            }
            QueueChange::Sweep { activations, to } => sweep::confirms(self, *activations, *to).await,
            QueueChange::Floor(to) => sweep::confirms_floor(self, *to).await,
            QueueChange::Reopen { task } => Box::pin(answered::confirms_reopen(self, *task)).await,
            QueueChange::CloseRetry { task, why } => triggers::confirms_close(self, *task, *why).await,
            QueueChange::Decline { activations, id, why, time, .. } => Ok(closing::is_verdict(ctx, *why)
                && ctx.ledger.read(|state| state.activations) == *activations
                && block_time(ctx, id.block()).await? == *time
                && closing::holds(ctx, id, *why).await?),
            QueueChange::Close { why, .. } if closing::is_verdict(ctx, *why) => Ok(false),
            QueueChange::Close { id, why } => closing::holds(ctx, id, *why).await,
            // The leader may be censoring this node's complaint about a task.
            QueueChange::Advance(_) if self.health.accuses(leader) => Ok(false),
            QueueChange::Advance(to) => cursor::confirms(self, *to, releases).await,
        }
    }

    /// Collects the voters' approvals for changes that this node has checked, and proposes the changes.
    async fn propose_changes(&self, releases: u64, changes: Vec<QueueChange>) -> Result<(), RequestError> {
        let ctx = &self.ctx;
        let update = QueueUpdate { releases, changes };
        let approvals = approvals::collect_checked::<messages::ApproveQueue>(ctx, &update).await?;
        ctx.ledger.propose(&Command::UpdateQueue { update, approvals }).await.map(drop).map_err(RequestError::not_now)
    }
}
