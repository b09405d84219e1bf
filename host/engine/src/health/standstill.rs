//! Ends the turn of a stalled leader: one that neither creates tasks nor performs a pending leadership transfer.

use std::time::Duration;

use eigenshift_ledger::State;
use eigenshift_ledger::settings::{Mode, Policy};

use super::Health;
use crate::context::Timeouts;
use crate::util::since::Since;

/// The values that change when the leader makes progress. Tasks count only if they rotate leadership.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Progress {
    term: u64,
    /// Whether a leadership transfer is pending.
    is_due: bool,
    ends: u64,
    unsettled: usize,
}

impl Progress {
    fn of(state: &State) -> Self {
        let moves = state.settings.as_ref().is_none_or(|settings| settings.rotation.mode == Mode::Leadership);
        let (ends, unsettled) = if moves { (state.ends, state.unsettled.len()) } else { (0, 0) };
        Self { term: state.term, is_due: state.rotation.is_moving(), ends, unsettled }
    }
}

/// The leader's latest progress, and when it was made (monotonic).
#[derive(Default)]
pub(crate) struct Standstill(Since<Progress>);

impl Standstill {
    /// Accuses a leader that has created no tasks for a long time, because it may be withholding them. If tasks do not rotate leadership,
    /// accuses it after the same time regardless, because it may be withholding only some. Abandons a leader whose transfer is overdue.
    pub fn check(&mut self, health: &Health) {
        let ctx = &health.ctx;
        let now = ctx.now();
        let (progress, leader) = ctx.ledger.read(|state| (Progress::of(state), state.leader));
        let policy = ctx.setting(|settings| Some(settings.rotation.policy));
        let lasts = self.lasts(progress, now);
        if ctx.leads() || limit(progress.is_due, policy, &ctx.timeouts).is_none_or(|limit| lasts < limit) {
            return;
        }
        *self = Self::default();
        if progress.is_due {
            ctx.counters.count("leader", "left");
            tracing::warn!(
                "this node abandons its leader, whose leadership transfer is overdue, and suspends it for a few minutes"
            );
            health.accusations.lock().suspend(leader, now);
        } else {
            let why = format!("it has led for {} s, or no task has started or ended for that long", lasts.as_secs());
            health.accusations.lock().accuse(leader, &why, now);
        }
    }

    /// How long there has been no progress.
    fn lasts(&mut self, progress: Progress, now: Duration) -> Duration {
        self.0.see([progress], now);
        now.saturating_sub(self.0.get(&progress).unwrap_or(now))
    }
}

/// How long a leader may make no progress. None if the operators want to keep their leader.
fn limit(is_due: bool, policy: Option<Policy>, timeouts: &Timeouts) -> Option<Duration> {
    match policy {
        _ if is_due => Some(timeouts.overdue),
        Some(Policy::AfterTask | Policy::Every(_)) => Some(timeouts.idle_turn),
        Some(Policy::IntervalMs(ms)) => Some(timeouts.idle_turn.max(Duration::from_millis(ms) * 2)),
        Some(Policy::Sticky) | None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_has_a_minute_for_a_transfer_and_ten_minutes_or_two_intervals_for_a_task() {
        let minutes = |is_due, policy| Some(limit(is_due, policy, &Timeouts::default())?.as_secs() / 60);
        assert_eq!(minutes(true, Some(Policy::Sticky)), Some(1));
        assert_eq!(minutes(false, Some(Policy::AfterTask)), Some(10));
        assert_eq!([60_000, 3_600_000].map(|ms| minutes(false, Some(Policy::IntervalMs(ms)))), [Some(10), Some(120)]);
        assert_eq!(minutes(false, Some(Policy::Sticky)), None);
    }

    #[test]
    fn tasks_give_a_leader_more_time_only_if_they_end_its_turn() {
        let changes = |mode| {
            let mut sim = eigenshift_testing::ledger::Sim::new(mode);
            let before = Progress::of(sim.state());
            sim.log_as(0, &sim.create(0, false));
            before != Progress::of(sim.state())
        };
        assert_eq!([Mode::Leadership, Mode::Assignment].map(changes), [true, false]);
    }

    #[test]
    fn each_progress_gives_the_leader_its_whole_time_again() {
        let mut standstill = Standstill::default();
        let at = Duration::from_secs;
        let progress = |ends| Progress { term: 1, is_due: false, ends, unsettled: 0 };
        let lasts =
            [(0, 10), (0, 70), (1, 80), (1, 90)].map(|(ends, now)| standstill.lasts(progress(ends), at(now)).as_secs());
        assert_eq!(lasts, [0, 60, 0, 10]);
    }
}
