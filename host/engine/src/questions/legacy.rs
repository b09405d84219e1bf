//! Event intake without the question queue: on ledger versions 2 and 3, and after an upgrade until the first cursor.
//!
//! The ledger then knows only its recent triggers and the block of the last event that got a task. The leader keeps
//! failed events in memory, and a new leader rescans [`OVERLAP`] blocks.

use std::time::Duration;

use eigenshift_chain::Error;
use eigenshift_ledger::queue::{Position, QuestionId};
use eigenshift_ledger::{State, TriggerId};

use super::checks::MIN_CREATION_TIMEOUT;
use crate::chain::confirmed::final_number;
use crate::chain::event_log::OVERLAP;
use crate::context::AvsContext;

/// Maximum number of *unobserved* events: those that wait because the operators could not provide observations. Any
/// user of the contract can ask for something that does not exist, so these events must not block others.
const MAX_UNOBSERVED: usize = 1024;
/// Maximum number of unobserved events that the leader retries concurrently.
const MAX_CONCURRENT_RETRIES: usize = 2;
/// How long a scan waits at pruned logs before it skips them for good.
const PRUNED_LOGS_TIMEOUT: Duration = Duration::from_secs(600);

/// Of the unobserved events, in chain order, the one to drop because there are too many.
pub(crate) fn excess_unobserved(ids: &[QuestionId]) -> Option<QuestionId> {
    ids.first().copied().filter(|_| ids.len() > MAX_UNOBSERVED)
}

/// Selects the unobserved events to retry. Each comes with whether its retry is running, and when it is due.
pub(crate) fn next_retries(mut unobserved: Vec<(bool, Duration, QuestionId)>) -> Vec<(Duration, QuestionId)> {
    unobserved.sort_by_key(|(is_running, due, _)| (!is_running, *due));
    unobserved.into_iter().take(MAX_CONCURRENT_RETRIES).map(|(_, due, id)| (due, id)).collect()
}

/// Whether an event has waited so long that the next leader would no longer find it. `since` is monotonic.
pub(crate) async fn has_timed_out(ctx: &AvsContext, id: &QuestionId, since: Duration) -> bool {
    ctx.now().saturating_sub(since) >= MIN_CREATION_TIMEOUT
        && final_number(&*ctx.chain).await.is_ok_and(|last| id.position.block < last.saturating_sub(OVERLAP))
}

/// Since when every scan has begun at pruned blocks (monotonic).
#[derive(Default)]
pub(crate) struct PrunedWait(Option<Duration>);

impl PrunedWait {
    /// Fails for a while if a page skips blocks from `first_unread` on, because no cursor could lead back to them.
    pub fn check(&mut self, ctx: &AvsContext, last_pruned: Option<u64>, first_unread: u64) -> Result<(), Error> {
        self.0 = last_pruned.map(|_| self.0.unwrap_or_else(|| ctx.now()));
        match last_pruned.zip(self.0) {
            Some((last, since)) if last >= first_unread && ctx.now() < since + PRUNED_LOGS_TIMEOUT => {
                Err(Error::Unavailable(format!(
                    "the logs of block {last} are pruned: add an endpoint that serves old logs"
                )))
            }
            _ => Ok(()),
        }
    }
}

/// All blocks before the result were read: by this node up to `read`, or by the leader of the last event's task.
pub(crate) fn first_unread(ctx: &AvsContext, read: u64) -> u64 {
    read.max(ctx.ledger.read(|state| state.event_block))
}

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
