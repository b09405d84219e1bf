//! Count resource usage, per plugin and per AVS.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use eigenshift_types::logic::UsageTotals;
use parking_lot::Mutex;

/// What one plugin has used since it was loaded.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub calls: AtomicU64,
    /// Calls that ran in a kept instance.
    pub reused: AtomicU64,
    pub failed: AtomicU64,
    pub fuel: AtomicU64,
    /// Peak memory of any single call since the last [`Plugin::take_memory_peak`](crate::Plugin::take_memory_peak), in bytes.
    pub memory_peak: AtomicU64,
    pub chain_reads: AtomicU64,
    pub keyvalue_operations: AtomicU64,
    pub secrets_revealed: AtomicU64,
    pub http_requests: AtomicU64,
    pub http_refused: AtomicU64,
    pub log_lines: AtomicU64,
    pub log_lines_dropped: AtomicU64,
    /// Nanoseconds of CPU time spent in calls, including creating and dropping instances.
    pub cpu_calls: AtomicU64,
    /// Nanoseconds of scheduling overhead: a thread wakes up, dequeues a call and delivers its result.
    pub cpu_around: AtomicU64,
}

impl Totals {
    pub(crate) fn read(&self) -> UsageTotals {
        let read = |total: &AtomicU64| total.load(Ordering::Relaxed);
        UsageTotals {
            calls: read(&self.calls),
            reused: read(&self.reused),
            failed: read(&self.failed),
            fuel: read(&self.fuel),
            chain_reads: read(&self.chain_reads),
            keyvalue_operations: read(&self.keyvalue_operations),
            secrets_revealed: read(&self.secrets_revealed),
            http_requests: read(&self.http_requests),
            http_refused: read(&self.http_refused),
            log_lines: read(&self.log_lines),
            log_lines_dropped: read(&self.log_lines_dropped),
            cpu: Duration::from_nanos(read(&self.cpu_calls)),
            cpu_around: Duration::from_nanos(read(&self.cpu_around)),
        }
    }
}

/// What all plugins of one tenant have used, including plugins that are no longer loaded.
///
/// Invariant: a plugin's totals are in `loaded` while it is loaded, and in `unloaded` afterwards.
#[derive(Debug, Default)]
pub(crate) struct TenantUsage(Mutex<Sums>);

#[derive(Debug, Default)]
struct Sums {
    unloaded: UsageTotals,
    loaded: Vec<Arc<Totals>>,
    /// Failed calls by error code.
    failures: BTreeMap<&'static str, u64>,
}

/// The totals of a loaded plugin. They count towards its tenant's totals, even after this is dropped.
pub(crate) struct PluginUsage {
    tenant: Arc<TenantUsage>,
    pub totals: Arc<Totals>,
}

impl PluginUsage {
    pub(crate) fn new(tenant: &Arc<TenantUsage>) -> Self {
        let totals = Arc::<Totals>::default();
        tenant.0.lock().loaded.push(Arc::clone(&totals));
        Self { tenant: Arc::clone(tenant), totals }
    }

    /// Counts a failed call under its error code. The map stays small, because only the host defines codes.
    pub(crate) fn count_failure(&self, code: &'static str) {
        *self.tenant.0.lock().failures.entry(code).or_default() += 1;
    }

    /// Returns the totals of all plugins of the tenant, and their failed calls by error code.
    pub(crate) fn tenant_totals(&self) -> (UsageTotals, BTreeMap<&'static str, u64>) {
        let sums = self.tenant.0.lock();
        let mut totals = sums.unloaded;
        sums.loaded.iter().for_each(|plugin| totals += plugin.read());
        (totals, sums.failures.clone())
    }
}

impl Drop for PluginUsage {
    fn drop(&mut self) {
        let mut sums = self.tenant.0.lock();
        sums.loaded.retain(|totals| !Arc::ptr_eq(totals, &self.totals));
        // An abandoned call may still be running. What it uses from now on is not counted.
        sums.unloaded += self.totals.read();
    }
}
