//! Reports to the cluster that the active plugin bundle failed to produce a response to a task on this node.

use std::sync::Arc;

use eigenshift_ledger::Command;
use eigenshift_types::TaskSpec;
use eigenshift_types::logic::Blame;

use super::sources::are_readable;
use super::trial::rollback_target;
use super::{Bundles, MAX_REASON_CHARS};
use crate::logic::signer::SignError;
use crate::telemetry::counters::Counter;

/// Reports a plugin failure to the cluster, unless the previous version also fails on the task. Once operators with a third of the stake
/// have reported failures of the active bundle, the leader rolls the bundle back. The tasks of applications do not count: a client
/// could otherwise roll back a plugin with a payload that makes it fail.
pub(crate) fn report(bundles: &Arc<Bundles>, spec: &TaskSpec, error: &SignError) {
    let ctx = &bundles.ctx;
    let plugin_failed = match error {
        SignError::Call(error) => error.blame() == Blame::Plugin,
        SignError::Derivation | SignError::Rejected { .. } | SignError::Count { .. } => true,
        SignError::Guard(_) => false,
    };
    let node = ctx.identity.node;
    let digest = spec.bundle_digest;
    let is_unreported = ctx.ledger.read(|state| state.bundle == digest && !state.no_answers.contains_key(&node));
    if !plugin_failed || !is_unreported {
        return;
    }
    let is_requested = ctx
        .ledger
        .read(|state| state.tasks.get(&spec.index).is_some_and(|task| ctx.application_tasks.contains(&task.trigger)));
    if is_requested {
        return ctx.counters.add(Counter::NoAnswer, "application");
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
            return ctx.counters.add(Counter::NoAnswer, "source-chain");
        }
        if !previous_version_responds(&bundles, &spec).await {
            return ctx.counters.add(Counter::NoAnswer, "as-before");
        }
        ctx.counters.add(Counter::NoAnswer, "reported");
        if let Err(error) = ctx.ledger.propose(&Command::NoAnswer { task: index, reason }).await {
            tracing::warn!(task = index, "the plugin's failure was not reported to the cluster: {error}");
        }
    });
}

/// Whether the previous version produces a response to a task. Returns true if there is no previous version or it cannot be loaded, so that
/// the failure is reported. Returns false if the comparison is rate-limited.
async fn previous_version_responds(bundles: &Bundles, spec: &TaskSpec) -> bool {
    let ctx = &bundles.ctx;
    let rolled_back = ctx.versions.rolled_back.lock().clone();
    let (Some(store), Some(previous)) = (&bundles.store, ctx.ledger.read(|state| rollback_target(state, &rolled_back)))
    else {
        return true;
    };
    // Rate-limit comparisons: anyone can create tasks that make the plugin fail, and each comparison loads a plugin.
    if !ctx.versions.may_compare(ctx.now()) {
        return false;
    }
    // Load the previous version as a shadow: its responses are never signed, and its writes go to a disposable copy of its state.
    match store.load_shadow(previous, false).await {
        Ok(logic) => logic.answers_to_observed(&ctx.task(spec), &ctx.observations(spec)).await.is_ok(),
        Err(why) => {
            tracing::debug!(bundle = %previous, "cannot load the previous version for comparison: {why}");
            true
        }
    }
}
