//! Replaces a stalled leader: one that neither creates tasks nor performs a pending leadership transfer.

use std::time::Duration;

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_ledger::State;
use eigenshift_ledger::settings::Mode;

use super::Health;
use super::rules::{Evidence, Judgment};
use crate::context::AvsContext;
use crate::context::since::Since;

/// The values that change when the leader makes progress. Tasks count as progress only in the rotation mode `leadership`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LeaderProgress {
    term: u64,
    /// Whether a leadership transfer is pending.
    is_transfer_due: bool,
    ends: u64,
    unsettled: usize,
}

impl LeaderProgress {
    fn of(state: &State) -> Self {
        let rotates_leadership =
            state.settings.as_ref().is_none_or(|settings| settings.rotation.mode == Mode::Leadership);
        let (ends, unsettled) = if rotates_leadership { (state.ends, state.unsettled.len()) } else { (0, 0) };
        Self { term: state.term, is_transfer_due: state.rotation.is_moving(), ends, unsettled }
    }
}

/// The leader's latest progress, and when it was made (monotonic).
#[derive(Default)]
pub(crate) struct Standstill(Since<LeaderProgress>);

impl Standstill {
    /// Reports how long the leader has made no progress, because it may be withholding tasks. In the rotation mode `assignment`, that is
    /// its whole term, because it may be withholding some of them. Abandons a leader whose transfer is overdue.
    pub fn check(&mut self, health: &Health) {
        let ctx = &health.ctx;
        let now = ctx.now();
        let (progress, leader) = ctx.ledger.read(|state| (LeaderProgress::of(state), state.leader));
        let policy = ctx.setting(|settings| Some(settings.rotation.policy));
        let stalled_for = self.stalled_for(progress, now);
        let is_transfer_due = progress.is_transfer_due;
        let slow_time = slow_work_time(ctx);
        let verdict = health.report(Evidence::Standstill { leader, stalled_for, is_transfer_due, policy, slow_time });
        if verdict != Judgment::Dismiss {
            *self = Self::default();
        }
        if verdict == Judgment::Abandon {
            ctx.counters().add(Counter::Leader, "left");
            tracing::warn!(
                "this node abandons its leader, whose leadership transfer is overdue, and suspends it for a few minutes"
            );
            health.accusations.lock().suspend(leader, now);
        }
    }

    /// How long there has been no progress.
    fn stalled_for(&mut self, progress: LeaderProgress, now: Duration) -> Duration {
        self.0.see([progress], now);
        now.saturating_sub(self.0.get(&progress).unwrap_or(now))
    }
}

/// For how long the long calls that are under way can keep a turn from ending.
fn slow_work_time(ctx: &AvsContext) -> Duration {
    ctx.ledger.read(|state| {
        let mode = state.settings.as_ref().map(|settings| settings.rotation.mode);
        if mode != Some(Mode::Leadership) || state.rotation.is_moving() {
            return Duration::ZERO;
        }
        let observing = (!ctx.observed_triggers(state).is_empty()).then_some(state.bundle);
        let bundles = state.live_tasks().map(|task| task.spec.bundle_digest).chain(observing);
        bundles.map(|bundle| ctx.extra_time(bundle)).max().unwrap_or_default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_count_as_progress_only_when_leadership_rotates() {
        let changes = |mode| {
            let mut sim = eigenshift_testing::ledger::Sim::new(mode);
            let before = LeaderProgress::of(sim.state());
            sim.log_as(0, &sim.create(0, false));
            before != LeaderProgress::of(sim.state())
        };
        assert_eq!([Mode::Leadership, Mode::Assignment].map(changes), [true, false]);
    }

    #[test]
    fn progress_resets_the_stall_timer() {
        let mut standstill = Standstill::default();
        let at = Duration::from_secs;
        let progress = |ends| LeaderProgress { term: 1, is_transfer_due: false, ends, unsettled: 0 };
        let stalled_for = [(0, 10), (0, 70), (1, 80), (1, 90)]
            .map(|(ends, now)| standstill.stalled_for(progress(ends), at(now)).as_secs());
        assert_eq!(stalled_for, [0, 60, 0, 10]);
    }
}
