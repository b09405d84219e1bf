//! The operator's limits for a host, and for one AVS on it.

use std::time::Duration;

use eigenshift_types::logic::MAX_CALL_TIME;

/// The memory of a machine that does not report it.
const ASSUMED_MACHINE_BYTES: u64 = 4 << 30;

/// What the plugins of all AVSs may use together. See [`Host::set_budget`](crate::Host::set_budget).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostBudget {
    /// For running calls with their HTTP bodies, events, shared maps, kept instances, compiled code and the compiler. The default is
    /// three quarters of the cgroup's limit, or of the machine's memory.
    pub memory_bytes: u64,
    /// For requests to chains. Beyond this rate, an AVS's next responses, observations and steps wait.
    pub chain_reads_per_second: u64,
    /// Beyond this rate, an AVS's lines are dropped.
    pub log_bytes_per_second: u64,
}

impl HostBudget {
    pub(crate) fn for_machine(memory_bytes: Option<u64>) -> Self {
        Self {
            memory_bytes: memory_bytes.unwrap_or(ASSUMED_MACHINE_BYTES) / 4 * 3,
            chain_reads_per_second: 500,
            log_bytes_per_second: 128 << 10,
        }
    }
}

/// The operator's limits for one AVS. See [`Tenant::set_limits`](crate::Tenant::set_limits).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TenantLimits {
    /// The longest `limits.time` with which a slow bundle is loaded.
    pub max_time: Duration,
    /// Maximum number of concurrent calls of `on-task-request` and `observe`: at least 1. The host's limits apply too.
    pub max_concurrent_calls: Option<u32>,
    /// Maximum number of HTTP requests in a UTC day, including redirects.
    pub max_http_requests_per_day: Option<u64>,
    /// Whether [`HttpPolicy::concurrency`](crate::HttpPolicy::concurrency) bounds long calls even at its default value.
    pub strict_http_concurrency: bool,
    /// Replaces the AVS's share of [`HostBudget::memory_bytes`]. One call of any accepted size runs even if it needs more.
    pub max_memory_bytes: Option<u64>,
    /// Replaces its share of [`HostBudget::chain_reads_per_second`].
    pub max_chain_reads_per_second: Option<u64>,
    /// Replaces its share of [`HostBudget::log_bytes_per_second`].
    pub max_log_bytes_per_second: Option<u64>,
}

impl Default for TenantLimits {
    fn default() -> Self {
        Self {
            max_time: MAX_CALL_TIME,
            max_concurrent_calls: None,
            max_http_requests_per_day: None,
            strict_http_concurrency: false,
            max_memory_bytes: None,
            max_chain_reads_per_second: None,
            max_log_bytes_per_second: None,
        }
    }
}
