//! When each waiting question, slot and request gets its next attempt. The functions here do no I/O. Times are monotonic.
//!
//! Every member keeps a schedule, because the leader may change several times between two attempts. Voters of every release
//! accuse a leader by the rule in [`Schedule::find_neglected`], so no delay here may come close to that rule's limits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_env::Backoff;
use eigenshift_ledger::queue::{QuestionId, Waiting};
use eigenshift_ledger::{State, Task, TriggerId};
use eigenshift_types::{CollectTree, TaskIndex};

use super::next::View;
use crate::context::refusals::Refusal;

const MIN_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The longest backoff during a question's first hour. While any question waits, one is retried this often.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(300);
/// After that hour, the question has spent its budget, and its backoff is its waiting time divided by this.
const SPENT_BUDGET_DIVISOR: u32 = 12;
/// How often the successes of other questions may cut a question's backoff short.
const MAX_EARLY_RETRIES: u8 = 4;
/// Members accuse a leader that has not retried a question for this long.
pub(super) const NEGLECT_TIMEOUT: Duration = MAX_RETRY_DELAY.saturating_mul(2);
/// While retries happen, each waiting question extends the [`NEGLECT_TIMEOUT`] by this much.
const NEGLECT_ALLOWANCE: Duration = Duration::from_secs(30);
/// While new triggers wait, retries start at most once per this period for each task of the capacity.
const CONTESTED_RETRY_PERIOD: Duration = Duration::from_secs(240);
/// After an activation or a successful retry, retries are likely to succeed, and are not spaced for this long.
const RECOVERY_PERIOD: Duration = Duration::from_secs(30);
/// Minimum backoff of a question on which the active bundle keeps failing. A trap may still depend on a web service.
const MIN_FAILING_DELAY: Duration = Duration::from_secs(60);
/// All such questions together get one attempt in this interval.
const FAILING_INTERVAL: Duration = Duration::from_secs(5);
/// The same for the questions that the plugin has delayed, unless such attempts succeed.
const DELAYED_INTERVAL: Duration = Duration::from_millis(100);
/// The same for all retries that will probably fail, while new questions arrive.
const YIELDING_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CREDITS: usize = 256;
/// A quarter of the long calls that a node runs at once by default.
const ASSUMED_SLOW_RETRIES: u32 = 8;
/// This many transient failures of retries, without a success in between, indicate an outage.
const OUTAGE_FAILURES: u32 = 256;
/// In a longer list, every second retry goes to one of this many newest questions.
const NEWEST_QUESTIONS: usize = 256;

/// Minimum time between two scans of a waiting list. It grows with the list, so that their cost per second is bounded.
pub(super) fn scan_interval(waiting: usize) -> Duration {
    Duration::from_millis(50 * (waiting / 256) as u64)
}

/// Something that can wait for another attempt. A waiting slot or request always has a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Slot(TaskIndex),
    Request(TaskIndex),
    Event(QuestionId),
}

impl Subject {
    pub const fn of(task: &Task) -> Self {
        match (task.question_id(), &task.trigger) {
            (Some(id), _) => Self::Event(id),
            (None, TriggerId::Timer { .. }) => Self::Slot(task.spec.index),
            (None, _) => Self::Request(task.spec.index),
        }
    }

    pub fn all_waiting(state: &State) -> impl Iterator<Item = (Self, &Waiting)> {
        let others = state.queue.durable.retries.values();
        let others = others.filter_map(|waiting| Some((Self::of(state.tasks.get(&waiting.task?)?), waiting)));
        others.chain(state.queue.waiting.iter().map(|(id, waiting)| (Self::Event(*id), waiting)))
    }

    pub const fn event(self) -> Option<QuestionId> {
        if let Self::Event(id) = self { Some(id) } else { None }
    }

    pub fn task(self, state: &State) -> Option<&Task> {
        match self {
            Self::Event(id) => state.task_of(&id),
            Self::Slot(index) | Self::Request(index) => state.tasks.get(&index).filter(|task| Self::of(task) == self),
        }
    }

    /// Whether it waits between two attempts. Without a deadline, a task gets no second one.
    pub fn gets_attempt(self, state: &State) -> bool {
        let waiting = match self {
            Self::Event(id) => state.queue.waiting.get(&id),
            _ => self.task(state).and_then(|task| state.queue.waiting_for(task)),
        };
        waiting.is_some_and(|waiting| {
            waiting.task.is_none_or(|task| state.deadline_ms().is_some() && !state.unsettled.contains(&task))
        })
    }
}

impl std::fmt::Display for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Event(id) => write!(f, "question {id}"),
            Self::Slot(index) | Self::Request(index) => write!(f, "task {index}"),
        }
    }
}

/// Each lane has its own rate, so that a backlog in one delays no other. Events are sorted by their last failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Slot,
    Request,
    #[default]
    Transient,
    /// The plugin has asked for a later call.
    Delayed,
    /// The failure is likely to recur under the active bundle.
    Failing,
}

#[derive(Default)]
struct Entry {
    lane: Lane,
    /// Number of failed attempts, and when this node saw the first and the latest one.
    attempts: u32,
    first: Duration,
    last: Duration,
    /// Zero for a slot or request whose cause of failure may just have been fixed.
    due: Duration,
    /// When `due` was last set.
    planned_at: Duration,
    /// Whether the ledger shows an attempt that has not ended.
    is_running: bool,
    /// Whether the next attempt follows the running one without a backoff.
    is_urgent: bool,
    early_retries: u8,
    /// Consecutive attempts under the active bundle for which this node could not get the terms.
    failed_starts: u32,
    /// The greatest length of the waiting list since the latest attempt.
    queued: usize,
}

impl Entry {
    /// Half of the time that a question has waited so far. A slot is short-lived, so its backoff grows by attempt.
    fn backoff(&self, attempts: u32, now: Duration) -> Duration {
        if self.lane <= Lane::Request {
            return Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY).delay(attempts);
        }
        (now.saturating_sub(self.first) / 2).clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY)
    }

    /// Plans the attempt after a failure that this node sees now.
    fn plan(&mut self, subject: Subject, waiting: &Waiting, state: &State, view: &View<'_>) {
        let now = view.now;
        let (lane, earliest) = match (subject, subject.event().and_then(view.refusal)) {
            (Subject::Slot(_), _) => (Lane::Slot, now),
            (Subject::Request(_), _) => (Lane::Request, now),
            (_, Some(Refusal::Failed)) => (Lane::Failing, now + MIN_FAILING_DELAY),
            (_, Some(Refusal::Until(until))) => (Lane::Delayed, until),
            _ => (Lane::Transient, now),
        };
        *self = Self { lane, attempts: waiting.attempts, last: now, planned_at: now, queued: 0, ..*self };
        let mut delay = self.backoff(waiting.attempts.saturating_sub(1), now);
        if lane > Lane::Request {
            let left = state.time_left(waiting.time, view.head_time).unwrap_or_default();
            delay = delay.max((now.saturating_sub(self.first) / SPENT_BUDGET_DIVISOR).min(left / 2));
        }
        self.due = earliest.max(now + delay);
        if std::mem::take(&mut self.is_urgent) && lane <= Lane::Transient {
            self.skip_backoff();
        }
    }

    /// Those that have waited longest go first, so that frequent activations starve none.
    fn skip_backoff(&mut self) {
        self.lane = self.lane.min(Lane::Transient);
        self.due = if self.lane <= Lane::Request { Duration::ZERO } else { self.due.min(self.last) };
    }
}

/// What competes for the cluster's capacity.
#[derive(Clone, Copy, Default)]
pub(super) struct Load {
    pub max_open: usize,
    /// The running and starting retries of events, and those of slots and requests.
    pub events: usize,
    pub others: usize,
    /// Whether new triggers wait for capacity.
    pub is_contested: bool,
    /// Whether new questions are being read. They need CPU time even if capacity is free.
    pub has_new: bool,
}

impl Load {
    pub const fn add(&mut self, subject: Subject) {
        if subject.event().is_some() { self.events += 1 } else { self.others += 1 }
    }
}

#[derive(Default)]
pub(super) struct Schedule {
    entries: BTreeMap<Subject, Entry>,
    /// The entries that are not running.
    order: BTreeSet<(Lane, Duration, Subject)>,
    /// When the last attempt of each lane started, whichever node led.
    starts: BTreeMap<Lane, Duration>,
    is_turn_of_newest: bool,
    /// Delayed questions that may start without spacing. Each success of one earns two.
    credits: usize,
    activations: Option<u64>,
    next_scan: Duration,
    recovery_end: Duration,
    /// Transient failures of retries since the last success, activation or requested retry.
    failures: u32,
    /// When a retry of an event last ended.
    last_progress: Duration,
    pub neglected: Option<Subject>,
    /// A question that has failed again recently.
    pub repeated: Option<QuestionId>,
}

impl Schedule {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Updates the schedule from the ledger's waiting lists.
    pub fn see(&mut self, state: &State, view: &View<'_>) {
        let now = view.now;
        let is_activated = self.activations.replace(state.activations).is_some_and(|known| known != state.activations);
        if now < self.next_scan && !is_activated {
            return;
        }
        let length = state.queue.waiting.len();
        self.next_scan = now + scan_interval(length + state.queue.durable.retries.len());
        let others = u32::try_from(length).unwrap_or(u32::MAX);
        let longest_delay = MAX_RETRY_DELAY + NEGLECT_ALLOWANCE / 2 * others.saturating_sub(1);
        let mut before = std::mem::take(&mut self.entries);
        for (subject, waiting) in Subject::all_waiting(state) {
            let known = before.remove(&subject);
            let is_new = known.is_none();
            let mut entry = known.unwrap_or_else(|| {
                let is_outdated = subject.task(state).is_some_and(|task| task.spec.bundle_digest != state.bundle);
                Entry { first: now, is_urgent: is_outdated && subject.event().is_none(), ..Entry::default() }
            });
            let has_failed_again = !is_new && entry.attempts != waiting.attempts;
            if is_new || has_failed_again {
                entry.plan(subject, waiting, state, view);
            }
            if has_failed_again && let Subject::Event(id) = subject {
                self.last_progress = now;
                self.repeated = Some(id);
                self.failures = self.failures.saturating_add(u32::from(entry.lane == Lane::Transient));
            }
            let was_idle = !is_new && !entry.is_running;
            entry.is_running = waiting.task.is_some_and(|task| state.unsettled.contains(&task));
            // A whole attempt may fit between two scans.
            if (was_idle && entry.is_running) || (has_failed_again && (was_idle || entry.lane == Lane::Failing)) {
                self.starts.insert(entry.lane, now);
            }
            if is_activated {
                entry = Entry { first: now, early_retries: 0, failed_starts: 0, is_urgent: entry.is_running, ..entry };
                entry.skip_backoff();
            }
            entry.due = entry.due.min(entry.planned_at + longest_delay);
            entry.queued = entry.queued.max(length);
            self.entries.insert(subject, entry);
        }
        // If a question left the list without being closed, its attempt succeeded.
        let is_closed = |id: QuestionId| state.queue.closed.iter().any(|closed| closed.id == id);
        before.retain(|subject, _| subject.event().is_some_and(|id| !is_closed(id)));
        let has_recovered = self.note_successes(&before, now);
        if is_activated || has_recovered {
            self.recovery_end = now + RECOVERY_PERIOD;
            self.failures = 0;
        }
        self.keep_retrying(now);
        let idle = self.entries.iter().filter(|(_, entry)| !entry.is_running);
        self.order = idle.map(|(subject, entry)| (entry.lane, entry.due, *subject)).collect_tree();
        self.neglected = self.find_neglected(state, view);
    }

    /// The other questions may have failed for the same reason, which is now gone, so they are retried soon. Returns whether
    /// that is so. The end of one question's delay says nothing about the others.
    fn note_successes(&mut self, answered: &BTreeMap<Subject, Entry>, now: Duration) -> bool {
        if !answered.is_empty() {
            self.last_progress = now;
        }
        let lanes = || answered.values().map(|entry| entry.lane);
        self.credits = (self.credits + 2 * lanes().filter(|lane| *lane == Lane::Delayed).count()).min(MAX_CREDITS);
        let Some(worst) = lanes().filter(|lane| *lane != Lane::Delayed).max() else { return false };
        for entry in self.entries.values_mut().filter(|entry| [Lane::Transient, worst].contains(&entry.lane)) {
            if entry.early_retries < MAX_EARLY_RETRIES && !entry.is_running {
                let soon = entry.planned_at + MIN_RETRY_DELAY;
                entry.early_retries += u8::from(entry.due > soon.max(now) || entry.lane == Lane::Failing);
                entry.due = entry.due.min(soon);
                entry.lane = Lane::Transient;
            }
        }
        true
    }

    /// Voters allow long delays only while they see retries. These also notice the end of a long outage.
    fn keep_retrying(&mut self, now: Duration) {
        let last_start = self.last_start(Lane::Transient..).unwrap_or_default();
        let idle = self.entries.values_mut().filter(|entry| entry.lane > Lane::Request && !entry.is_running);
        if let Some(oldest) = idle.min_by_key(|entry| entry.planned_at)
            && now >= oldest.planned_at.max(last_start).max(self.last_progress) + MAX_RETRY_DELAY
        {
            oldest.due = oldest.due.min(now);
        }
    }

    /// Finds something that has had no attempt for twice the usual longest backoff, plus its time behind the others.
    fn find_neglected(&self, state: &State, view: &View<'_>) -> Option<Subject> {
        // A retry may wait for one long call to free capacity, and for another one to observe.
        let slow = view.extra_time * 2;
        let share = state.settings.as_ref().map_or(1, |settings| settings.max_open_tasks / 4);
        let allowance = NEGLECT_ALLOWANCE + slow / share.clamp(1, ASSUMED_SLOW_RETRIES);
        let is_old = |at: Duration| view.now >= at + NEGLECT_TIMEOUT + slow;
        let is_busy = !is_old(self.last_progress);
        let is_neglected = |entry: &Entry| match entry.lane {
            Lane::Request => is_old(entry.last.max(self.last_start(..=Lane::Request).unwrap_or_default())),
            lane if lane == Lane::Slot || !is_busy => is_old(entry.last),
            _ => is_old(entry.last + allowance * u32::try_from(entry.queued).unwrap_or(u32::MAX)),
        };
        self.entries.iter().find(|(_, entry)| !entry.is_running && is_neglected(entry)).map(|(subject, _)| *subject)
    }

    fn last_start(&self, lanes: impl std::ops::RangeBounds<Lane>) -> Option<Duration> {
        self.starts.range(lanes).map(|(_, at)| *at).max()
    }

    /// What should get the next attempt, if one may start now.
    pub fn pick(&self, load: Load, now: Duration) -> Option<Subject> {
        let has_passed = |start: Option<Duration>, interval| start.is_none_or(|start| now >= start + interval);
        let first = |lane, until| {
            let (found, due, subject) = self.order.range((lane, Duration::ZERO, Subject::Slot(0))..).next()?;
            (*found == lane && *due <= until).then_some(*subject)
        };
        let spacing = CONTESTED_RETRY_PERIOD / u32::try_from(load.max_open).unwrap_or(u32::MAX).max(1);
        let is_paced = load.is_contested && !has_passed(self.last_start(..=Lane::Request), spacing);
        let until = if is_paced { Duration::ZERO } else { now };
        let other = first(Lane::Slot, until).or_else(|| first(Lane::Request, until));
        if other.is_some() && load.others < (load.max_open / 4).max(1) {
            return other;
        }
        // Events get half of the capacity. While new triggers wait, the spacing gives them about a quarter, even if each
        // attempt lasts a minute. They may always fill that quarter.
        let must_yield = load.is_contested
            && now >= self.recovery_end
            && load.events >= load.max_open / 4
            && !has_passed(self.last_start(Lane::Transient..), spacing);
        if must_yield || load.events >= (load.max_open / 2).max(1) {
            return None;
        }
        let interval = |lane| match lane {
            Lane::Failing => FAILING_INTERVAL,
            Lane::Delayed if self.credits > 0 => Duration::ZERO,
            Lane::Delayed if !load.has_new => DELAYED_INTERVAL,
            Lane::Transient if !(load.has_new && self.is_outage()) => Duration::ZERO,
            _ => YIELDING_INTERVAL,
        };
        let lanes = [Lane::Transient, Lane::Delayed, Lane::Failing].map(|lane| (self.starts.get(&lane).copied(), lane));
        let open = lanes.into_iter().filter(|(start, lane)| has_passed(*start, interval(*lane)));
        let (_, lane, oldest) = open.filter_map(|(start, lane)| Some((start, lane, first(lane, now)?))).min()?;
        let is_long = self.entries.len() > NEWEST_QUESTIONS;
        let mut newest =
            self.entries.iter().rev().take(if is_long && self.is_turn_of_newest { NEWEST_QUESTIONS } else { 0 });
        let newest = newest.find(|(_, entry)| entry.lane == lane && entry.due <= now && !entry.is_running);
        Some(newest.filter(|_| lane == Lane::Transient).map_or(oldest, |(subject, _)| *subject))
    }

    /// Whether the next retry is as likely to fail as the running ones.
    pub const fn is_outage(&self) -> bool {
        self.failures >= OUTAGE_FAILURES
    }

    /// Notes the start of an attempt. If it never appears in the ledger, the next one follows after a backoff. Returns when it
    /// was due, and how many starts have failed before it.
    pub fn start(&mut self, subject: Subject, now: Duration) -> (Duration, u32) {
        let Some(entry) = self.entries.get(&subject) else { return (now, 0) };
        let Entry { lane, due, failed_starts, .. } = *entry;
        self.postpone(subject, now + entry.backoff(failed_starts, now), now);
        if lane > Lane::Request {
            self.starts.insert(lane, now);
        }
        self.is_turn_of_newest ^= lane == Lane::Transient;
        self.credits = self.credits.saturating_sub(usize::from(lane == Lane::Delayed));
        (due, failed_starts)
    }

    pub fn note_start(&mut self, subject: Subject, has_terms: bool) {
        self.update(subject, |entry| {
            entry.failed_starts = if has_terms { 0 } else { entry.failed_starts.saturating_add(1) }
        });
    }

    pub fn postpone(&mut self, subject: Subject, until: Duration, now: Duration) {
        self.update(subject, |entry| {
            entry.due = until;
            entry.planned_at = now;
        });
    }

    /// Skips the backoff of one question, or of everything.
    pub fn retry_now(&mut self, id: Option<QuestionId>, state: &State, view: &View<'_>) {
        self.next_scan = Duration::ZERO;
        self.see(state, view);
        self.failures = 0;
        for subject in id.map_or_else(|| self.entries.keys().copied().collect(), |id| vec![Subject::Event(id)]) {
            self.update(subject, |entry| {
                entry.skip_backoff();
                entry.is_urgent = entry.is_running;
            });
        }
    }

    fn update(&mut self, subject: Subject, change: impl FnOnce(&mut Entry)) {
        let Some(entry) = self.entries.get_mut(&subject) else { return };
        let was_idle = self.order.remove(&(entry.lane, entry.due, subject));
        change(entry);
        if was_idle {
            self.order.insert((entry.lane, entry.due, subject));
        }
    }
}
