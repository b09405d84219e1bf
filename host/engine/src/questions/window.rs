//! Where events may lack a task while the ledger has no cursor: in a new cluster, and after a raise from version 2 or 3.
//!
//! The ledger then knows only its recent triggers and the block of the last event that got a task, so a leader rescans [`OVERLAP`]
//! blocks.

use eigenshift_chain::Error;
use eigenshift_engine_reads::confirmed::final_number;
use eigenshift_engine_reads::event_log::OVERLAP;
use eigenshift_ledger::queue::Position;
use eigenshift_ledger::{State, TriggerId};

use crate::context::AvsContext;

/// The earliest chain position that may hold an event without a task.
pub(crate) async fn first_open(ctx: &AvsContext) -> Result<Position, Error> {
    let from = match ctx.ledger.read(last_event_block) {
        // Non-final blocks may have been reorged since the last event's task was created.
        Some(block) => block.min(final_number(&*ctx.chain).await?).saturating_sub(OVERLAP),
        None => 0,
    };
    Ok(Position::start_of(from).max(window_floor(ctx).await?))
}

fn last_event_block(state: &State) -> Option<u64> {
    Some(state.event_block).filter(|block| *block > state.start_block())
}

/// Returns a position before which every event has already had a task, even if the ledger no longer remembers that event. Until the ledger
/// has a [cursor](crate::questions::cursor), it remembers only a fixed number of recent triggers: the *window*. If there is a cursor, or
/// the window is not full, this returns the start of the chain.
pub(crate) async fn window_floor(ctx: &AvsContext) -> Result<Position, Error> {
    let samples = |state: &State| {
        let is_full = state.queue.cursor.is_none() && state.triggers.len() >= state.max_triggers();
        is_full.then(|| (window_samples(state), last_event_block(state)))
    };
    let Some((samples, event_block)) = ctx.ledger.read(samples) else { return Ok(Position::default()) };
    if samples.is_empty() {
        let plausible = event_block.filter(|block| *block <= ctx.chain.heads().borrow().block.number);
        return Ok(Position::start_of(plausible.map_or(0, |block| block.saturating_add(1))));
    }
    let mut floor = Position::default();
    for trigger in samples {
        let TriggerId::Event { block_hash, log_index, .. } = trigger else { continue };
        if let Some(header) = ctx.chain.header_by_hash(block_hash).await? {
            floor = floor.max(Position { block: header.block.number, log_index });
        }
    }
    Ok(floor)
}

/// Returns the oldest event in the trigger window, and the event a quarter of the way through the window. The second sample is needed
/// because the oldest event may have been handled out of order.
fn window_samples(state: &State) -> Vec<TriggerId> {
    let events = || state.triggers.iter().filter(|trigger| matches!(trigger, TriggerId::Event { .. }));
    [0, events().count() / 4].into_iter().filter_map(|at| events().nth(at).cloned()).collect()
}
