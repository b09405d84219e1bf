//! The time limit of a call, and the defaults and ranges that follow it.

use std::time::Duration;

use eigenshift_config::toml::line_of;
use eigenshift_types::logic::DEFAULT_CALL_TIME;

use super::Manifest;

/// Highest `http.timeout` of a bundle without long calls.
const MAX_ORDINARY_HTTP_TIMEOUT: Duration = Duration::from_secs(60);

impl Manifest {
    /// Returns the time limit of `on-task-request` and `observe`.
    #[must_use]
    pub const fn call_time(&self) -> Duration {
        self.limits.time
    }

    /// Whether calls may take longer than [`DEFAULT_CALL_TIME`].
    #[must_use]
    pub fn is_slow(&self) -> bool {
        self.call_time() > DEFAULT_CALL_TIME
    }

    /// Scales an amount of fuel for [`DEFAULT_CALL_TIME`] to this bundle's time limit.
    pub(crate) fn scale_fuel(&self, fuel: u64) -> u64 {
        let scaled = u128::from(fuel).saturating_mul(self.call_time().as_millis()) / DEFAULT_CALL_TIME.as_millis();
        u64::try_from(scaled).unwrap_or(u64::MAX)
    }

    /// Raises the limits that `text` leaves at their defaults, so that a slow call can use its time.
    pub(super) fn scale_defaults(&mut self, text: &str) {
        if !self.is_slow() {
            return;
        }
        if line_of(text, "limits.fuel").is_none() {
            self.limits.fuel = self.scale_fuel(self.limits.fuel);
        }
        if line_of(text, "http.timeout").is_none() {
            self.http.timeout = self.call_time();
        }
    }

    /// Returns a key whose value is valid only in a slow bundle.
    pub(super) fn key_that_needs_time(&self) -> Option<&'static str> {
        if self.is_slow() {
            None
        } else if self.http.timeout > MAX_ORDINARY_HTTP_TIMEOUT {
            Some("http.timeout")
        } else {
            self.observe.is_some_and(|observe| observe.wait > DEFAULT_CALL_TIME).then_some("observe.wait")
        }
    }
}
