//! Decides what the leader does with the events that it has read. The functions here do no I/O. Times are monotonic.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_engine_reads::event_log::OVERLAP;
use eigenshift_engine_reads::feed::Event;
use eigenshift_env::Backoff;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_types::BlockRef;
use eigenshift_types::logic::{Blame, CallError};

use crate::questions::intake::concurrent::RESULT_POLL_INTERVAL;
use crate::questions::intake::retry_delay;
use crate::tasks::create::{TriggerError, Triggered};
use crate::tasks::observe::schedule::MAX_GATHERS;

/// How long a failing event is retried in memory before it is deferred.
const LOCAL_RETRY_PERIOD: Duration = Duration::from_secs(5);

/// Maximum number of events that may wait for their tasks while later events overtake them.
const MAX_WAITING: usize = 64;

/// Maximum number of events handled before the loop checks the timers again.
pub(super) const MAX_BATCH: usize = 256;

/// How long the other events wait for one whose reads are slow, and how long a group stays open.
pub(super) const MAX_DELAY: Duration = Duration::from_millis(250);

/// An event whose task cannot be created now. Times are monotonic.
pub(super) struct WaitingEvent {
    pub event: Event,
    pub since: Duration,
    pub next_try: Duration,
    /// Why the last attempt failed. None during the first attempt.
    pub why: Option<TriggerError>,
    pub backoff: Backoff,
}

/// What the leader knows without any I/O.
pub(super) struct LocalView<'a> {
    pub now: Duration,
    pub tick: Duration,
    pub waiting: &'a BTreeMap<QuestionId, WaitingEvent>,
    /// Whether the queue's driver is behind with the failures that it was given.
    pub is_queue_busy: bool,
    /// How many long calls run at once, if the bundle observes slowly and the ledger has a cursor.
    pub slow_capacity: Option<usize>,
}

/// The drafts that are about to share a log entry.
#[derive(Clone, Copy)]
pub(super) struct OpenGroup {
    pub block: BlockRef,
    pub since: Duration,
    pub is_full: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Draft the event's task.
    Draft,
    /// Propose the group first.
    Propose,
    /// Let the timers run first.
    Yield,
    /// The event must not overtake the waiting ones. Suspend the scan for this long.
    Wait(Duration),
}

/// Decides about the first unread event, which has no task yet. `handled` counts the events of this scan.
pub(super) fn next(id: &QuestionId, local: &LocalView<'_>, group: Option<OpenGroup>, handled: usize) -> Action {
    // Another block may have another operator set, and the ledger drops one that no task uses yet.
    if group.is_some_and(|group| group.is_full || group.block != id.block() || local.now >= group.since + MAX_DELAY) {
        Action::Propose
    } else if handled >= MAX_BATCH {
        Action::Yield
    } else if local.is_queue_busy || !may_overtake(local, id.position.block) {
        let next_try = until_next_try(local.waiting, local.now);
        Action::Wait(next_try.map_or(local.tick, |delay| delay.min(RESULT_POLL_INTERVAL)))
    } else {
        Action::Draft
    }
}

/// Whether an event in `block` may get its task before the waiting events do.
fn may_overtake(local: &LocalView<'_>, block: u64) -> bool {
    if let Some(capacity) = local.slow_capacity {
        return local.waiting.len() < capacity.clamp(MAX_WAITING, MAX_GATHERS);
    }
    // The next leader rescans only `OVERLAP` blocks before the last event that has a task.
    let would_lose =
        |(id, waiting): (&QuestionId, &WaitingEvent)| waiting.why.is_none() && id.position.block + OVERLAP < block;
    local.waiting.len() < MAX_WAITING && !local.waiting.iter().any(would_lose)
}

pub(super) fn until_next_try(waiting: &BTreeMap<QuestionId, WaitingEvent>, now: Duration) -> Option<Duration> {
    waiting.values().map(|waiting| waiting.next_try.saturating_sub(now)).min()
}

/// What follows an attempt to create an event's task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AfterAttempt {
    /// Continue with the next event.
    Done,
    /// It needs no task, for this reason.
    Ignore(String),
    /// Retry after this delay. Later events may overtake this one.
    Later(Duration, TriggerError),
    /// Leave further attempts to the ledger's queue.
    Defer(TriggerError),
    /// The leader is gathering observations, or waits for slow reads. Events in the next blocks may overtake this one.
    Gathering,
    /// No event can get a task now, so suspend the scan for this long.
    Blocked(Duration),
}

/// `created` is none while the attempt goes on in the background. `is_stalled` says that the cluster can answer no question at all.
pub(super) fn after_attempt(
    event: &mut WaitingEvent,
    created: Option<Result<Triggered, TriggerError>>,
    local: &LocalView<'_>,
    is_stalled: bool,
) -> AfterAttempt {
    let error = match created {
        None => return AfterAttempt::Gathering,
        Some(Ok(Triggered::Ignored { reason })) => return AfterAttempt::Ignore(reason),
        Some(Ok(_)) => return AfterAttempt::Done,
        Some(Err(TriggerError::NoRoom(_) | TriggerError::NotLeader)) => return AfterAttempt::Blocked(local.tick),
        Some(Err(TriggerError::NoOperators(_))) if is_stalled => return AfterAttempt::Blocked(local.tick * 10),
        Some(Err(error)) => error,
    };
    // A brief failure is retried locally, which saves a ledger entry. Many failing events must not use up the places of those that wait.
    let may_wait = local.waiting.len() < MAX_WAITING / 2 && !matches!(error, TriggerError::NotObserved(_));
    let waited = local.now.saturating_sub(event.since);
    match retry_delay(&error, local.tick, &mut event.backoff) {
        Some(delay) if may_wait && waited + delay < LOCAL_RETRY_PERIOD => AfterAttempt::Later(delay, error),
        _ => AfterAttempt::Defer(error),
    }
}

/// Whether the plugin refuses the event itself. Here, `InvalidTask` can only come from the operators that were asked for observations,
/// with whom the voters must confirm it.
pub(super) fn is_dropped(error: &TriggerError) -> bool {
    matches!(error, TriggerError::Plugin(error) if error.blame() == Blame::Input && !matches!(error, CallError::InvalidTask(_)))
}

#[cfg(test)]
mod tests {
    use eigenshift_engine_diagnosis::reason::Reason;
    use eigenshift_testing::ledger::block;
    use eigenshift_types::{Address, B256, Bytes, EventLog};

    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    fn event(number: u64) -> WaitingEvent {
        let log = EventLog {
            address: Address::ZERO,
            topics: Vec::new(),
            data: Bytes::new(),
            block: block(number),
            tx: B256::ZERO,
            index: 0,
        };
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
        WaitingEvent {
            event: Event::of_own_chain(log),
            since: Duration::ZERO,
            next_try: Duration::ZERO,
            why: None,
            backoff,
        }
    }

    fn waiting(blocks: impl IntoIterator<Item = u64>) -> BTreeMap<QuestionId, WaitingEvent> {
        blocks.into_iter().map(event).map(|waiting| (waiting.event.id, waiting)).collect()
    }

    fn view(waiting: &BTreeMap<QuestionId, WaitingEvent>) -> LocalView<'_> {
        LocalView { now: Duration::ZERO, tick: TICK, waiting, is_queue_busy: false, slow_capacity: None }
    }

    #[test]
    fn a_group_has_one_block_and_is_limited_in_size_and_time() {
        let none = waiting([]);
        let id = event(5).event.id;
        let open = OpenGroup { block: block(5), since: Duration::ZERO, is_full: false };
        for (group, now, handled, expected) in [
            (open, Duration::ZERO, 1, Action::Draft),
            (OpenGroup { block: block(4), ..open }, Duration::ZERO, 1, Action::Propose),
            (OpenGroup { is_full: true, ..open }, Duration::ZERO, 1, Action::Propose),
            (open, MAX_DELAY, 1, Action::Propose),
            (open, Duration::ZERO, MAX_BATCH, Action::Yield),
        ] {
            assert_eq!(next(&id, &LocalView { now, ..view(&none) }, Some(group), handled), expected);
        }
    }

    #[test]
    fn no_event_overtakes_one_that_the_next_leader_would_not_find() {
        let first = waiting([5]);
        let drafts = |local: &LocalView<'_>, block| next(&event(block).event.id, local, None, 0) == Action::Draft;
        assert_eq!([5 + OVERLAP, 6 + OVERLAP].map(|block| drafts(&view(&first), block)), [true, false]);
        assert!(drafts(&LocalView { slow_capacity: Some(1), ..view(&first) }, 6 + OVERLAP), "the cursor keeps it");
        assert!(!drafts(&LocalView { is_queue_busy: true, ..view(&first) }, 6));
        assert!(!drafts(&view(&waiting(1..=MAX_WAITING as u64)), 6));
    }

    #[test]
    fn a_brief_failure_is_retried_locally_and_any_other_is_left_to_the_queue() {
        let none = waiting([]);
        let crowd = waiting(1..=MAX_WAITING as u64 / 2);
        let busy = TriggerError::not_now("busy");
        let lacking = TriggerError::NoOperators(Reason::default());
        let after = |error: &TriggerError, local: LocalView<'_>, is_stalled| {
            after_attempt(&mut event(5), Some(Err(error.clone())), &local, is_stalled)
        };
        assert_eq!(after(&busy, view(&none), false), AfterAttempt::Later(Duration::from_secs(1), busy.clone()));
        assert_eq!(after(&busy, view(&crowd), false), AfterAttempt::Defer(busy.clone()));
        let late = LocalView { now: LOCAL_RETRY_PERIOD, ..view(&none) };
        assert_eq!(after(&busy, late, false), AfterAttempt::Defer(busy));
        assert_eq!(after(&lacking, view(&none), true), AfterAttempt::Blocked(TICK * 10));
        assert_eq!(after(&TriggerError::NotLeader, view(&none), false), AfterAttempt::Blocked(TICK));
    }
}
