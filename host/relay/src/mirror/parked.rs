//! The answers for whose block a mirror lacks the operators. They wait until their deadline, and hold up no other answer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// For changes that do not show in the newest snapshot's number, and for deadlines.
const RETRY_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Parked {
    /// By index.
    answers: BTreeMap<u32, Entry>,
    /// The mirror's newest snapshot at the last [`Parked::refresh`].
    snapshot: u32,
    /// Monotonic time.
    retry_at: Duration,
}

struct Entry {
    /// The signed home block.
    block: u32,
    is_due: bool,
}

impl Parked {
    pub(super) fn park(&mut self, index: u32, block: u32) {
        self.answers.insert(index, Entry { block, is_due: false });
    }

    pub(super) fn retain(&mut self, is_open: impl Fn(u32) -> bool) {
        self.answers.retain(|index, _| is_open(*index));
    }

    /// Makes all answers due if the mirror has a newer `snapshot`, or some time has passed.
    pub(super) fn refresh(&mut self, snapshot: u32, now: Duration) {
        if snapshot != self.snapshot || now >= self.retry_at {
            self.snapshot = snapshot;
            self.retry_at = now + RETRY_INTERVAL;
            self.wake();
        }
    }

    pub(super) fn wake(&mut self) {
        for entry in self.answers.values_mut() {
            entry.is_due = true;
        }
    }

    /// Returns the answers to try now: those that were never refused, or else the due ones.
    pub(super) fn select<T: Copy>(&self, answers: &[T], index: impl Fn(T) -> u32) -> Vec<T> {
        let with = |is_due: Option<bool>| -> Vec<T> {
            let matches = |answer: &T| self.answers.get(&index(*answer)).map(|entry| entry.is_due) == is_due;
            answers.iter().copied().filter(matches).collect()
        };
        Some(with(None)).filter(|new| !new.is_empty()).unwrap_or_else(|| with(Some(true)))
    }

    pub(super) fn blocks(&self) -> BTreeSet<u32> {
        self.answers.values().map(|entry| entry.block).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parked_answer_is_retried_only_after_a_change_or_a_while_and_never_before_a_new_one() {
        let mut parked = Parked::default();
        let select = |parked: &Parked, answers: &[u32]| parked.select(answers, |index| index);
        for (snapshot, now, is_due) in [(5, 0, true), (5, 299, false), (6, 299, true), (6, 598, false), (6, 599, true)]
        {
            parked.park(1, 10);
            parked.refresh(snapshot, Duration::from_secs(now));
            assert_eq!(select(&parked, &[1, 2]), [2]);
            assert_eq!(select(&parked, &[1]).is_empty(), !is_due, "at {now}");
        }
    }
}
