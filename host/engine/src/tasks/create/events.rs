//! Reads the chain's events and creates their tasks, at the leader.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::queue::{Intake, Position, QuestionId};
use eigenshift_ledger::{State, TriggerId};
use eigenshift_types::logic::{Blame, CallError, EventFilter, Trigger};
use eigenshift_types::{B256, EventLog};

use crate::chain::event_log::{OVERLAP, PAGE_EVENTS, Pager};
use crate::context::blocks::{confirmed_number, final_number};
use crate::context::{AvsContext, Backoff, text};
use crate::health::{Health, Reading};
use crate::logic::caught;
use crate::tasks::common::assess::{first_open, window_floor};
use crate::tasks::create::concurrent::{AtOnce, LOOK_AGAIN};
use crate::tasks::create::triggers::{LONGEST_PAUSE, retry_pause};
use crate::tasks::create::{TriggerError, Triggered};
use crate::tasks::queue::Queue;
use crate::tasks::verify::backlog::Backlog;
use crate::telemetry::counters::Counters;

/// Without a deadline, an event waits at least so long for its task to be created.
pub(crate) const MIN_WAIT: Duration = Duration::from_secs(1800);

/// Events that are handled before the timers get their turn.
const MAX_BATCH: usize = 256;

/// Most events that wait for their tasks while later ones get theirs.
const MOST_WAITING: usize = 64;

/// Before ledger version 4: most events that wait besides, because operators could not observe for them. Any user of the contract can ask for something that does not
/// exist, so these must not hold up others: beyond this number, the oldest is dropped.
const MOST_UNOBSERVED: usize = 1024;

/// For so many of these the leader gathers again at a time. The other places of [`AtOnce`] stay free for new events and for timers.
const MOST_REPEATED: usize = 2;

/// An event whose task cannot be created now. Times are monotonic.
struct Waiting {
    event: EventLog,
    since: Duration,
    next_try: Duration,
    /// Why the last try failed. None during the first one.
    why: Option<TriggerError>,
    /// Whether the leader gathers for it again at the moment.
    is_repeated: bool,
    backoff: Backoff,
}

impl Waiting {
    const fn is_unobserved(&self) -> bool {
        matches!(self.why, Some(TriggerError::NotObserved(_)))
    }
}

/// What comes after a try to create an event's task.
enum Next {
    /// The next event.
    Done,
    /// Another try after this pause. Later events may overtake it.
    Later(Duration, TriggerError),
    /// The leader gathers observations for it. Events of the next blocks may overtake it.
    Gathering,
    /// Nothing until this pause is over: no event can have a task.
    Pause(Duration),
}

/// How far the leader has read the chain's events. A backlog stays on chain: only one page of it is here.
pub(crate) struct Events {
    queue: Arc<Queue>,
    /// The term in which this node leads.
    term: u64,
    /// Whether blocks that this node has read may have been replaced, or read by other leaders.
    must_go_back: bool,
    /// The ledger's count of released events when this node last went back for them.
    releases: u64,
    /// The block of an event that a former leader has withheld.
    withheld: Option<u64>,
    /// Whether the last scan ended at an event that has no room for its task.
    pub waits_for_room: bool,
    /// The filters of the bundle with this digest.
    filters: Option<(B256, Vec<EventFilter>)>,
    pager: Pager,
    /// The first block that this node has not read yet.
    cursor: u64,
    /// No block before this one is read a second time: they have too many events.
    repeat_from: u64,
    /// What is left of the last page.
    unread: VecDeque<EventLog>,
    /// Events that created no task, in blocks that the leader may read again.
    ignored: BTreeSet<QuestionId>,
    /// Events whose tasks cannot be created now.
    waiting: BTreeMap<QuestionId, Waiting>,
    backoff: Backoff,
}

impl Events {
    pub fn new(queue: Arc<Queue>, backoff: Backoff) -> Self {
        Self {
            queue,
            term: 0,
            must_go_back: true,
            releases: 0,
            withheld: None,
            waits_for_room: false,
            filters: None,
            pager: Pager::default(),
            cursor: 0,
            repeat_from: 0,
            unread: VecDeque::new(),
            ignored: BTreeSet::new(),
            waiting: BTreeMap::new(),
            backoff,
        }
    }

    /// This node leads in this term.
    pub fn lead(&mut self, ctx: &AvsContext, health: &Health, backlog: &Backlog, term: u64) {
        if std::mem::replace(&mut self.term, term) == term {
            return;
        }
        let first_unread = self.unread.front().map_or(self.cursor, |event| event.block.number);
        self.withheld = backlog.oldest_withheld().filter(|block| *block < first_unread);
        // From version 4 on, the ledger says when other leaders have freed an event. Leadership may move with each task of a flood.
        self.must_go_back |= self.withheld.is_some() || ctx.ledger.read(State::version) < 4;
        health.see_reading(Reading::Events, None);
    }

    pub fn see_reorg(&mut self) {
        self.must_go_back = true;
        // The chain may have dropped an answer.
        self.ignored.clear();
    }

    pub fn wants_blocks(&self) -> bool {
        self.filters.as_ref().is_some_and(|(_, filters)| !filters.is_empty())
    }

    /// Creates the tasks of the next events. Returns how long to wait until the next look, or none if all confirmed blocks are
    /// read.
    pub async fn scan(&mut self, ctx: &AvsContext, creator: &AtOnce) -> Result<Option<Duration>, String> {
        self.waits_for_room = false;
        let known = self.filters.take();
        let logic = ctx.active_logic().ok_or("the active bundle is not loaded here yet")?;
        let Some(source) = logic.source() else { return Ok(None) };
        let digest = logic.bundle_digest();
        let filters = match known {
            Some((of, filters)) if of == digest => filters,
            known => {
                // The rest of the page was read with other filters.
                self.must_go_back |= known.is_some();
                caught(source.event_filters()).await.map_err(text)?
            }
        };
        self.filters = Some((digest, filters.clone()));
        if filters.is_empty() {
            return Ok(None);
        }
        let releases = ctx.ledger.read(|state| state.queue.releases);
        if self.must_go_back || (releases != self.releases && self.unread.is_empty()) {
            self.go_back(ctx, releases).await?;
        }
        if let Some(pause) = self.try_again(ctx, creator).await {
            self.waits_for_room = true;
            return Ok(Some(pause));
        }
        let has_more = !self.unread.is_empty() || self.read(ctx, &filters).await?;
        let pause = self.create_tasks(ctx, creator).await;
        let first_unread = self.unread.front().map_or(Position::start_of(self.cursor), Position::of);
        self.queue.note_read(self.waiting.keys().map(|id| id.position).fold(first_unread, Position::min));
        self.backoff = Backoff::new(&ctx.timeouts);
        Ok(pause.or(has_more.then_some(Duration::ZERO)).or_else(|| self.until_next_try(ctx.now())))
    }

    /// Reads the next page. Returns whether confirmed blocks follow it.
    async fn read(&mut self, ctx: &AvsContext, filters: &[EventFilter]) -> Result<bool, String> {
        let newest = confirmed_number(ctx).await.map_err(text)?;
        let Some(newest) = newest.filter(|newest| *newest >= self.cursor) else { return Ok(false) };
        let first = |state: &State| {
            let start_block = state.cluster.as_ref().map_or(0, |cluster| cluster.start_block);
            state.queue.cursor.unwrap_or_default().max(Position::start_of(start_block))
        };
        let repeated = Position::start_of(self.cursor.saturating_sub(OVERLAP).max(self.repeat_from));
        let from = repeated.max(ctx.ledger.read(first)).max(window_floor(ctx).await.map_err(text)?);
        if from.block > newest {
            return Ok(false);
        }
        let page = self.pager.read(&*ctx.chain, filters, from, newest).await.map_err(text)?;
        let next = page.last_block.saturating_add(1);
        if page.events.len() > PAGE_EVENTS / 4 || page.last_block < newest {
            self.repeat_from = next;
        }
        self.ignored.retain(|id| id.position >= from);
        self.cursor = self.cursor.max(next);
        self.unread = page.events.into();
        Ok(page.last_block < newest)
    }

    /// Works through the page. Returns a pause if some of it is left.
    async fn create_tasks(&mut self, ctx: &AvsContext, creator: &AtOnce) -> Option<Duration> {
        let mut handled = 0;
        while let Some(event) = self.unread.front().cloned() {
            let id = QuestionId::of_event(&event);
            let now = ctx.now();
            if !self.waiting.contains_key(&id) && self.is_new(ctx, &id) {
                if handled >= MAX_BATCH {
                    return Some(Duration::ZERO);
                }
                if self.queue.is_busy() || !self.may_overtake(&ctx.counters, id.position.block) {
                    return Some(self.until_next_try(now).map_or(ctx.timeouts.tick, |pause| pause.min(LOOK_AGAIN)));
                }
                handled += 1;
                let backoff = Backoff::up_to(LONGEST_PAUSE, &ctx.timeouts);
                let mut waiting = Waiting { event, since: now, next_try: now, why: None, is_repeated: false, backoff };
                match self.create_task(ctx, creator, &mut waiting).await {
                    Next::Done => {}
                    Next::Pause(pause) => {
                        self.waits_for_room = true;
                        return Some(pause);
                    }
                    Next::Gathering => drop(self.waiting.insert(id, Waiting { next_try: now + LOOK_AGAIN, ..waiting })),
                    Next::Later(pause, why) => {
                        tracing::info!(block = %id.block(), "an event waits for its task: {why}");
                        self.waiting.insert(id, Waiting { next_try: now + pause, why: Some(why), ..waiting });
                    }
                }
            }
            self.unread.pop_front();
        }
        None
    }

    fn is_new(&self, ctx: &AvsContext, id: &QuestionId) -> bool {
        !self.ignored.contains(id) && ctx.ledger.read(|state| state.intake(id)) == Intake::New
    }

    /// Whether an event of this block may get its task before those that wait.
    fn may_overtake(&mut self, counters: &Counters, block: u64) -> bool {
        let mut unobserved = self.waiting.iter().filter(|(_, waiting)| waiting.is_unobserved());
        let count = unobserved.clone().count();
        let oldest = unobserved.next().map(|(place, _)| *place);
        let others = self.waiting.len() - count;
        if let Some(oldest) = oldest.filter(|_| count > MOST_UNOBSERVED)
            && let Some(Waiting { why: Some(why), .. }) = self.waiting.remove(&oldest)
        {
            self.drop_event(counters, oldest, &why);
        }
        // The next leader reads only `OVERLAP` blocks before the last event that has a task.
        let would_lose =
            |(id, waiting): (&QuestionId, &Waiting)| waiting.why.is_none() && id.position.block + OVERLAP < block;
        others < MOST_WAITING && !self.waiting.iter().any(would_lose)
    }

    fn until_next_try(&self, now: Duration) -> Option<Duration> {
        self.next_tries().iter().map(|(at, _)| at.saturating_sub(now)).min()
    }

    /// The waiting events whose turn it is, with the time of their next try.
    fn next_tries(&self) -> Vec<(Duration, QuestionId)> {
        let (mut unobserved, others): (Vec<_>, Vec<_>) =
            self.waiting.iter().partition(|(_, waiting)| waiting.is_unobserved());
        unobserved.sort_by_key(|(_, waiting)| (!waiting.is_repeated, waiting.next_try));
        unobserved.truncate(MOST_REPEATED);
        others.into_iter().chain(unobserved).map(|(place, waiting)| (waiting.next_try, *place)).collect()
    }

    /// Tries the events again that wait for their tasks. Returns a pause if no event can have a task now.
    async fn try_again(&mut self, ctx: &AvsContext, creator: &AtOnce) -> Option<Duration> {
        let now = ctx.now();
        for (_, place) in self.next_tries().into_iter().filter(|(at, _)| *at <= now) {
            let mut waiting = self.waiting.remove(&place)?;
            let next =
                if self.is_new(ctx, &place) { self.create_task(ctx, creator, &mut waiting).await } else { Next::Done };
            waiting.is_repeated = matches!(next, Next::Gathering);
            match next {
                Next::Done => continue,
                Next::Pause(pause) => {
                    self.waiting.insert(place, waiting);
                    return Some(pause);
                }
                Next::Later(_, why) if self.is_over(ctx, &waiting).await => {
                    self.drop_event(&ctx.counters, place, &why);
                    continue;
                }
                Next::Later(pause, why) => (waiting.next_try, waiting.why) = (now + pause, Some(why)),
                Next::Gathering => waiting.next_try = now + LOOK_AGAIN,
            }
            self.waiting.insert(place, waiting);
        }
        None
    }

    /// Whether an event has waited for so long that the next leader would not find it any more.
    async fn is_over(&self, ctx: &AvsContext, waiting: &Waiting) -> bool {
        let now = ctx.now();
        now.saturating_sub(waiting.since) >= MIN_WAIT
            && final_number(&*ctx.chain)
                .await
                .is_ok_and(|last| waiting.event.block.number < last.saturating_sub(OVERLAP))
    }

    fn drop_event(&mut self, counters: &Counters, place: QuestionId, why: &TriggerError) {
        counters.count("event-dropped", why.code());
        counters.count("question", if is_rejection(why) { "rejected" } else { "deadline" });
        tracing::warn!(block = place.position.block, tx = %place.tx, "event dropped: {why}");
        self.ignored.insert(place);
    }

    /// Returns when to read events again. A node that cannot read them for some seconds leaves leadership to others.
    pub fn judge(
        &mut self,
        counters: &Counters,
        health: &Health,
        scanned: Result<Option<Duration>, String>,
    ) -> Option<Duration> {
        health.see_reading(Reading::Events, scanned.as_ref().err().map(String::as_str));
        scanned.unwrap_or_else(|why| {
            counters.count("event-scan", "failed");
            tracing::debug!("events not read yet: {why}");
            Some(self.backoff.next())
        })
    }

    /// Goes back to the first block that may hold a new event. Blocks that are not final may have been replaced since a
    /// leader read them.
    async fn go_back(&mut self, ctx: &AvsContext, releases: u64) -> Result<(), String> {
        let last_final = final_number(&*ctx.chain).await.map_err(text)?;
        let waits = self.waiting.keys().map(|id| id.position.block).chain(self.withheld).min().unwrap_or(u64::MAX);
        let read = self.unread.front().map_or(self.cursor, |event| event.block.number);
        let (version, event_block) = ctx.ledger.read(|state| (state.version(), state.event_block));
        self.cursor = if version < 4 {
            // All earlier blocks were read by this node, or by the leader that created the last event's task.
            self.repeat_from = 0;
            read.max(event_block).min(last_final).min(waits)
        } else {
            let read = if releases == self.releases { read.min(last_final).min(waits) } else { 0 };
            self.repeat_from = first_open(ctx).await.map_err(text)?.block;
            read.max(self.repeat_from)
        };
        (self.must_go_back, self.withheld, self.releases) = (false, None, releases);
        self.unread.clear();
        self.waiting.clear();
        Ok(())
    }

    async fn create_task(&mut self, ctx: &AvsContext, creator: &AtOnce, waiting: &mut Waiting) -> Next {
        let block = waiting.event.block;
        let id = QuestionId::of_event(&waiting.event);
        let trigger = TriggerId::of_event(ctx.service.chain_id, &waiting.event);
        let created = creator.create(ctx, trigger.clone(), Trigger::Event(waiting.event.clone()), Some(block)).await;
        let error = match created {
            None => return Next::Gathering,
            Some(Ok(Triggered::Ignored { reason })) => {
                tracing::debug!(%block, "event ignored: {reason}");
                self.ignored.insert(id);
                return Next::Done;
            }
            Some(Ok(_)) => return Next::Done,
            Some(Err(TriggerError::NoRoom(_) | TriggerError::NotLeader)) => return Next::Pause(ctx.timeouts.tick),
            Some(Err(TriggerError::NoOperators(_))) if creator.creator.obstacle().await.is_some() => {
                return Next::Pause(ctx.timeouts.tick * 10);
            }
            Some(Err(error)) => error,
        };
        let pause = retry_pause(&error, ctx.timeouts.tick, &mut waiting.backoff);
        // Only operators that observe call a question invalid here. The voters must hear that from them.
        let is_dropped = matches!(&error, TriggerError::Plugin(error) if error.blame() == Blame::Input && !matches!(error, CallError::InvalidTask(_)));
        if ctx.ledger.read(State::version) < 4 || is_dropped {
            let Some(pause) = pause else {
                self.drop_event(&ctx.counters, id, &error);
                return Next::Done;
            };
            return Next::Later(pause, error);
        }
        // A short failure is not worth a log entry.
        let waited = ctx.now().saturating_sub(waiting.since);
        let is_short = |pause: &Duration| {
            waited + *pause < ctx.timeouts.overdue / 12 && !matches!(error, TriggerError::NotObserved(_))
        };
        if let Some(pause) = pause.filter(is_short) {
            return Next::Later(pause, error);
        }
        if let TriggerError::Plugin(delay @ CallError::RetryAfter(_)) = &error {
            ctx.refusals.note(&trigger, Some(delay), ctx.now());
        }
        self.queue.defer(id, &error.to_string());
        self.ignored.insert(id);
        Next::Done
    }
}

/// Whether the plugin has decided against an event, or fails on it.
const fn is_rejection(error: &TriggerError) -> bool {
    matches!(error, TriggerError::Plugin(error) if !error.may_pass())
}
