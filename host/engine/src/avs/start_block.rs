//! Moves a new cluster's start block back: to the open questions, and so that a reorg cannot move a question before it.

use std::time::Duration;

use alloy_sol_types::SolEvent;
use eigenshift_chain::pages::{Direction, Pager};
use eigenshift_chain::source::search::header;
use eigenshift_chain::{Chain, Error, LogQuery};
use eigenshift_engine_logic::triggers::feeds;
use eigenshift_engine_logic::{Callbacks, catch_panic};
use eigenshift_engine_reads::confirmed::final_number;
use eigenshift_engine_reads::event_log::MergedPager;
use eigenshift_engine_reads::feed::Feed;
use eigenshift_env::Env;
use eigenshift_types::Service;
use eigenshift_types::avs_base::Asked;
use eigenshift_types::logic::{CallError, EventFilter, NewTask, Task, Trigger, TriggerPlan};
use eigenshift_types::question::Position;

use super::succession::first_without_repeated_slot;

/// The deepest reorg that the start block allows for.
const MAX_MARGIN: u64 = 32;
const PAGE_BLOCKS: u64 = 1_000;
/// The cluster reads questions in chain order, so each earlier event delays the new ones.
const MAX_EARLIER_EVENTS: usize = 10_000;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum SearchError {
    #[error(transparent)]
    Chain(#[from] Error),
    #[error(transparent)]
    Plugin(#[from] CallError),
}

/// Lowers `start` to the oldest open question within the deadline, unless all come from an `AvsBase` as service manager. The
/// search ends at an event whose work the cluster could repeat: `is-answered` finds an earlier answer only if the
/// contract has assigned the question's index.
#[eigenshift_env::boxed]
pub async fn with_open_questions(
    env: &Env,
    chain: &dyn Chain,
    logic: &dyn Callbacks,
    service: &Service,
    deadline_ms: u64,
    start: u64,
) -> u64 {
    let mut lowest = start;
    let search = lower_to_open_questions(chain, logic, service, deadline_ms, &mut lowest);
    match env.timeout(SEARCH_TIMEOUT, search).await {
        Some(Ok(())) => {}
        Some(Err(error)) => tracing::warn!("questions from before the bootstrap may get no answer: {error}"),
        None => tracing::warn!("questions from before the bootstrap may get no answer: the search timed out"),
    }
    lowest
}

/// Reads backwards, so that a failure keeps the progress.
async fn lower_to_open_questions(
    chain: &dyn Chain,
    logic: &dyn Callbacks,
    service: &Service,
    deadline_ms: u64,
    start: &mut u64,
) -> Result<(), SearchError> {
    let (Some(source), Some(submission)) = (logic.source(), logic.submission()) else { return Ok(()) };
    let Some(last) = start.checked_sub(1) else { return Ok(()) };
    let filters = catch_panic(source.event_filters()).await?;
    if deadline_ms == 0 || filters.is_empty() || has_source_events(logic) {
        return Ok(());
    }
    let head = chain.head().await?;
    let first = first_without_repeated_slot(&source.schedules(), last, *start);
    // The caller has searched these with each question's own deadline, and without a call for each.
    let is_own_question =
        |filter: &EventFilter| filter.address == service.service_manager && filter.topics0 == [Asked::SIGNATURE_HASH];
    if first > last || filters.iter().all(is_own_question) {
        return Ok(());
    }
    let overdue_until = head.timestamp.saturating_sub(deadline_ms / 1000);
    let mut count = 0;
    let mut pager = Pager::new(PAGE_BLOCKS, PAGE_BLOCKS);
    pager.walk(Direction::Backward, first, last);
    while let Some((from, to)) = pager.page() {
        let query = LogQuery::new(filters.clone(), from, to);
        let Some(mut events) = pager.record(chain.read_logs(&query).await)? else { continue };
        let mut has_open_question = false;
        while let Some(event) = events.pop() {
            let block = event.block;
            let time = header(chain, block.number).await?.timestamp;
            count += 1;
            if time <= overdue_until || count > MAX_EARLIER_EVENTS {
                return Ok(());
            }
            let trigger = Trigger::Event(event);
            match catch_panic(source.on_trigger(block, &trigger)).await {
                // The request of an `AvsBase` has the contract's index.
                Ok(TriggerPlan::Create(NewTask { index, request, .. }))
                    if index.is_some() || logic.schema_hash().is_some() =>
                {
                    let index = index.unwrap_or_default();
                    let service = service.clone();
                    let task = Task { index, request, service, reference_block: block, reference_time: time };
                    has_open_question |= !catch_panic(submission.is_answered(&task, head.block)).await?;
                }
                Ok(TriggerPlan::Ignore(_)) | Err(CallError::InvalidTrigger(_)) => {}
                Ok(_) => return Ok(()),
                Err(error) => return Err(error.into()),
            }
            // A cluster reads whole blocks.
            if has_open_question && events.last().is_none_or(|older| older.block != block) {
                *start = block.number;
                has_open_question = false;
            }
        }
        if header(chain, from).await?.timestamp <= overdue_until {
            break;
        }
    }
    Ok(())
}

/// The start block also decides where the events of source chains start, and no contract numbers those.
fn has_source_events(logic: &dyn Callbacks) -> bool {
    let Some(source) = logic.source() else { return false };
    logic.source_chains().iter().any(|chain| !source.chain_event_filters(chain.id()).is_empty())
}

/// Extends the range from `start` over the preceding blocks that are not final and have no event for `logic`. The cluster takes the same
/// questions, unless a reorg moves one into these blocks. Returns `start` if the blocks cannot be read.
pub async fn with_reorg_margin(chain: &dyn Chain, logic: &dyn Callbacks, start: u64) -> u64 {
    first_quiet_block(chain, logic, start).await.unwrap_or_else(|error| {
        tracing::warn!("a reorg may move a question before the start block: {error}");
        start
    })
}

async fn first_quiet_block(chain: &dyn Chain, logic: &dyn Callbacks, start: u64) -> Result<u64, SearchError> {
    let Some(source) = logic.source() else { return Ok(start) };
    let feeds = feeds(logic).await?;
    let Some(last) = start.checked_sub(1).filter(|_| !feeds.iter().all(Feed::is_empty)) else { return Ok(start) };
    if last > chain.head().await?.block.number {
        return Ok(start);
    }
    let first = (final_number(chain).await? + 1)
        .max(start.saturating_sub(MAX_MARGIN))
        .max(first_without_repeated_slot(&source.schedules(), last, start));
    if first > last {
        return Ok(start);
    }
    let page = MergedPager::default().read(chain, &feeds, Position::start_of(first), last, false).await?;
    if page.last_block < last {
        return Ok(start);
    }
    Ok(page.events.iter().map(|event| event.id.position.block + 1).fold(first, u64::max))
}
