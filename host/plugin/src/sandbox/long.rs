//! Track how much long calls compute. A *long call* is `on-task-request` or `observe` of a bundle whose `limits.time`
//! exceeds the default.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::queue::Lane;

/// CPU time after which a long call gives way to its tenant's older ones.
const HEAVY_CPU_TIME: Duration = Duration::from_millis(100);
/// Calls are admitted as if they took this many times as long, because other tenants use the threads too.
const ADMISSION_MARGIN: u128 = 4;

/// What the long calls of one plugin share.
pub(crate) struct LongCalls {
    /// Wall-clock limit of each call.
    pub time: Duration,
    /// The longest that a recent heavy call has occupied a thread. It decays with each call that returns.
    demand: Mutex<Duration>,
}

impl LongCalls {
    pub(crate) fn new(time: Duration) -> Arc<Self> {
        Arc::new(Self { time, demand: Mutex::default() })
    }

    /// Returns how many concurrent calls `threads` can finish in time. With more, each call would spend most of its
    /// time behind older ones, and then time out.
    pub(crate) fn cpu_capacity(&self, threads: usize) -> usize {
        let demand = self.demand.lock().as_millis() * ADMISSION_MARGIN;
        let calls = (self.time.as_millis() * threads as u128).checked_div(demand);
        calls.and_then(|calls| usize::try_from(calls).ok()).unwrap_or(usize::MAX).max(threads)
    }
}

/// The scheduling state of one long call.
pub(super) struct LongCall {
    plugin: Arc<LongCalls>,
    turns: Mutex<Turns>,
}

#[derive(Default)]
struct Turns {
    is_heavy: bool,
    /// Wall time on a thread.
    occupied: Duration,
    /// Wall time spent behind older calls, without the current wait.
    deferred: Duration,
    deferred_since: Option<Duration>,
}

impl LongCall {
    pub(super) fn new(plugin: &Arc<LongCalls>) -> Self {
        Self { plugin: Arc::clone(plugin), turns: Mutex::default() }
    }

    pub(super) fn lane(&self) -> Lane {
        if self.turns.lock().is_heavy { Lane::Heavy } else { Lane::Light }
    }

    /// Records that another call of the tenant got the thread first.
    pub(super) fn defer(&self, now: Duration) {
        self.turns.lock().deferred_since.get_or_insert(now);
    }

    pub(super) fn begin_turn(&self, now: Duration) {
        let mut turns = self.turns.lock();
        if let Some(since) = turns.deferred_since.take() {
            turns.deferred += now.saturating_sub(since);
        }
    }

    /// `cpu_time` covers all turns so far, and `wall_time` only this one.
    pub(super) fn end_turn(&self, cpu_time: Duration, wall_time: Duration, has_returned: bool) {
        let mut turns = self.turns.lock();
        turns.occupied += wall_time;
        turns.is_heavy = cpu_time >= HEAVY_CPU_TIME;
        let mut demand = self.plugin.demand.lock();
        if has_returned {
            *demand = *demand * 3 / 4;
        }
        if turns.is_heavy {
            *demand = turns.occupied.max(*demand);
        }
    }

    /// Whether the call lost so much time to older ones that its timeout says nothing about the plugin.
    pub(super) fn was_crowded_out(&self, now: Duration) -> bool {
        let turns = self.turns.lock();
        turns.deferred + now.saturating_sub(turns.deferred_since.unwrap_or(now)) > self.plugin.time / 10
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn capacity_shrinks_while_calls_compute_and_recovers_afterwards() {
        let plugin = LongCalls::new(60 * SECOND);
        assert_eq!(plugin.cpu_capacity(2), usize::MAX);
        let call = LongCall::new(&plugin);
        call.end_turn(SECOND, SECOND, false);
        assert_eq!(plugin.cpu_capacity(2), 30);
        call.end_turn(50 * SECOND, 49 * SECOND, true);
        assert_eq!(plugin.cpu_capacity(2), 2);
        for _ in 0..16 {
            LongCall::new(&plugin).end_turn(Duration::ZERO, SECOND, true);
        }
        assert!(plugin.cpu_capacity(2) >= 32);
    }

    #[test]
    fn only_time_behind_older_calls_excuses_a_timeout() {
        let call = LongCall::new(&LongCalls::new(60 * SECOND));
        call.begin_turn(30 * SECOND);
        assert!(!call.was_crowded_out(60 * SECOND));
        call.defer(30 * SECOND);
        call.defer(39 * SECOND);
        call.begin_turn(40 * SECOND);
        assert!(call.was_crowded_out(60 * SECOND));
    }
}
