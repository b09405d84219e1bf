//! The aggregator's role after certification: submit the result on chain, then close the task in the ledger. A task with an off-chain
//! result ends with its certificate instead.
//!
//! # Layout
//! - this file: the worker, which does all I/O with chain, plugin, outbox and ledger.
//! - [`submission`]: the pure rules that decide its next step.
//! - [`batch`]: submits many results in one transaction.

pub(crate) mod batch;
pub(crate) mod submission;

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::{Error, SignedTransaction, revert};
use eigenshift_engine_diagnosis::Event;
use eigenshift_engine_diagnosis::causes::Cause;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_diagnosis::failures::Failures;
use eigenshift_engine_diagnosis::findings::Fault;
use eigenshift_engine_logic::{Callbacks, catch_panic};
use eigenshift_engine_outbox::spending::PaymentError;
use eigenshift_engine_outbox::{AllowedCall, IntentError, Outbox, ReplacedTx, Unpaid};
use eigenshift_ledger::command::{Command, Intent, Intents};
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Phase, State, Task, TriggerId};
use eigenshift_types::logic::{Blame, SubmissionCertificate, SubmissionDecision};
use eigenshift_types::{B256, BlockRef, Outcome, TaskIndex};
use tokio::sync::{Mutex, MutexGuard, watch};

use crate::context::AvsContext;
use crate::context::blocks::{head_from, is_confirmed};
use crate::peers::approvals;
use crate::replication::uncommitted::Watch;
use crate::tasks::certificates::proofs::{certificates, without_proofs};
use crate::tasks::duties::SubmitInputs;
use crate::tasks::errors::{StepError, SubmitError};
use crate::tasks::sources::assess::is_past_deadline;
use crate::tasks::submit::batch::{Batcher, Fallback, finality};
use crate::tasks::submit::submission::{
    BlockStatus, Decision, LocalView, Query, QueryResults, Receipts, SubmissionState, SubmitStep, WakeUp, next,
    note_unaffordable, own_view, step_after_offer, step_after_revert,
};

/// Whether another attempt follows if this one ends without a result.
pub(crate) fn is_disposable(state: &State, task: &Task) -> bool {
    let is_administrators =
        matches!(task.trigger, TriggerId::Request { .. }) && task.trigger.application_key().is_none();
    state.deadline_ms().is_some() && !is_administrators
}

/// Whether a task runs a former bundle, and its next attempt could run the active one.
pub(crate) fn is_outdated(ctx: &AvsContext, task: &Task) -> bool {
    ctx.ledger.read(|state| task.is_live() && task.spec.bundle_digest != state.bundle && is_disposable(state, task))
}

/// Whether the next block will take longer than the time that is `left`.
async fn is_last_block(ctx: &AvsContext, left: Duration) -> bool {
    let head = *ctx.chain.heads().borrow();
    let parent = ctx.chain.header_by_hash(head.parent).await.ok().flatten();
    parent.is_some_and(|parent| head.timestamp.saturating_sub(parent.timestamp) > left.as_secs())
}

pub(crate) struct Submitter {
    pub ctx: Arc<AvsContext>,
    pub outbox: Arc<Outbox>,
    pub batcher: Arc<Batcher>,
    /// Held by the task whose transaction competes with a pooled one of another operator.
    pub contest: Mutex<()>,
}

impl Submitter {
    /// Executes the steps from [`next`] until the task is settled or reassigned.
    pub(crate) async fn submit(self: Arc<Self>, id: TaskId, progress: watch::Receiver<SubmitInputs>) {
        let Self { ctx, outbox, batcher, contest } = &*self;
        let since = progress.borrow().since;
        let state = SubmissionState::default();
        Submission {
            ctx,
            outbox,
            batcher,
            contest,
            turn: None,
            has_pending: false,
            index: id.0,
            since,
            state,
            call: None,
            has_failed_in_batch: false,
            irreplaceable_batch: None,
            is_stuck: false,
        }
        .work(progress, ctx.ledger.uncommitted(id))
        .await;
    }
}

struct Submission<'a> {
    ctx: &'a Arc<AvsContext>,
    outbox: &'a Arc<Outbox>,
    batcher: &'a Arc<Batcher>,
    contest: &'a Mutex<()>,
    turn: Option<MutexGuard<'a, ()>>,
    /// Whether the last steps left a transaction of this node pending.
    has_pending: bool,
    index: TaskIndex,
    /// Monotonic time at which this node first saw the task.
    since: Duration,
    state: SubmissionState,
    /// The contract call that the plugin last returned.
    call: Option<AllowedCall>,
    has_failed_in_batch: bool,
    /// A stuck batch that reverts now, or that this node cannot afford with a higher fee.
    irreplaceable_batch: Option<B256>,
    /// Whether the last steps showed that the bundle does not get the result on chain.
    is_stuck: bool,
}

impl Submission<'_> {
    async fn work(mut self, mut progress: watch::Receiver<SubmitInputs>, mut uncommitted: Watch) {
        let mut backoff = self.ctx.timeouts.backoff();
        let mut failures = Failures::new(Counter::SubmissionFailure, "task not ended yet").of_task(self.index);
        let mut heads = self.ctx.chain.heads();
        loop {
            heads.mark_unchanged();
            let node = self.ctx.identity.node;
            let task = self.ctx.ledger.read(|ledger| ledger.tasks.get(&self.index).cloned());
            let Some(task) = task.filter(|task| task.is_unsettled() && task.aggregator == node) else {
                self.turn = None;
                // The task may be reassigned away and back before the runner notices. The runner then starts no new worker, so this worker
                // must keep running.
                if progress.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let own = uncommitted.own(&task);
            let task = own_view(
                task,
                own,
                |task| self.batcher.is_lone(task),
                |tx| self.outbox.has_signed(tx),
                &mut self.state,
            );
            let next = self.run_steps(&task).await;
            if !std::mem::take(&mut self.has_pending) {
                self.turn = None;
            }
            failures.record(self.ctx.counters(), self.ctx.now(), &next);
            if let Err(SubmitError::Step(StepError::Plugin(error))) = &next {
                self.note_fault(&task, Cause::of_call(error), error);
            }
            let has_trapped =
                matches!(&next, Err(SubmitError::Step(StepError::Plugin(error))) if error.blame() == Blame::Plugin);
            if std::mem::take(&mut self.is_stuck) || has_trapped {
                self.yield_to_active_bundle(&task).await;
            }
            let wakes_on_block = matches!(next, Ok(WakeUp::Block));
            let delay = match next {
                Ok(WakeUp::Now) => Duration::ZERO,
                Ok(WakeUp::Tick) => self.ctx.timeouts.tick,
                // The endpoint may report the block late, or may report it before the block's receipts are available.
                Ok(WakeUp::Block | WakeUp::Long) => self.ctx.timeouts.retry_most,
                Ok(WakeUp::Retry) => backoff.next_delay(),
                Err(_) => {
                    self.ctx.counters().add(Counter::Submission, "will-retry");
                    backoff.next_delay()
                }
            };
            tokio::select! {
                changed = progress.changed() => match changed {
                    Ok(()) => backoff.reset(),
                    Err(_) => return,
                },
                () = uncommitted.changed() => backoff.reset(),
                Ok(()) = heads.changed(), if wakes_on_block => {}
                () = self.ctx.env.clock.sleep(delay) => {}
            }
        }
    }

    /// Records why the answer is not sent, for the diagnosis.
    fn note_fault(&self, task: &Task, cause: Cause, why: impl ToString) {
        self.ctx.report(Event::NotSubmitted { task, fault: Some(&Fault::new(cause, &why.to_string())), refusal: None });
    }

    /// Ends an attempt that a former bundle cannot submit. The next one keeps its certificates and intents.
    async fn yield_to_active_bundle(&mut self, task: &Task) {
        if !is_outdated(self.ctx, task) {
            return;
        }
        let outcome =
            Outcome::Failed { reason: "its result is certified, but its former bundle cannot submit it".to_owned() };
        let command = self.ctx.ledger.read(|state| Command::ending(state, task.id(), outcome, None));
        if let Err(error) = approvals::propose_task_end(self.ctx, command).await {
            tracing::debug!(task = self.index, "the attempt of a former bundle has not ended yet: {error}");
        }
    }

    /// Executes steps until one requires waiting.
    async fn run_steps(&mut self, task: &Task) -> Result<WakeUp, SubmitError> {
        let mut results = QueryResults::default();
        let mut step = next(task, &self.local_view(task), &results, &mut self.state);
        loop {
            step = match step {
                SubmitStep::Read(query) => {
                    self.run_query(task, query, &mut results).await?;
                    next(task, &self.local_view(task), &results, &mut self.state)
                }
                SubmitStep::GiveUp => {
                    let reason = "its transactions pass estimation, but have no effect on chain";
                    self.note_fault(task, Cause::Revert, reason);
                    SubmitStep::Close(Outcome::Failed { reason: reason.to_owned() })
                }
                SubmitStep::RecordIntent { replaced, same_call } => {
                    debug_assert!(!task.certificates.is_empty() || task.phase != Phase::Open);
                    let step = self.record_and_send(task, replaced, same_call).await;
                    if matches!(&step, Err(SubmitError::Intent(error)) if error.is_unaffordable()) {
                        note_unaffordable(&results, &mut self.state);
                    }
                    step?
                }
                SubmitStep::Offer => step_after_offer(task, self.batcher.offer(task).await, &mut self.state),
                SubmitStep::KeepPending => {
                    self.has_pending = true;
                    if let Some(latest) = task.intents.last() {
                        self.outbox.ensure_sent(latest.tx).await?;
                    }
                    SubmitStep::Wait(WakeUp::Block)
                }
                // If the task was already closed but its receipt is disputed, this replaces the earlier outcome.
                SubmitStep::Close(outcome) => {
                    let command = self.ctx.ledger.read(|state| Command::ending(state, task.id(), outcome, None));
                    approvals::propose_task_end(self.ctx, command).await.map_err(StepError::Cluster)?;
                    SubmitStep::Wait(WakeUp::Retry)
                }
                SubmitStep::Wait(wake_up) => return Ok(wake_up),
            };
        }
    }

    /// Whether this node recorded `intent`. Only the aggregator of an assignment epoch can record intents in that epoch.
    fn is_own(&self, task: &Task, intent: &Intent) -> bool {
        intent.assignment_epoch == task.assignment_epoch || self.outbox.has_signed(intent.tx)
    }

    /// The tasks of this aggregator, with their assignment epochs, whose own latest intent has the same nonce as that of `task`. They ascend
    /// by index, and include `task`.
    fn tasks_with_same_nonce(&self, task: &Task) -> Vec<(TaskIndex, u64)> {
        let own_nonce = |task: &Task| {
            let pending = task.intents.iter().rfind(|intent| self.outbox.has_signed(intent.tx));
            let latest = pending.or(task.intents.last()).filter(|intent| self.is_own(task, intent))?;
            Some((latest.sender, latest.nonce))
        };
        let own = (self.index, task.assignment_epoch);
        let Some(nonce) = own_nonce(task).filter(|_| task.batch_size > 1) else { return vec![own] };
        let mut tasks: Vec<(TaskIndex, u64)> = self.ctx.ledger.read(|state| {
            // A task that a reorg has restarted is open again. It keeps its intents, but its worker does not follow them.
            let others =
                state.unsettled_tasks().filter(|other| other.spec.index != self.index && other.phase != Phase::Open);
            let sharing = others.filter(|other| other.aggregator == task.aggregator && own_nonce(other) == Some(nonce));
            sharing.map(|other| (other.spec.index, other.assignment_epoch)).chain([own]).collect()
        });
        tasks.sort_unstable();
        tasks
    }

    fn local_view(&self, task: &Task) -> LocalView {
        let ctx = self.ctx;
        // In the literal, the borrow would last while `expiry_of` borrows again. A new head in between would deadlock.
        let head = ctx.chain.heads().borrow().block;
        LocalView {
            submits: ctx.logic_of(&task.spec).map(|logic| logic.submission().is_some()),
            head,
            age: ctx.now().saturating_sub(self.since),
            expiry: ctx.setting(|settings| Some(ctx.expiry_of(task, settings.expiry))),
            final_attempt_lead_time: ctx.timeouts.final_call,
            grace: ctx.setting(|settings| settings.reassign_grace),
            // Without the pending transaction, the rules replace it with the task's own call, as they do after a restart.
            pending: task.intents.last().and_then(|latest| {
                self.outbox
                    .pending_tx(latest.tx)
                    .filter(|pending| !(pending.is_stuck && self.irreplaceable_batch == Some(latest.tx)))
            }),
            is_past_deadline: is_past_deadline(ctx, task),
            time_left: ctx.time_left(&task.trigger, task.spec.reference_time),
            is_budget_spent: self.outbox.is_budget_spent(task),
            shares_nonce_with_lower_task: self.tasks_with_same_nonce(task).iter().any(|(index, _)| *index < self.index),
        }
    }

    async fn run_query(&mut self, task: &Task, query: Query, results: &mut QueryResults) -> Result<(), SubmitError> {
        let ctx = self.ctx;
        match query {
            Query::Receipts => results.receipts = Some(self.receipts(task).await?),
            Query::Event => {
                let block = task.spec.reference_block;
                let canonical = ctx.chain.header_by_number(block.number).await?;
                let is_replaced = canonical.is_some_and(|header| header.block != block);
                // The header may come from the last poll.
                results.event_is_gone = Some(is_replaced && !ctx.chain.is_canonical(block).await?);
            }
            Query::TxStatus => {
                let latest = task.intents.last().ok_or(SubmitError::NoIntent)?;
                results.tx_status =
                    Some(self.outbox.tx_status(latest.sender, latest.nonce, self.is_own(task, latest)).await?);
            }
            Query::Contract => {
                let logic = ctx.logic_of(&task.spec).ok_or(StepError::BundleNotLoaded)?;
                let submission = logic.submission().ok_or(SubmitError::SubmitsNothing)?;
                let plugin_task = ctx.task(&task.spec);
                let head = ctx.chain.head().await?.block;
                let is_optional = self.state.reverted_since.is_some() || results.plugin.is_some();
                let is_answered = catch_panic(submission.is_answered(&plugin_task, head)).await;
                results.is_answered =
                    Some(match is_answered.inspect_err(|error| ctx.suspect_is_answered(task, error)) {
                        // A broken `is-answered` must not stop the retries after a revert, or override the plugin's decision.
                        Err(error) if is_optional && !error.is_transient() => false,
                        is_answered => is_answered?,
                    });
            }
            Query::BlockStatus(block) => {
                results.block_status = Some(if is_confirmed(ctx, block).await? {
                    BlockStatus::Confirmed
                } else if ctx.chain.is_canonical(block).await? {
                    BlockStatus::Unconfirmed
                } else {
                    BlockStatus::Reorged
                });
            }
            Query::LastBlock(left) => results.is_last_block = Some(is_last_block(ctx, left).await),
            Query::Turn => {
                self.turn = self.turn.take().or_else(|| self.contest.try_lock().ok());
                results.has_turn = Some(self.turn.is_some());
            }
            Query::Plugin { is_final } => results.plugin = Some(self.prepare_call(task, is_final).await?),
        }
        Ok(())
    }

    /// Prepares the call for a task that goes alone, with a finality certificate if one is due.
    async fn prepare_call(&mut self, task: &Task, is_final: bool) -> Result<Decision, SubmitError> {
        let logic = self.ctx.logic_of(&task.spec).ok_or(StepError::BundleNotLoaded)?;
        let logic = logic.as_ref();
        let finality = finality::due(self.ctx, logic, task).await.inspect_err(|error| {
            if matches!(error, StepError::AwaitsFinality(_)) {
                self.note_fault(task, Cause::Confirming, error);
            }
        });
        if let Some(finality) = finality? {
            let decision = self.ask_plugin(task, logic, &without_proofs(task), is_final).await?;
            let Some(call) = self.call.take().filter(|_| decision == Decision::Submit) else { return Ok(decision) };
            match self.batcher.as_final(task, finality.digests, call).await {
                Ok(call) => {
                    self.call = Some(call);
                    return Ok(decision);
                }
                Err(why) if finality.is_required => return Err(SubmitError::NoFinalityCertificate(why.to_string())),
                Err(why) => tracing::debug!(task = self.index, "there is no finality certificate: {why}"),
            }
        }
        let certificates = certificates(self.ctx, task).await?;
        self.ask_plugin(task, logic, &certificates, is_final).await
    }

    /// Asks the plugin what to do. If the plugin returns a transaction that the plugin's manifest does not allow, the task fails, because
    /// the next aggregator's plugin would return the same transaction.
    async fn ask_plugin(
        &mut self,
        task: &Task,
        logic: &dyn Callbacks,
        certificates: &[SubmissionCertificate],
        is_final: bool,
    ) -> Result<Decision, SubmitError> {
        let submission = logic.submission().ok_or(SubmitError::SubmitsNothing)?;
        let head = head_from(self.ctx, task.spec.reference_block).await?;
        let plugin_task = self.ctx.task(&task.spec);
        let decision = catch_panic(submission.submit(&plugin_task, certificates, is_final, head)).await;
        let decision = decision.inspect_err(|error| self.ctx.suspect_submit(task, error))?;
        self.is_stuck = task.phase == Phase::Submitting && matches!(decision, SubmissionDecision::NotYet);
        Ok(match decision {
            SubmissionDecision::Submit(transaction) => match self.outbox.allow(logic, transaction) {
                Ok(call) => {
                    self.call = Some(call);
                    Decision::Submit
                }
                Err(error) if error.is_operator_policy() => return Err(SubmitError::Policy(error)),
                Err(error) => {
                    self.note_fault(task, Cause::InvalidOutput, &error);
                    Decision::Forbidden(format!("{}: {error}", error.code()))
                }
            },
            SubmissionDecision::NotYet => Decision::NotYet,
            SubmissionDecision::Fail(reason) => {
                self.note_fault(task, Cause::Rejected, &reason);
                Decision::Fail(reason)
            }
        })
    }

    /// Signs a transaction with the task's result, records its intent in the ledger, and sends it.
    async fn record_and_send(
        &mut self,
        task: &Task,
        replaced: Option<ReplacedTx>,
        same_call: bool,
    ) -> Result<SubmitStep, SubmitError> {
        let previous_call = task.intents.last().filter(|_| same_call).and_then(|latest| self.outbox.call_of(latest.tx));
        let call = previous_call.or(self.call.take()).ok_or(SubmitError::NoCall)?;
        let index = self.index;
        let is_batch = call.is_batch();
        let tasks = if is_batch { self.tasks_with_same_nonce(task) } else { vec![(index, task.assignment_epoch)] };
        match self.outbox.record_and_send(call, replaced, intent_for(tasks)).await {
            Ok(_) => {
                self.has_pending = true;
                self.state.reverted_since = None;
                self.ctx.report(Event::Submitted { task });
                Ok(SubmitStep::Wait(WakeUp::Block))
            }
            Err(error) if is_batch && !error.is_transient() => {
                self.irreplaceable_batch = task.intents.last().map(|latest| latest.tx);
                Ok(SubmitStep::Wait(WakeUp::Retry))
            }
            Err(IntentError::Chain(Error::Reverted(data))) => {
                let why = self
                    .ctx
                    .logic_of(&task.spec)
                    .map_or_else(|| revert::explain(&data), |logic| logic.explain_revert(&data));
                tracing::debug!(task = index, "the contract refuses the result: {why}");
                // Report the revert only while the task is open. After that, a revert can also mean that the recorded transaction has
                // already submitted the result.
                if task.phase == Phase::Open {
                    let fault = Fault::new(Cause::Revert, &why);
                    let refusal = format!("the contract refuses the result: {why}");
                    self.ctx.report(Event::NotSubmitted { task, fault: Some(&fault), refusal: Some(&refusal) });
                }
                // By the second revert, the rules have checked that the contract has no answer.
                self.is_stuck = task.phase == Phase::Open && self.state.reverted_since.is_some();
                Ok(step_after_revert(task, &self.local_view(task), &mut self.state, &why))
            }
            Err(error) => {
                let unpaid = match &error {
                    IntentError::Payment(why) => Some(why.clone()),
                    IntentError::Chain(error) => PaymentError::of(error),
                    IntentError::Ledger(_) | IntentError::TooMuchGas(_) => None,
                };
                let fault = unpaid.map(Unpaid::Payment).map(|why| Fault::new(why.cause(), &why.to_string()));
                let refusal = error.is_unaffordable().then(|| format!("it cannot pay for the transaction: {error}"));
                self.ctx.report(Event::NotSubmitted { task, fault: fault.as_ref(), refusal: refusal.as_deref() });
                Err(error.into())
            }
        }
    }

    /// Whether somebody else has answered a task whose batch reverted in `block`. Anybody can do that with a copy of the batch.
    async fn is_overtaken(&self, task: &Task, block: BlockRef) -> Result<bool, StepError> {
        match is_result_on_chain(self.ctx, task, block).await {
            // A broken `is-answered` must not keep the answer from going alone.
            Err(StepError::Plugin(error)) if !error.is_transient() => Ok(false),
            is_answered => is_answered,
        }
    }

    /// Looks for a confirmed transaction that has submitted the task's result.
    async fn receipts(&mut self, task: &Task) -> Result<Receipts, SubmitError> {
        let mut failed = 0;
        // The last transaction that may have submitted the result, if the endpoint no longer has the state to tell.
        let mut presumed = None;
        for intent in &task.intents {
            let Some(receipt) = self.outbox.receipt(intent.tx, intent.sender, intent.nonce).await? else { continue };
            let is_own = self.is_own(task, intent);
            if receipt.success {
                let is_unconfirmed = !is_confirmed(self.ctx, receipt.block).await?;
                // A batch succeeds even if the call of this task reverts.
                if is_unconfirmed && is_own && task.batch_size <= 1 {
                    return Ok(Receipts::Unconfirmed);
                }
                // A malicious aggregator may have recorded a transaction that does something else.
                if is_result_on_chain(self.ctx, task, receipt.block).await? {
                    let submitted = Receipts::Submitted { tx: intent.tx, block: receipt.block };
                    let found = if is_unconfirmed { Receipts::Unconfirmed } else { submitted };
                    // The result may come from a later transaction, whose block needs its own confirmations.
                    let is_sole_candidate = task.intents.len() == 1 && !self.has_failed_in_batch;
                    if is_sole_candidate {
                        return Ok(found);
                    }
                    match is_answered_at(self.ctx, task, receipt.block).await {
                        Ok(true) => return Ok(found),
                        Ok(false) => {}
                        Err(error) => {
                            tracing::debug!(task = self.index, tx = %intent.tx, "effect of the transaction unknown: {error}");
                            presumed = Some(found);
                            continue;
                        }
                    }
                }
            }
            let is_batch = self.outbox.call_of(intent.tx).is_some_and(|call| call.is_batch());
            if is_batch && !self.has_failed_in_batch {
                if receipt.success {
                    self.batcher.note_fallback(Fallback::CallFailed);
                } else if !self.is_overtaken(task, receipt.block).await? {
                    self.batcher.note_revert();
                }
                self.has_failed_in_batch = true;
            }
            // A malicious aggregator can also make its transactions revert, so only this node's own failures count.
            // Those of an earlier attempt may be another bundle's.
            let is_current = intent.assignment_epoch == task.assignment_epoch;
            if is_own && is_current {
                failed += 1;
                self.outbox.note_wasted(task, intent.nonce);
            }
        }
        Ok(presumed.unwrap_or(Receipts::Failed(failed)))
    }
}

/// Builds the command that records a transaction for these tasks, each of which is given with its assignment epoch.
fn intent_for(mut tasks: Vec<(TaskIndex, u64)>) -> impl FnOnce(&SignedTransaction) -> Command {
    tasks.sort_unstable();
    move |&SignedTransaction { from: sender, nonce, calldata_hash, hash: tx, .. }| match *tasks {
        [(task, assignment_epoch)] => {
            Command::Intent(Intent { task, assignment_epoch, sender, nonce, calldata_hash, tx })
        }
        _ => Command::Intents(Intents { tasks, sender, nonce, calldata_hash, tx }),
    }
}

/// Whether the contract has the task's result, according to this node's plugin. Also true if the plugin does not submit results: in that
/// case the AVS's developers submit them separately. Fails if this node's RPC endpoint has not reached `block`.
pub(crate) async fn is_result_on_chain(ctx: &AvsContext, task: &Task, block: BlockRef) -> Result<bool, StepError> {
    let logic = ctx.logic_of(&task.spec).ok_or(StepError::BundleNotLoaded)?;
    let Some(submission) = logic.submission() else { return Ok(true) };
    let head = head_from(ctx, block).await?;
    if head.number < block.number {
        return Err(StepError::FutureBlock(block));
    }
    let is_answered = catch_panic(submission.is_answered(&ctx.task(&task.spec), head)).await;
    Ok(is_answered.inspect_err(|error| ctx.suspect_is_answered(task, error))?)
}

/// Whether the contract had the task's result in `block`. Like [`is_result_on_chain`], true if the plugin does not submit results.
async fn is_answered_at(ctx: &AvsContext, task: &Task, block: BlockRef) -> Result<bool, StepError> {
    let logic = ctx.logic_of(&task.spec).ok_or(StepError::BundleNotLoaded)?;
    let Some(submission) = logic.submission() else { return Ok(true) };
    Ok(catch_panic(submission.is_answered(&ctx.task(&task.spec), block)).await?)
}
