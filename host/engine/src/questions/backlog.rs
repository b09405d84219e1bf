//! Finds and counts the questions that have no task yet, and reports a leader that withholds one. Runs on every member.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use eigenshift_chain::Error;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_diagnosis::failures::Failures;
use eigenshift_engine_reads::event_log::{FeedPager, Page};
use eigenshift_engine_reads::feed::{Event, Feed};
use eigenshift_engine_reads::source_events::is_of_chain;
use eigenshift_ledger::queue::{Intake, Position, QuestionId};
use eigenshift_ledger::{State, Task};
use eigenshift_types::BlockRef;
use futures::future::join_all;
use parking_lot::Mutex;

use crate::context::AvsContext;
use crate::context::blocks::{is_idle_check_due, polled_confirmed_number};
use crate::context::claims::scope_of;
use crate::context::pruned::Gap;
use crate::health::deadline::{Deadline, Excuse};
use crate::health::rules::{Evidence, Judgment, Work};
use crate::questions::cursor::first_open;
use crate::questions::window::window_floor;
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::{Assessment, assess, block_time, find_event};
use crate::tasks::sources::feeds::{feed_of, for_each_source, source_chain};
use crate::tasks::verify::audit::Audit;

/// This many of the oldest questions are watched individually. Later events are only counted.
const MAX_WATCHED: usize = 32;
/// Maximum number of pages read per scan, and of blocks whose events are counted.
const MAX_PAGES: usize = 8;
const MAX_COUNTED_BLOCKS: usize = 65_536;
/// Maximum number of events that the plugin assesses concurrently.
const MAX_CONCURRENT_CHECKS: usize = 4;
/// Maximum number of accusations for one event. After that, assume that no leader can create its task.
const MAX_ROUNDS: u32 = 3;
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
struct WatchedQuestion {
    /// Timestamp of the event's block.
    time: u64,
    deadline: Deadline,
}

#[derive(Default)]
struct Questions {
    watched: BTreeMap<QuestionId, WatchedQuestion>,
    /// Number of events that follow the watched questions and have no task, keyed by block number. The plugin has not assessed them.
    counted: BTreeMap<u64, usize>,
}

/// One pass over the watched questions, oldest first. Does no I/O.
#[derive(Default)]
struct Review {
    floor: Position,
    is_paused: bool,
    /// A long waiting list takes time to drain. The driver notices if the leader neglects it.
    is_draining: bool,
    /// Whether an earlier event has just left the backlog. Slow observations drain it only a few events at a time.
    has_advanced: bool,
    /// Whether an earlier event is being observed. Other operators may have no capacity for more, and that event's own
    /// deadline bounds the leader.
    is_behind: bool,
}

impl Review {
    fn of(state: &State, floor: Position) -> Self {
        let is_draining = state.queue.waiting.len() > MAX_WATCHED;
        Self { floor, is_paused: state.is_intake_paused(), is_draining, ..Self::default() }
    }

    /// When the leader must have created the question's task. None if it need not.
    fn next_deadline(
        &mut self,
        id: &QuestionId,
        intake: Intake,
        is_asked: bool,
        deadline: Deadline,
        now: Duration,
    ) -> Option<Deadline> {
        let has_max_accusations = deadline.rounds >= MAX_ROUNDS && intake == Intake::Deferred;
        let is_handled = intake == Intake::Taken || (intake == Intake::Deferred && self.is_draining);
        self.has_advanced |= is_handled;
        self.is_behind |= is_asked && deadline.rounds == 0;
        if is_handled || id.position < self.floor || has_max_accusations {
            return None;
        }
        let is_excused =
            self.is_paused || (self.is_behind && !is_asked) || (self.has_advanced && deadline.is_excused());
        Some(if is_excused { deadline.restart(now) } else { deadline })
    }
}

/// The backlogs of all chains.
pub(crate) struct Backlog {
    audit: Arc<Audit>,
    /// Keyed by [`Event::chain_id`]. An entry lives as long as its loop.
    chains: Mutex<BTreeMap<Option<u64>, Weak<ChainBacklog>>>,
    /// When [`Backlog::open`] last found questions on chain (monotonic), and how many.
    counted: Mutex<Option<(Duration, usize)>>,
}

/// The backlog of one chain.
struct ChainBacklog {
    audit: Arc<Audit>,
    /// The source chain. None for the AVS's own chain.
    chain_id: Option<u64>,
    /// Lock order: never read the ledger while holding this.
    known: Mutex<Questions>,
    /// Why the last scan failed.
    scan_failure: Mutex<Option<String>>,
}

/// State that the scan loop keeps between checks.
#[derive(Default)]
struct ScanState {
    /// Position of the first event that the plugin has not assessed. `uncounted` is the first block whose events have not been counted.
    position: Option<Position>,
    uncounted: u64,
    /// The ledger's count of activations when those events were read.
    activations: u64,
    pager: FeedPager,
    next_scan: Duration,
    /// Whether the last scan of the AVS's own chain left nothing to read or watch.
    is_idle: bool,
    /// The last block before the ledger's [cursor](crate::questions::cursor), as this node first saw it. A different hash at that height
    /// later reveals a reorg.
    anchor: Option<BlockRef>,
    /// The head at which `anchor` was last checked.
    anchor_checked_at: Option<u64>,
}

impl Backlog {
    pub fn new(audit: Arc<Audit>) -> Self {
        Self { audit, chains: Mutex::default(), counted: Mutex::default() }
    }

    /// The approximate number of questions that the ledger does not know yet, and the timestamp of the oldest.
    pub fn size(&self, state: &State) -> (usize, Option<u64>) {
        let chains: Vec<_> = self.chains.lock().values().filter_map(Weak::upgrade).collect();
        let sizes: Vec<_> = chains.iter().map(|chain| chain.size(state)).collect();
        (sizes.iter().map(|(count, _)| count).sum(), sizes.iter().filter_map(|(_, oldest)| *oldest).min())
    }

    /// The number of open questions, slots and requests, for the history. It is called for each ledger entry, so a
    /// backlog on chain is counted only once a second.
    pub fn open(&self, state: &State) -> usize {
        let now = self.audit.ctx.now();
        let recent = self.counted.lock().filter(|(at, _)| now < *at + COUNT_INTERVAL);
        let (at, on_chain) = recent.unwrap_or_else(|| (now, self.size(state).0));
        *self.counted.lock() = (on_chain > 0).then_some((at, on_chain));
        let first_attempts = state.unsettled_tasks().filter(|task| state.queue.waiting_for(task).is_none());
        on_chain + first_attempts.count() + state.queue.waiting.len() + state.queue.durable.retries.len()
    }

    /// The block of a chain's oldest event that a leader may have withheld. When this node becomes the leader, it scans from there.
    pub(crate) fn oldest_withheld(&self, chain_id: Option<u64>) -> Option<u64> {
        self.of_chain(chain_id)?.oldest_withheld()
    }

    /// Why this node's last scan of a source chain failed.
    pub(crate) fn scan_failure(&self, chain_id: u64) -> Option<String> {
        self.of_chain(Some(chain_id))?.scan_failure.lock().clone()
    }

    fn of_chain(&self, chain_id: Option<u64>) -> Option<Arc<ChainBacklog>> {
        self.chains.lock().get(&chain_id)?.upgrade()
    }

    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.run_chain(None), for_each_source(&self.audit.ctx, |chain_id| self.run_chain(Some(chain_id))));
    }

    async fn run_chain(&self, chain_id: Option<u64>) {
        let audit = Arc::clone(&self.audit);
        let chain = Arc::new(ChainBacklog { audit, chain_id, known: Mutex::default(), scan_failure: Mutex::default() });
        self.chains.lock().insert(chain_id, Arc::downgrade(&chain));
        chain.run().await;
    }
}

impl ChainBacklog {
    fn size(&self, state: &State) -> (usize, Option<u64>) {
        let known = self.known.lock();
        let watched = || known.watched.iter().filter(|(id, _)| state.intake(id) == Intake::New);
        // Tasks are created in chain order, so the ledger's latest mark (its record of a handled event) shows the progress since the last
        // scan.
        let marks_from = |block: u64| {
            state.queue.marks.range((block, 0, 0)..).filter(|(_, log_index, _)| is_of_chain(*log_index, self.chain_id))
        };
        let last_mark = known.counted.keys().next().and_then(|first| marks_from(*first).next_back());
        let (block, _, _) = last_mark.copied().unwrap_or_default();
        let handled = if known.counted.contains_key(&block) { marks_from(block).count() } else { 0 };
        let counted: usize = known.counted.range(block..).map(|(_, count)| count).sum();
        let oldest = known.watched.values().next().filter(|_| counted > handled);
        let oldest = watched().map(|(_, watched)| watched).next().or(oldest);
        (watched().count() + counted.saturating_sub(handled), oldest.map(|watched| watched.time))
    }

    fn oldest_withheld(&self) -> Option<u64> {
        let ids: Vec<QuestionId> = self.known.lock().watched.keys().copied().collect();
        let is_new = |state: &State| ids.iter().find(|id| state.intake(id) == Intake::New).map(|id| id.position.block);
        self.audit.ctx.ledger.read(is_new)
    }

    async fn run(&self) {
        let ctx = &self.audit.ctx;
        let mut scan_state = ScanState::default();
        let mut check_failures = Failures::new(Counter::BacklogFailure, "questions not compared with the ledger");
        let mut scan_failures = Failures::new(Counter::BacklogFailure, "events not read");
        loop {
            ctx.env.clock.sleep(ctx.timeouts.audit_interval()).await;
            if let Some(source) = self.chain_id.and_then(|chain_id| source_chain(ctx, chain_id)) {
                let time = ctx.chain.heads().borrow().timestamp;
                source.refresh(time).await;
            }
            self.follow_activation(&mut scan_state);
            let was_full = self.known.lock().watched.len() >= MAX_WATCHED;
            let checked = self.check_watched().await;
            check_failures.record(ctx.counters(), ctx.now(), &checked);
            let has_space = was_full && self.known.lock().watched.len() < MAX_WATCHED;
            // An idle leader's own scan reads the same events.
            let rests = scan_state.is_idle && ctx.chain.is_resting() && ctx.leads();
            let delay = if rests { ctx.timeouts.tally_interval() } else { Duration::ZERO };
            if has_space || ctx.now() >= scan_state.next_scan + delay {
                if scan_state.is_idle {
                    // The scans of all AVSs share one request if they run when a block arrives.
                    let mut heads = ctx.chain.heads();
                    heads.mark_unchanged();
                    ctx.env.timeout(ctx.timeouts.scan_interval() / 2, heads.changed()).await;
                }
                if self.chain_id.is_none()
                    && let Err(error) = self.check_anchor(&mut scan_state).await
                {
                    tracing::debug!("the block before the cursor is not readable: {error}");
                }
                let has_more = self.scan(&mut scan_state).await;
                scan_failures.record(ctx.counters(), ctx.now(), &has_more);
                *self.scan_failure.lock() = has_more.as_ref().err().map(ToString::to_string);
                // The status of a source chain shows a failure until the next scan.
                let is_due = has_more.unwrap_or(self.chain_id.is_some());
                scan_state.is_idle = !is_due && self.chain_id.is_none() && self.known.lock().watched.is_empty();
                scan_state.next_scan = ctx.now() + if is_due { Duration::ZERO } else { ctx.timeouts.scan_interval() };
            }
        }
    }

    /// After an activation, forgets the former bundle's verdicts, and scans again from the ledger's cursor.
    fn follow_activation(&self, scan_state: &mut ScanState) {
        let activations = self.audit.ctx.ledger.read(|state| state.activations);
        if scan_state.activations != activations {
            *scan_state = ScanState { activations, anchor: scan_state.anchor, ..ScanState::default() };
            *self.known.lock() = Questions::default();
        }
    }

    /// Warns about a reorg that replaced blocks before the cursor. The cursor cannot move back: the signing guard has pruned its records of
    /// earlier events.
    async fn check_anchor(&self, scan_state: &mut ScanState) -> Result<(), Error> {
        let ctx = &self.audit.ctx;
        let ScanState { anchor, anchor_checked_at, .. } = scan_state;
        let head = ctx.chain.heads().borrow().block.number;
        let last = ctx.ledger.read(|state| state.queue.cursor?.block.checked_sub(1));
        if anchor.map(|known| known.number) == last && !is_idle_check_due(*anchor_checked_at, head, ctx.chain.pace()) {
            return Ok(());
        }
        *anchor_checked_at = Some(head);
        let block = async |number| Ok::<_, Error>(ctx.chain.header_by_number(number).await?.map(|header| header.block));
        if let Some(known) = *anchor {
            // If the reorg shortened the chain, there is no block at this height yet.
            let Some(current) = block(known.number).await? else { return Ok(()) };
            if current != known {
                *anchor = Some(current);
                ctx.counters().add(Counter::Reorg, "cursor");
                tracing::warn!(
                    "a reorg has replaced the final block {known}: questions in the new blocks up to this number get no task, and \
                     their users must ask again"
                );
            }
        }
        if let Some(last) = last.filter(|last| anchor.is_none_or(|known| known.number != *last)) {
            *anchor = block(last).await?.or(*anchor);
        }
        Ok(())
    }

    async fn check_watched(&self) -> Result<(), StepError> {
        let ctx = &self.audit.ctx;
        let now = self.audit.ctx.now();
        let watched = self.known.lock().watched.clone();
        let floor = if watched.is_empty() { Position::default() } else { window_floor(ctx).await? };
        let mut review = ctx.ledger.read(|state| Review::of(state, floor));
        let mut is_repeat = false;
        let observed = ctx.ledger.read(|state| ctx.observed_triggers(state));
        for (id, WatchedQuestion { time, deadline }) in watched {
            let intake = ctx.ledger.read(|state| state.intake(&id));
            let is_earlier = |task: &Task| task.question_id().is_some_and(|other| other < id);
            let is_asked = observed.contains(&id.trigger(ctx.service.chain_id));
            let next = match review.next_deadline(&id, intake, is_asked, deadline, now) {
                next if next.is_none_or(|next| now < next.at) => next,
                _ if !self.is_open(&id).await? => None,
                _ if intake == Intake::Deferred && self.cannot_create_task(&id, time).await => None,
                _ if !self.audit.health.is_healthy() || self.audit.is_queued(is_earlier).await => {
                    Some(deadline.restart(now))
                }
                _ => {
                    let work = Work::Event { block: id.block(), is_repeat };
                    let calls = self.audit.excuse(|_| Excuse { is_asked, is_busy: false });
                    match self.audit.health.report(Evidence::Outstanding(work, deadline, Some(calls))) {
                        Judgment::Postpone(later) => Some(later),
                        _ => Some(deadline.next(if std::mem::replace(&mut is_repeat, true) { now } else { ctx.now() })),
                    }
                }
            };
            let watched = &mut self.known.lock().watched;
            match next {
                Some(deadline) => watched.insert(id, WatchedQuestion { time, deadline }),
                None => watched.remove(&id),
            };
        }
        Ok(())
    }

    async fn is_open(&self, id: &QuestionId) -> Result<bool, StepError> {
        let ctx = &self.audit.ctx;
        match find_event(ctx, id).await {
            Ok(Some(event)) => Ok(is_wanted(ctx, &event).await),
            Ok(None) => Ok(false),
            // The cursor waits for this question. Here it would keep later ones from being checked.
            Err(StepError::Chain(error)) if error.is_pruned_logs() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Whether this node could not create the task either.
    async fn cannot_create_task(&self, id: &QuestionId, asked_at: u64) -> bool {
        let ctx = &self.audit.ctx;
        let read = async {
            let settings = ctx.ledger.read(|state| state.settings.clone())?;
            let header = ctx.chain.header_by_hash(id.block_hash).await;
            ctx.reads.operator_sets.for_attempt(&scope_of(&settings), &header.ok()??).await.ok()
        };
        // After an overload, a call may only just fit again. A new leader would need time to take over and to retry.
        let margin = ctx.timeouts.overdue.as_secs();
        ctx.refusals.get(&id.trigger(ctx.service.chain_id)).is_some()
            || ctx.is_too_late(asked_at.saturating_sub(margin), ctx.long_calls.unfinished() * 2)
            || read.await.is_none()
    }

    /// Reads the events since the last scan. Returns whether there are more.
    async fn scan(&self, scan_state: &mut ScanState) -> Result<bool, StepError> {
        let ctx = &self.audit.ctx;
        let logic = ctx.active_logic().ok_or(StepError::ActiveBundleNotLoaded)?;
        let Some(feed) = feed_of(logic.as_ref(), self.chain_id).await? else {
            *self.known.lock() = Questions::default();
            return Ok(false);
        };
        let Some(newest) = polled_confirmed_number(ctx).await? else { return Ok(false) };
        let Some(to) = feed.readable(&*ctx.chain, newest).await? else { return Ok(false) };
        let cursor = ctx.ledger.read(|state| state.queue.cursor);
        let from = match scan_state.position {
            Some(position) => position.max(cursor.unwrap_or_default()).max(window_floor(ctx).await?),
            None => first_open(ctx).await?,
        };
        scan_state.position = Some(from);
        for _ in 0..MAX_PAGES {
            let is_full = self.known.lock().watched.len() >= MAX_WATCHED;
            let has_more = if is_full {
                self.count(&feed, to, scan_state).await?
            } else {
                self.watch(&feed, to, scan_state).await?
            };
            if !has_more {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads a page, and watches its questions up to [`MAX_WATCHED`]. Returns whether there is more to read.
    async fn watch(&self, feed: &Feed, to: u64, scan_state: &mut ScanState) -> Result<bool, StepError> {
        let Some(from) = scan_state.position.filter(|from| from.block <= to) else { return Ok(false) };
        let page = self.read(feed, from, to, scan_state).await?;
        let mut rest = page.events.as_slice();
        loop {
            let space = MAX_WATCHED.saturating_sub(self.known.lock().watched.len());
            let (next, later) = rest.split_at(space.min(MAX_CONCURRENT_CHECKS).min(rest.len()));
            if next.is_empty() {
                break;
            }
            let checks = join_all(next.iter().map(|event| self.watch_if_open(event)));
            checks.await.into_iter().collect::<Result<(), StepError>>()?;
            rest = later;
        }
        let end = Position::start_of(page.last_block.saturating_add(1));
        let position = rest.first().map_or(end, |event| event.id.position);
        scan_state.position = Some(position);
        self.note_counts(rest, ..=page.last_block);
        scan_state.uncounted = scan_state.uncounted.max(page.last_block.saturating_add(1));
        Ok(page.last_block < to)
    }

    async fn watch_if_open(&self, event: &Event) -> Result<(), StepError> {
        let ctx = &self.audit.ctx;
        let id = event.id;
        if ctx.ledger.read(|state| state.intake(&id)) != Intake::Taken && is_wanted(ctx, event).await {
            let work = Work::Event { block: id.block(), is_repeat: false };
            let deadline = Deadline::after(work.timeout(&ctx.timeouts), ctx.now());
            let watched = WatchedQuestion { time: block_time(ctx, id.block()).await?, deadline };
            self.known.lock().watched.insert(id, watched);
        }
        Ok(())
    }

    /// Reads a page, and records the pruned blocks that it skips.
    async fn read(&self, feed: &Feed, from: Position, to: u64, scan_state: &mut ScanState) -> Result<Page, Error> {
        let ctx = &self.audit.ctx;
        let page = scan_state.pager.read_retained(&*ctx.chain, feed, from, to).await?;
        if let Some(last) = page.last_pruned {
            let gap = Gap::read(&*ctx.chain, from.block, last).await?;
            ctx.ledger.read(|state| ctx.sightings.pruned_logs.note(state, gap));
        }
        Ok(page)
    }

    /// Counts the events of the next page. Returns whether there is more to read.
    async fn count(&self, feed: &Feed, to: u64, scan_state: &mut ScanState) -> Result<bool, StepError> {
        let from = Position::start_of(scan_state.uncounted).max(scan_state.position.unwrap_or_default());
        if from.block > to || self.known.lock().counted.len() >= MAX_COUNTED_BLOCKS {
            return Ok(false);
        }
        let page = self.read(feed, from, to, scan_state).await?;
        self.note_counts(&page.events, from.block..=page.last_block);
        scan_state.uncounted = page.last_block.saturating_add(1);
        Ok(page.last_block < to)
    }

    /// Replaces the event counts for a range of blocks.
    fn note_counts(&self, events: &[Event], blocks: impl std::ops::RangeBounds<u64>) {
        let counted = &mut self.known.lock().counted;
        counted.retain(|block, _| !blocks.contains(block));
        events.iter().for_each(|event| *counted.entry(event.id.position.block).or_default() += 1);
    }
}

async fn is_wanted(ctx: &AvsContext, event: &Event) -> bool {
    let head = ctx.chain.heads().borrow().block;
    matches!(assess(ctx, event, head).await, Ok(Assessment::Open | Assessment::Transacts))
}

#[cfg(test)]
mod tests {
    use eigenshift_types::B256;

    use super::*;

    #[test]
    fn a_leader_is_accused_only_of_an_event_that_nothing_holds_up() {
        let id = QuestionId { position: Position::start_of(5), block_hash: B256::ZERO, tx: B256::ZERO };
        let now = Duration::from_secs(100);
        let usual = Review::default;
        for (mut review, intake, rounds, is_accused) in [
            (usual(), Intake::New, MAX_ROUNDS, Some(true)),
            (usual(), Intake::Deferred, 0, Some(true)),
            (usual(), Intake::Deferred, MAX_ROUNDS, None),
            (usual(), Intake::Taken, 0, None),
            (Review { is_draining: true, ..usual() }, Intake::Deferred, 0, None),
            (Review { floor: Position::start_of(6), ..usual() }, Intake::New, 0, None),
            (Review { is_paused: true, ..usual() }, Intake::New, 0, Some(false)),
            (Review { is_behind: true, ..usual() }, Intake::New, 0, Some(false)),
        ] {
            let mut deadline = Deadline::due(Duration::from_secs(30), now);
            deadline.rounds = rounds;
            assert_eq!(review.next_deadline(&id, intake, false, deadline, now).map(|next| next.at <= now), is_accused);
        }
    }
}
