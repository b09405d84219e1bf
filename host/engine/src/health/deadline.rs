//! When a voter accuses the leader of outstanding work. The functions here do no I/O.

use std::time::Duration;

use eigenshift_env::Backoff;

const MAX_ACCUSATION_DELAY: Duration = Duration::from_secs(600);

/// Why long calls may delay a task. Each reason is worth one call, however long the leader keeps it up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Excuse {
    /// A leader has asked this node to observe the trigger.
    pub is_asked: bool,
    /// Other work may have to finish first.
    pub is_busy: bool,
}

/// The time at which this node accuses the leader if some work is still outstanding. The wait doubles after each accusation. Times are
/// monotonic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadline {
    pub at: Duration,
    pub wait: Duration,
    pub rounds: u32,
    /// When long calls first postponed this round, and all their reasons since.
    excused: Option<(Duration, Excuse)>,
}

impl Deadline {
    pub const fn after(wait: Duration, now: Duration) -> Self {
        Self { at: now.saturating_add(wait), wait, rounds: 0, excused: None }
    }

    /// A deadline that has passed already.
    pub const fn due(wait: Duration, now: Duration) -> Self {
        Self { at: now, ..Self::after(wait, now) }
    }

    pub fn next(self, now: Duration) -> Self {
        Self {
            rounds: self.rounds.saturating_add(1),
            ..Self::after(Backoff::new(self.wait, MAX_ACCUSATION_DELAY).delay(1), now)
        }
    }

    /// Starts the current round again.
    pub const fn restart(self, now: Duration) -> Self {
        Self { rounds: self.rounds, ..Self::after(self.wait, now) }
    }

    pub const fn is_excused(&self) -> bool {
        self.excused.is_some()
    }

    /// Postpones a deadline that has passed. None if there is no excuse, or if it is used up.
    pub(super) fn excuse(self, new: Excuse, call_time: Duration, now: Duration) -> Option<Self> {
        let (since, known) = self.excused.unwrap_or((now, new));
        let all = Excuse { is_asked: known.is_asked || new.is_asked, is_busy: known.is_busy || new.is_busy };
        let end = since + call_time * (u32::from(all.is_asked) + u32::from(all.is_busy));
        (now < end).then_some(Self { at: end.min(now + self.wait), excused: Some((since, all)), ..self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_observations_excuse_a_leader_for_one_call_per_reason() {
        let accused_at = |(is_asked, is_busy, seconds)| {
            let first = Deadline::after(Duration::from_secs(30), Duration::ZERO);
            let excuse = Excuse { is_asked, is_busy };
            let postpone = |due: &Deadline| due.excuse(excuse, Duration::from_secs(seconds), due.at);
            std::iter::successors(Some(first), postpone).take(100).last().unwrap().at.as_secs()
        };
        let cases = [(false, false, 100), (true, false, 100), (false, true, 100), (true, true, 100), (true, true, 0)];
        assert_eq!(cases.map(accused_at), [30, 130, 130, 230, 30]);
    }

    #[test]
    fn accusations_for_the_same_work_become_rarer() {
        let first = Deadline::after(Duration::from_secs(60), Duration::ZERO);
        let deadlines = std::iter::successors(Some(first), |deadline| Some(deadline.next(deadline.at)));
        assert_eq!(
            deadlines.take(6).map(|deadline| deadline.wait.as_secs()).collect::<Vec<_>>(),
            [60, 120, 240, 480, 600, 600]
        );
    }
}
