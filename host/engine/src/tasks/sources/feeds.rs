//! Which events the logic subscribes to.

use std::collections::BTreeSet;
use std::sync::Arc;

use eigenshift_chain::source::SourceChain;
use eigenshift_engine_logic::{Callbacks, triggers};
use eigenshift_engine_reads::feed::Feed;
use eigenshift_types::CollectTree;
use eigenshift_types::logic::CallError;
use futures::future::join_all;

use crate::context::AvsContext;
use crate::tasks::errors::StepError;

/// The feed of one chain, if it has filters. `chain_id` is none for the AVS's own chain.
pub(crate) async fn feed_of(logic: &dyn Callbacks, chain_id: Option<u64>) -> Result<Option<Feed>, CallError> {
    let feeds = if chain_id.is_some() { triggers::source_feeds(logic) } else { triggers::feeds(logic).await? };
    Ok(feeds.into_iter().find(|feed| feed.chain_id() == chain_id && !feed.is_empty()))
}

/// The feeds of the active logic.
pub(crate) async fn feeds(ctx: &AvsContext) -> Result<Vec<Feed>, StepError> {
    let logic = ctx.active_logic().ok_or(StepError::ActiveBundleNotLoaded)?;
    Ok(triggers::feeds(logic.as_ref()).await?)
}

/// A source chain of the active logic.
pub(crate) fn source_chain(ctx: &AvsContext, chain_id: u64) -> Option<Arc<SourceChain>> {
    ctx.active_logic()?.source_chains().iter().find(|chain| chain.id() == chain_id).cloned()
}

/// The ids of the active logic's source chains. None while that logic is not loaded.
fn source_ids(ctx: &AvsContext) -> Option<BTreeSet<u64>> {
    Some(ctx.active_logic()?.source_chains().iter().map(|chain| chain.id()).collect_tree())
}

/// Runs `work` for each source chain of the active logic, concurrently, so that no chain waits for another. When that set of chains
/// changes, cancels all work and starts again.
pub(crate) async fn for_each_source<W: Future<Output = ()>>(ctx: &AvsContext, work: impl Fn(u64) -> W) {
    let mut changes = ctx.ledger.changes();
    let mut sources = BTreeSet::new();
    loop {
        let change = async {
            loop {
                changes.mark_unchanged();
                match source_ids(ctx) {
                    Some(current) if current != sources => return Some(current),
                    Some(_) => changes.changed().await.ok()?,
                    None => {}
                }
                // The ledger changes often, and the active bundle rarely.
                ctx.env.clock.sleep(ctx.timeouts.tick * 5).await;
            }
        };
        let working = async {
            join_all(sources.iter().copied().map(&work)).await;
            std::future::pending().await
        };
        let changed = tokio::select! {
            changed = change => changed,
            never = working => never,
        };
        let Some(current) = changed else { return };
        sources = current;
    }
}
