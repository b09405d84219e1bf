//! Logs and counts how each task ended and how long its steps took, so that an operator can reconstruct what happened.

use eigenshift_engine_diagnosis::causes::Cause;
use eigenshift_engine_diagnosis::counters::outcome_name;
use eigenshift_engine_diagnosis::findings::EndedAttempt;
use eigenshift_engine_diagnosis::times::Times;
use eigenshift_engine_diagnosis::{Ending, Event};
use eigenshift_ledger::queue::{Closed, Closing, Waiting};
use eigenshift_ledger::{Member, Phase, State, Task};
use eigenshift_types::{Address, Outcome, TaskIndex};

use crate::context::AvsContext;
use crate::status::Signers;
use crate::tasks::submit::is_disposable;

/// So many off-chain results at once share one log line.
const MIN_SUMMARIZED_TASKS: usize = 8;

/// An ended task, as this node's operator sees it.
struct EndedTask {
    index: TaskIndex,
    outcome: Outcome,
    /// Number of operators that signed.
    signers: usize,
    /// Number of operators that were eligible to sign.
    operators: usize,
    /// Whether this operator is among the signers. None if it was not eligible.
    signed: Option<bool>,
    /// Whether enough operators signed the same result.
    is_certified: bool,
}

impl EndedTask {
    fn of(state: &State, task: &Task, own: Option<Address>) -> Option<Self> {
        let Phase::Closed(outcome) = &task.phase else { return None };
        let signers = Signers::of(state, task)?;
        // By account, because the set may list a retired key.
        let position = signers.set.operators.iter().position(|record| Some(record.address) == own);
        Some(Self {
            index: task.spec.index,
            outcome: outcome.clone(),
            signers: signers.accounts().count(),
            operators: signers.set.operators.len(),
            signed: position.map(|position| signers.has_signed(position)),
            is_certified: task.certificates.len() >= task.spec.keys_expected as usize,
        })
    }

    fn report(&self, ctx: &AvsContext, is_summarized: bool) {
        let Self { index, outcome, signers, operators, signed, is_certified } = self;
        let task = *index;
        let has_result = matches!(outcome, Outcome::Finalized { .. } | Outcome::Done)
            || (*is_certified && outcome.is_answered_elsewhere());
        ctx.report(Event::Outcome { task, outcome, is_own: signed.filter(|_| has_result) });
        let own_note = match signed {
            Some(true) => "",
            Some(false) => ", but not this operator",
            None => ", this operator has no stake",
        };
        match outcome {
            Outcome::Finalized { tx, .. } => {
                tracing::info!(
                    task,
                    "result confirmed on chain in transaction {tx}: {signers} of {operators} operators signed{own_note}"
                );
            }
            Outcome::Done if is_summarized => {
                tracing::debug!(task, "result certified: {signers} of {operators} operators signed{own_note}")
            }
            Outcome::Done => {
                tracing::info!(task, "result certified: {signers} of {operators} operators signed{own_note}")
            }
            Outcome::Expired => {
                let stage = if *is_certified { "before its result was on chain" } else { "without a result" };
                tracing::warn!(task, "expired {stage}; this operator {}", ctx.diagnosis.answers.get(task));
            }
            Outcome::Failed { .. } if outcome.is_answered_elsewhere() => {
                tracing::info!(task, "answered on chain by somebody else");
            }
            Outcome::Failed { reason } => tracing::warn!(task, "failed: {reason}"),
        }
    }
}

/// The task's question, slot or request, if it waits. A question may wait without its task.
fn waiting<'a>(state: &'a State, task: &Task) -> Option<&'a Waiting> {
    state.queue.waiting_for(task).or_else(|| state.queue.waiting.get(&task.question_id()?))
}

/// Whether an attempt has ended only because the plugin has asked for a later one. That is no failure.
fn is_delayed(ctx: &AvsContext, state: &State, task: &Task) -> bool {
    task.phase == Phase::Closed(Outcome::Expired)
        && task.certificates.is_empty()
        && state.deadline_ms().is_some()
        && waiting(state, task).is_some()
        && ctx.diagnosis.findings.call_cause(&task.trigger) == Some(Cause::Delayed)
}

/// Reports an attempt that has ended.
fn report_attempt(ctx: &AvsContext, state: &State, task: &Task, times: &Times) -> Option<Ending> {
    let Phase::Closed(outcome) = &task.phase else { return None };
    let waiting = waiting(state, task);
    let attempt = EndedAttempt {
        number: waiting.map_or(0, |waiting| waiting.attempts),
        bundle: task.spec.bundle_digest,
        aggregator: task.aggregator,
        ended_at_ms: ctx.env.clock.unix_ms(),
        outcome: outcome_name(outcome),
        is_certified: task.certificates.len() >= task.spec.keys_expected as usize,
        cause: None,
    };
    let ending = if matches!(outcome, Outcome::Finalized { .. } | Outcome::Done) || outcome.is_answered_elsewhere() {
        Ending::Answered { latency_ms: times.of(task.spec.index, ctx.now()).and_then(|times| times.ended_ms) }
    } else if is_delayed(ctx, state, task) {
        Ending::Delayed
    } else {
        // A closing says whether it is a loss.
        let has_closing = is_disposable(state, task) || task.question_id().is_some();
        Ending::Failed { is_loss: waiting.is_none() && !has_closing }
    };
    ctx.report(Event::AttemptEnded { task, attempt, ending, is_last: waiting.is_none() });
    Some(ending)
}

/// The values of the ledger's counters up to which outcomes have been reported.
pub(crate) struct Outcomes {
    ends: u64,
    closings: u64,
    retry_closings: u64,
    activations: u64,
}

impl Outcomes {
    /// Starts from `state`: only tasks that end later are reported.
    pub const fn after(state: &State) -> Self {
        Self {
            ends: state.ends,
            closings: state.queue.closings,
            retry_closings: state.queue.durable.retry_closings,
            activations: state.activations,
        }
    }

    /// Reports the tasks and questions that have ended since the last call.
    pub fn report_new(&mut self, ctx: &AvsContext, times: &Times, count_open: impl Fn(&State) -> usize) {
        let (ended, closed, retries): (Vec<EndedTask>, Vec<Closed>, Vec<_>) = ctx.ledger.read(|state| {
            let before = std::mem::replace(self, Self::after(state));
            times.update(state, state.ended_since(before.ends), ctx.now());
            let own = state.members.get(&ctx.identity.node).map(Member::operator);
            let count = usize::try_from(self.closings.saturating_sub(before.closings)).unwrap_or(usize::MAX);
            let closed = state.queue.closed.iter().rev().take(count).copied();
            let count =
                usize::try_from(self.retry_closings.saturating_sub(before.retry_closings)).unwrap_or(usize::MAX);
            let retries = state.queue.durable.closed_retries.iter().rev().take(count).cloned();
            // When the voters give up a request, the ledger lists its last attempt as ended again.
            let is_reported = |task: &Task| {
                task.trigger.application_key().is_some()
                    && retries.clone().any(|(_, index, why)| {
                        index == task.spec.index && !matches!(why, Closing::Overflow | Closing::Abandoned)
                    })
            };
            let ended = state.ended_since(before.ends).filter(|task| !is_reported(task));
            let ended = ended.filter(|task| report_attempt(ctx, state, task, times) != Some(Ending::Delayed));
            let ended: Vec<_> = ended.filter_map(|task| EndedTask::of(state, task, own)).collect();
            let activated = (self.activations != before.activations).then_some(state.bundle);
            ctx.report(Event::Counted { open: count_open(state), activated });
            (ended, closed.collect(), retries.collect())
        });
        let done: Vec<TaskIndex> =
            ended.iter().rev().filter(|ended| ended.outcome == Outcome::Done).map(|ended| ended.index).collect();
        let is_summarized = done.len() >= MIN_SUMMARIZED_TASKS;
        if is_summarized {
            tracing::info!(tasks = ?done, "{} results certified", done.len());
        }
        ended.iter().rev().for_each(|ended| ended.report(ctx, is_summarized));
        for (trigger, task, why) in retries.into_iter().rev() {
            ctx.report(Event::Closed { trigger: &trigger, why });
            let kind = if trigger.application_key().is_some() { "request" } else { "slot" };
            tracing::warn!(task, "{kind} given up: {}", why.for_trigger());
        }
        for Closed { id, task, why } in closed.into_iter().rev() {
            ctx.report(Event::Closed { trigger: &id.trigger(ctx.service.chain_id), why });
            if why.leaves_unanswered() {
                tracing::warn!(question = %id, tx = %id.tx, task, "question given up: {why}");
            } else {
                tracing::info!(question = %id, tx = %id.tx, task, "question closed: {why}");
            }
        }
    }
}
