//! Decide for each tenant (AVS) whether its next calls begin on the fast or the slow (low-priority) guest threads. A call is *costly* if it
//! uses up its CPU budget on the fast threads. The tenant's *credit* lets costly calls keep the normal priority.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// After two costly calls, this many of the tenant's next calls begin on the slow threads.
const PENALTY_CALLS: u32 = 64;
/// A second costly call counts only if it starts within this many calls of the first. A single call may have been slow
/// because of other programs on the machine.
const COSTLY_CALL_WINDOW: u32 = 8;
/// Value of [`SandboxTenant::slow_calls`] for a tenant whose calls all run on the slow threads.
const ALWAYS_SLOW: u32 = u32::MAX;
/// Credit grows by this fraction of the elapsed time.
const CREDIT_DIVISOR: u32 = 4;
/// The CPU time that a tenant can save up: enough for several hundred calls of an interpreter.
pub(super) const MAX_CREDIT: Duration = Duration::from_secs(2);

/// Identifies the plugins of one AVS, which share call slots and CPU time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TenantId(pub u64);

/// Which guest threads a call runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Speed {
    Fast,
    /// The call would be slow, but its tenant has credit.
    Medium,
    Slow,
    /// The call got no CPU time on the slow threads, so it runs on the extra thread that shares the busy cores.
    Starved,
}

/// The scheduling state of a tenant.
#[derive(Debug)]
pub(crate) struct SandboxTenant {
    pub id: TenantId,
    /// How many of the next calls begin on the slow threads.
    slow_calls: AtomicU32,
    /// Number of calls that began since the last costly call, saturating at [`COSTLY_CALL_WINDOW`].
    since_costly: AtomicU32,
    /// The monotonic time at which the credit is full again.
    credit_full_at: Mutex<Duration>,
}

impl SandboxTenant {
    pub(crate) const fn new(id: TenantId) -> Self {
        Self {
            id,
            slow_calls: AtomicU32::new(0),
            since_costly: AtomicU32::new(COSTLY_CALL_WINDOW),
            credit_full_at: Mutex::new(Duration::ZERO),
        }
    }

    /// Creates a tenant whose calls all run on the slow threads.
    pub(crate) const fn always_slow(id: TenantId) -> Self {
        Self { slow_calls: AtomicU32::new(ALWAYS_SLOW), credit_full_at: Mutex::new(Duration::MAX), ..Self::new(id) }
    }

    pub(super) fn has_credit(&self, now: Duration) -> bool {
        self.credit_full_at.lock().saturating_sub(now) < MAX_CREDIT * CREDIT_DIVISOR
    }

    pub(super) fn spend_credit(&self, cpu_time: Duration, now: Duration) {
        let mut full_at = self.credit_full_at.lock();
        *full_at = now.max(*full_at).saturating_add(cpu_time.saturating_mul(CREDIT_DIVISOR));
    }

    /// Records that a call has used up its budget on the fast threads.
    pub(crate) fn record_costly_call(&self) {
        if self.since_costly.swap(0, Ordering::Relaxed) < COSTLY_CALL_WINDOW {
            self.slow_calls.fetch_max(PENALTY_CALLS, Ordering::Relaxed);
        }
    }

    /// Returns whether a costly call was recorded after the last call began, and how many of the next calls begin on the slow
    /// threads.
    #[cfg(test)]
    pub(super) fn costly_call_state(&self) -> (bool, u32) {
        (self.since_costly.load(Ordering::Relaxed) == 0, self.slow_calls.load(Ordering::Relaxed))
    }

    /// Counts a call that begins now, and returns which threads it begins on.
    pub(crate) fn first_speed(&self) -> Speed {
        let increment = |since: u32| (since < COSTLY_CALL_WINDOW).then_some(since + 1);
        // Fails when the count has reached its maximum.
        let _ = self.since_costly.fetch_update(Ordering::Relaxed, Ordering::Relaxed, increment);
        let decrement = |left| match left {
            0 | ALWAYS_SLOW => None,
            left => Some(left - 1),
        };
        match self.slow_calls.fetch_update(Ordering::Relaxed, Ordering::Relaxed, decrement) {
            Err(0) => Speed::Fast,
            _ => Speed::Slow,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_that_is_always_slow_never_begins_on_a_fast_thread() {
        let shadow = SandboxTenant::always_slow(TenantId(1));
        let other = SandboxTenant::new(TenantId(2));
        for _ in 0..=2 * PENALTY_CALLS {
            assert!(shadow.first_speed() == Speed::Slow);
            assert!(other.first_speed() == Speed::Fast);
        }
        shadow.record_costly_call();
        shadow.record_costly_call();
        for _ in 0..=2 * PENALTY_CALLS {
            assert!(shadow.first_speed() == Speed::Slow, "it stays slow");
        }
    }

    #[test]
    fn a_tenant_that_always_computes_gets_its_saved_credit_and_then_a_quarter_of_the_time() {
        let tenant = SandboxTenant::new(TenantId(1));
        let turn = Duration::from_millis(1);
        let after_a_quiet_hour = (0..100_000).map(|number| Duration::from_secs(3600) + turn * number);
        let granted = after_a_quiet_hour.filter(|now| tenant.has_credit(*now));
        assert_eq!(granted.inspect(|now| tenant.spend_credit(turn, *now)).count(), 2_000 + 25_000);
        assert!(!SandboxTenant::always_slow(TenantId(2)).has_credit(Duration::from_secs(3600)));
    }

    /// Begins `calls` calls. Returns for each whether it begins on a fast thread.
    fn speeds(tenant: &SandboxTenant, calls: u32) -> Vec<bool> {
        (0..calls).map(|_| tenant.first_speed() == Speed::Fast).collect()
    }

    #[test]
    fn two_costly_calls_move_a_tenant_to_the_slow_threads_temporarily() {
        let tenant = SandboxTenant::new(TenantId(1));
        for _ in 0..3 {
            tenant.record_costly_call();
            assert_eq!(
                speeds(&tenant, COSTLY_CALL_WINDOW),
                [true; COSTLY_CALL_WINDOW as usize],
                "one costly call alone"
            );
        }
        tenant.record_costly_call();
        assert_eq!(speeds(&tenant, COSTLY_CALL_WINDOW - 1), [true; COSTLY_CALL_WINDOW as usize - 1]);
        tenant.record_costly_call();
        assert_eq!(speeds(&tenant, PENALTY_CALLS), [false; PENALTY_CALLS as usize]);
        assert_eq!(speeds(&tenant, 1), [true]);
        // A tenant whose calls are all costly stays on the slow threads.
        tenant.record_costly_call();
        tenant.record_costly_call();
        for _ in 0..3 * PENALTY_CALLS {
            assert_eq!(speeds(&tenant, 1), [false]);
            tenant.record_costly_call();
        }
    }
}
