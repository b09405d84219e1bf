//! `[batch]`: answers that share a transaction.

use std::time::Duration;

use eigenshift_types::logic::BatchSettings;
use serde::Deserialize;

use super::values::{Number, Period};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(inline))]
pub struct BatchTable {
    /// Maximum number of answers in one transaction. The cluster's `max-open-tasks` also limits it.
    #[serde(with = "Number::<2, 64>")]
    pub size: u32,
    /// How long a certified answer waits for the answers of any block: 0 to 5 minutes, and never beyond half of its task's lifetime.
    /// Without this key, it waits only for those of its own block, for at most 500 ms.
    #[serde(with = "Period::<0, 300_000>")]
    pub wait: Option<Duration>,
}

impl Default for BatchTable {
    fn default() -> Self {
        Self { size: BatchSettings::default().size, wait: None }
    }
}

impl BatchTable {
    /// Without `wait`, the settings have the default wait, which members must grant an aggregator.
    #[must_use]
    pub fn settings(self) -> BatchSettings {
        BatchSettings { size: self.size, wait: self.wait.unwrap_or(BatchSettings::default().wait) }
    }
}
