//! When each waiting question gets its next attempt. The functions here do no I/O. Times are monotonic.
//!
//! Every member keeps a schedule, because the leader may change several times between two attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_ledger::State;
use eigenshift_ledger::queue::QuestionId;

const MIN_RETRY_DELAY: Duration = Duration::from_secs(5);
pub(super) const MAX_RETRY_DELAY: Duration = Duration::from_secs(300);
/// Members accuse a leader that has not retried a question for this long.
pub(super) const NEGLECT_TIMEOUT: Duration = MAX_RETRY_DELAY.saturating_mul(2);
/// While new triggers wait, retries start at most once per this period for each task of the capacity.
const CONTESTED_RETRY_PERIOD: Duration = Duration::from_secs(240);
/// After an activation or a successful retry, retries are likely to succeed, and are not spaced for this long.
const RECOVERY_PERIOD: Duration = Duration::from_secs(30);
/// Minimum backoff of a question on which the active bundle keeps failing. A trap may still depend on a web service.
const MIN_FAILING_DELAY: Duration = Duration::from_secs(60);
/// All such questions together get one attempt in this interval.
const FAILING_INTERVAL: Duration = Duration::from_secs(5);
/// While retries happen, each waiting question extends the [`NEGLECT_TIMEOUT`] by this much.
const NEGLECT_ALLOWANCE: Duration = Duration::from_secs(30);
/// A quarter of the long calls that a node runs at once by default.
const ASSUMED_SLOW_RETRIES: u32 = 8;
/// This many transient failures of retries, without a success in between, indicate an outage.
const OUTAGE_FAILURES: u32 = 256;
/// Maximum number of due questions that one pass considers.
const MAX_DUE: usize = 64;

/// Minimum time between two scans of a waiting list. It grows with the list, so that their cost per second is bounded.
pub(super) fn scan_interval(waiting: usize) -> Duration {
    Duration::from_millis(50 * (waiting / 256) as u64)
}

/// The delay before the next attempt: half of the time that the question has waited so far.
fn retry_delay(waited: Duration) -> Duration {
    (waited / 2).clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY)
}

struct Entry {
    /// Number of failed attempts, and when this node saw the first and the latest one.
    attempts: u32,
    first: Duration,
    last: Duration,
    due: Duration,
    /// Whether the ledger shows an attempt that has not ended.
    is_running: bool,
    /// Whether the active bundle's last failure is likely to recur.
    keeps_failing: bool,
    /// Whether the next attempt follows the running one without a backoff.
    is_urgent: bool,
    /// The greatest length of the waiting list since the latest attempt.
    queued: usize,
}

#[derive(Default)]
pub(super) struct Schedule {
    entries: BTreeMap<QuestionId, Entry>,
    /// When the last attempt started, whichever node led.
    last_start: Option<Duration>,
    /// The entries that are not running, by due time. Those that keep failing come last.
    order: BTreeSet<(bool, Duration, QuestionId)>,
    running: usize,
    /// Whether failing attempts can end early, so that retries cannot hold their share for long.
    has_share: bool,
    activations: Option<u64>,
    next_scan: Duration,
    next_failing_start: Duration,
    recovery_end: Duration,
    neglected: Option<QuestionId>,
    /// Transient failures of retries since the last success, activation or requested retry.
    failures: u32,
    /// When a retry last ended.
    last_progress: Duration,
    /// A question that has failed again recently.
    pub repeated: Option<QuestionId>,
    /// The time limit of the active bundle, if it is slow.
    pub extra_time: Duration,
}

impl Schedule {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Updates the schedule from the ledger's waiting questions.
    pub fn see(&mut self, state: &State, now: Duration, keeps_failing: impl Fn(&QuestionId) -> bool) {
        let is_durable = state.rules().has_durable_questions();
        self.has_share = is_durable;
        let is_activated = self.activations.replace(state.activations).is_some_and(|known| known != state.activations);
        if now < self.next_scan && !is_activated {
            self.running = state.unsettled_tasks().filter(|task| state.queue.waiting_for(task).is_some()).count();
            return;
        }
        self.next_scan = now + scan_interval(state.queue.waiting.len());
        let mut before = std::mem::take(&mut self.entries);
        for (id, waiting) in &state.queue.waiting {
            let known = before.remove(id);
            let was_idle = known.as_ref().is_some_and(|known| !known.is_running);
            let mut entry = match known {
                Some(known) if known.attempts == waiting.attempts => known,
                known => {
                    let first = known.as_ref().map_or(now, |known| known.first);
                    let keeps_failing = is_durable && keeps_failing(id);
                    let mut delay = retry_delay(now.saturating_sub(first));
                    if known.is_some() {
                        self.last_progress = now;
                        self.repeated = Some(*id);
                        if keeps_failing {
                            self.next_failing_start = now + FAILING_INTERVAL;
                        } else {
                            self.failures = self.failures.saturating_add(1);
                        }
                    }
                    if keeps_failing {
                        delay = delay.max(MIN_FAILING_DELAY);
                    } else if is_durable && known.is_some_and(|known| known.is_urgent) {
                        delay = Duration::ZERO;
                    }
                    let attempts = waiting.attempts;
                    Entry {
                        attempts,
                        first,
                        last: now,
                        due: now + delay,
                        is_running: false,
                        keeps_failing,
                        is_urgent: false,
                        queued: 0,
                    }
                }
            };
            entry.is_running = waiting.task.is_some_and(|task| state.unsettled.contains(&task));
            if was_idle && entry.is_running {
                self.last_start = Some(now);
            }
            // Before version 5, a task keeps its bundle.
            if is_activated && (is_durable || waiting.task.is_none()) {
                // Those that have waited longest go first, so that frequent activations starve none.
                entry =
                    Entry { first: now, due: entry.last, keeps_failing: false, is_urgent: entry.is_running, ..entry };
            }
            entry.queued = entry.queued.max(state.queue.waiting.len());
            self.entries.insert(*id, entry);
        }
        // If a question left the queue during an attempt without being closed, the attempt succeeded. The other questions may have failed
        // for the same reason, which is now gone, so retry them soon. A whole attempt may fit between two scans.
        let is_closed = |id: &QuestionId| state.queue.closed.iter().any(|closed| closed.id == *id);
        before.retain(|id, entry| (entry.is_running || is_durable) && !is_closed(id));
        if !before.is_empty() {
            self.last_progress = now;
            let was_transient = before.values().any(|entry| entry.keeps_failing);
            for entry in self.entries.values_mut().filter(|entry| was_transient || !entry.keeps_failing) {
                entry.keeps_failing = false;
                entry.due = entry.due.min(entry.last + MIN_RETRY_DELAY);
            }
        }
        if is_durable && (is_activated || !before.is_empty()) {
            self.recovery_end = now + RECOVERY_PERIOD;
            self.failures = 0;
        }
        let idle = || self.entries.iter().filter(|(_, entry)| !entry.is_running);
        self.order = idle().map(|(id, entry)| (entry.keeps_failing, entry.due, *id)).collect();
        self.running = self.entries.len() - self.order.len();
        // A retry may wait for one long call to free capacity, and for another one to observe.
        let slow = self.extra_time * 2;
        let share = state.settings.as_ref().map_or(1, |settings| settings.max_open_tasks / 4);
        let allowance = NEGLECT_ALLOWANCE + slow / share.clamp(1, ASSUMED_SLOW_RETRIES);
        let is_busy = is_durable && now < self.last_progress + NEGLECT_TIMEOUT + slow;
        let queued = |entry: &Entry| if is_busy { u32::try_from(entry.queued).unwrap_or(u32::MAX) } else { 0 };
        let timeout = |entry: &Entry| NEGLECT_TIMEOUT + slow + allowance * queued(entry);
        self.neglected = idle().find(|(_, entry)| now.saturating_sub(entry.last) >= timeout(entry)).map(|(id, _)| *id);
    }

    /// The first questions whose attempts are due, most overdue first.
    pub fn due(&self, now: Duration) -> Vec<QuestionId> {
        let Some(&(_, _, any)) = self.order.first() else { return Vec::new() };
        let promising = self.order.iter().take_while(|(keeps_failing, due, _)| !keeps_failing && *due <= now);
        let failing = self.order.range((true, Duration::ZERO, any)..).next();
        let failing = failing.filter(|(_, due, _)| self.next_failing_start.max(*due) <= now);
        promising.take(MAX_DUE).chain(failing).map(|(_, _, id)| *id).collect()
    }

    /// How many retries may start now, given the limit of open tasks (`capacity`). Retries never use more than half of that capacity. While
    /// new triggers wait (`is_contested`), retries are spaced so that they use about a quarter of it, even if each retry lasts a minute.
    /// From version 5, they may always fill that quarter, however short they are.
    pub fn quota(&self, capacity: usize, is_contested: bool, now: Duration) -> usize {
        let free = (capacity / 2).max(1).saturating_sub(self.running);
        let interval = CONTESTED_RETRY_PERIOD / u32::try_from(capacity).unwrap_or(u32::MAX).max(1);
        let has_interval_passed = self.last_start.is_none_or(|start| now.saturating_sub(start) >= interval);
        let share = if self.has_share { (capacity / 4).saturating_sub(self.running) } else { 0 };
        let contested = share.max(usize::from(has_interval_passed));
        if is_contested && now >= self.recovery_end { free.min(contested) } else { free }
    }

    /// Whether a due retry goes before new triggers.
    pub fn claims_capacity(&self, capacity: usize, now: Duration) -> bool {
        self.has_share && self.quota(capacity, true, now) > 0 && !self.due(now).is_empty()
    }

    /// Whether the next retry is as likely to fail as the running ones.
    pub const fn is_outage(&self) -> bool {
        self.failures >= OUTAGE_FAILURES
    }

    /// Notes the start of an attempt. If the attempt never appears in the ledger, the next attempt follows after a backoff.
    pub fn start(&mut self, id: &QuestionId, now: Duration) {
        self.last_start = Some(now);
        if self.entries.get(id).is_some_and(|entry| entry.keeps_failing) {
            self.next_failing_start = now + FAILING_INTERVAL;
        }
        let waited = self.entries.get(id).map_or(Duration::ZERO, |entry| now.saturating_sub(entry.first));
        self.postpone(id, now + retry_delay(waited));
    }

    pub fn postpone(&mut self, id: &QuestionId, until: Duration) {
        self.update(id, |entry| entry.due = until);
    }

    /// Skips the backoff of a question.
    pub fn retry_now(&mut self, id: &QuestionId) {
        self.failures = 0;
        self.update(id, |entry| {
            entry.due = entry.due.min(entry.last);
            entry.keeps_failing = false;
            entry.is_urgent = entry.is_running;
        });
    }

    fn update(&mut self, id: &QuestionId, change: impl FnOnce(&mut Entry)) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let was_idle = self.order.remove(&(entry.keeps_failing, entry.due, *id));
        change(entry);
        if was_idle {
            self.order.insert((entry.keeps_failing, entry.due, *id));
        }
    }

    /// Returns a question that has had no attempt for twice the longest backoff, plus its time in the queue.
    pub const fn neglected(&self) -> Option<QuestionId> {
        self.neglected
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::Settings;
    use eigenshift_ledger::queue::{Position, Waiting};
    use eigenshift_types::{Address, B256};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn id(block: u64) -> QuestionId {
        QuestionId { position: Position::start_of(block), block_hash: B256::ZERO, tx: B256::ZERO }
    }

    /// Questions in these blocks, each with a task of the same number.
    fn waiting(blocks: &[u32], attempts: u32) -> State {
        let mut state = State::default();
        let entry = |block: &u32| (id((*block).into()), Waiting { task: Some(*block), attempts, ..Waiting::default() });
        state.queue.waiting = blocks.iter().map(entry).collect();
        state
    }

    fn durable(count: u32) -> State {
        let mut state = waiting(&(0..count).collect::<Vec<_>>(), 1);
        state.settings = Some(Settings::new(Address::ZERO));
        state
    }

    #[test]
    fn failing_questions_share_a_trickle_of_attempts_until_an_activation() {
        let mut schedule = Schedule::default();
        let mut state = durable(5001);
        schedule.see(&state, Duration::ZERO, |question| *question != id(5000));
        assert_eq!(schedule.due(59 * SECOND), [id(5000)]);
        assert_eq!(schedule.due(60 * SECOND), [id(5000), id(0)]);
        schedule.start(&id(0), 60 * SECOND);
        assert_eq!(schedule.due(61 * SECOND), [id(5000)]);
        state.activations += 1;
        schedule.see(&state, 61 * SECOND, |_| false);
        assert_eq!((schedule.due(61 * SECOND).len(), schedule.quota(8, true, 61 * SECOND)), (MAX_DUE, 4));
    }

    #[test]
    fn a_slow_bundle_delays_the_accusation_of_neglect_by_two_calls() {
        let mut schedule = Schedule { extra_time: 900 * SECOND, ..Schedule::default() };
        let neglected_at = |seconds: u32| {
            schedule.see(&durable(1), seconds * SECOND, |_| false);
            schedule.neglected()
        };
        assert_eq!([0, 2399, 2400].map(neglected_at), [None, None, Some(id(0))]);
    }

    #[test]
    fn one_success_after_an_outage_releases_the_backlog() {
        let mut schedule = Schedule::default();
        schedule.see(&durable(3000), Duration::ZERO, |_| true);
        schedule.start(&id(2999), 60 * SECOND);
        schedule.see(&durable(2999), 61 * SECOND, |_| true);
        assert_eq!((schedule.due(61 * SECOND).len(), schedule.quota(8, true, 61 * SECOND)), (MAX_DUE, 4));
    }

    #[test]
    fn many_failed_retries_are_an_outage_until_one_succeeds() {
        let mut schedule = Schedule::default();
        let mut state = durable(OUTAGE_FAILURES);
        schedule.see(&state, Duration::ZERO, |_| false);
        assert!(!schedule.is_outage(), "first attempts do not count");
        for waiting in state.queue.waiting.values_mut() {
            waiting.attempts += 1;
        }
        schedule.see(&state, 10 * SECOND, |_| false);
        assert!(schedule.is_outage());
        state.queue.waiting.remove(&id(0));
        schedule.see(&state, 20 * SECOND, |_| false);
        assert!(!schedule.is_outage());
    }

    #[test]
    fn due_retries_get_a_quarter_of_the_capacity_while_new_questions_wait() {
        let mut schedule = Schedule::default();
        let mut state = durable(100);
        schedule.see(&state, Duration::ZERO, |_| false);
        assert!(!schedule.claims_capacity(256, SECOND), "none is due");
        let now = 10 * SECOND;
        for task in 0..64_u32 {
            assert!(schedule.claims_capacity(256, now));
            assert_eq!(schedule.quota(256, true, now), 64 - state.unsettled.len());
            schedule.start(&id(task.into()), now);
            state.unsettled.insert(task);
            schedule.see(&state, now, |_| false);
        }
        assert!(!schedule.claims_capacity(256, now));
    }

    #[test]
    fn a_long_queue_is_neglected_only_if_nothing_is_retried() {
        let mut schedule = Schedule::default();
        let mut state = durable(100);
        schedule.see(&state, Duration::ZERO, |_| true);
        state.queue.waiting.get_mut(&id(7)).unwrap().attempts += 1;
        for (now, expected) in [(1000, None), (1599, None), (1600, Some(id(0)))] {
            schedule.see(&state, now * SECOND, |_| true);
            assert_eq!(schedule.neglected(), expected);
        }
    }

    #[test]
    fn the_backoff_grows_from_5_seconds_to_5_minutes() {
        let mut schedule = Schedule::default();
        let mut now = 0;
        let mut delays = Vec::new();
        for attempts in 1..7 {
            schedule.see(&waiting(&[1], attempts), now * SECOND, |_| false);
            let delay = (0..).find(|delay| !schedule.due((now + delay) * SECOND).is_empty()).unwrap_or_default();
            delays.push(delay);
            now += delay + 60;
        }
        assert_eq!(delays, [5, 33, 79, 149, 253, 300]);
    }

    #[test]
    fn a_result_for_one_question_makes_the_others_due() {
        let mut schedule = Schedule::default();
        schedule.see(&waiting(&[1, 2], 1), Duration::ZERO, |_| false);
        let mut state = waiting(&[1, 2], 2);
        state.unsettled.insert(1);
        schedule.see(&state, 1000 * SECOND, |_| false);
        assert_eq!(schedule.due(1010 * SECOND), []);
        schedule.see(&waiting(&[2], 2), 1010 * SECOND, |_| false);
        assert_eq!(schedule.due(1010 * SECOND), [id(2)]);
    }

    #[test]
    fn retries_leave_most_capacity_to_new_questions() {
        let mut schedule = Schedule::default();
        let mut state = waiting(&[1, 2, 3], 1);
        state.unsettled.insert(1);
        schedule.see(&state, Duration::ZERO, |_| false);
        assert_eq!([1, 8, 256].map(|capacity| schedule.quota(capacity, false, SECOND)), [0, 3, 127]);
        schedule.start(&id(2), SECOND);
        assert_eq!(schedule.quota(8, true, SECOND), 1, "the rest of the share");
        state.settings = Some(Settings { ledger_version: 4, ..Settings::new(Address::ZERO) });
        schedule.see(&state, SECOND, |_| false);
        assert_eq!([30, 31].map(|now| schedule.quota(8, true, now * SECOND)), [0, 1]);
    }

    #[test]
    fn retries_stay_spaced_when_the_leader_changes() {
        let mut schedule = Schedule::default();
        let mut state = waiting(&[1, 2], 1);
        schedule.see(&state, Duration::ZERO, |_| false);
        assert_eq!(schedule.quota(1, true, 10 * SECOND), 1);
        state.unsettled.insert(1);
        schedule.see(&state, 10 * SECOND, |_| false);
        schedule.see(&state, 60 * SECOND, |_| false);
        schedule.see(&waiting(&[1, 2], 2), 70 * SECOND, |_| false);
        assert_eq!([70, 249, 250].map(|now| schedule.quota(1, true, now * SECOND)), [0, 0, 1]);
    }
}
