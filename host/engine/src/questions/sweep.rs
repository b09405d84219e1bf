//! Runs the [sweep](eigenshift_ledger::durable), which shows a newly activated bundle the unanswered events behind the
//! cursor, and moves the floor at which sweeps start.
//!
//! The leader adds the events that it finds to the waiting list, where they get their tasks as retries.
//! Each voter repeats the [cursor's](super::cursor) check before it lets the sweep move.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::source::search::header;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_diagnosis::failures::Failures;
use eigenshift_engine_reads::event_log::{MergedPager, probe};
use eigenshift_engine_reads::feed::{Event, Feed};
use eigenshift_env::Backoff;
use eigenshift_ledger::State;
use eigenshift_ledger::queue::{Intake, Position, QuestionId, QueueChange, short_reason};

use super::Queue;
use super::cursor::{StopReason, check_page, skip_overdue};
use super::state::Report;
use crate::context::AvsContext;
use crate::context::blocks::polled_confirmed_number;
use crate::context::pruned::Gap;
use crate::health::deadline::Deadline;
use crate::health::rules::{Evidence, Judgment, Work};
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::block_time;
use crate::tasks::sources::feeds::feeds;

/// The floor moves this many times per deadline, and at most once per [`MIN_FLOOR_STEP_SECONDS`].
const FLOOR_STEPS: u64 = 8;
const MIN_FLOOR_STEP_SECONDS: u64 = 600;
/// Lets voters whose endpoints are behind approve the floor.
const FLOOR_MARGIN_SECONDS: u64 = 60;

/// The ledger's running sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sweep {
    activations: u64,
    next: Position,
    end: Position,
}

impl Sweep {
    fn of(state: &State) -> Option<Self> {
        Some(Self { activations: state.activations, next: state.queue.durable.sweep?, end: state.queue.cursor? })
    }

    fn is_running(self, state: &State) -> bool {
        Self::of(state).is_some_and(|current| current.activations == self.activations)
    }
}

/// How far this node has checked the events under one activation.
#[derive(Default)]
pub(super) struct SweepProgress {
    activations: u64,
    position: Position,
    /// The last block before `position` whose logs were pruned. Later events are opened, but this node does not move
    /// the sweep until that block is readable or overdue.
    last_pruned: Option<u64>,
    pager: MergedPager,
}

impl SweepProgress {
    fn restart(&mut self, ctx: &AvsContext, sweep: Sweep) {
        *self = Self { activations: sweep.activations, ..Self::default() };
        *ctx.sightings.pruned_logs.in_sweep.lock() = None;
    }

    fn verified(&self) -> Option<Position> {
        self.last_pruned.is_none().then_some(self.position)
    }

    /// Checks one page of the events before `target`. The result counts only if the sweep is still running afterwards.
    async fn check(&mut self, ctx: &AvsContext, sweep: Sweep, target: Position) -> Result<StopReason, StepError> {
        if self.activations != sweep.activations {
            self.restart(ctx, sweep);
        }
        let first = skip_overdue(ctx, sweep.next, 0).await?.min(sweep.end);
        if let Some(last) = self.last_pruned.take_if(|last| *last < first.block)
            && last >= sweep.next.block
        {
            ctx.counters().add(Counter::EventDropped, "pruned-logs");
            tracing::warn!(last, "blocks with pruned logs not swept: their unanswered questions must be asked again");
        }
        self.position = self.position.max(first);
        if self.position >= target {
            return Ok(StopReason::Target);
        }
        let feeds = feeds(ctx).await?;
        let page = self.pager.read(&*ctx.chain, &feeds, self.position, target.block, true).await?;
        if let Some(last) = page.last_pruned {
            let gap = Gap::read(&*ctx.chain, first.block, last).await?;
            *ctx.sightings.pruned_logs.in_sweep.lock() = Some(gap);
            self.last_pruned = self.last_pruned.max(Some(last));
        }
        let confirmed = polled_confirmed_number(ctx).await?.ok_or(StepError::UnknownFinalBlock)?;
        Box::pin(check_page(ctx, page, &mut self.position, target, confirmed)).await
    }

    /// Opens the missed events of one chain, as far as it is readable.
    async fn open_feed(&mut self, queue: &Queue, sweep: Sweep, feed: &Feed) -> Result<(), StepError> {
        let ctx = &queue.ctx;
        self.position = skip_overdue(ctx, self.position.max(sweep.next), 0).await?;
        let Some(last) = feed.readable(&*ctx.chain, sweep.end.block).await? else { return Ok(()) };
        let target = Position::start_of(last.saturating_add(1)).min(sweep.end);
        while self.position < target
            && ctx.leads()
            && ctx.ledger.read(unpaused).is_some_and(|current| current.activations == sweep.activations)
        {
            let page = self.pager.read(&*ctx.chain, std::slice::from_ref(feed), self.position, last, true).await?;
            let confirmed = polled_confirmed_number(ctx).await?.ok_or(StepError::UnknownFinalBlock)?;
            match Box::pin(check_page(ctx, page, &mut self.position, target, confirmed)).await? {
                StopReason::Missed(missed) => open(queue, &missed).await?,
                StopReason::Page => {}
                StopReason::Target | StopReason::Pending => break,
            }
            ctx.env.clock.sleep(ctx.timeouts.tick).await;
        }
        Ok(())
    }

    /// Starts again if an endpoint serves the pruned blocks now.
    async fn probe_pruned(&mut self, ctx: &AvsContext, sweep: Sweep) -> Result<(), StepError> {
        let Some(last) = self.last_pruned else { return Ok(()) };
        for feed in feeds(ctx).await? {
            if !feed.is_empty() && probe(&*ctx.chain, &feed, last, self.position.block.max(last)).await?.is_none() {
                return Ok(());
            }
        }
        self.restart(ctx, sweep);
        Ok(())
    }
}

/// Runs on a voter: checks that every selected event before `to` is recorded, ignored, answered or overdue.
pub(super) async fn confirms(queue: &Queue, activations: u64, to: Position) -> Result<bool, StepError> {
    let ctx = &queue.ctx;
    let mut progress = queue.sweep.lock().await;
    loop {
        let sweep = ctx.ledger.read(Sweep::of).filter(|sweep| sweep.activations == activations && to <= sweep.end);
        let Some(sweep) = sweep else { return Ok(false) };
        let stop = Box::pin(progress.check(ctx, sweep, to)).await?;
        if !matches!(stop, StopReason::Page) {
            return Ok(progress.verified() >= Some(to) && ctx.ledger.read(|state| sweep.is_running(state)));
        }
    }
}

/// Runs on a voter: checks that the deadline of all events before `to` has passed.
pub(super) async fn confirms_floor(queue: &Queue, to: Position) -> Result<bool, StepError> {
    let ctx = &queue.ctx;
    if ctx.ledger.read(|state| state.queue.cursor) < Some(to) {
        return Ok(false);
    }
    let last = header(&*ctx.chain, to.block.saturating_sub(u64::from(to.log_index == 0))).await?;
    let now = ctx.chain.heads().borrow().timestamp;
    Ok(ctx.ledger.read(|state| state.is_past_deadline(last.timestamp, now)))
}

/// What a voter would have done as the leader. Moving the sweep by less does not satisfy it.
#[derive(Clone, Copy)]
struct Expectation {
    sweep: Sweep,
    position: Option<Position>,
    opened: Option<QuestionId>,
    deadline: Deadline,
}

impl Expectation {
    fn is_pending(&self, state: &State) -> bool {
        let is_unopened = self.opened.is_some_and(|id| state.intake(&id) == Intake::New);
        self.sweep.is_running(state) && (state.queue.durable.sweep < self.position || is_unopened)
    }
}

/// Sweeps and moves the floor while this node leads. Otherwise checks that the leader sweeps.
pub(super) struct Sweeper {
    queue: Arc<Queue>,
    expectation: Option<Expectation>,
    /// A floor and the timestamp of its block.
    floor: Option<(Position, u64)>,
    /// How far each chain has been checked on its own. The key is that of [`Feed::chain_id`].
    ahead: BTreeMap<Option<u64>, SweepProgress>,
    sweep_failures: Failures,
    floor_failures: Failures,
    backoff: Backoff,
}

/// The activation whose sweep can proceed, and whether this node leads. A step is due when these change.
pub(super) fn inputs(state: &State, leads: bool) -> Option<(u64, bool)> {
    unpaused(state).map(|sweep| (sweep.activations, leads))
}

fn unpaused(state: &State) -> Option<Sweep> {
    Sweep::of(state).filter(|_| !state.is_intake_paused())
}

impl Sweeper {
    pub fn new(queue: Arc<Queue>) -> Self {
        Self {
            backoff: queue.ctx.timeouts.backoff(),
            queue,
            expectation: None,
            floor: None,
            ahead: BTreeMap::new(),
            sweep_failures: Failures::new(Counter::SweepFailure, "failed to sweep earlier events"),
            floor_failures: Failures::new(Counter::SweepFailure, "failed to move the floor"),
        }
    }

    /// Takes one step, and returns the delay until the next.
    pub async fn run(&mut self) -> Duration {
        let ctx = Arc::clone(&self.queue.ctx);
        let has_more = Box::pin(self.step()).await;
        self.sweep_failures.record(ctx.counters(), ctx.now(), &has_more);
        if ctx.leads() {
            if !matches!(has_more, Ok(true)) {
                Box::pin(self.open_ahead()).await;
            }
            let moved = Box::pin(self.move_floor()).await;
            self.floor_failures.record(ctx.counters(), ctx.now(), &moved);
        }
        let Ok(has_more) = has_more else { return self.backoff.next_delay() };
        self.backoff.reset();
        if has_more { ctx.timeouts.tick } else { ctx.timeouts.scan_interval() }
    }

    /// Handles one page. Returns whether the next step is due at once.
    async fn step(&mut self) -> Result<bool, StepError> {
        let queue = Arc::clone(&self.queue);
        let ctx = &queue.ctx;
        // Whatever keeps this node from checking may also hold up the leader, so each early return excuses it.
        let expectation = self.expectation.take();
        let sweep = ctx.ledger.read(|state| unpaused(state).filter(|_| state.voters.contains(&ctx.identity.node)));
        let Some(sweep) = sweep else { return Ok(false) };
        let target = readable_end(ctx, sweep).await?;
        let mut progress = queue.sweep.lock().await;
        progress.probe_pruned(ctx, sweep).await?;
        let before = progress.position;
        let stop = progress.check(ctx, sweep, target).await?;
        if !ctx.ledger.read(|state| sweep.is_running(state)) {
            return Ok(true);
        }
        let has_next_page = matches!(stop, StopReason::Page);
        let missed = if let StopReason::Missed(missed) = stop { missed } else { Vec::new() };
        let position = progress.verified().filter(|position| *position > sweep.next);
        if !ctx.leads() {
            let opened = missed.last().map(|(event, _)| event.id);
            let deadline = Deadline::after(Work::Sweep.timeout(&ctx.timeouts), ctx.now());
            let new = Expectation { sweep, position, opened, deadline };
            let pending = expectation.filter(|old| ctx.ledger.read(|state| old.is_pending(state))).unwrap_or(new);
            self.expectation = match queue.health.report(Evidence::Outstanding(Work::Sweep, pending.deadline, None)) {
                Judgment::Forget => None,
                Judgment::Postpone(_) => Some(pending),
                _ => Some(new),
            };
            return Ok(has_next_page);
        }
        open(&queue, &missed).await?;
        if let Some(to) = position
            && let Err(error) =
                queue.propose_changes(0, vec![QueueChange::Sweep { activations: sweep.activations, to }]).await
        {
            // The voters may see an event that this node's endpoint omitted.
            progress.position = before.min(to);
            return Err(error.into());
        }
        Ok(has_next_page || !missed.is_empty())
    }

    /// Opens the events of each chain on its own, because one unreadable chain stops the sweep's position.
    async fn open_ahead(&mut self) {
        let ctx = &self.queue.ctx;
        let Some(sweep) = ctx.ledger.read(unpaused) else { return };
        let mut feeds = feeds(ctx).await.unwrap_or_default();
        feeds.retain(|feed| !feed.is_empty());
        if feeds.len() < 2 {
            return;
        }
        self.ahead.retain(|_, progress| progress.activations == sweep.activations);
        for feed in &feeds {
            let progress = self.ahead.entry(feed.chain_id()).or_default();
            progress.activations = sweep.activations;
            if let Err(error) = progress.open_feed(&self.queue, sweep, feed).await {
                tracing::debug!(chain = feed.chain_id(), "earlier events not swept yet: {error}");
            }
        }
    }

    /// Sends no request until a step is due, except one for each new floor.
    async fn move_floor(&mut self) -> Result<(), StepError> {
        let ctx = &self.queue.ctx;
        let known = ctx.ledger.read(|state| {
            // A full history pushes the floor past declined questions, which must still expire.
            let durable = &state.queue.durable;
            let oldest = durable.declined.keys().take(1).map(|id| id.position).fold(durable.floor?, Ord::min);
            Some((oldest, state.queue.cursor?, state.deadline_ms()?))
        });
        let Some((floor, cursor, deadline_ms)) = known.filter(|(floor, cursor, _)| floor.block < cursor.block) else {
            return Ok(());
        };
        let time = match self.floor {
            Some((known, time)) if known == floor => time,
            _ => header(&*ctx.chain, floor.block).await?.timestamp,
        };
        self.floor = Some((floor, time));
        let now = ctx.chain.heads().borrow().timestamp;
        if is_floor_due(now.saturating_sub(time), deadline_ms / 1000) {
            let to = skip_overdue(ctx, floor, FLOOR_MARGIN_SECONDS).await?.min(cursor);
            self.queue.propose_changes(0, vec![QueueChange::Floor(to)]).await?;
        }
        Ok(())
    }
}

fn is_floor_due(age_seconds: u64, deadline_seconds: u64) -> bool {
    age_seconds.saturating_sub(deadline_seconds) >= (deadline_seconds / FLOOR_STEPS).max(MIN_FLOOR_STEP_SECONDS)
}

/// The end of the sweep, unless a source chain that the new bundle has added is behind it.
async fn readable_end(ctx: &AvsContext, sweep: Sweep) -> Result<Position, StepError> {
    let mut block = sweep.end.block;
    for feed in feeds(ctx).await? {
        if !feed.is_empty() {
            block = feed.readable(&*ctx.chain, block).await?.unwrap_or_default();
        }
    }
    Ok(if block < sweep.end.block { Position::start_of(block) } else { sweep.end })
}

/// Adds missed events to the waiting list.
async fn open(queue: &Queue, missed: &[(Event, String)]) -> Result<(), StepError> {
    let mut changes = Vec::new();
    for (event, why) in missed {
        let time = block_time(&queue.ctx, event.id.block()).await?;
        changes.push(QueueChange::Defer { id: event.id, time, reason: short_reason(why) });
    }
    if !changes.is_empty()
        && let Err(error) = queue.propose_changes(0, changes).await
    {
        // The driver proposes disputed changes one by one.
        missed.iter().for_each(|(event, why)| queue.report(Report::Failed(event.id, why.clone())));
        return Err(error.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_cannot_meet_an_expectation_by_creeping_and_an_activation_ends_it() {
        let mut state = State::default();
        state.queue.cursor = Some(Position::start_of(900));
        state.queue.durable.sweep = Some(Position::start_of(0));
        let sweep = Sweep::of(&state).unwrap();
        let position = Some(Position::start_of(500));
        let deadline = Deadline::due(Duration::ZERO, Duration::ZERO);
        let expectation = Expectation { sweep, position, opened: None, deadline };
        for (next, activations, expected) in
            [(Some(1), 0, true), (Some(500), 0, false), (None, 0, false), (Some(1), 1, false)]
        {
            state.queue.durable.sweep = next.map(Position::start_of);
            state.activations = activations;
            assert_eq!(expectation.is_pending(&state), expected, "{next:?}");
        }
    }

    #[test]
    fn the_floor_moves_eight_times_per_deadline_and_at_most_every_ten_minutes() {
        assert_eq!([24, 26, 27].map(|hours| is_floor_due(hours * 3600, 86_400)), [false, false, true]);
        assert_eq!([659, 660].map(|age| is_floor_due(age, 60)), [false, true]);
    }
}
