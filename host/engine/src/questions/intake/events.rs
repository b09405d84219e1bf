//! Scans one chain for events and creates their tasks. Runs on the leader. Block numbers are always those of the AVS's chain: the events
//! of a source chain have a [position](eigenshift_engine_reads::source_events) there.

mod groups;
mod next;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_diagnosis::failures::Failures;
use eigenshift_engine_reads::confirmed::final_number;
use eigenshift_engine_reads::event_log::{FeedPager, PAGE_EVENTS, RESCAN, probe};
use eigenshift_engine_reads::feed::{Event, Feed};
use eigenshift_env::Backoff;
use eigenshift_ledger::State;
use eigenshift_ledger::queue::{Intake, Position, QuestionId};
use eigenshift_types::B256;
use eigenshift_types::logic::CallError;

use self::next::{AfterAttempt, LocalView, WaitingEvent, after_attempt, is_dropped, until_next_try};
use crate::context::AvsContext;
use crate::context::blocks::polled_confirmed_number;
use crate::health::{ChainRead, Health};
use crate::questions::backlog::Backlog;
use crate::questions::intake::concurrent::{ConcurrentCreator, RESULT_POLL_INTERVAL};
use crate::questions::state::Report;
use crate::questions::window::window_floor;
use crate::questions::{Queue, cursor};
use crate::tasks::create::read_ahead::ReadAhead;
use crate::tasks::create::{Firing, TriggerError, Triggered};
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::ALREADY_ANSWERED;
use crate::tasks::sources::feeds::feed_of;

/// Interval at which skipped blocks are requested again.
const PRUNED_PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum time between two attempts to give the ledger its first cursor.
const CURSOR_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The leader's progress through the chain's events. A backlog stays on chain: only one page is held in memory.
pub(crate) struct Events {
    queue: Arc<Queue>,
    /// The source chain. None for the AVS's own chain.
    chain_id: Option<u64>,
    /// The term in which this node leads.
    term: u64,
    /// Set if scanned blocks may have been reorged, or scanned by other leaders.
    must_rewind: bool,
    /// The ledger's count of released events (events allowed to get a new task) at the last rewind.
    releases: u64,
    /// The ledger's count of activations at the last scan.
    activations: u64,
    /// The block number of an event for which a former leader did not create a task.
    withheld: Option<u64>,
    /// The event at which the last scan stopped for lack of task capacity.
    pub waiting_for_capacity: Option<Position>,
    /// The digest of a plugin bundle, and its cached feed, if it has one for this chain.
    feed: Option<(B256, Option<Feed>)>,
    pager: FeedPager,
    /// The first block that this node has not read yet.
    cursor: u64,
    /// Blocks before this one are not rescanned: they are pruned, beyond the overlap, or have too many events.
    repeat_from: u64,
    /// The events of the last page that are not handled yet.
    unread: VecDeque<Event>,
    ahead: ReadAhead,
    /// The last pruned block that the scan has skipped, until the ledger's cursor passes it or it is readable again.
    last_pruned: Option<u64>,
    /// When that block is tried again (monotonic).
    next_probe: Duration,
    next_cursor_attempt: Duration,
    /// Events that created no task, in blocks that may be rescanned.
    ignored: BTreeSet<QuestionId>,
    /// Events whose tasks cannot be created now.
    waiting: BTreeMap<QuestionId, WaitingEvent>,
    failures: Failures,
    backoff: Backoff,
}

impl Events {
    pub fn new(queue: Arc<Queue>, chain_id: Option<u64>, backoff: Backoff) -> Self {
        Self {
            queue,
            chain_id,
            term: 0,
            must_rewind: true,
            releases: 0,
            activations: 0,
            withheld: None,
            waiting_for_capacity: None,
            feed: None,
            pager: FeedPager::default(),
            cursor: 0,
            repeat_from: 0,
            unread: VecDeque::new(),
            ahead: ReadAhead::new(),
            last_pruned: None,
            next_probe: Duration::ZERO,
            next_cursor_attempt: Duration::ZERO,
            ignored: BTreeSet::new(),
            waiting: BTreeMap::new(),
            failures: Failures::new(Counter::EventScanFailure, "events not read yet"),
            backoff,
        }
    }

    /// Notes that this node leads in `term`.
    pub fn lead(&mut self, health: &Health, backlog: &Backlog, term: u64) {
        if std::mem::replace(&mut self.term, term) == term {
            return;
        }
        let first_unread = self.unread.front().map_or(self.cursor, |event| event.id.position.block);
        self.withheld = backlog.oldest_withheld(self.chain_id).filter(|block| *block < first_unread);
        // The ledger shows when other leaders have released an event, so a new term needs no rewind. This matters under
        // load, when the leader may change after every task.
        self.must_rewind |= self.withheld.is_some();
        health.record_read(self.chain_id.map_or(ChainRead::Events, ChainRead::Source), None);
    }

    pub fn on_reorg(&mut self) {
        self.must_rewind = true;
        // The reorg may have dropped an answer, so an ignored event may need a task again.
        self.ignored.clear();
    }

    /// After an activation, offers the new bundle every event from the ledger's cursor on that has no record.
    fn follow_activation(&mut self, ctx: &AvsContext, creator: &ConcurrentCreator) {
        let activations = ctx.ledger.read(|state| state.activations);
        if std::mem::replace(&mut self.activations, activations) != activations {
            creator.forget_events();
            self.queue.report(Report::Read(self.chain_id, Position::default()));
            self.ignored.clear();
            self.unread.clear();
            self.cursor = 0;
            self.must_rewind = true;
        }
    }

    pub fn wants_blocks(&self) -> bool {
        self.feed.as_ref().is_some_and(|(_, feed)| feed.is_some())
    }

    /// Creates the tasks of the next events. Returns the delay until the next scan, or none if all confirmed blocks have been read.
    pub async fn scan(&mut self, ctx: &AvsContext, creator: &ConcurrentCreator) -> Result<Option<Duration>, StepError> {
        self.waiting_for_capacity = None;
        self.follow_activation(ctx, creator);
        let known = self.feed.take();
        let logic = ctx.active_logic().ok_or(StepError::ActiveBundleNotLoaded)?;
        if logic.source().is_none() {
            return Ok(None);
        }
        let digest = logic.bundle_digest();
        let feed = match known {
            Some((of, feed)) if of == digest => feed,
            known => {
                // The rest of the page was read with other filters.
                self.must_rewind |= known.is_some();
                feed_of(logic.as_ref(), self.chain_id).await?
            }
        };
        self.feed = Some((digest, feed.clone()));
        let Some(feed) = feed else { return Ok(None) };
        // The backlog stays on chain, and claims no capacity: only retries can end the pause.
        if ctx.ledger.read(State::is_intake_paused) {
            return Ok(Some(ctx.timeouts.tick * 10));
        }
        self.probe_pruned(ctx, &feed).await;
        let releases = ctx.ledger.read(|state| state.queue.releases);
        if self.must_rewind || (releases != self.releases && self.unread.is_empty()) {
            self.rewind(ctx, releases).await?;
        }
        if let Some(delay) = self.retry_waiting(ctx, creator).await {
            return Ok(Some(delay));
        }
        let is_new_page = self.unread.is_empty();
        let has_more = !is_new_page || self.read(ctx, &feed).await?;
        if is_new_page {
            self.read_ahead(ctx, creator, 0);
        }
        let delay = self.create_tasks(ctx, creator).await;
        let first_unread = self.unread.front().map_or(Position::start_of(self.cursor), |event| event.id.position);
        self.queue.report(Report::Read(
            self.chain_id,
            self.waiting.keys().map(|id| id.position).fold(first_unread, Position::min),
        ));
        self.backoff.reset();
        Ok(delay.or(has_more.then_some(Duration::ZERO)).or_else(|| until_next_try(&self.waiting, ctx.now())))
    }

    /// Requests a rewind if an endpoint serves the skipped blocks again.
    async fn probe_pruned(&mut self, ctx: &AvsContext, feed: &Feed) {
        let Some(last) = self.last_pruned.filter(|_| ctx.now() >= self.next_probe) else { return };
        self.next_probe = ctx.now() + PRUNED_PROBE_INTERVAL;
        if ctx.ledger.read(|state| state.queue.cursor.is_none_or(|position| position.block > last)) {
            self.last_pruned = None;
        } else if let Ok(Some(_)) =
            Box::pin(probe(&*ctx.chain, feed, last, self.cursor.saturating_sub(1).max(last))).await
        {
            self.last_pruned = None;
            // The rewind stops at the ledger's cursor.
            self.cursor = 0;
            self.unread.clear();
            self.must_rewind = true;
        }
    }

    /// Reads the next page. Returns whether confirmed blocks follow it.
    async fn read(&mut self, ctx: &AvsContext, feed: &Feed) -> Result<bool, StepError> {
        let confirmed = polled_confirmed_number(ctx).await?;
        let Some(confirmed) = confirmed.filter(|confirmed| *confirmed >= self.cursor) else { return Ok(false) };
        let newest = feed.readable(&*ctx.chain, confirmed).await?;
        let Some(newest) = newest.filter(|newest| *newest >= self.cursor) else { return Ok(false) };
        let pace = ctx.chain.pace();
        let first = |state: &State| state.queue.cursor.unwrap_or_default().max(Position::start_of(state.start_block()));
        let repeated = Position::start_of(self.cursor.saturating_sub(RESCAN.blocks(pace)).max(self.repeat_from));
        let from = repeated.max(ctx.ledger.read(first)).max(window_floor(ctx).await?);
        if from.block > newest {
            return Ok(false);
        }
        let page = self.pager.read_retained(&*ctx.chain, feed, from, newest).await?;
        if let Some(last) = page.last_pruned {
            // Blocks of the overlap have been read before.
            if last >= self.cursor {
                Box::pin(cursor::establish(&self.queue)).await?;
                self.last_pruned = Some(last);
                ctx.counters().add(Counter::EventScan, "pruned-logs");
                tracing::warn!(first = from.block, last, "pruned logs skipped: add an endpoint that serves old logs");
            }
            self.repeat_from = last.saturating_add(1);
        }
        let next = page.last_block.saturating_add(1);
        self.repeat_from = self.repeat_from.max(next.saturating_sub(self.pager.overlap(pace)));
        if page.events.len() > PAGE_EVENTS / 4 || page.last_block < newest {
            self.repeat_from = next;
            self.queue.health.activity.note_unrepeated_scan();
        }
        self.ignored.retain(|id| id.position >= from);
        self.cursor = self.cursor.max(next);
        debug_assert!(page.events.is_sorted_by_key(|event| event.id.position), "the cursor would pass an unread event");
        self.unread = page.events.into();
        self.ahead.retain(|id| self.waiting.contains_key(id));
        Ok(page.last_block < newest)
    }

    fn is_new(&self, ctx: &AvsContext, id: &QuestionId) -> bool {
        !self.ignored.contains(id) && ctx.ledger.read(|state| state.intake(id)) == Intake::New
    }

    /// Slow gathers can be overtaken by any number of blocks only if the ledger has a cursor.
    async fn establish_cursor(&mut self, ctx: &AvsContext) {
        if observes_slowly(ctx) && ctx.now() >= self.next_cursor_attempt {
            if let Err(error) = Box::pin(cursor::establish(&self.queue)).await {
                tracing::debug!("the ledger has no cursor yet: {error}");
            }
            self.next_cursor_attempt = ctx.now() + CURSOR_RETRY_INTERVAL;
        }
    }

    fn local_view(&self, ctx: &AvsContext) -> LocalView<'_> {
        let is_slow = observes_slowly(ctx) && ctx.ledger.read(|state| state.queue.cursor.is_some());
        LocalView {
            now: ctx.now(),
            tick: ctx.timeouts.tick,
            waiting: &self.waiting,
            is_queue_busy: self.queue.summary.borrow().is_busy,
            slow_capacity: is_slow.then(|| ctx.active_logic().map_or(0, |logic| logic.long_call_capacity())),
        }
    }

    /// Retries the waiting events that are due. Returns a delay if no event can get a task now.
    async fn retry_waiting(&mut self, ctx: &AvsContext, creator: &ConcurrentCreator) -> Option<Duration> {
        let now = ctx.now();
        let due = self.waiting.iter().filter(|(_, waiting)| waiting.next_try <= now).map(|(id, _)| *id);
        for id in Vec::from_iter(due) {
            let mut waiting = self.waiting.remove(&id)?;
            let next = if !self.is_new(ctx, &id) {
                AfterAttempt::Done
            } else if self.ahead.is_running(&id) {
                AfterAttempt::Gathering
            } else {
                self.queue.report(Report::Arriving);
                let firing = Firing::of_event(ctx, waiting.event.clone(), self.ahead.take(id).await.flatten());
                let created = creator.create(ctx, firing).await;
                self.conclude(ctx, creator, &mut waiting, created).await
            };
            match next {
                AfterAttempt::Done | AfterAttempt::Ignore(_) | AfterAttempt::Defer(_) => continue,
                AfterAttempt::Blocked(delay) => {
                    self.waiting_for_capacity = Some(id.position);
                    self.waiting.insert(id, waiting);
                    return Some(delay);
                }
                AfterAttempt::Later(delay, why) => {
                    waiting.next_try = now + delay;
                    waiting.why = Some(why);
                }
                AfterAttempt::Gathering => waiting.next_try = now + RESULT_POLL_INTERVAL,
            }
            self.waiting.insert(id, waiting);
        }
        None
    }

    /// Counts a failed scan, and returns the delay until the next scan.
    pub fn record_scan_result(
        &mut self,
        ctx: &AvsContext,
        scanned: Result<Option<Duration>, StepError>,
    ) -> Option<Duration> {
        self.failures.record(ctx.counters(), ctx.now(), &scanned);
        scanned.unwrap_or_else(|_| {
            ctx.counters().add(Counter::EventScan, "failed");
            Some(self.backoff.next_delay())
        })
    }

    /// Rewinds to the first block that may contain a new event. Non-final blocks may have been reorged since a leader scanned them.
    async fn rewind(&mut self, ctx: &AvsContext, releases: u64) -> Result<(), StepError> {
        let last_final = final_number(&*ctx.chain).await?;
        let oldest_waiting_block =
            self.waiting.keys().map(|id| id.position.block).chain(self.withheld).min().unwrap_or(u64::MAX);
        let read = self.unread.front().map_or(self.cursor, |event| event.id.position.block);
        let read = if releases == self.releases { read.min(last_final).min(oldest_waiting_block) } else { 0 };
        self.repeat_from = cursor::first_open(ctx).await?.block;
        self.cursor = read.max(self.repeat_from);
        self.must_rewind = false;
        self.withheld = None;
        self.releases = releases;
        self.unread.clear();
        self.waiting.clear();
        Ok(())
    }

    /// Decides what follows an attempt to create an event's task, and records an event that is ignored or deferred.
    async fn conclude(
        &mut self,
        ctx: &AvsContext,
        creator: &ConcurrentCreator,
        waiting: &mut WaitingEvent,
        created: Option<Result<Triggered, TriggerError>>,
    ) -> AfterAttempt {
        let id = waiting.event.id;
        if let Some(Err(error)) = &created
            && is_dropped(error)
        {
            ctx.counters().add(Counter::EventDropped, error.code());
        }
        let is_stalled =
            matches!(created, Some(Err(TriggerError::NoOperators(_)))) && creator.creator.blocker().await.is_some();
        let after = after_attempt(waiting, created, &self.local_view(ctx), is_stalled);
        match &after {
            AfterAttempt::Ignore(reason) => {
                tracing::debug!(block = %id.block(), "event ignored: {reason}");
                if reason != ALREADY_ANSWERED {
                    ctx.counters().add(Counter::EventIgnored, "ignored");
                }
            }
            AfterAttempt::Defer(error) => {
                if let TriggerError::Plugin(delay @ CallError::RetryAfter(_)) = error {
                    ctx.refusals.note(&id.trigger(ctx.service.chain_id), Some(delay), ctx.now());
                }
                self.queue.report(Report::Failed(id, error.reason()));
            }
            _ => return after,
        }
        self.ignored.insert(id);
        after
    }
}

fn observes_slowly(ctx: &AvsContext) -> bool {
    !ctx.observe_time(ctx.ledger.read(|state| state.bundle)).is_zero()
}
