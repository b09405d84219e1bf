//! The I/O of each [`Action`]. A job reports its outcome to the driver, and decides nothing about later ones.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Error;
use eigenshift_engine_diagnosis::counters::{ANSWER_LOST, Counter};
use eigenshift_engine_diagnosis::failures::Failures;
use eigenshift_engine_logic::catch_panic;
use eigenshift_engine_logic::triggers::plan_event;
use eigenshift_ledger::command::ComplaintKind;
use eigenshift_ledger::queue::{QuestionId, QueueChange};
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Command, Task};
use eigenshift_types::Outcome;
use eigenshift_types::logic::CallError;
use tokio::sync::Mutex;

use super::cursor::Advancer;
use super::next::Action;
use super::schedule::Subject;
use super::state::{Proposal, Report, Routine, Start};
use super::sweep::Sweeper;
use super::{Queue, checks, finality};
use crate::context::AvsContext;
use crate::context::refusals::Refusal;
use crate::peers::approvals;
use crate::rpc::requests::RequestCode;
use crate::tasks::certificates::proofs::certificates;
use crate::tasks::create::standing::is_stalled;
use crate::tasks::create::{Firing, TaskCreator, TriggerError, Triggered};
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::{ALREADY_ANSWERED, block_time, find_event};
use crate::tasks::validate::complaints::complain;

/// Delay of all attempts while the cluster can answer no question.
const BLOCKED_DELAY: Duration = Duration::from_secs(1);
const STATE_PROBE_INTERVAL: Duration = Duration::from_secs(30);
const TERMS_CHECK_INTERVAL: Duration = Duration::from_secs(60);
const REOPENING_RETRY_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Jobs {
    queue: Arc<Queue>,
    creator: TaskCreator,
    /// Only one job at a time uses each of these two.
    advancer: Mutex<Advancer>,
    sweeper: Mutex<Sweeper>,
    closing_failures: Mutex<Failures>,
    update_failures: Mutex<Failures>,
}

impl Jobs {
    pub fn new(queue: Arc<Queue>, creator: TaskCreator) -> Self {
        Self {
            advancer: Mutex::new(Advancer::new()),
            sweeper: Mutex::new(Sweeper::new(Arc::clone(&queue))),
            closing_failures: Mutex::new(Failures::new(
                Counter::ClosingFailure,
                "failed to check whether a question is closed",
            )),
            update_failures: Mutex::new(Failures::new(Counter::QueueFailure, "questions not updated")),
            queue,
            creator,
        }
    }

    pub async fn run(self: Arc<Self>, action: Action) {
        let queue = &self.queue;
        let ctx = &queue.ctx;
        let report = match action {
            Action::Attempt { subject, checks_closing, may_keep_terms } => {
                Report::Attempted(subject, self.attempt(subject, checks_closing, may_keep_terms).await)
            }
            Action::Check { subject, failure } => {
                Report::Checked(subject, self.find_change(subject, failure, false).await)
            }
            Action::Propose(routine, changes) => {
                queue.report(Report::Proposed(routine, Box::pin(self.propose(changes)).await));
                // Further changes can then share an entry.
                Report::Finished(routine, ctx.timeouts.tick)
            }
            Action::EndIfStalled(task) => {
                Box::pin(end_if_stalled(ctx, task)).await;
                Report::Polled(task)
            }
            Action::Reopen(task) => {
                if let Err(error) = Box::pin(reopen(queue, task)).await {
                    tracing::debug!(task = task.0, "an answered task is not rechecked yet: {error}");
                    queue.report(Report::NotReopened(task.0, REOPENING_RETRY_INTERVAL));
                }
                Report::Finished(Routine::Reopening, Duration::ZERO)
            }
            Action::AdvanceCursor => {
                Report::Finished(Routine::Cursor, Box::pin(self.advancer.lock().await.run(queue)).await)
            }
            Action::Sweep => Report::Finished(Routine::Sweep, self.sweeper.lock().await.run().await),
            Action::ProbeState(id) => {
                let is_missing = Box::pin(lacks_state(ctx, &id)).await;
                queue.report(Report::Probed { unreadable_block: is_missing.then_some(id.position.block) });
                Report::Finished(Routine::StateProbe, STATE_PROBE_INTERVAL)
            }
            Action::CheckTerms(id) => {
                if let Some(task) = ctx.ledger.read(|state| state.task_of(&id).cloned()) {
                    queue.report(Report::TermsChecked { id, are_outdated: self.creator.would_rebind(&task).await });
                }
                Report::Finished(Routine::TermsCheck, TERMS_CHECK_INTERVAL)
            }
            Action::ConfirmAnswers(answers) => {
                let delay = Box::pin(finality::confirm(queue, answers)).await;
                Report::Finished(Routine::Finality, delay.unwrap_or_else(|_| ctx.timeouts.scan_interval()))
            }
            Action::Dispute(task) => {
                let why = "the finalized chain has no answer to the task".to_owned();
                return Box::pin(complain(ctx, ComplaintKind::Receipt, Some(task), why)).await;
            }
            Action::ReportLoss(id) => {
                ctx.counters().add(Counter::Question, ANSWER_LOST);
                return tracing::warn!(question = %id, tx = %id.tx, "question given up: the finalized chain lacks its answer");
            }
            Action::Accuse(evidence) => return drop(queue.health.report(evidence)),
        };
        queue.report(report);
    }

    async fn propose(&self, changes: Vec<QueueChange>) -> Proposal {
        let ctx = &self.queue.ctx;
        let result = self.queue.propose_changes(0, changes).await;
        let outcome = match &result {
            Ok(()) => Proposal::Committed,
            Err(error) if error.is(RequestCode::NotApproved) => Proposal::NotApproved,
            Err(_) => Proposal::Failed,
        };
        self.update_failures.lock().await.record(ctx.counters(), ctx.now(), &result.map_err(StepError::Cluster));
        outcome
    }

    /// The change that closes the subject, or else the one that records its `failure`.
    #[eigenshift_env::boxed]
    async fn find_change(&self, subject: Subject, failure: Option<String>, is_starting: bool) -> Option<QueueChange> {
        let ctx = &self.queue.ctx;
        let (activations, task) = ctx.ledger.read(|state| (state.activations, subject.task(state).map(Task::id)));
        let closing = match subject {
            Subject::Event(id) => checks::reason(ctx, &id).await,
            _ => checks::trigger_reason(&self.queue, task?, is_starting).await,
        };
        self.closing_failures.lock().await.record(ctx.counters(), ctx.now(), &closing);
        let why = closing.ok().flatten();
        let Subject::Event(id) = subject else { return Some(QueueChange::CloseRetry { task: task?, why: why? }) };
        if why.is_none() && failure.is_none() {
            return None;
        }
        let time = block_time(ctx, id.block()).await.ok();
        ctx.ledger.read(|state| checks::change_for(state, id, time, why.map(|why| (activations, why)), failure))
    }

    #[eigenshift_env::boxed]
    async fn attempt(&self, subject: Subject, checks_closing: bool, may_keep_terms: bool) -> Start {
        let ctx = &self.queue.ctx;
        if self.creator.blocker().await.is_some() {
            return Start::Blocked(BLOCKED_DELAY);
        }
        if checks_closing && let Some(change) = self.find_change(subject, None, true).await {
            return Start::Closing(change);
        }
        let task = ctx.ledger.read(|state| subject.task(state).cloned());
        let started = match (&task, subject) {
            (Some(task), _) => self.restart(task, may_keep_terms).await,
            (None, Subject::Event(id)) => self.create(id).await,
            (None, _) => return Start::NoTerms,
        };
        match started {
            Ok(start) => {
                ctx.counters().add(Counter::Attempt, "repeated");
                start
            }
            Err(TriggerError::NoRoom(_) | TriggerError::NotLeader) => Start::Blocked(ctx.timeouts.tick),
            Err(TriggerError::Observing) => Start::Observing,
            Err(error) if task.is_none() => Start::Failed(error.reason()),
            Err(error) => {
                tracing::debug!("{subject} gets no further attempt yet: {error}");
                Start::NoTerms
            }
        }
    }

    /// Starts the next attempt of a waiting task. A barred bundle never gets to sign again.
    async fn restart(&self, task: &Task, may_keep_terms: bool) -> Result<Start, TriggerError> {
        let ctx = &self.queue.ctx;
        let bundle = task.spec.bundle_digest;
        let started = self.creator.next_attempt(&task.trigger, task.spec.reference_block).await;
        TriggerError::report(started.as_ref().err(), &ctx.diagnosis, &task.trigger, bundle);
        let Err(error) = started else { return Ok(Start::Started) };
        let is_barred = task.certificates.is_empty() && ctx.ledger.read(|state| ctx.is_barred(state, bundle));
        let is_waiting = matches!(error, TriggerError::NoRoom(_) | TriggerError::NotLeader | TriggerError::Observing);
        if is_waiting || is_barred || !may_keep_terms {
            return Err(error);
        }
        self.creator.repeat(task.id()).await.map(|()| Start::NoTerms)
    }

    /// Creates a task for a waiting question that has none.
    async fn create(&self, id: QuestionId) -> Result<Start, TriggerError> {
        let ctx = &self.queue.ctx;
        let trigger = id.trigger(ctx.service.chain_id);
        if let Some(delay) = ctx.refusals.creation_delay(&trigger, ctx.now()) {
            return Err(TriggerError::Plugin(CallError::RetryAfter(delay)));
        }
        let event = find_event(ctx, &id).await.map_err(TriggerError::not_now)?;
        let event = event.ok_or_else(|| TriggerError::not_now("the leader's endpoint does not have its event"))?;
        let created = self.creator.create(Firing::of_event(ctx, event, None), Duration::ZERO).await;
        if let Err(TriggerError::Plugin(delay @ CallError::RetryAfter(_))) = &created {
            ctx.refusals.note(&trigger, Some(delay), ctx.now());
        }
        created.map(|created| match created {
            // It waits until that answer is final. The ledger must show the attempt, or members would accuse the leader.
            Triggered::Ignored { reason } if reason == ALREADY_ANSWERED => Start::Failed(reason),
            _ => Start::Started,
        })
    }
}

async fn end_if_stalled(ctx: &AvsContext, id: TaskId) {
    let Some(task) = ctx.ledger.read(|state| state.unsettled_task(id).cloned()) else { return };
    if !is_stalled(ctx, &task).await {
        return;
    }
    let command = ctx.ledger.read(|state| Command::ending(state, id, Outcome::Expired, None));
    match approvals::propose_task_end(ctx, command).await {
        Ok(()) => ctx.counters().add(Counter::Attempt, "ended-early"),
        Err(error) => tracing::debug!(task = task.spec.index, "a stalled attempt has not ended yet: {error}"),
    }
}

/// A reopened task keeps its index, so the operators' locks still apply.
async fn reopen(queue: &Queue, task: TaskId) -> Result<(), StepError> {
    if checks::needs_reopening(queue, task).await? {
        queue.propose_changes(0, vec![QueueChange::Reopen { task }]).await?;
        tracing::info!(task = task.0, "reopened: the active plugin version finds no answer on chain");
    }
    Ok(())
}

async fn lacks_state(ctx: &Arc<AvsContext>, id: &QuestionId) -> bool {
    // Any contract would do: even a revert shows that the state is available.
    let registry = ctx.setting(|settings| settings.registry.address());
    plugin_fails(ctx, id).await
        && matches!(
            ctx.chain.call(registry, Default::default(), id.block_hash).await,
            Err(Error::UnknownBlock(_) | Error::Refused { .. })
        )
}

/// Whether this node's plugin fails at a question's next step. Only plugins read old state, so no other question needs it.
async fn plugin_fails(ctx: &Arc<AvsContext>, id: &QuestionId) -> bool {
    if let Some(refusal) = ctx.refusals.get(&id.trigger(ctx.service.chain_id)) {
        return refusal != Refusal::Invalid;
    }
    let task = ctx.ledger.read(|state| state.task_of(id).filter(|task| !task.certificates.is_empty()).cloned());
    if let Some(task) = task
        && let Some(logic) = ctx.logic_of(&task.spec)
        && let Some(submission) = logic.submission()
        && let Ok(certificates) = certificates(ctx, &task).await
    {
        let head = ctx.chain.heads().borrow().block;
        return catch_panic(submission.submit(&ctx.task(&task.spec), &certificates, true, head)).await.is_err();
    }
    let Some(logic) = ctx.active_logic() else { return false };
    let Some(source) = logic.source() else { return false };
    let Ok(Some(event)) = find_event(ctx, id).await else { return false };
    plan_event(source, &event).await.is_err()
}
