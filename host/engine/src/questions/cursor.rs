//! Advances the ledger's *cursor*: the chain position before which every question is closed, has a
//! task, or waits for a retry.
//!
//! The cursor moves only over final blocks. Each voter reads those blocks itself, so neither a leader nor one faulty endpoint can skip a
//! question. Blocks with [pruned logs](eigenshift_engine_reads::pruned) hold it back until their deadline, and so do the questions that the
//! [tally](super::tally) cannot account for.

use std::time::Duration;

use eigenshift_chain::Error;
use eigenshift_chain::pace::Tolerance;
use eigenshift_chain::source::search::{boundary, header};
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_diagnosis::failures::Failures;
use eigenshift_engine_reads::confirmed::final_number;
use eigenshift_engine_reads::event_log::{MergedPager, OVERLAP, Page};
use eigenshift_engine_reads::feed::Event;
use eigenshift_ledger::State;
use eigenshift_ledger::queue::{DEFAULT_DEADLINE_MS, Intake, MAX_CHANGES, Position, QueueChange};
use eigenshift_types::BlockRef;
use eigenshift_types::logic::Blame;
use futures::future::join_all;

use super::state::Report;
use super::{MAX_CONCURRENT_CHECKS, Queue, tally, window};
use crate::context::AvsContext;
use crate::context::blocks::is_idle_check_due;
use crate::context::pruned::Gap;
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::{Assessment, assess, assess_or_refuse, block_time};
use crate::tasks::sources::feeds::feeds;

/// Minimum distance by which the cursor advances. The minimum keeps an idle cluster's Raft log small. A smaller step is allowed if
/// it lets the ledger drop *marks*, which are its records of handled events after the cursor.
const MIN_STEP: Tolerance = Tolerance::new(256, Duration::from_secs(240));

/// The position up to which this node has verified that all questions are handled.
#[derive(Default)]
pub(super) struct CursorProgress {
    position: Position,
    /// The ledger's count of released events (events allowed to get a new task) when `position` was verified.
    releases: u64,
    /// The ledger's count of activations at that time. Another bundle's verdicts do not count.
    activations: u64,
    pager: MergedPager,
}

/// Why a check stopped.
pub(super) enum StopReason {
    /// The check has reached its target.
    Target,
    /// The check has reached the end of a page.
    Page,
    /// An event's transaction or answer is not final yet, or pruned blocks are not past their deadline.
    Pending,
    /// The ledger has no record of these questions, at most [`MAX_CHANGES`]. Each string says why there is no task.
    Missed(Vec<(Event, String)>),
}

/// Why an event stops a check.
enum Finding {
    Pending,
    Missed(String),
}

impl CursorProgress {
    /// Checks one page of the events before `target`. `last_final` is a final block at or after `target`.
    async fn check(&mut self, ctx: &AvsContext, target: Position, last_final: u64) -> Result<StopReason, StepError> {
        let counts = ctx.ledger.read(|state| (state.queue.releases, state.activations));
        if counts != (self.releases, self.activations) {
            (self.releases, self.activations) = counts;
            self.position = Position::default();
        }
        self.position = self.position.max(first_open(ctx).await?);
        if self.position >= target {
            return Ok(StopReason::Target);
        }
        let now = ctx.chain.heads().borrow().timestamp;
        let skips_pruned = !ctx.ledger.read(|state| ctx.sightings.pruned_logs.is_open(state, now));
        let feeds = feeds(ctx).await?;
        let page = self.pager.read(&*ctx.chain, &feeds, self.position, target.block, skips_pruned).await?;
        if let Some(last) = page.last_pruned
            && !give_up_pruned(ctx, self.position.block, last, last_final).await?
        {
            return Ok(StopReason::Pending);
        }
        check_page(ctx, page, &mut self.position, target, last_final).await
    }

    /// Whether the bundle that has checked the events is still active.
    fn is_current(&self, ctx: &AvsContext) -> bool {
        ctx.ledger.read(|state| state.activations) == self.activations
    }
}

/// Moves `position` over the handled events of a page, up to `target`. Answers count if they are in the block `at`.
/// A cancelled call keeps its progress.
pub(super) async fn check_page(
    ctx: &AvsContext,
    mut page: Page,
    position: &mut Position,
    target: Position,
    at: u64,
) -> Result<StopReason, StepError> {
    page.events.retain(|event| event.id.position < target && (is_new(ctx, event) || is_planned(ctx, event)));
    let mut missed = Vec::new();
    if !page.events.is_empty() {
        let at = ctx.chain.header_by_number(at).await?.ok_or(StepError::UnknownFinalBlock)?.block;
        for events in page.events.chunks(MAX_CONCURRENT_CHECKS) {
            let checks = join_all(events.iter().map(|event| check_event(ctx, event, at)));
            let findings = checks.await;
            let missed_before = missed.len();
            for (event, finding) in events.iter().zip(findings) {
                if missed.is_empty() {
                    *position = event.id.position;
                }
                match finding {
                    Some(Finding::Missed(why)) => missed.push((event.clone(), why)),
                    Some(Finding::Pending) if missed.is_empty() => return Ok(StopReason::Pending),
                    _ => {}
                }
            }
            // Events after the first missed one are assessed again later, so continue only while that finds more.
            let has_found_all = missed_before > 0 && missed.len() == missed_before;
            if has_found_all || missed.len() + MAX_CONCURRENT_CHECKS > MAX_CHANGES {
                break;
            }
        }
    }
    if !missed.is_empty() {
        return Ok(StopReason::Missed(missed));
    }
    *position = Position::start_of(page.last_block.saturating_add(1)).min(target);
    Ok(if *position == target { StopReason::Target } else { StopReason::Page })
}

/// Returns whether the cursor may pass the pruned blocks `first` to `last`, and reports the loss if so.
async fn give_up_pruned(ctx: &AvsContext, first: u64, last: u64, last_final: u64) -> Result<bool, StepError> {
    let found = Gap::read(&*ctx.chain, first, last).await?;
    let unchecked = Gap::read(&*ctx.chain, first, last_final).await?;
    let now = ctx.chain.heads().borrow().timestamp;
    let is_given_up = ctx.ledger.read(|state| ctx.sightings.pruned_logs.give_up(state, found, unchecked, now));
    if is_given_up {
        ctx.counters().add(Counter::EventDropped, "pruned-logs");
        tracing::warn!(first, last, "blocks with pruned logs given up: their unanswered questions must be asked again");
    }
    Ok(is_given_up)
}

fn is_new(ctx: &AvsContext, event: &Event) -> bool {
    ctx.ledger.read(|state| state.intake(&event.id)) == Intake::New
}

fn is_planned(ctx: &AvsContext, event: &Event) -> bool {
    !is_swept(ctx, event) && ctx.ledger.read(|state| state.plans.contains_key(&event.id.trigger(ctx.service.chain_id)))
}

/// Whether an event is behind the cursor. Such an event is never pending, which would delay all later ones: it gets a
/// record instead.
fn is_swept(ctx: &AvsContext, event: &Event) -> bool {
    ctx.ledger.read(|state| state.queue.has_passed(&event.id))
}

/// Returns none if the cursor may move past the event.
async fn check_event(ctx: &AvsContext, event: &Event, last_final: BlockRef) -> Option<Finding> {
    match (is_new(ctx, event), is_planned(ctx, event)) {
        (_, true) => Some(Finding::Pending),
        (true, false) => check_unknown(ctx, event, last_final).await,
        (false, false) => None,
    }
}

/// Checks an event of which the ledger has no record. Returns none if the cursor may move past the event.
async fn check_unknown(ctx: &AvsContext, event: &Event, last_final: BlockRef) -> Option<Finding> {
    let id = event.id;
    let head = *ctx.chain.heads().borrow();
    let lists_refusals = ctx.leads();
    let why = match assess_or_refuse(ctx, event, last_final).await {
        Ok(Assessment::Unwanted | Assessment::Answered) => return None,
        Err(error) if error.blame() == Blame::Input && !lists_refusals => return None,
        Ok(_) if is_swept(ctx, event) => "an earlier version of the plugin created no task for it".to_owned(),
        Ok(_) if assess(ctx, event, head.block).await == Ok(Assessment::Answered) => return Some(Finding::Pending),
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
        return Some(Finding::Missed(why));
    }
    ctx.counters().add(Counter::Question, "deadline");
    tracing::warn!(question = %id, tx = %id.tx, "question given up: no leader has created a task for it");
    None
}

/// Runs on a voter: checks that all questions before `target` are handled. If the leader's request times out, its next request resumes the
/// check where it stopped.
pub(super) async fn confirms(queue: &Queue, target: Position, releases: u64) -> Result<bool, StepError> {
    let ctx = &queue.ctx;
    let last_final = final_number(&*ctx.chain).await?;
    if target.block > last_final || tally::limit(queue, target).await < target {
        return Ok(false);
    }
    let mut progress = queue.progress.lock().await;
    loop {
        match progress.check(ctx, target, last_final).await? {
            StopReason::Page => {}
            StopReason::Target => return Ok(progress.releases == releases && progress.is_current(ctx)),
            StopReason::Pending | StopReason::Missed(..) => return Ok(false),
        }
    }
}

/// The earliest chain position that may hold a question that is not recorded in the ledger.
pub(crate) async fn first_open(ctx: &AvsContext) -> Result<Position, Error> {
    let from = match ctx.ledger.read(|state| state.queue.cursor) {
        Some(cursor) => cursor,
        None => window::first_open(ctx).await?,
    };
    Ok(from.max(Position::start_of(ctx.ledger.read(State::start_block))))
}

/// Moves `from` past the blocks whose deadline passed at least `margin_seconds` ago.
pub(crate) async fn skip_overdue(ctx: &AvsContext, from: Position, margin_seconds: u64) -> Result<Position, Error> {
    let head = *ctx.chain.heads().borrow();
    let age = ctx.ledger.read(State::deadline_ms).map(|ms| ms.div_ceil(1000).saturating_add(margin_seconds));
    let limit = age.and_then(|age| head.timestamp.checked_sub(age));
    let Some(limit) = limit.filter(|_| from.block < head.block.number) else { return Ok(from) };
    let first = header(&*ctx.chain, from.block).await?;
    if first.timestamp > limit {
        return Ok(from);
    }
    Ok(Position::start_of(boundary(&*ctx.chain, limit, Some(first), head).await?.after.block.number))
}

/// Gives the ledger its first cursor. Without one, scans start at the newest task's event, and would forget pruned
/// blocks before it.
pub(crate) async fn establish(queue: &Queue) -> Result<(), StepError> {
    let ctx = &queue.ctx;
    if ctx.ledger.read(|state| state.queue.cursor.is_none()) {
        let releases = ctx.ledger.read(|state| state.queue.releases);
        let first = first_open(ctx).await?;
        queue.propose_changes(releases, vec![QueueChange::Advance(first)]).await?;
    }
    Ok(())
}

/// Whether half the marks are used.
pub(super) fn has_many_marks(state: &State) -> bool {
    state.settings.as_ref().is_some_and(|settings| state.queue.marks.len() >= settings.max_marks() / 2)
}

/// The leader's side.
pub(super) struct Advancer {
    /// The head at which the last step found nothing more to do.
    idle_at: Option<u64>,
    failures: Failures,
}

impl Advancer {
    pub const fn new() -> Self {
        Self { idle_at: None, failures: Failures::new(Counter::CursorFailure, "failed to advance the cursor") }
    }

    /// Takes one step, and returns the delay until the next.
    pub async fn run(&mut self, queue: &Queue) -> Duration {
        let ctx = &queue.ctx;
        let head = ctx.chain.heads().borrow().block.number;
        if ctx.ledger.read(|state| state.queue.marks.is_empty())
            && !is_idle_check_due(self.idle_at, head, ctx.chain.pace())
        {
            return ctx.timeouts.scan_interval();
        }
        let has_more = advance(queue).await;
        self.idle_at = matches!(has_more, Ok(false)).then_some(head);
        self.failures.record(ctx.counters(), ctx.now(), &has_more);
        match has_more {
            Ok(true) => ctx.timeouts.tick,
            _ if ctx.ledger.read(has_many_marks) => ctx.timeouts.audit_interval(),
            _ => ctx.timeouts.scan_interval(),
        }
    }
}

/// Advances the cursor by at most one page. Returns whether it can advance further.
async fn advance(queue: &Queue) -> Result<bool, StepError> {
    let ctx = &queue.ctx;
    let mut feeds = feeds(ctx).await?;
    feeds.retain(|feed| !feed.is_empty());
    // Without events the cursor moves too, or the first event trigger would replay the cluster's history.
    let head = ctx.chain.heads().borrow().block.number;
    let last = ctx.ledger.read(|state| state.queue.cursor.map_or(state.start_block(), |cursor| cursor.block));
    let min_step = MIN_STEP.blocks(ctx.chain.pace());
    if feeds.is_empty() && head < last.saturating_add(min_step + OVERLAP) {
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
        to > from && (to.block >= from.block.saturating_add(min_step) || ctx.ledger.read(has_marks))
    };
    if !is_worth_advancing(target) {
        return Ok(false);
    }
    let mut progress = queue.progress.lock().await;
    let stop = progress.check(ctx, target, last_final).await?;
    if !progress.is_current(ctx) {
        return Ok(true);
    }
    if let StopReason::Missed(missed) = &stop
        && !ctx.ledger.read(State::is_intake_paused)
    {
        missed.iter().for_each(|(event, why)| queue.report(Report::Missed(event.chain_id, event.id, why.clone())));
    }
    let to = tally::limit(queue, progress.position).await;
    if is_worth_advancing(to)
        && let Err(error) = queue.propose_changes(progress.releases, vec![QueueChange::Advance(to)]).await
    {
        // The voters may see an event that this node's endpoint omitted.
        progress.position = Position::default();
        return Err(error.into());
    }
    Ok(matches!(stop, StopReason::Page))
}
