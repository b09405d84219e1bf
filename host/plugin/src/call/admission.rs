//! The operator's limits on the calls of one AVS.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::logic::MAX_CALL_TIME;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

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
}

impl Default for TenantLimits {
    fn default() -> Self {
        Self {
            max_time: MAX_CALL_TIME,
            max_concurrent_calls: None,
            max_http_requests_per_day: None,
            strict_http_concurrency: false,
        }
    }
}

/// The current limits of an AVS, shared by all versions of its plugin.
#[derive(Debug, Default)]
pub(crate) struct Admission(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    limits: TenantLimits,
    permits: Option<Arc<Semaphore>>,
}

impl Admission {
    pub(crate) fn limits(&self) -> TenantLimits {
        self.0.lock().limits
    }

    /// Calls that are already running do not count towards a changed `max_concurrent_calls`.
    pub(crate) fn set_limits(&self, limits: TenantLimits) {
        let mut state = self.0.lock();
        if state.limits.max_concurrent_calls != limits.max_concurrent_calls {
            state.permits = limits.max_concurrent_calls.map(|max| Arc::new(Semaphore::new(max.max(1) as usize)));
        }
        state.limits = limits;
    }

    /// Returns the permits for concurrent calls, if the operator limits them.
    pub(super) fn permits(&self) -> Option<Arc<Semaphore>> {
        self.0.lock().permits.clone()
    }
}
