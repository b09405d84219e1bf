//! Moves a new cluster's start block back, so that a reorg cannot move a question before it.

use eigenshift_chain::{Chain, Error, LogQuery};
use eigenshift_engine_logic::{Callbacks, catch_panic};
use eigenshift_engine_reads::confirmed::final_number;
use eigenshift_types::logic::CallError;

use super::succession::first_without_repeated_slot;

/// The deepest reorg that the start block allows for.
const MAX_MARGIN: u64 = 32;

#[derive(Debug, thiserror::Error)]
enum MarginError {
    #[error(transparent)]
    Chain(#[from] Error),
    #[error(transparent)]
    Plugin(#[from] CallError),
}

/// Extends the range from `start` over the preceding blocks that are not final and have no event for `logic`. The cluster takes the same
/// questions, unless a reorg moves one into these blocks. Returns `start` if the blocks cannot be read.
pub async fn with_reorg_margin(chain: &dyn Chain, logic: &dyn Callbacks, start: u64) -> u64 {
    first_quiet_block(chain, logic, start).await.unwrap_or_else(|error| {
        tracing::warn!("a reorg may move a question before the start block: {error}");
        start
    })
}

async fn first_quiet_block(chain: &dyn Chain, logic: &dyn Callbacks, start: u64) -> Result<u64, MarginError> {
    let Some(source) = logic.source() else { return Ok(start) };
    // The start block also decides where the events of source chains start.
    if logic.source_chains().iter().any(|chain| !source.chain_event_filters(chain.id()).is_empty()) {
        return Ok(start);
    }
    let filters = catch_panic(source.event_filters()).await?;
    let Some(last) = start.checked_sub(1).filter(|_| !filters.is_empty()) else { return Ok(start) };
    if last > chain.head().await?.block.number {
        return Ok(start);
    }
    let first = (final_number(chain).await? + 1)
        .max(start.saturating_sub(MAX_MARGIN))
        .max(first_without_repeated_slot(&source.schedules(), last, start));
    if first > last {
        return Ok(start);
    }
    let events = chain.read_logs(&LogQuery::new(filters, first, last)).await?;
    Ok(events.iter().map(|event| event.block.number + 1).fold(first, u64::max))
}
