//! Reports that the active bundle gives this operator no answer to a task.

use std::sync::Arc;

use eigenshift_ledger::Command;
use eigenshift_types::TaskSpec;
use eigenshift_types::logic::Blame;

use super::trial::last_good;
use super::{Bundles, MAX_REASON};
use crate::logic::signer::SignError;

/// Reports a failure of the plugin to the cluster, unless the version before it fails at the task, too. When a third of the stake has
/// reported the active bundle, the leader rolls it back.
pub(crate) fn report(bundles: &Arc<Bundles>, spec: &TaskSpec, error: &SignError) {
    let ctx = &bundles.ctx;
    let plugin_failed = match error {
        SignError::Call(error) => error.blame() == Blame::Plugin,
        SignError::Derivation | SignError::Rejected { .. } | SignError::Count { .. } => true,
        SignError::Guard(_) => false,
    };
    let node = ctx.identity.node;
    let digest = spec.bundle_digest;
    let is_news = ctx.ledger.read(|state| state.bundle == digest && !state.no_answers.contains_key(&node));
    if !plugin_failed || !is_news {
        return;
    }
    let reason: String = error.to_string().chars().take(MAX_REASON).collect();
    let bundles = Arc::clone(bundles);
    let index = spec.index;
    let spec = spec.clone();
    // Report in the background: the task's worker ends when the task ends, and the report must still be logged.
    ctx.spawn(async move {
        let ctx = &bundles.ctx;
        if !former_answers(&bundles, &spec).await {
            return ctx.counters.count("no-answer", "as-before");
        }
        ctx.counters.count("no-answer", "reported");
        if let Err(error) = ctx.ledger.propose(&Command::NoAnswer { task: index, reason }).await {
            tracing::warn!(task = index, "the plugin's failure was not reported to the cluster: {error}");
        }
    });
}

/// Whether the version before the active one has an answer to a task. Without such a version, nothing speaks for the active one.
async fn former_answers(bundles: &Bundles, spec: &TaskSpec) -> bool {
    let ctx = &bundles.ctx;
    let left = ctx.versions.left.lock().clone();
    let (Some(store), Some(former)) = (&bundles.store, ctx.ledger.read(|state| last_good(state, &left))) else {
        return true;
    };
    // Tasks that make the plugin fail may come from anybody, and each comparison loads a plugin.
    if !ctx.versions.may_compare(ctx.now()) {
        return false;
    }
    match store.load_shadow(former, false).await {
        Ok(logic) => logic.answers_to_observed(&ctx.task(spec), &ctx.seen(spec)).await.is_ok(),
        Err(why) => {
            tracing::debug!(bundle = %former, "not asked: {why}");
            true
        }
    }
}
