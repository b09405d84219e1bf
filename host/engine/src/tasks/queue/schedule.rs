//! When each waiting question gets its next attempt. The functions here do no I/O. Times are monotonic.
//!
//! Every member keeps a schedule, because the leader may change several times between two attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_ledger::State;
use eigenshift_ledger::queue::QuestionId;

const MIN_RETRY_DELAY: Duration = Duration::from_secs(5);
pub(super) const MAX_RETRY_DELAY: Duration = Duration::from_secs(300);
/// Members accuse a leader that has not retried a question for this long.
pub(super) const NEGLECT_TIMEOUT: Duration = MAX_RETRY_DELAY.saturating_mul(2);
/// While new triggers wait, retries start at most once per this period for each task of the capacity.
const CONTESTED_RETRY_PERIOD: Duration = Duration::from_secs(240);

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
}

#[derive(Default)]
pub(super) struct Schedule {
    entries: BTreeMap<QuestionId, Entry>,
    /// When the last attempt started, whichever node led.
    last_start: Option<Duration>,
}

impl Schedule {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Updates the schedule from the ledger's waiting questions.
    pub fn see(&mut self, state: &State, now: Duration) {
        let mut before = std::mem::take(&mut self.entries);
        for (id, waiting) in &state.queue.waiting {
            let known = before.remove(id);
            let first = known.as_ref().map_or(now, |known| known.first);
            let was_idle = known.as_ref().is_some_and(|known| !known.is_running);
            let due = now + retry_delay(now.saturating_sub(first));
            let new = Entry { attempts: waiting.attempts, first, last: now, due, is_running: false };
            let mut entry = known.filter(|known| known.attempts == waiting.attempts).unwrap_or(new);
            entry.is_running = waiting.task.is_some_and(|task| state.unsettled.contains(&task));
            if was_idle && entry.is_running {
                self.last_start = Some(now);
            }
            self.entries.insert(*id, entry);
        }
        // If a question left the queue during an attempt without being closed, the attempt succeeded. The other questions may have failed
        // for the same reason, which is now gone, so retry them soon.
        let is_closed = |id: &QuestionId| state.queue.closed.iter().any(|closed| closed.id == *id);
        if before.iter().any(|(id, entry)| entry.is_running && !is_closed(id)) {
            self.entries.values_mut().for_each(|entry| entry.due = entry.due.min(entry.last + MIN_RETRY_DELAY));
        }
    }

    /// The questions whose attempts are due, most overdue first.
    pub fn due(&self, now: Duration) -> Vec<QuestionId> {
        let due = self.entries.iter().filter(|(_, entry)| !entry.is_running && entry.due <= now);
        let mut due: Vec<_> = due.map(|(id, entry)| (entry.due, *id)).collect();
        due.sort_unstable();
        due.into_iter().map(|(_, id)| id).collect()
    }

    /// How many retries may start now, given the limit of open tasks (`capacity`). Retries never use more than half of that capacity. While
    /// new triggers wait (`is_contested`), retries are spaced so that they use about a quarter of it, even if each retry lasts a minute.
    pub fn quota(&self, capacity: usize, is_contested: bool, now: Duration) -> usize {
        let running = self.entries.values().filter(|entry| entry.is_running).count();
        let free = (capacity / 2).max(1).saturating_sub(running);
        let interval = CONTESTED_RETRY_PERIOD / u32::try_from(capacity).unwrap_or(u32::MAX).max(1);
        let has_interval_passed = self.last_start.is_none_or(|start| now.saturating_sub(start) >= interval);
        if is_contested { free.min(usize::from(has_interval_passed)) } else { free }
    }

    /// Notes the start of an attempt. If the attempt never appears in the ledger, the next attempt follows after a backoff.
    pub fn start(&mut self, id: &QuestionId, now: Duration) {
        self.last_start = Some(now);
        let waited = self.entries.get(id).map_or(Duration::ZERO, |entry| now.saturating_sub(entry.first));
        self.postpone(id, now + retry_delay(waited));
    }

    pub fn postpone(&mut self, id: &QuestionId, until: Duration) {
        self.entries.entry(*id).and_modify(|entry| entry.due = until);
    }

    /// Skips the backoff of a question.
    pub fn retry_now(&mut self, id: &QuestionId) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.due = entry.due.min(entry.last);
        }
    }

    /// Returns a question that has had no attempt for twice the longest backoff.
    pub fn neglected(&self, now: Duration) -> Option<QuestionId> {
        let is_neglected = |entry: &Entry| !entry.is_running && now.saturating_sub(entry.last) >= NEGLECT_TIMEOUT;
        self.entries.iter().find(|(_, entry)| is_neglected(entry)).map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::queue::{Position, Waiting};
    use eigenshift_types::B256;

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

    #[test]
    fn the_backoff_grows_from_5_seconds_to_5_minutes() {
        let mut schedule = Schedule::default();
        let mut now = 0;
        let mut delays = Vec::new();
        for attempts in 1..7 {
            schedule.see(&waiting(&[1], attempts), now * SECOND);
            let delay = (0..).find(|delay| !schedule.due((now + delay) * SECOND).is_empty()).unwrap_or_default();
            delays.push(delay);
            now += delay + 60;
        }
        assert_eq!(delays, [5, 33, 79, 149, 253, 300]);
    }

    #[test]
    fn a_result_for_one_question_makes_the_others_due() {
        let mut schedule = Schedule::default();
        schedule.see(&waiting(&[1, 2], 1), Duration::ZERO);
        let mut state = waiting(&[1, 2], 2);
        state.unsettled.insert(1);
        schedule.see(&state, 1000 * SECOND);
        assert_eq!(schedule.due(1010 * SECOND), []);
        schedule.see(&waiting(&[2], 2), 1010 * SECOND);
        assert_eq!(schedule.due(1010 * SECOND), [id(2)]);
    }

    #[test]
    fn retries_leave_most_capacity_to_new_questions() {
        let mut schedule = Schedule::default();
        let mut state = waiting(&[1, 2, 3], 1);
        state.unsettled.insert(1);
        schedule.see(&state, Duration::ZERO);
        assert_eq!([1, 8, 256].map(|capacity| schedule.quota(capacity, false, SECOND)), [0, 3, 127]);
        schedule.start(&id(2), SECOND);
        assert_eq!([30, 31].map(|now| schedule.quota(8, true, now * SECOND)), [0, 1]);
    }

    #[test]
    fn retries_stay_spaced_when_the_leader_changes() {
        let mut schedule = Schedule::default();
        let mut state = waiting(&[1, 2], 1);
        schedule.see(&state, Duration::ZERO);
        assert_eq!(schedule.quota(1, true, 10 * SECOND), 1);
        state.unsettled.insert(1);
        schedule.see(&state, 10 * SECOND);
        schedule.see(&state, 60 * SECOND);
        schedule.see(&waiting(&[1, 2], 2), 70 * SECOND);
        assert_eq!([70, 249, 250].map(|now| schedule.quota(1, true, now * SECOND)), [0, 0, 1]);
    }
}
