//! Limits the task requests that wait on this node.
//!
//! A client without a connection pool makes each refusal cost a connection. While the accepted tasks keep the cores busy, those
//! connections queue up for seconds. So a late refusal lowers the limit for a moment, which frees the CPU time for refusals.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::ListenerError;

/// Equals the default limit of open tasks, so more would only queue.
const MAX_REQUESTS: usize = 256;
const MAX_REQUESTS_WHILE_LATE: usize = 16;
/// From the acceptance of a connection to the refusal of its first request.
const LATE_THRESHOLD: Duration = Duration::from_millis(50);
const SHEDDING_PERIOD: Duration = Duration::from_millis(500);

pub(super) struct TaskRequests {
    permits: Semaphore,
    /// Monotonic.
    sheds_until: Mutex<Duration>,
}

impl TaskRequests {
    pub fn new() -> Self {
        Self { permits: Semaphore::new(MAX_REQUESTS), sheds_until: Mutex::default() }
    }

    /// `connected_at` is set for a connection's first request.
    pub fn admit(&self, connected_at: Option<Duration>, now: Duration) -> Result<SemaphorePermit<'_>, ListenerError> {
        let mut sheds_until = self.sheds_until.lock();
        let max = if now < *sheds_until { MAX_REQUESTS_WHILE_LATE } else { MAX_REQUESTS };
        if MAX_REQUESTS - self.permits.available_permits() < max
            && let Ok(permit) = self.permits.try_acquire()
        {
            return Ok(permit);
        }
        if connected_at.is_some_and(|at| now >= at + LATE_THRESHOLD) {
            *sheds_until = now + SHEDDING_PERIOD;
        }
        Err(ListenerError::Overloaded { max })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_lower_only_while_refusals_are_late() {
        let requests = TaskRequests::new();
        // Requests until the first refusal, and then ends all.
        let admitted =
            |connected_at, now| Vec::from_iter(std::iter::from_fn(|| requests.admit(connected_at, now).ok())).len();
        let now = Duration::from_secs(10);
        assert_eq!(admitted(None, now), MAX_REQUESTS);
        assert_eq!(admitted(Some(now), now), MAX_REQUESTS);
        assert_eq!(admitted(Some(now - LATE_THRESHOLD), now), MAX_REQUESTS);
        assert_eq!(admitted(None, now), MAX_REQUESTS_WHILE_LATE);
        assert_eq!(admitted(None, now + SHEDDING_PERIOD), MAX_REQUESTS);
    }
}
