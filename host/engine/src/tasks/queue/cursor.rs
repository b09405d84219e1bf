//! Advances the ledger's *cursor*: the chain position before which every question (a contract event that needs a task) is closed, has a
//! task, or waits for a retry.
//!
//! The cursor moves only over final blocks. Each voter reads those blocks itself, so neither a leader nor one faulty endpoint can skip a
//! question. Blocks with [pruned logs](crate::chain::pruned) hold it back until their deadline.

use std::sync::Arc;

use eigenshift_ledger::State;
use eigenshift_ledger::queue::{DEFAULT_DEADLINE_MS, Intake, Position, QueueChange};
use eigenshift_types::BlockRef;
use futures::future::join_all;

use super::{MAX_CONCURRENT_CHECKS, Queue};
use crate::chain::event_log::{MergedPager, OVERLAP};
use crate::chain::feed::Event;
use crate::chain::pruned::Gap;
use crate::context::AvsContext;
use crate::context::blocks::{final_number, is_idle_check_due};
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::{Assessment, assess, block_time, first_open};
use crate::tasks::sources::feeds::feeds;
use crate::telemetry::counters::Counter;
use crate::telemetry::failures::Failures;

/// Minimum number of blocks by which the cursor advances. The minimum keeps an idle cluster's Raft log small. A smaller step is allowed if
/// it lets the ledger drop *marks*, which are its records of handled events after the cursor.
const MIN_STEP_BLOCKS: u64 = 256;

/// The position up to which this node has verified that all questions are handled.
#[derive(Default)]
pub(super) struct CursorProgress {
    position: Position,
    /// The ledger's count of released events (events allowed to get a new task) when `position` was verified.
    releases: u64,
    pager: MergedPager,
}

/// Why a check stopped.
enum StopReason {
    /// The check has reached its target.
    Target,
    /// The check has reached the end of a page.
    Page,
    /// An event's transaction or answer is not final yet, or pruned blocks are not past their deadline.
    Pending,
    /// The ledger has no record of this question. The string says why it has no task.
    Missed(Box<Event>, String),
}

impl CursorProgress {
    /// Checks one page of the events before `target`. `last_final` is a final block at or after `target`.
    async fn check(&mut self, ctx: &AvsContext, target: Position, last_final: u64) -> Result<StopReason, StepError> {
        let releases = ctx.ledger.read(|state| state.queue.releases);
        if std::mem::replace(&mut self.releases, releases) != releases {
            self.position = Position::default();
        }
        self.position = self.position.max(first_open(ctx).await?);
        if self.position >= target {
            return Ok(StopReason::Target);
        }
        let now = ctx.chain.heads().borrow().timestamp;
        let skips_pruned = !ctx.ledger.read(|state| ctx.events.pruned.is_open(state, now));
        let feeds = feeds(ctx).await?;
        let mut page = self.pager.read(&*ctx.chain, &feeds, self.position, target.block, skips_pruned).await?;
        if let Some(last) = page.last_pruned
            && !give_up_pruned(ctx, self.position.block, last, last_final).await?
        {
            return Ok(StopReason::Pending);
        }
        page.events.retain(|event| event.id.position < target && (is_new(ctx, event) || is_planned(ctx, event)));
        if !page.events.is_empty() {
            let at = ctx.chain.header_by_number(last_final).await?.ok_or(StepError::UnknownFinalBlock)?.block;
            for events in page.events.chunks(MAX_CONCURRENT_CHECKS) {
                let checks = join_all(events.iter().map(|event| check_event(ctx, event, at)));
                let stops = checks.await;
                for (event, stop) in events.iter().zip(stops) {
                    self.position = event.id.position;
                    if let Some(stop) = stop {
                        return Ok(stop);
                    }
                }
            }
        }
        self.position = Position::start_of(page.last_block.saturating_add(1)).min(target);
        Ok(if self.position == target { StopReason::Target } else { StopReason::Page })
    }
}

/// Returns whether the cursor may pass the pruned blocks `first` to `last`, and reports the loss if so.
async fn give_up_pruned(ctx: &AvsContext, first: u64, last: u64, last_final: u64) -> Result<bool, StepError> {
    let found = Gap::read(&*ctx.chain, first, last).await?;
    let unchecked = Gap::read(&*ctx.chain, first, last_final).await?;
    let now = ctx.chain.heads().borrow().timestamp;
    let is_given_up = ctx.ledger.read(|state| ctx.events.pruned.give_up(state, found, unchecked, now));
    if is_given_up {
        ctx.counters.add(Counter::EventDropped, "pruned-logs");
        tracing::warn!(first, last, "blocks with pruned logs given up: their unanswered questions must be asked again");
    }
    Ok(is_given_up)
}

fn is_new(ctx: &AvsContext, event: &Event) -> bool {
    ctx.ledger.read(|state| state.intake(&event.id)) == Intake::New
}

fn is_planned(ctx: &AvsContext, event: &Event) -> bool {
    ctx.ledger.read(|state| state.plans.contains_key(&event.id.trigger(ctx.service.chain_id)))
}

/// Returns none if the cursor may move past the event.
async fn check_event(ctx: &AvsContext, event: &Event, last_final: BlockRef) -> Option<StopReason> {
    match (is_new(ctx, event), is_planned(ctx, event)) {
        (_, true) => Some(StopReason::Pending),
        (true, false) => check_unknown(ctx, event, last_final).await,
        (false, false) => None,
    }
}

/// Checks an event of which the ledger has no record. Returns none if the cursor may move past the event.
async fn check_unknown(ctx: &AvsContext, event: &Event, last_final: BlockRef) -> Option<StopReason> {
    let id = event.id;
    let head = *ctx.chain.heads().borrow();
    let why = match assess(ctx, event, last_final).await {
        Ok(Assessment::Unwanted | Assessment::Answered) => return None,
        Ok(_) if assess(ctx, event, head.block).await == Ok(Assessment::Answered) => return Some(StopReason::Pending),
        Ok(_) => "no leader has read its event".to_owned(),
        // The endpoint may have pruned the state of the final block, but still have the state of the head.
        Err(_) if assess(ctx, event, head.block).await == Ok(Assessment::Answered) => return None,
        Err(error) => error.to_string(),
    };
    // If operators' plugins disagree on whether an event is a question, it is possible that no leader ever creates a task for it. Such an
    // event must not block the cursor forever.
    let limit = ctx.ledger.read(State::deadline_ms).unwrap_or_default().max(DEFAULT_DEADLINE_MS) / 1000;
    let is_lost = !ctx.leads()
        && block_time(ctx, id.block()).await.is_ok_and(|asked_at| head.timestamp > asked_at.saturating_add(2 * limit));
    if !is_lost {
        return Some(StopReason::Missed(Box::new(event.clone()), why));
    }
    ctx.counters.add(Counter::Question, "deadline");
    tracing::warn!(question = %id, tx = %id.tx, "question given up: no leader has created a task for it");
    None
}

/// Runs on a voter: checks that all questions before `target` are handled. If the leader's request times out, its next request resumes the
/// check where it stopped.
pub(super) async fn confirms(queue: &Queue, target: Position, releases: u64) -> Result<bool, StepError> {
    let ctx = &queue.ctx;
    let last_final = final_number(&*ctx.chain).await?;
    if target.block > last_final {
        return Ok(false);
    }
    let mut progress = queue.progress.lock().await;
    loop {
        match progress.check(ctx, target, last_final).await? {
            StopReason::Page => {}
            StopReason::Target => return Ok(progress.releases == releases),
            StopReason::Pending | StopReason::Missed(..) => return Ok(false),
        }
    }
}

/// Gives the ledger its first cursor. Without one, scans start at the newest task's event, and would forget pruned
/// blocks before it.
pub(crate) async fn establish(queue: &Queue) -> Result<(), StepError> {
    let ctx = &queue.ctx;
    if ctx.ledger.read(|state| state.rules().has_question_queue() && state.queue.cursor.is_none()) {
        let releases = ctx.ledger.read(|state| state.queue.releases);
        let first = first_open(ctx).await?;
        queue.propose_changes(releases, vec![QueueChange::Advance(first)]).await?;
    }
    Ok(())
}

/// Advances the cursor while this node leads.
pub(crate) async fn run(queue: Arc<Queue>) {
    let ctx = &queue.ctx;
    let mut delay = ctx.timeouts.scan_interval();
    let mut failures = Failures::new(Counter::CursorFailure, "failed to advance the cursor");
    // The head at which the last attempt found nothing more to do.
    let mut idle_at = None;
    loop {
        ctx.env.clock.sleep(delay).await;
        if ctx.wait_to_lead().await.is_none() {
            return;
        }
        let head = ctx.chain.heads().borrow().block.number;
        if ctx.ledger.read(|state| state.queue.marks.is_empty()) && !is_idle_check_due(idle_at, head) {
            continue;
        }
        let has_more = advance(&queue).await;
        idle_at = matches!(has_more, Ok(false)).then_some(head);
        failures.record(&ctx.counters, ctx.now(), &has_more);
        let has_many_marks = ctx.ledger.read(|state| {
            state.settings.as_ref().is_some_and(|settings| state.queue.marks.len() >= settings.max_marks() / 2)
        });
        delay = match has_more {
            Ok(true) => ctx.timeouts.tick,
            _ if has_many_marks => ctx.timeouts.audit_interval(),
            _ => ctx.timeouts.scan_interval(),
        };
    }
}

/// Advances the cursor by at most one page. Returns whether it can advance further.
async fn advance(queue: &Queue) -> Result<bool, StepError> {
    let ctx = &queue.ctx;
    if !ctx.rules().has_question_queue() {
        return Ok(false);
    }
    let mut feeds = feeds(ctx).await?;
    feeds.retain(|feed| !feed.is_empty());
    if feeds.is_empty() {
        return Ok(false);
    }
    let last_final = final_number(&*ctx.chain).await?;
    // The margin covers endpoints that disagree on what is final.
    let mut target = Position::start_of(last_final.saturating_sub(OVERLAP));
    // A source chain that is behind may still add events to later blocks.
    for feed in &feeds {
        target.block = feed.readable(&*ctx.chain, target.block).await?.unwrap_or_default();
    }
    let from = first_open(ctx).await?;
    let is_worth_advancing = |to: Position| {
        let has_marks =
            |state: &State| state.queue.marks.first().is_some_and(|mark| (mark.0, mark.1) < (to.block, to.log_index));
        to > from && (to.block >= from.block.saturating_add(MIN_STEP_BLOCKS) || ctx.ledger.read(has_marks))
    };
    if !is_worth_advancing(target) {
        return Ok(false);
    }
    let mut progress = queue.progress.lock().await;
    let stop = progress.check(ctx, target, last_final).await?;
    if let StopReason::Missed(event, why) = &stop
        && queue.has_read(event)
    {
        queue.defer(event.id, why);
    }
    if is_worth_advancing(progress.position)
        && let Err(error) =
            queue.propose_changes(progress.releases, vec![QueueChange::Advance(progress.position)]).await
    {
        // The voters may see an event that this node's endpoint omitted.
        progress.position = Position::default();
        return Err(error.into());
    }
    Ok(matches!(stop, StopReason::Page))
}
