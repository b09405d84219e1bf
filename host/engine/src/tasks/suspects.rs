//! Compares the failures of a bundle on trial with the previous version, and reports those that a rollback would fix.
//!
//! Only the leader runs `on-trigger` for a failing trigger, and only the aggregator runs `submit`. Their reports name the
//! call, and the other members repeat it with inputs from their own endpoint and ledger. So a member reports only what
//! it has seen itself.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_logic::observed::ObservationRequest;
use eigenshift_engine_logic::triggers::{self, MAX_EARLY_MS, counts_blocks, plan_event, schedule_of, slot_number};
use eigenshift_engine_logic::{Callbacks, TaskSource, catch_panic};
use eigenshift_env::Backoff;
use eigenshift_env::cache::Cache;
use eigenshift_ledger::failure::{FailedCall, FailureReport, REPORT_LIFETIME_MS};
use eigenshift_ledger::queue::QuestionId;
use eigenshift_ledger::{Command, State, Task, TriggerId};
use eigenshift_types::logic::{Blame, CallError, DEFAULT_CALL_TIME, SubmissionDecision, Trigger, TriggerPlan};
use eigenshift_types::{B256, NodeId, TaskIndex, frame, keccak256};

use crate::bundles::failures::{self, Comparison};
use crate::bundles::{Bundles, MAX_REASON_CHARS};
use crate::context::AvsContext;
use crate::context::trial::Suspect;
use crate::tasks::certificates::certificate::certificate_fault;
use crate::tasks::certificates::proofs::certificates;
use crate::tasks::signer::lock_status::lock_status;
use crate::tasks::sources::assess::find_event;
use crate::tasks::sources::slots::slot_at;
use crate::tasks::validate::check::check_operator_set;

/// Comparisons back off up to this interval: anybody can ask questions that fail, and a comparison may load a plugin.
const MAX_COMPARE_INTERVAL: Duration = Duration::from_secs(30);
/// A comparison is inconclusive while this node's endpoint is behind, or a version is still loading.
const MAX_TRIES: usize = 5;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CLEARED: usize = 1024;

/// Runs until the AVS stops.
pub(crate) async fn run(bundles: Arc<Bundles>) {
    let ctx = &bundles.ctx;
    // A replayed log passes through trials that ended long ago.
    while !ctx.catch_up().await {
        ctx.env.clock.sleep(RETRY_INTERVAL).await;
    }
    let mut changes = ctx.ledger.changes();
    let open_trial = || {
        ctx.ledger.read(|state| {
            ctx.trial.watch(state, || comparison_time(ctx, state), ctx.now()).then_some(state.activations)
        })
    };
    loop {
        changes.mark_unchanged();
        if let Some(activations) = open_trial() {
            let closed = async {
                while open_trial() == Some(activations) {
                    ctx.env.clock.sleep(ctx.timeouts.tick * 5).await;
                }
            };
            tokio::select! {
                biased;
                () = closed => {}
                () = Box::pin(judge_trial(&bundles, activations)) => {}
            }
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

/// The time for a long call that fails, and for the call of an earlier version that it is compared with.
fn comparison_time(ctx: &AvsContext, state: &State) -> Duration {
    let earlier = state.former_bundles.iter().map(|bundle| ctx.extra_time(*bundle)).max();
    ctx.extra_time(state.bundle) + earlier.unwrap_or_default()
}

/// The oldest report of another member after the log index `after` that names a call. A new report replaces its
/// author's last one, so a member that floods the log only moves itself to the back.
fn next_report(state: &State, own: NodeId, after: u64, unix_ms: u64) -> Option<(u64, FailedCall)> {
    let reports = state.trial.failures.iter();
    reports
        .filter(|(node, (at, report))| **node != own && *at > after && report.counts_at(unix_ms))
        .filter_map(|(_, (at, report))| Some((*at, report.call.clone()?)))
        .min_by_key(|(at, _)| *at)
}

/// Never returns. Each round judges one report of another member, and one suspect of this node.
async fn judge_trial(bundles: &Bundles, activations: u64) {
    let ctx = &bundles.ctx;
    let node = ctx.identity.node;
    let interval = ctx.timeouts.tick * 5;
    let mut backoff = Backoff::new(ctx.timeouts.tick, MAX_COMPARE_INTERVAL);
    let cleared = Cache::<B256, (), MAX_CLEARED>::default();
    let key = |suspect: &Suspect| keccak256(frame::canonical(suspect));
    let mut last_report = 0;
    while !ctx.active_logic().is_some_and(|logic| logic.allows_rollback()) {
        ctx.env.clock.sleep(interval).await;
    }
    ctx.trial.add(activations, Suspect::Call(FailedCall::EventFilters));
    loop {
        let unix_ms = ctx.env.clock.unix_ms();
        let (reported_at, report) = ctx.ledger.read(|state| {
            let own = state.trial.failures.get(&node).map(|(_, own)| own.unix_ms);
            (own, next_report(state, node, last_report, unix_ms))
        });
        let has_reported = reported_at.is_some_and(|at| at.abs_diff(unix_ms) < REPORT_LIFETIME_MS / 2);
        last_report = report.as_ref().map_or(last_report, |(at, _)| *at);
        let repeated = report.filter(|_| !has_reported).map(|(_, call)| Suspect::Call(call));
        // A further report is useful only if it gives the others a call to repeat.
        let own = std::iter::from_fn(|| ctx.trial.take(activations))
            .find(|suspect| (!has_reported || matches!(suspect, Suspect::Call(_))) && !cleared.contains(&key(suspect)));
        let suspects: Vec<Suspect> = repeated.into_iter().chain(own).collect();
        for suspect in &suspects {
            if judge(bundles, activations, suspect).await {
                cleared.put(key(suspect), ());
            }
        }
        ctx.env.clock.sleep(if suspects.is_empty() { interval } else { backoff.next_delay() }).await;
    }
}

/// Reports a suspect if it is a regression. Returns whether it needs no further comparison: the previous version fails
/// on it too, or has spent a long call on it.
async fn judge(bundles: &Bundles, activations: u64, suspect: &Suspect) -> bool {
    let ctx = &bundles.ctx;
    if let Suspect::Observe(query, _) = suspect
        && !is_derived(ctx, query).await
    {
        return false;
    }
    let is_slow = !matches!(suspect, Suspect::Call(_))
        && failures::previous_version(ctx).is_some_and(|previous| !ctx.extra_time(previous).is_zero());
    // A long call may cost money, so its verdict is kept while the report is retried.
    let mut kept: Option<Comparison> = None;
    for _ in 0..MAX_TRIES {
        let began = ctx.now();
        let (call, comparison) = match suspect {
            _ if kept.is_some() => (None, kept.take()),
            Suspect::Call(call) => (Some(call.clone()), Box::pin(repeat(ctx, call)).await),
            Suspect::Observe(query, why) => (None, Some(failures::compare_observe(bundles, query, why).await)),
            Suspect::Response(spec, why) => (None, Some(failures::compare_response(bundles, spec, why).await)),
        };
        match comparison {
            Some(Comparison::Regression(why)) => {
                let reason = why.chars().take(MAX_REASON_CHARS).collect();
                let report = FailureReport { activations, unix_ms: ctx.env.clock.unix_ms(), call, reason };
                match ctx.ledger.propose(&Command::BundleFailure(Box::new(report))).await {
                    Ok(_) => {
                        ctx.counters().add(Counter::NoAnswer, "reported");
                        return is_slow;
                    }
                    Err(error) => tracing::warn!("the plugin's failure was not reported to the cluster: {error}"),
                }
                kept = is_slow.then_some(Comparison::Regression(why));
            }
            Some(Comparison::AsBefore) => {
                ctx.counters().add(Counter::NoAnswer, "as-before");
                return true;
            }
            Some(Comparison::NoEvidence) if call.is_some() => return false,
            Some(Comparison::NoEvidence) if is_slow && ctx.now() > began + DEFAULT_CALL_TIME => return true,
            // A service that the previous version reads may have failed by chance.
            Some(Comparison::NoEvidence) | None => {}
        }
        ctx.env.clock.sleep(RETRY_INTERVAL).await;
    }
    false
}

/// Whether the active version creates the observed request. Only that of an event is checked before `observe` runs.
async fn is_derived(ctx: &AvsContext, query: &ObservationRequest) -> bool {
    let Some(logic) = ctx.active_logic() else { return false };
    let Some(source) = logic.source() else { return true };
    let block = query.reference_block;
    let trigger = match &query.trigger {
        TriggerId::Event { .. } => return true,
        TriggerId::Timer { .. } => past_slot(source, &query.trigger, ctx.env.clock.unix_ms(), block.number),
        TriggerId::Request { .. } => Some(Trigger::Request(query.request.clone())),
    };
    let Some(trigger) = trigger else { return false };
    let plan = catch_panic(source.on_trigger(block, &trigger)).await;
    matches!(plan, Ok(TriggerPlan::Create(new)) if new.request == query.request)
}

/// Makes a call with the active version and, if that fails, with the previous one. `None` if it is inconclusive.
async fn repeat(ctx: &Arc<AvsContext>, call: &FailedCall) -> Option<Comparison> {
    let active = ctx.active_logic()?;
    let Some(previous) = failures::previous_version(ctx) else { return Some(Comparison::NoEvidence) };
    let error = match succeeds(ctx, active.as_ref(), call).await {
        Err(error) if error.blame() == Blame::Plugin => error,
        Err(error) if error.is_transient() => return None,
        _ => return Some(Comparison::NoEvidence),
    };
    let callback = match call {
        FailedCall::EventFilters => "event-filters",
        FailedCall::Trigger { .. } => "on-trigger",
        FailedCall::Submit(_) => "submit",
        FailedCall::IsAnswered(_) => "is-answered",
    };
    let previous = ctx.versions().get(previous)?;
    match succeeds(ctx, previous.as_ref(), call).await {
        Ok(true) => Some(Comparison::Regression(format!("{callback}: {error}"))),
        Err(error) if error.is_transient() => None,
        _ => Some(Comparison::AsBefore),
    }
}

fn unavailable(error: impl std::fmt::Display) -> CallError {
    CallError::Unavailable(error.to_string())
}

/// Whether a version gets the work of a call done. False if the call is forged, or does not count.
async fn succeeds(ctx: &Arc<AvsContext>, logic: &dyn Callbacks, call: &FailedCall) -> Result<bool, CallError> {
    match call {
        FailedCall::EventFilters => triggers::feeds(logic).await.map(|_| true),
        FailedCall::Trigger { id, block } => wants_task(ctx, logic, id, *block).await,
        FailedCall::Submit(index) | FailedCall::IsAnswered(index) => {
            let (Some(submission), Some(task)) = (logic.submission(), certified_task(ctx, *index).await?) else {
                return Ok(false);
            };
            let head = ctx.chain.head().await.map_err(unavailable)?.block;
            let plugin_task = ctx.task(&task.spec);
            if matches!(call, FailedCall::IsAnswered(_)) {
                return catch_panic(submission.is_answered(&plugin_task, head)).await.map(|_| true);
            }
            let certificates = certificates(ctx, &task).await.map_err(unavailable)?;
            for is_final in [false, true] {
                match catch_panic(submission.submit(&plugin_task, &certificates, is_final, head)).await? {
                    SubmissionDecision::NotYet => {}
                    decision => return Ok(matches!(decision, SubmissionDecision::Submit(_))),
                }
            }
            Ok(false)
        }
    }
}

/// A task of the trial with valid certificates. With a forged payload, an aggregator could make any `submit` trap.
async fn certified_task(ctx: &AvsContext, index: TaskIndex) -> Result<Option<Task>, CallError> {
    let task = ctx.ledger.read(|state| state.tasks.get(&index).cloned()).filter(|task| {
        !task.certificates.is_empty() && ctx.trial_of(task.spec.bundle_digest, &task.trigger, Some(task)).is_some()
    });
    let Some(task) = task else { return Ok(None) };
    // A leader can certify a forged task alone, with a fabricated operator set or a copied certificate.
    let has_signed = lock_status(ctx, &task).await.is_ok_and(|stance| stance.is_locked);
    if !has_signed || check_operator_set(ctx, &task.spec).await.is_err() {
        return Err(unavailable("this operator has not confirmed the task"));
    }
    let logic = ctx.logic_of(&task.spec).ok_or(CallError::Busy)?;
    for certificate in task.certificates.values() {
        if certificate_fault(ctx, logic.as_ref(), &task.trigger, &task.spec, certificate).await?.is_some() {
            return Ok(None);
        }
    }
    Ok(Some(task))
}

async fn wants_task(ctx: &AvsContext, logic: &dyn Callbacks, id: &TriggerId, block: u64) -> Result<bool, CallError> {
    let Some(source) = logic.source().filter(|_| !ctx.application_tasks.contains(id)) else { return Ok(false) };
    let plan = if let Some(question) = QuestionId::of_trigger(id, block) {
        // Nobody is harmed by a failure on an event that needs no further attempt.
        let is_done = |state: &State| state.is_used_at(id, block) && !state.queue.waiting.contains_key(&question);
        if ctx.ledger.read(|state| block < state.start_block() || is_done(state)) {
            return Ok(false);
        }
        let event = find_event(ctx, &question).await.map_err(unavailable)?;
        let event = event.ok_or_else(|| unavailable("the event is not known"))?;
        if !event.is_selected(&triggers::feeds(logic).await?) {
            return Ok(false);
        }
        plan_event(source, &event).await?
    } else {
        let head = ctx.chain.head().await.map_err(unavailable)?.block;
        let Some(trigger) = past_slot(source, id, ctx.env.clock.unix_ms(), head.number) else { return Ok(false) };
        catch_panic(source.on_trigger(head, &trigger)).await?
    };
    Ok(!matches!(plan, TriggerPlan::Ignore(_)))
}

/// The trigger of a slot that the manifest defines, and that has begun.
fn past_slot(source: &dyn TaskSource, id: &TriggerId, unix_ms: u64, head: u64) -> Option<Trigger> {
    let TriggerId::Timer { name, start } = id else { return None };
    let latest_ms = unix_ms.saturating_add(MAX_EARLY_MS);
    let (slot, latest) = match schedule_of(source, id) {
        Some((schedule, start)) => {
            (slot_number(&schedule, start)?, if counts_blocks(&schedule) { head } else { latest_ms })
        }
        None => (slot_at(source.timers().iter().find(|timer| timer.name == *name)?.every, *start).0, latest_ms),
    };
    (*start <= latest).then(|| Trigger::Timer { name: name.clone(), slot })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_current_report_of_another_member_is_repeated_once_in_log_order() {
        let now = 2 * REPORT_LIFETIME_MS;
        let mut state = State::default();
        for (node, at, unix_ms) in [(1, 5, now), (2, 9, now), (3, 7, now), (4, 6, 0)] {
            let call = Some(FailedCall::Submit(0));
            let report = FailureReport { activations: 0, unix_ms, call, reason: String::new() };
            state.trial.failures.insert(NodeId(node), (at, report));
        }
        let next = |after| next_report(&state, NodeId(1), after, now).map(|(at, _)| at);
        assert_eq!([0, 7, 9].map(next), [Some(7), Some(9), None]);
    }
}
