//! Turns a page of events into tasks. Those of one block share a log entry, so that no event waits for its predecessor's commit.

use std::time::Duration;

use eigenshift_engine_reads::feed::Event;
use eigenshift_env::Backoff;
use eigenshift_ledger::group::MAX_GROUP_COMMANDS;

use super::Events;
use super::next::{Action, AfterAttempt, MAX_BATCH, MAX_DELAY, OpenGroup, WaitingEvent, next};
use crate::context::AvsContext;
use crate::questions::intake::MAX_RETRY_DELAY;
use crate::questions::intake::concurrent::{ConcurrentCreator, RESULT_POLL_INTERVAL};
use crate::questions::state::Report;
use crate::tasks::create::admission::Capacity;
use crate::tasks::create::draft::{Draft, Drafted};
use crate::tasks::create::read_ahead::ReadAhead;
use crate::tasks::create::{Firing, TriggerError};

/// Admission does not see drafts, so a group leaves the capacity that it may reserve: for a retry and for a slot.
const RESERVED_TASKS: usize = 2;

/// Tasks that are about to be proposed together, in chain order.
struct Group {
    drafts: Vec<(WaitingEvent, Box<Draft>)>,
    max_drafts: usize,
    /// The events handled in this scan, including those of earlier groups.
    handled: usize,
}

impl Group {
    fn new(ctx: &AvsContext, handled: usize) -> Self {
        let unreserved = ctx.ledger.read(Capacity::of).available().saturating_sub(RESERVED_TASKS);
        let max_drafts = unreserved.min(MAX_GROUP_COMMANDS);
        Self { drafts: Vec::new(), max_drafts, handled }
    }

    fn open(&self) -> Option<OpenGroup> {
        let (first, _) = self.drafts.first()?;
        Some(OpenGroup {
            block: first.event.id.block(),
            since: first.since,
            is_full: self.drafts.len() >= self.max_drafts,
        })
    }
}

impl WaitingEvent {
    fn new(ctx: &AvsContext, event: Event) -> Self {
        let now = ctx.now();
        let backoff = Backoff::new(ctx.timeouts.retry_first, MAX_RETRY_DELAY);
        Self { event, since: now, next_try: now, why: None, backoff }
    }
}

impl Events {
    /// Processes the current page. Returns a delay if events remain.
    pub(super) async fn create_tasks(&mut self, ctx: &AvsContext, creator: &ConcurrentCreator) -> Option<Duration> {
        let mut handled = 0;
        while !self.unread.is_empty() {
            let mut group = Group::new(ctx, handled);
            let delay = self.fill(ctx, creator, &mut group).await;
            handled = group.handled;
            if let Some(delay) = self.commit(ctx, creator, group).await.or(delay) {
                return Some(delay);
            }
        }
        None
    }

    /// Drafts tasks until the group or the page ends. Returns a delay if the scan must pause.
    async fn fill(&mut self, ctx: &AvsContext, creator: &ConcurrentCreator, group: &mut Group) -> Option<Duration> {
        while let Some(id) = self.unread.front().map(|event| event.id) {
            if self.waiting.contains_key(&id) || !self.is_new(ctx, &id) {
                self.unread.pop_front();
                continue;
            }
            match next(&id, &self.local_view(ctx), group.open(), group.handled) {
                Action::Draft => {}
                Action::Propose => return None,
                Action::Yield => return Some(Duration::ZERO),
                Action::Wait(delay) => {
                    self.establish_cursor(ctx).await;
                    return Some(delay);
                }
            }
            self.queue.report(Report::Arriving);
            let prepared = ctx.env.timeout(MAX_DELAY, self.ahead.take(id)).await;
            // If all reads are slow, overtaking gains nothing.
            if prepared.is_none() && !self.ahead.has_result_after(&id) {
                continue;
            }
            group.handled += 1;
            let mut waiting = WaitingEvent::new(ctx, self.unread.pop_front()?);
            let observes = ctx.active_logic().is_some_and(|logic| logic.observer().is_some());
            let created =
                match prepared.map(|prepared| Firing::of_event(ctx, waiting.event.clone(), prepared.flatten())) {
                    None => None,
                    Some(firing) if observes => creator.create(ctx, firing).await,
                    Some(firing) => match creator.creator.draft(firing, Duration::ZERO).await {
                        Ok(Drafted::Task(draft)) => {
                            group.drafts.push((waiting, draft));
                            self.read_ahead(ctx, creator, group.drafts.len());
                            continue;
                        }
                        Ok(Drafted::Ended(triggered)) => Some(Ok(triggered)),
                        Err(TriggerError::Observing) => None,
                        Err(error) => Some(Err(error)),
                    },
                };
            let after = self.conclude(ctx, creator, &mut waiting, created).await;
            if matches!(after, AfterAttempt::Done | AfterAttempt::Ignore(_) | AfterAttempt::Defer(_)) {
                self.read_ahead(ctx, creator, group.drafts.len());
            }
            if let Some(delay) = self.follow(ctx, waiting, after) {
                return Some(delay);
            }
        }
        None
    }

    /// Proposes a group. The ledger accepts or refuses each task on its own. Returns a delay if the scan must pause.
    async fn commit(&mut self, ctx: &AvsContext, creator: &ConcurrentCreator, group: Group) -> Option<Duration> {
        if let Some((first, _)) = group.drafts.first() {
            // If this node aggregates the group, its batch waits for the rest of the block.
            let rest = self.unread.iter().take_while(|event| event.id.block() == first.event.id.block());
            rest.take(MAX_GROUP_COMMANDS).for_each(|event| ctx.reads.events.note_seen(event.id));
        }
        debug_assert!(
            group.drafts.is_sorted_by_key(|(waiting, _)| waiting.event.id.position),
            "drafts are in chain order"
        );
        let commands: Vec<_> = group.drafts.iter().map(|(_, draft)| &draft.command).collect();
        let replies = Box::pin(ctx.ledger.propose_all(&commands)).await;
        let mut delay = None;
        // Backwards, so that events without capacity return to the page in order.
        for ((mut waiting, draft), reply) in group.drafts.into_iter().zip(replies).rev() {
            let created = creator.creator.conclude(&draft, reply);
            let after = self.conclude(ctx, creator, &mut waiting, Some(created)).await;
            delay = self.follow(ctx, waiting, after).or(delay);
        }
        delay
    }

    /// Follows the step after an event's first attempt. Returns a delay if no event can get a task now.
    fn follow(&mut self, ctx: &AvsContext, waiting: WaitingEvent, after: AfterAttempt) -> Option<Duration> {
        let id = waiting.event.id;
        let (delay, why) = match after {
            AfterAttempt::Done | AfterAttempt::Ignore(_) | AfterAttempt::Defer(_) => return None,
            AfterAttempt::Blocked(delay) => {
                self.waiting_for_capacity = Some(id.position);
                self.unread.push_front(waiting.event);
                return Some(delay);
            }
            AfterAttempt::Gathering => (RESULT_POLL_INTERVAL, None),
            AfterAttempt::Later(delay, why) => {
                tracing::info!(block = %id.block(), "task creation for an event will be retried: {why}");
                (delay, Some(why))
            }
        };
        self.waiting.insert(id, WaitingEvent { next_try: ctx.now() + delay, why, ..waiting });
        None
    }

    /// Starts the reads for the page's next events. Only progress calls this, so a blocked scan sends no requests. Results end with
    /// their page, which a reorg discards, unless their event waits for them.
    pub(super) fn read_ahead(&mut self, ctx: &AvsContext, creator: &ConcurrentCreator, drafts: usize) {
        let first = self.unread.front().map(|event| event.id);
        self.ahead.retain(|id| self.waiting.contains_key(id) || first.is_some_and(|first| *id >= first));
        // A page begins with the blocks that it repeats, whose events have their tasks.
        let is_open = |event: &&Event| !self.waiting.contains_key(&event.id) && self.is_new(ctx, &event.id);
        let following = self.unread.iter().skip_while(|event| !is_open(event)).take(MAX_BATCH);
        let open: Vec<&Event> = following.filter(is_open).take(ReadAhead::capacity(ctx, drafts)).collect();
        self.ahead.fill(&creator.creator, &open);
    }
}
