//! Tells the ledger which ended tasks this voter has [verified](eigenshift_ledger::verified), which it may then evict.
//! An answer counts as verified only once it is final, unless other tasks need its capacity.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_diagnosis::counters::{Counter, LEDGER_FULL};
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Command, Phase, State, Task};
use eigenshift_types::Outcome;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::context::AvsContext;
use crate::context::sightings::FinalEnds;
use crate::health::deadline::Deadline;
use crate::health::rules::Work;
use crate::tasks::verify::audit::Audit;

/// How long a check or a complaint delays the report. That is enough to replace a leader that censors complaints. A
/// complaint that no majority shares must not stop eviction forever.
const HOLD_TIMEOUT: Duration = Duration::from_secs(600);
/// Minimum time between two reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct VerifiedEnds {
    /// Each check that began since the last report holds a receiver.
    checks: watch::Sender<()>,
    report: Option<JoinHandle<Option<()>>>,
    /// When the ledger is next searched for a reason to release answers that are not final (monotonic).
    next_crowding_check: Duration,
}

impl VerifiedEnds {
    /// Runs a check of `task`, which returns whether it has found a fault.
    pub fn spawn(&self, audit: &Arc<Audit>, task: &Task, check: impl Future<Output = bool> + Send + 'static) {
        let running = self.checks.subscribe();
        let check = Box::pin(check);
        let upheld = until_upheld(Arc::clone(audit), task.id(), task.assignment_epoch);
        audit.ctx.spawn(async move {
            if check.await {
                upheld.await;
            }
            drop(running);
        });
    }

    /// Reports the final ones of `ends` once the running checks are over, if the ledger needs that. All their checks must have begun.
    pub fn report(&mut self, ctx: &Arc<AvsContext>, ends: u64) {
        let node = ctx.identity.node;
        let is_idle = self.report.as_ref().is_none_or(JoinHandle::is_finished);
        if !is_idle || !ctx.ledger.read(|state| state.awaits_verification(node)) {
            return;
        }
        let FinalEnds { ends: mut final_ends, is_held } = *ctx.sightings.final_ends.lock();
        let reported = ctx.ledger.read(|state| state.verified_by(node));
        if is_held && final_ends >= reported && ctx.now() >= self.next_crowding_check {
            self.next_crowding_check = ctx.now() + REPORT_INTERVAL;
            if ctx.ledger.read(|state| state.is_crowded_since(final_ends)) {
                final_ends = ends;
                ctx.counters().add(Counter::EarlyEviction, LEDGER_FULL);
                tracing::warn!("the ledger is crowded, so tasks may be evicted before their answers are final");
            }
        }
        let ends = ends.min(final_ends);
        if ends > reported {
            self.report = Some(ctx.spawn(propose(Arc::clone(ctx), std::mem::take(&mut self.checks), ends)));
        }
    }
}

async fn propose(ctx: Arc<AvsContext>, checks: watch::Sender<()>, ends: u64) {
    if ctx.env.timeout(HOLD_TIMEOUT, checks.closed()).await.is_none() {
        tracing::warn!("ended tasks may be evicted although this node could not confirm all their results");
    }
    if let Err(error) = ctx.ledger.propose(&Command::Verified { ends }).await {
        tracing::debug!("verified tasks not reported: {error}");
    }
    ctx.env.clock.sleep(REPORT_INTERVAL).await;
}

/// Waits until the voters have rejected or reassigned a faulty task. It is not enough that this node's complaint is
/// committed, because the leader may censor just the one that would complete the majority.
async fn until_upheld(audit: Arc<Audit>, id: TaskId, assignment_epoch: u64) {
    let ctx = &audit.ctx;
    let stands = |state: &State| {
        state.tasks.get(&id.0).is_some_and(|task| {
            (task.id(), task.assignment_epoch) == (id, assignment_epoch)
                && !task.disputed
                && !matches!(task.phase, Phase::Closed(Outcome::Expired | Outcome::Failed { .. }))
        })
    };
    let end = ctx.now() + HOLD_TIMEOUT;
    let work = Work::Complaint(id.0);
    let mut deadline = Deadline::after(work.timeout(&ctx.timeouts), ctx.now());
    while ctx.now() < end && ctx.ledger.read(stands) {
        deadline = audit.report(work, deadline, None);
        ctx.env.clock.sleep(ctx.timeouts.audit_interval()).await;
    }
}
