//! Reads the chain's events and creates their tasks, at the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_chain::LogFilter;
use eigenshift_ledger::TriggerId;
use eigenshift_types::logic::{EventFilter, Trigger};
use eigenshift_types::{B256, EventLog};

use super::at_once::{AtOnce, LOOK_AGAIN};
use super::audit::Audit;
use super::create::{TriggerError, Triggered, has_room};
use super::triggers::{LONGEST_PAUSE, retry_pause};
use crate::blocks::{confirmed_number, final_number};
use crate::counters::Counters;
use crate::desk::{Backoff, Desk, text};
use crate::health::{Health, Reading};
use crate::logic::caught;

/// Most events that wait for their tasks while later ones get theirs.
const MOST_WAITING: usize = 64;

/// Most events that wait besides, because operators could not observe for them. Any user of the contract can ask for something that does not
/// exist, so these must not hold up others: beyond this number, the oldest is dropped.
const MOST_UNOBSERVED: usize = 1024;

/// For so many of these the leader gathers again at a time. The other places of [`AtOnce`] stay free for new events and for timers.
const MOST_REPEATED: usize = 2;

/// Blocks per query for events.
pub(super) const LOG_RANGE: u64 = 500;

/// How many of these blocks the leader has read before. An endpoint may leave events out of its answer: one server behind
/// it knows a block that another one lacks. 64 blocks are 13 minutes on Ethereum.
pub(super) const OVERLAP: u64 = 64;

/// Number and hash of an event's block, and the event's index in it.
type Place = (u64, B256, u32);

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

/// How far the leader has read the chain's events.
pub(super) struct Events {
    /// The term in which this node leads.
    term: u64,
    /// Whether blocks that this node has read may have been replaced, or read by other leaders.
    pub must_go_back: bool,
    /// The block of an event that a former leader has withheld.
    withheld: Option<u64>,
    /// Whether the last scan ended at an event that has no room for its task.
    pub waits_for_room: bool,
    /// The filters of the bundle with this digest.
    filters: Option<(B256, Vec<EventFilter>)>,
    /// The first block that this node has not read yet.
    cursor: u64,
    /// Events that created no task, in blocks that the leader may read again.
    ignored: BTreeSet<Place>,
    /// The head at which there was no room for a task.
    waited_at: Option<B256>,
    /// Events whose tasks cannot be created now.
    waiting: BTreeMap<Place, Waiting>,
    backoff: Backoff,
}

impl Events {
    pub fn new(backoff: Backoff) -> Self {
        Self {
            term: 0,
            must_go_back: true,
            withheld: None,
            waits_for_room: false,
            filters: None,
            cursor: 0,
            ignored: BTreeSet::new(),
            waited_at: None,
            waiting: BTreeMap::new(),
            backoff,
        }
    }

    /// This node leads in this term.
    pub fn lead(&mut self, term: u64, audit: &Audit) {
        if self.term != term {
            (self.term, self.must_go_back) = (term, true);
            self.withheld = audit.oldest_withheld();
            audit.health.see_reading(Reading::Events, None);
        }
    }

    pub fn wants_blocks(&self) -> bool {
        self.filters.as_ref().is_some_and(|(_, filters)| !filters.is_empty())
    }

    /// Reads the next range of blocks. Returns how long to wait until the next look, or none if all confirmed blocks are
    /// read.
    pub async fn scan(&mut self, desk: &Desk, creator: &AtOnce) -> Result<Option<Duration>, String> {
        self.waits_for_room = false;
        let known = self.filters.take();
        let logic = desk.active_logic().ok_or("the active bundle is not loaded here yet")?;
        let Some(source) = logic.source() else { return Ok(None) };
        let digest = logic.bundle_digest();
        let filters = match known.filter(|(of, _)| *of == digest) {
            Some((_, filters)) => filters,
            None => caught(source.event_filters()).await.map_err(text)?,
        };
        self.filters = Some((digest, filters.clone()));
        if filters.is_empty() {
            return Ok(None);
        }
        // Without room for a task, one look per block is enough.
        let head = desk.chain.heads().borrow().block.hash;
        if self.waited_at == Some(head) && !desk.ledger.read(has_room) {
            self.waits_for_room = true;
            return Ok(Some(desk.timeouts.tick));
        }
        let first = desk.ledger.read(|state| state.cluster.as_ref().map_or(0, |cluster| cluster.start_block));
        if self.must_go_back {
            self.go_back(desk, first).await?;
        }
        if let Some(pause) = self.try_again(desk, creator).await {
            self.waited_at = Some(head);
            self.waits_for_room = true;
            return Ok(Some(pause));
        }
        let newest = confirmed_number(desk).await.map_err(text)?;
        let now = desk.now();
        let Some(newest) = newest.filter(|newest| *newest >= self.cursor) else { return Ok(self.until_next_try(now)) };
        let start = self.cursor.saturating_sub(OVERLAP).max(first);
        let end = newest.min(start.saturating_add(LOG_RANGE - 1));
        self.ignored.retain(|(number, ..)| *number >= start);
        let mut events: Vec<EventLog> = Vec::new();
        for filter in filters {
            let filter = LogFilter { address: filter.address, topics0: filter.topics0, from: start, to: end };
            events.extend(desk.chain.logs(&filter).await.map_err(text)?);
        }
        events.sort_by_key(|event| (event.block.number, event.index));
        for event in events {
            let place = (event.block.number, event.block.hash, event.index);
            if self.waiting.contains_key(&place) {
                continue;
            }
            if !self.may_overtake(&desk.counters, place.0) {
                return Ok(self.until_next_try(now));
            }
            let next = self.create_task(desk, creator, event.clone(), &mut Backoff::new(&desk.timeouts)).await;
            let (pause, why) = match next {
                Next::Done => continue,
                Next::Gathering => (LOOK_AGAIN, None),
                Next::Pause(pause) => {
                    self.waited_at = Some(head);
                    self.waits_for_room = true;
                    return Ok(Some(pause));
                }
                Next::Later(pause, why) => {
                    tracing::info!(block = %event.block, "an event waits for its task: {why}");
                    (pause, Some(why))
                }
            };
            let (since, backoff) = (now, Backoff::up_to(LONGEST_PAUSE, &desk.timeouts));
            self.waiting
                .insert(place, Waiting { event, since, next_try: now + pause, why, is_repeated: false, backoff });
        }
        self.cursor = end.saturating_add(1);
        self.backoff = Backoff::new(&desk.timeouts);
        Ok(if end < newest { Some(desk.timeouts.tick) } else { self.until_next_try(now) })
    }

    /// Whether an event of this block may get its task before those that wait.
    fn may_overtake(&mut self, counters: &Counters, block: u64) -> bool {
        let mut unobserved = self.waiting.iter().filter(|(_, waiting)| waiting.is_unobserved());
        let (count, oldest) = (unobserved.clone().count(), unobserved.next().map(|(place, _)| *place));
        let others = self.waiting.len() - count;
        if let Some(oldest) = oldest.filter(|_| count > MOST_UNOBSERVED)
            && let Some(Waiting { why: Some(why), .. }) = self.waiting.remove(&oldest)
        {
            self.drop_event(counters, oldest, &why);
        }
        // The next leader reads only `OVERLAP` blocks before the last event that has a task.
        let would_lose =
            |((number, ..), waiting): (&Place, &Waiting)| waiting.why.is_none() && number + OVERLAP < block;
        others < MOST_WAITING && !self.waiting.iter().any(would_lose)
    }

    fn until_next_try(&self, now: Duration) -> Option<Duration> {
        self.next_tries().iter().map(|(at, _)| at.saturating_sub(now)).min()
    }

    /// The waiting events whose turn it is, with the time of their next try.
    fn next_tries(&self) -> Vec<(Duration, Place)> {
        let (mut unobserved, others): (Vec<_>, Vec<_>) =
            self.waiting.iter().partition(|(_, waiting)| waiting.is_unobserved());
        unobserved.sort_by_key(|(_, waiting)| (!waiting.is_repeated, waiting.next_try));
        unobserved.truncate(MOST_REPEATED);
        others.into_iter().chain(unobserved).map(|(place, waiting)| (waiting.next_try, *place)).collect()
    }

    /// Tries the events again that wait for their tasks. Returns a pause if no event can have a task now.
    async fn try_again(&mut self, desk: &Desk, creator: &AtOnce) -> Option<Duration> {
        let now = desk.now();
        for (_, place) in self.next_tries().into_iter().filter(|(at, _)| *at <= now) {
            let mut waiting = self.waiting.remove(&place)?;
            let next = self.create_task(desk, creator, waiting.event.clone(), &mut waiting.backoff).await;
            waiting.is_repeated = matches!(next, Next::Gathering);
            match next {
                Next::Done => continue,
                Next::Pause(pause) => {
                    self.waiting.insert(place, waiting);
                    return Some(pause);
                }
                Next::Later(_, why) if self.is_over(desk, &waiting).await => {
                    self.drop_event(&desk.counters, place, &why);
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
    async fn is_over(&self, desk: &Desk, waiting: &Waiting) -> bool {
        let now = desk.now();
        now.saturating_sub(waiting.since) >= LONGEST_PAUSE
            && final_number(&*desk.chain)
                .await
                .is_ok_and(|last| waiting.event.block.number < last.saturating_sub(OVERLAP))
    }

    fn drop_event(&mut self, counters: &Counters, place: Place, why: &TriggerError) {
        counters.count("event-dropped", why.code());
        tracing::warn!(block = place.0, "event dropped: {why}");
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
    /// leader read them. All earlier ones were read by this node, or by the leader that created the last event's task.
    async fn go_back(&mut self, desk: &Desk, first: u64) -> Result<(), String> {
        let last_final = final_number(&*desk.chain).await.map_err(text)?;
        let event_block = desk.ledger.read(|state| state.event_block);
        let waits = self.waiting.keys().next().map_or(u64::MAX, |(number, ..)| *number);
        let waits = waits.min(self.withheld.take().unwrap_or(u64::MAX));
        self.cursor = self.cursor.max(event_block).min(last_final).min(waits).max(first);
        self.must_go_back = false;
        self.waiting.clear();
        Ok(())
    }

    async fn create_task(&mut self, desk: &Desk, creator: &AtOnce, event: EventLog, backoff: &mut Backoff) -> Next {
        let (block, place) = (event.block, (event.block.number, event.block.hash, event.index));
        let id = TriggerId::of_event(desk.service.chain_id, &event);
        if self.ignored.contains(&place) || desk.ledger.read(|state| state.is_used(&id)) {
            return Next::Done;
        }
        let Some(created) = creator.create(desk, id, Trigger::Event(event), Some(block)).await else {
            return Next::Gathering;
        };
        match created {
            Ok(Triggered::Ignored { reason }) => {
                tracing::debug!(%block, "event ignored: {reason}");
                self.ignored.insert(place);
            }
            Ok(_) => {}
            Err(error) => match retry_pause(&error, desk.timeouts.tick, backoff) {
                Some(pause) if matches!(error, TriggerError::NoRoom(_) | TriggerError::NotLeader) => {
                    return Next::Pause(pause);
                }
                Some(pause) => return Next::Later(pause, error),
                None => self.drop_event(&desk.counters, place, &error),
            },
        }
        Next::Done
    }
}
