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

mod closing;
pub(crate) mod cursor;
pub(crate) mod retry;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::Command;
use eigenshift_ledger::queue::{
    Intake, MAX_CHANGES, Position, QuestionId, QueueChange, QueueUpdate, Waiting, short_reason,
};
use eigenshift_types::{NodeId, NodeSignature};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::chain::feed::Event;
use crate::context::AvsContext;
use crate::health::Health;
use crate::peers::{approvals, messages};
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::{block_time, find_event};
use cursor::CursorProgress;
use schedule::Schedule;

/// If no deadline is configured, an event waits at least this long for its task to be created.
const MIN_CREATION_TIMEOUT: Duration = Duration::from_secs(1800);
/// Maximum number of questions checked against chain and plugin concurrently.
const MAX_CONCURRENT_CHECKS: usize = 8;
/// When this many failed questions are waiting to be recorded in the ledger, the leader stops reading events.
const MAX_FAILED: usize = 4 * MAX_CHANGES;

pub(crate) struct Queue {
    ctx: Arc<AvsContext>,
    health: Arc<Health>,
    /// Questions for which this node could not create a task, with the reasons.
    failed: Mutex<BTreeMap<QuestionId, String>>,
    /// Questions that have a running task, but that this node's plugin considers invalid or already answered.
    closing_hints: Mutex<BTreeSet<QuestionId>>,
    /// For each chain, this node has tried to create the tasks of all events before this position. The key is that of [`Event::chain_id`].
    read_to: Mutex<BTreeMap<Option<u64>, Position>>,
    schedule: Mutex<Schedule>,
    /// The block number of the oldest waiting question, if this node's endpoints do not have the state at that block.
    unreadable: Mutex<Option<u64>>,
    progress: tokio::sync::Mutex<CursorProgress>,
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
            closing_hints: Mutex::default(),
            read_to: Mutex::default(),
            unreadable: Mutex::default(),
            progress: tokio::sync::Mutex::default(),
            checks: Semaphore::new(2),
            wake: Notify::new(),
        }
    }

    /// Reports that no task could be created for a question. It will be deferred or closed.
    pub(super) fn defer(&self, id: QuestionId, why: &str) {
        self.failed.lock().insert(id, short_reason(why));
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

    /// Skips the backoff of the waiting question `id`, or of all waiting questions if `id` is none. Returns the number of questions
    /// affected.
    pub fn retry_now(&self, id: Option<QuestionId>) -> usize {
        let count = self.ctx.ledger.read(|state| {
            let mut schedule = self.schedule.lock();
            schedule.see(state, self.ctx.now());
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
        if ctx.group.leadership().borrow().leader != Some(from) || update.changes.len() > MAX_CHANGES {
            return Err(RequestError::not_now("only the leader updates the queue, with at most 64 changes"));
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
