//! Decides whether a task may end without a result, or be replaced. Runs on each voter. Neither the leader nor
//! the aggregator can end a task in these ways without the voters' approval.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_logic::{Callbacks, catch_panic};
use eigenshift_engine_outbox::Outbox;
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Phase, Settings, Task, TriggerId};
use eigenshift_types::logic::{Blame, CallError, SubmissionDecision};
use eigenshift_types::{NodeId, NodeSignature};
use tokio::sync::Semaphore;

use crate::context::AvsContext;
use crate::context::blocks::is_far_ahead;
use crate::peers::{approvals, messages};
use crate::rpc::requests::RequestError;
use crate::tasks::certificates::certificate::certificate_fault;
use crate::tasks::certificates::proofs::certificates;
use crate::tasks::create::replacement;
use crate::tasks::create::standing::is_stalled;
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::{is_answered, is_past_deadline};
use crate::tasks::submit::batch::finality;
use crate::tasks::submit::submission::{expires_soon, is_complete};
use crate::tasks::submit::{is_disposable, is_outdated};
use crate::tasks::validate::origin::OriginChecker;

/// A voter may have first seen a task up to this much later than the leader did.
const MAX_LAG: Duration = Duration::from_secs(1);
/// Once a task is this far past its expiry, voters approve failing it for any reason. This ends tasks whose transactions succeed only in
/// simulation.
const GIVE_UP_TIMEOUT: Duration = Duration::from_secs(3600);
/// Maximum number of proposed task failures that are checked concurrently. Each check calls the plugin and the endpoint.
const MAX_CHECKS: usize = 4;

pub(crate) struct EndingApprover {
    ctx: Arc<AvsContext>,
    outbox: Arc<Outbox>,
    origins: Arc<OriginChecker>,
    checks: Semaphore,
}

/// Whether a task has timed out. `age` is the time since this node first saw the task, and `head` is this node's latest block number.
fn has_timed_out(task: &Task, expiry: Expiry, age: Duration, head: u64) -> bool {
    let has_expired = match expiry {
        Expiry::Ms(ms) => {
            let lifetime = Duration::from_millis(ms);
            age.saturating_add(MAX_LAG.min(lifetime / 10)) >= lifetime
        }
        Expiry::Blocks(blocks) => head >= task.spec.reference_block.number.saturating_add(blocks),
    };
    let lifetime = if let Expiry::Ms(ms) = expiry { Duration::from_millis(ms) } else { Duration::ZERO };
    has_expired && (task.phase == Phase::Open || age >= lifetime.saturating_add(GIVE_UP_TIMEOUT))
}

impl EndingApprover {
    pub fn new(ctx: Arc<AvsContext>, outbox: Arc<Outbox>, origins: Arc<OriginChecker>) -> Self {
        Self { ctx, outbox, origins, checks: Semaphore::new(MAX_CHECKS) }
    }

    /// Approves ending a task if it has timed out, or if this node could not finish it either.
    pub async fn approve(&self, from: NodeId, id: TaskId) -> Result<NodeSignature, RequestError> {
        let ctx = &self.ctx;
        let (task, mut settings) = self.unsettled_task(from, id)?;
        settings.expiry = ctx.expiry_of(&task, settings.expiry);
        let head = ctx.chain.heads().borrow().block.number;
        if !has_timed_out(&task, settings.expiry, ctx.age(id), head) && !is_past_deadline(ctx, &task) {
            let _check = self.checks.acquire().await;
            let cannot_finish = self.cannot_finish(&task, &settings).await;
            if !matches!(cannot_finish, Ok(true)) && !is_stalled(ctx, &task).await {
                cannot_finish?;
                return Err(RequestError::not_now("the task can still get a result"));
            }
        }
        Ok(approvals::grant::<messages::ApproveEnd>(ctx, &id))
    }

    /// Approves ending a task as answered if this node's own plugin and endpoint find the answer. No timeout replaces that.
    pub async fn approve_answered(&self, from: NodeId, id: TaskId) -> Result<NodeSignature, RequestError> {
        let ctx = &self.ctx;
        let (task, _) = self.unsettled_task(from, id)?;
        let _check = self.checks.acquire().await;
        let logic = ctx.logic_of(&task.spec).ok_or(StepError::BundleNotLoaded)?;
        let head = ctx.chain.head().await?.block;
        let has_answer = is_answered(logic.as_ref(), &ctx.task(&task.spec), head).await?;
        // A task without valid certificates may have the index of another answer.
        if !has_answer || !self.is_certified(&task, logic.as_ref()).await? {
            return Err(RequestError::not_now("this node finds no answer to the task in the contract"));
        }
        Ok(approvals::grant::<messages::ApproveAnswered>(ctx, &id))
    }

    /// Approves that another task takes a task's index if a reorg has dropped the task's block, or if the task is forged.
    pub async fn approve_replacement(&self, id: TaskId) -> Result<NodeSignature, RequestError> {
        let ctx = &self.ctx;
        let (index, _) = id;
        let task = ctx.ledger.read(|state| state.tasks.get(&index).filter(|task| task.id() == id).cloned());
        let task = task.ok_or_else(|| RequestError::not_now("this node has no such task"))?;
        let _check = self.checks.acquire().await;
        replacement::approve(ctx, &self.origins, &task).await
    }

    fn unsettled_task(&self, from: NodeId, id: TaskId) -> Result<(Task, Settings), RequestError> {
        let ctx = &self.ctx;
        let known = ctx.ledger.read(|state| {
            let task = state.unsettled_task(id).filter(|task| from == task.aggregator || from == state.leader)?;
            Some((task.clone(), state.settings.clone()?))
        });
        known.ok_or_else(|| {
            RequestError::not_now(
                "this node has no such unsettled task, or the caller is neither its aggregator nor the leader",
            )
        })
    }

    /// Whether the task has certificates, and all of them are valid.
    async fn is_certified(&self, task: &Task, logic: &dyn Callbacks) -> Result<bool, RequestError> {
        for certificate in task.certificates.values() {
            let fault = certificate_fault(&self.ctx, logic, &task.trigger, &task.spec, certificate).await;
            if fault?.is_some() {
                return Ok(false);
            }
        }
        Ok(!task.certificates.is_empty())
    }

    /// Whether the latest transaction of an unanswered task is mined. A wrong call may succeed without any effect.
    async fn has_wasted_transactions(&self, task: &Task) -> bool {
        let Some(latest) = task.intents.last().filter(|latest| latest.assignment_epoch == task.assignment_epoch) else {
            return false;
        };
        matches!(self.outbox.receipt(latest.tx, latest.sender, latest.nonce).await, Ok(Some(_)))
    }

    async fn cannot_finish(&self, task: &Task, settings: &Settings) -> Result<bool, RequestError> {
        let ctx = &self.ctx;
        let newest = ctx.chain.head().await?;
        let head = newest.block;
        let reference = task.spec.reference_block;
        if is_far_ahead(&*ctx.chain, newest, reference.number).await? {
            // A failed task uses up its slot, so the voters first get time to reject it, which frees the slot.
            let has_slot = matches!(task.trigger, TriggerId::Timer { .. });
            return Ok(!has_slot || ctx.age(task.id()) >= ctx.timeouts.rejection_period());
        }
        if let TriggerId::Event { .. } = task.trigger {
            let header = ctx.chain.header_by_number(reference.number).await?;
            if header.is_some_and(|header| header.block != reference) && !ctx.chain.is_canonical(reference).await? {
                return Ok(true);
            }
        }
        let logic = ctx.logic_of(&task.spec).ok_or(StepError::BundleNotLoaded)?;
        let Some(submission) = logic.submission() else { return Ok(false) };
        // With an invalid certificate, an aggregator could make any task look impossible to finish.
        if !self.is_certified(task, logic.as_ref()).await? {
            return Ok(false);
        }
        if self.outbox.is_budget_spent(task) && ctx.ledger.read(|state| is_disposable(state, task)) {
            return Ok(true);
        }
        let plugin_task = ctx.task(&task.spec);
        // The active bundle may succeed where a former one fails.
        let is_outdated = is_outdated(ctx, task);
        let after_failure = |error: CallError| {
            if is_outdated && error.blame() == Blame::Plugin { Ok(true) } else { Err(RequestError::not_now(error)) }
        };
        if catch_panic(submission.is_answered(&plugin_task, head)).await.or_else(after_failure)? {
            return Ok(true);
        }
        let is_final = (task.phase != Phase::Open && is_complete(task))
            || expires_soon(task, settings.expiry, ctx.age(task.id()), head.number, ctx.timeouts.final_call);
        let certificates = certificates(ctx, task).await?;
        let decision = match catch_panic(submission.submit(&plugin_task, &certificates, is_final, head)).await {
            Ok(decision) => decision,
            Err(error) => return after_failure(error),
        };
        Ok(match decision {
            SubmissionDecision::Fail(_) => true,
            SubmissionDecision::NotYet => is_outdated && task.phase != Phase::Open && is_final,
            SubmissionDecision::Submit(transaction) => match logic.check_transaction(&transaction) {
                Err(error) => !error.is_operator_policy(),
                // The aggregator's finality certificate may succeed where this call reverts.
                Ok(()) if finality::refusing_binding(ctx, task).await.is_some() => {
                    is_outdated && self.has_wasted_transactions(task).await
                }
                Ok(()) if is_outdated => {
                    self.outbox.reverts(transaction).await || self.has_wasted_transactions(task).await
                }
                // A revert justifies failure only if the task is no longer open, because an open task will expire anyway. The grace
                // period must also have passed, because a contract may reject an answer in the first blocks after the question.
                Ok(()) => {
                    task.phase != Phase::Open
                        && head.number > reference.number.saturating_add(settings.reassign_grace)
                        && self.outbox.reverts(transaction).await
                }
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn a_submitting_task_times_out_an_hour_after_an_open_task() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let open = sim.state().tasks[&0].clone();
        let submitting = Task { phase: Phase::Submitting, ..open.clone() };
        let by_time = |task, seconds| has_timed_out(task, Expiry::Ms(60_000), Duration::from_secs(seconds), 0);
        assert_eq!([58, 59].map(|seconds| by_time(&open, seconds)), [false, true]);
        assert_eq!([3659, 3660].map(|seconds| by_time(&submitting, seconds)), [false, true]);
        // The reference block is 10.
        let by_blocks = |task, head| has_timed_out(task, Expiry::Blocks(5), Duration::ZERO, head);
        assert_eq!([by_blocks(&open, 14), by_blocks(&open, 15), by_blocks(&submitting, 15)], [false, true, false]);
    }
}
