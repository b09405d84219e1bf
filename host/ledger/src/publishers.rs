//! The publishers that a cluster's settings name.

pub use eigenshift_types::publishers::{DOMAIN_NAME, DOMAIN_VERSION, MAX_SIGNATURES, NotAdded, Publishers, Shortfall};

use crate::settings::Settings;
use crate::state::State;

/// Returns the reason why this publisher threshold is invalid with these settings, if it is. The text becomes part of a reply.
#[must_use]
pub fn threshold_problem(settings: &Settings, threshold: u32) -> Option<&'static str> {
    if !Publishers::new(&settings.publishers, threshold).is_valid() {
        Some("publisher-threshold must be 1 to the number of distinct publishers")
    } else if threshold > 1 && !settings.rules().allows_publisher_thresholds() {
        Some("publisher-threshold needs ledger version 5")
    } else {
        None
    }
}

impl State {
    /// The publishers that the cluster's settings require.
    #[must_use]
    pub fn publishers(&self) -> Publishers {
        let accounts = self.settings.as_ref().map(|settings| settings.publishers.clone()).unwrap_or_default();
        Publishers { accounts, threshold: self.publisher_threshold.unwrap_or(1) }
    }
}
