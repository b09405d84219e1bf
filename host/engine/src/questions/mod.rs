//! Owns each question from its event until it is answered, rejected or past its deadline. Slots and the requests of
//! applications take the same path once an attempt has failed. [`tasks`](crate::tasks) runs the attempts.
//!
//! One loop, the `driver`, owns this node's `state`. It asks the pure function `next` what to do, and runs each action as
//! a job, so that a slow endpoint or member delays only that job. Jobs and scans send it reports.
//!
//! # Layout
//! - `state`: what the driver remembers, and how reports change it. `schedule`: when each retry is due.
//! - `next`: the rules for retrying, closing and accusing. `driver`: the loop. `jobs`: the I/O of its actions.
//! - [`intake`] (leader): scans each chain and the timers for new work.
//! - [`backlog`] (every member): scans each chain for questions that the leader withholds.
//! - [`cursor`]: the position up to which all questions are handled. `sweep`: shows a new bundle the events behind it.
//! - `window`: where scans start before the first cursor.
//! - `checks`: why a question may be closed. `approve`: a voter repeats these checks before it signs a change.
//! - `finality`: whether the finalized chain has the answers that the ledger records.
//! - [`tally`] (every member): compares an `AvsBase` contract's own count of its questions with the ledger.

mod approve;
pub(crate) mod backlog;
mod checks;
pub(crate) mod cursor;
pub(crate) mod driver;
mod finality;
pub(crate) mod intake;
mod jobs;
mod next;
mod schedule;
mod state;
mod sweep;
pub(crate) mod tally;
mod window;

use std::sync::Arc;

use eigenshift_ledger::queue::{QuestionId, QueueChange, QueueUpdate, Waiting};
use eigenshift_ledger::{Command, TriggerId};
use tokio::sync::{Mutex, Semaphore, mpsc, watch};

use crate::context::AvsContext;
use crate::context::refusals::Refusal;
use crate::health::Health;
use crate::peers::{approvals, messages};
use crate::rpc::requests::RequestError;
use cursor::CursorProgress;
use state::{Report, Summary};
use sweep::SweepProgress;
use tally::Tally;

/// Maximum number of questions checked against chain and plugin concurrently.
const MAX_CONCURRENT_CHECKS: usize = 8;
/// A leader asks for at most this many approvals at once: cursor, sweep, a reopened task, and two for other changes.
const MAX_CONCURRENT_APPROVALS: usize = 5;

/// The handle through which the rest of the engine reaches the driver.
pub(crate) struct Queue {
    ctx: Arc<AvsContext>,
    health: Arc<Health>,
    reports: mpsc::UnboundedSender<Report>,
    /// Held by the running driver. It awaits no I/O, so reports do not pile up.
    inbox: Mutex<mpsc::UnboundedReceiver<Report>>,
    summary: watch::Sender<Summary>,
    /// How far this node has verified the chain, as leader or as voter. One scan at a time continues each.
    progress: Mutex<CursorProgress>,
    sweep: Mutex<SweepProgress>,
    approvals: Semaphore,
    pub tally: Tally,
}

impl Queue {
    pub fn new(ctx: Arc<AvsContext>, health: Arc<Health>) -> Self {
        let (reports, inbox) = mpsc::unbounded_channel();
        Self {
            ctx,
            health,
            reports,
            inbox: Mutex::new(inbox),
            summary: watch::Sender::default(),
            progress: Mutex::default(),
            sweep: Mutex::default(),
            tally: Tally::default(),
            approvals: Semaphore::new(MAX_CONCURRENT_APPROVALS),
        }
    }

    fn report(&self, report: Report) {
        // The receiver lives as long as `self`.
        drop(self.reports.send(report));
    }

    /// Reports that this node's plugin considers a question's task invalid or already answered.
    pub fn suggest_closing(&self, id: QuestionId) {
        self.report(Report::MayBeClosed(id));
    }

    /// Whether the active bundle rejects a trigger as invalid on this node.
    pub fn rejects(&self, trigger: &TriggerId) -> bool {
        checks::refusal(&self.ctx, trigger) == Some(Refusal::Invalid)
    }

    /// Skips the backoff of the waiting question `id`, or of everything that waits. Returns the number of questions affected.
    pub fn retry_now(&self, id: Option<QuestionId>) -> usize {
        self.report(Report::RetryRequested(id));
        self.ctx.ledger.read(|state| {
            // If no deadline is configured, a task gets no second attempt.
            let gets_attempt = |waiting: &Waiting| waiting.task.is_none() || state.deadline_ms().is_some();
            let wanted = state.queue.waiting.iter().filter(|(known, _)| id.is_none_or(|id| id == **known));
            wanted.filter(|(_, waiting)| gets_attempt(waiting)).count()
        })
    }

    /// The block number of a waiting question, if this node's endpoints do not have the state at that block.
    pub fn unreadable_block(&self) -> Option<u64> {
        self.summary.borrow().unreadable_block
    }

    /// Describes the blocks with pruned logs before which the cursor waits.
    pub fn pruned_logs_warning(&self) -> Option<String> {
        let now = self.ctx.chain.heads().borrow().timestamp;
        self.ctx.ledger.read(|state| self.ctx.sightings.pruned_logs.warning(state, now))
    }

    /// Collects the voters' approvals for changes that this node has checked, and proposes the changes. Only a move of the
    /// cursor depends on `releases`.
    async fn propose_changes(&self, releases: u64, changes: Vec<QueueChange>) -> Result<(), RequestError> {
        let ctx = &self.ctx;
        let update = QueueUpdate { releases, changes };
        let approvals = approvals::collect_checked::<messages::ApproveQueue>(ctx, &update).await?;
        ctx.ledger.propose(&Command::UpdateQueue { update, approvals }).await.map(drop).map_err(RequestError::not_now)
    }
}
