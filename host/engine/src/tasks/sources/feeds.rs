//! Which events the logic subscribes to, and what it makes of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use eigenshift_chain::source::SourceChain;
use eigenshift_types::logic::{CallError, NewTask, Trigger, TriggerPlan};
use eigenshift_types::{BlockRef, CollectTree};
use futures::future::join_all;

use crate::chain::feed::{Event, Feed};
use crate::context::AvsContext;
use crate::logic::{Callbacks, TaskSource, catch_panic};
use crate::tasks::errors::StepError;

/// A feed for the AVS's own chain, and one for each source chain. Feeds may be empty.
pub(crate) async fn feeds_of(ctx: &AvsContext, logic: &dyn Callbacks) -> Result<Vec<Feed>, CallError> {
    let Some(source) = logic.source() else { return Ok(vec![Feed::default()]) };
    let filters = catch_panic(source.event_filters()).await?;
    let own = Feed { source: None, filters, subscriptions: source.subscriptions() };
    Ok(std::iter::once(own).chain(source_feeds(ctx, logic)).collect())
}

fn source_feeds(ctx: &AvsContext, logic: &dyn Callbacks) -> Vec<Feed> {
    // Earlier ledger versions have no cursor, so they could lose these events.
    let Some(source) = logic.source().filter(|_| ctx.rules().allows_source_chains()) else {
        return Vec::new();
    };
    let chains = logic.source_chains().iter();
    chains
        .map(|chain| Feed {
            source: Some(Arc::clone(chain)),
            filters: source.chain_event_filters(chain.id()),
            subscriptions: source.subscriptions(),
        })
        .collect()
}

/// The feed of one chain, if it has filters. `chain_id` is none for the AVS's own chain.
pub(crate) async fn feed_of(
    ctx: &AvsContext,
    logic: &dyn Callbacks,
    chain_id: Option<u64>,
) -> Result<Option<Feed>, CallError> {
    let feeds = if chain_id.is_some() { source_feeds(ctx, logic) } else { feeds_of(ctx, logic).await? };
    Ok(feeds.into_iter().find(|feed| feed.chain_id() == chain_id && !feed.is_empty()))
}

/// The feeds of the active logic.
pub(crate) async fn feeds(ctx: &AvsContext) -> Result<Vec<Feed>, StepError> {
    let logic = ctx.active_logic().ok_or(StepError::ActiveBundleNotLoaded)?;
    Ok(feeds_of(ctx, logic.as_ref()).await?)
}

/// Asks the logic what a trigger needs. `chain_id` is the source chain of an event, and none for all other triggers.
pub(crate) async fn plan_trigger(
    source: &dyn TaskSource,
    block: BlockRef,
    trigger: &Trigger,
    chain_id: Option<u64>,
) -> Result<TriggerPlan, CallError> {
    let (Some(chain_id), Trigger::Event(log)) = (chain_id, trigger) else {
        return catch_panic(source.on_trigger(block, trigger)).await;
    };
    match catch_panic(source.on_chain_event(block, chain_id, log)).await? {
        TriggerPlan::Transact(_) | TriggerPlan::Create(NewTask { index: Some(_), .. }) => {
            Err(CallError::BadOutput("on-chain-event must return `ignore`, or `create` without an index".to_owned()))
        }
        plan => Ok(plan),
    }
}

pub(crate) async fn plan_event(source: &dyn TaskSource, event: &Event) -> Result<TriggerPlan, CallError> {
    plan_trigger(source, event.id.block(), &Trigger::Event(event.log.clone()), event.chain_id).await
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
