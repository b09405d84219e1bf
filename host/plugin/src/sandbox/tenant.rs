//! Decide for each tenant (AVS) whether its next calls begin on the fast or the slow (low-priority) guest threads. A call is *costly* if it
//! uses up its CPU budget on the fast threads.

use std::sync::atomic::{AtomicU32, Ordering};

/// After two costly calls, this many of the tenant's next calls begin on the slow threads.
const PENALTY_CALLS: u32 = 64;
/// A second costly call counts only if it starts within this many calls of the first. A single call may have been slow
/// because of other programs on the machine.
const COSTLY_CALL_WINDOW: u32 = 8;
/// Value of [`SandboxTenant::slow_calls`] for a tenant whose calls all run on the slow threads.
const ALWAYS_SLOW: u32 = u32::MAX;

/// Identifies the plugins of one AVS, which share call slots and CPU time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TenantId(pub u64);

/// Which guest threads a call runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Speed {
    Fast,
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
}

impl SandboxTenant {
    pub(crate) const fn new(id: TenantId) -> Self {
        Self { id, slow_calls: AtomicU32::new(0), since_costly: AtomicU32::new(COSTLY_CALL_WINDOW) }
    }

    /// Creates a tenant whose calls all run on the slow threads.
    pub(crate) const fn always_slow(id: TenantId) -> Self {
        Self { slow_calls: AtomicU32::new(ALWAYS_SLOW), ..Self::new(id) }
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
