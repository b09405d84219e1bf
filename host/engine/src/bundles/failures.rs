//! Reports to the cluster that the active plugin bundle failed to produce a response to a task on this node, and
//! compares such failures with the previous version. `tasks::suspects` reports those of a trial.

use std::sync::Arc;

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_logic::catch_panic;
use eigenshift_engine_logic::observed::ObservationRequest;
use eigenshift_engine_logic::signer::SignError;
use eigenshift_engine_logic::versions::ShadowLogic;
use eigenshift_ledger::Command;
use eigenshift_types::logic::{Blame, CallError, Question, Task};
use eigenshift_types::{B256, TaskSpec};

use super::sources::are_readable;
use super::trial::rollback_target;
use super::{Bundles, MAX_REASON_CHARS};
use crate::context::AvsContext;
use crate::context::trial::Suspect;

/// Reports a plugin failure. During a trial, it becomes a suspect, which may cause a rollback. Otherwise the report only informs people.
/// The tasks of applications do not count, because a client chooses their payloads.
pub(crate) fn report(bundles: &Arc<Bundles>, spec: &TaskSpec, error: &SignError) {
    let ctx = &bundles.ctx;
    let plugin_failed = match error {
        SignError::Call(error) => error.blame() == Blame::Plugin,
        SignError::Derivation | SignError::Rejected { .. } | SignError::Count { .. } => true,
        SignError::Guard(_) => false,
    };
    let node = ctx.identity.node;
    let digest = spec.bundle_digest;
    let task = ctx.ledger.read(|state| state.tasks.get(&spec.index).cloned());
    let Some(task) = task.filter(|_| plugin_failed) else { return };
    let trial = ctx.trial_of(digest, &task.trigger, Some(&task));
    if let Some(activations) = trial.filter(|_| previous_version(ctx).is_some()) {
        return ctx.trial.add(activations, Suspect::Response(Box::new(spec.clone()), error.to_string()));
    }
    if ctx.ledger.read(|state| state.bundle != digest || state.no_answers.contains_key(&node)) {
        return;
    }
    if ctx.application_tasks.contains(&task.trigger) {
        return ctx.counters().add(Counter::NoAnswer, "application");
    }
    let reason: String = error.to_string().chars().take(MAX_REASON_CHARS).collect();
    let bundles = Arc::clone(bundles);
    let index = spec.index;
    let spec = spec.clone();
    // Report in the background: the task's worker ends when the task ends, and the report must still be committed.
    ctx.spawn(async move {
        let ctx = &bundles.ctx;
        let time = ctx.task(&spec).reference_time;
        // A plugin may trap on a read that failed.
        if !are_readable(ctx, digest, time).await {
            return ctx.counters().add(Counter::NoAnswer, "source-chain");
        }
        ctx.counters().add(Counter::NoAnswer, "reported");
        if let Err(error) = ctx.ledger.propose(&Command::NoAnswer { task: index, reason }).await {
            tracing::warn!(task = index, "the plugin's failure was not reported to the cluster: {error}");
        }
    });
}

/// The version that a rollback would activate.
pub(crate) fn previous_version(ctx: &AvsContext) -> Option<B256> {
    let rolled_back = ctx.trial.rolled_back.lock().clone();
    ctx.ledger.read(|state| rollback_target(state, &rolled_back))
}

/// Loads the previous version as a shadow: its responses are never signed, and it writes to a copy of its state.
async fn load_previous(bundles: &Bundles) -> Option<Arc<dyn ShadowLogic>> {
    let previous = previous_version(&bundles.ctx)?;
    let loaded = bundles.store.as_ref()?.load_shadow(previous, false).await;
    loaded.inspect_err(|why| tracing::debug!(bundle = %previous, "cannot load the previous version: {why}")).ok()
}

pub(crate) enum Comparison {
    /// Only the active version fails, with this error.
    Regression(String),
    AsBefore,
    NoEvidence,
}

impl Comparison {
    fn of(previous_error: Option<CallError>, why: &str) -> Self {
        match previous_error {
            None => Self::Regression(why.to_owned()),
            Some(error) if error.blame() == Blame::Node => Self::NoEvidence,
            Some(_) => Self::AsBefore,
        }
    }
}

/// Whether a source chain is unreadable. A plugin may trap on a read that failed.
async fn is_excused(ctx: &AvsContext, bundle: B256, time: u64) -> bool {
    let is_excused = !are_readable(ctx, bundle, time).await;
    if is_excused {
        ctx.counters().add(Counter::NoAnswer, "source-chain");
    }
    is_excused
}

/// The failure `why` also counts if this node cannot load the previous version.
pub(crate) async fn compare_response(bundles: &Bundles, spec: &TaskSpec, why: &str) -> Comparison {
    let ctx = &bundles.ctx;
    if is_excused(ctx, spec.bundle_digest, spec.reference_time).await {
        return Comparison::NoEvidence;
    }
    let Some(previous) = load_previous(bundles).await else { return Comparison::of(None, why) };
    Comparison::of(catch_panic(previous.answers_to_observed(&ctx.task(spec), &ctx.observations(spec))).await.err(), why)
}

/// Like [`compare_response`]. A previous version that does not observe must respond to the question instead.
pub(crate) async fn compare_observe(bundles: &Bundles, query: &ObservationRequest, why: &str) -> Comparison {
    let ctx = &bundles.ctx;
    let ObservationRequest { request, reference_block, reference_time, bundle, .. } = query.clone();
    if is_excused(ctx, bundle, reference_time).await {
        return Comparison::NoEvidence;
    }
    let Some(previous) = load_previous(bundles).await else { return Comparison::of(None, why) };
    let service = ctx.service.clone();
    let error = if let Some(observer) = previous.shadow_observer() {
        catch_panic(observer.observe(&Question { request, service, reference_block, reference_time })).await.err()
    } else {
        let index = ctx.ledger.read(|state| state.next_index);
        catch_panic(previous.answers(&Task { index, request, service, reference_block, reference_time })).await.err()
    };
    Comparison::of(error, why)
}
