//! Decides which admin calls the audit trail records. Frequent calls that change nothing would displace the other records.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::response::Response;

/// Pages and scrapers poll these read-only routes.
const POLLED_PATHS: [&str; 2] = ["/v1/overview", "/metrics"];

/// Marks the reply to a request that was refused because of overload.
#[derive(Clone, Copy)]
pub(super) struct Shed;

#[derive(Default)]
pub(super) struct AuditFilter {
    /// The second of monotonic time from which the next [`Shed`] reply is recorded.
    next_shed: AtomicU64,
}

impl AuditFilter {
    /// Under overload, one refusal a second is recorded, so that the others do not wait for the disk.
    pub(super) fn records(&self, path: &str, reply: &Response, now: Duration) -> bool {
        if reply.extensions().get::<Shed>().is_some() {
            return self.next_shed.fetch_max(now.as_secs() + 1, Ordering::Relaxed) <= now.as_secs();
        }
        !POLLED_PATHS.contains(&path)
    }
}

#[cfg(test)]
mod tests {
    use axum::Extension;
    use axum::response::IntoResponse;
    use http::StatusCode;

    use super::*;

    #[test]
    fn overload_adds_one_record_a_second_and_hides_no_other_call() {
        let filter = AuditFilter::default();
        let shed = (StatusCode::SERVICE_UNAVAILABLE, Extension(Shed)).into_response();
        let failed = StatusCode::SERVICE_UNAVAILABLE.into_response();
        for (millis, is_recorded) in [(0, true), (999, false), (1000, true), (1001, false), (9000, true)] {
            let now = Duration::from_millis(millis);
            assert_eq!(filter.records("/v1/avs/a/tasks", &shed, now), is_recorded, "{millis}");
            assert!(filter.records("/v1/avs/a/tasks", &failed, now));
        }
    }
}
