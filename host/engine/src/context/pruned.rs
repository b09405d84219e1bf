//! Blocks whose logs this node's endpoints have pruned.
//!
//! Scans continue after such a *gap*, so that new questions get their tasks. The ledger's cursor stays before it until
//! its questions are past their deadline: until then, endpoints with more history can still recover them. The
//! wait ends early if it would make the ledger refuse new questions.

use eigenshift_chain::{Chain, Error};
use eigenshift_ledger::State;
use eigenshift_ledger::queue::DEFAULT_DEADLINE_MS;
use parking_lot::Mutex;

/// A range of blocks that may hold questions that no node has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    first: u64,
    last: u64,
    /// No unseen question has a later block timestamp.
    time: u64,
}

impl Gap {
    pub async fn read(chain: &dyn Chain, first: u64, last: u64) -> Result<Self, Error> {
        let head = *chain.heads().borrow();
        Ok(Self { first, last, time: chain.header_by_number(last).await?.unwrap_or(head).timestamp })
    }

    fn seconds_left(&self, state: &State, now: u64) -> u64 {
        self.time.saturating_add(state.deadline_ms().unwrap_or(DEFAULT_DEADLINE_MS) / 1000).saturating_sub(now)
    }
}

/// Whether the ledger will soon refuse new questions unless its cursor advances. A leader that forges marks only ends
/// the wait: each voter still checks every block whose logs it has.
fn is_crowded(state: &State) -> bool {
    state.settings.as_ref().is_some_and(|settings| state.queue.marks.len() >= settings.max_marks() / 4 * 3)
}

/// The gap that this node knows. It is forgotten once the ledger's cursor has passed it. Each `now` is the timestamp of
/// the chain's head.
#[derive(Default)]
pub(crate) struct PrunedLogs {
    after_cursor: Mutex<Option<Gap>>,
    /// The gap before which a sweep waits.
    pub in_sweep: Mutex<Option<Gap>>,
}

impl PrunedLogs {
    fn current(&self, state: &State) -> Option<Gap> {
        self.after_cursor.lock().filter(|gap| state.queue.cursor.is_none_or(|cursor| cursor.block <= gap.last))
    }

    /// Records blocks that were pruned before this node read them.
    pub fn note(&self, state: &State, new: Gap) {
        let known = self.current(state).unwrap_or(new);
        *self.after_cursor.lock() = Some(Gap {
            first: known.first.min(new.first),
            last: known.last.max(new.last),
            time: known.time.max(new.time),
        });
    }

    /// Whether the gap may hold questions whose deadline has not passed.
    pub fn is_open(&self, state: &State, now: u64) -> bool {
        !is_crowded(state) && self.current(state).is_some_and(|gap| gap.seconds_left(state, now) > 0)
    }

    /// Decides whether the cursor may pass the pruned blocks `found`. `unchecked` extends them to the final block.
    ///
    /// Endpoints keep pruning while the cursor waits. The scans have read those later blocks, so they do not prolong
    /// the wait, which would otherwise never end.
    pub fn give_up(&self, state: &State, found: Gap, unchecked: Gap, now: u64) -> bool {
        if is_crowded(state) {
            // Expired, so that the wait does not resume as soon as the first marks are dropped.
            *self.after_cursor.lock() = Some(Gap { time: 0, ..unchecked });
            return true;
        }
        match self.current(state) {
            Some(known) if known.seconds_left(state, now) == 0 => {
                self.note(state, Gap { time: known.time, ..unchecked });
                true
            }
            Some(_) => false,
            None if found.seconds_left(state, now) == 0 => true,
            None => {
                // The leader chooses where `found` ends, so its time must not shorten the wait for later blocks.
                self.note(state, unchecked);
                false
            }
        }
    }

    pub fn warning(&self, state: &State, now: u64) -> Option<String> {
        let is_unswept = |gap: &Gap| state.queue.durable.sweep.is_some_and(|sweep| sweep.block <= gap.last);
        let gap = self.current(state).or_else(|| self.in_sweep.lock().filter(is_unswept))?;
        let minutes = gap.seconds_left(state, now).div_ceil(60);
        (minutes > 0).then(|| {
            format!(
                "its endpoints have pruned logs between blocks {} and {}; unanswered questions there are given up in \
                 {minutes} min: add an endpoint that serves old logs",
                gap.first, gap.last
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::queue::Position;

    use super::*;

    const DAY: u64 = DEFAULT_DEADLINE_MS / 1000;

    /// On a chain with one block a second.
    const fn gap(first: u64, last: u64) -> Gap {
        Gap { first, last, time: last }
    }

    #[test]
    fn the_cursor_waits_for_a_gaps_deadline_and_no_longer_although_pruning_continues() {
        let mut state = State::default();
        let logs = PrunedLogs::default();
        logs.note(&state, gap(10, 500));
        assert!(logs.warning(&state, 1_500).unwrap().contains("blocks 10 and 500"));
        let passes = |state: &State, now: u64| logs.give_up(state, gap(10, now - 1_000), gap(10, now), now);
        assert_eq!([1_500, DAY + 499, DAY + 500].map(|now| passes(&state, now)), [false, false, true]);
        state.queue.cursor = Some(Position::start_of(1_000));
        assert!(passes(&state, DAY + 501), "the next page");
        state.queue.cursor = Some(Position::start_of(DAY + 502));
        assert_eq!(logs.warning(&state, DAY + 600), None);
        assert!(!passes(&state, 2 * DAY), "another gap has its own deadline");
    }

    #[test]
    fn passing_expired_blocks_does_not_open_the_way_past_recent_ones() {
        let logs = PrunedLogs::default();
        let passes = |last| logs.give_up(&State::default(), gap(10, last), gap(10, 2 * DAY), 2 * DAY);
        assert_eq!([20, DAY + 1].map(passes), [true, false]);
    }
}
