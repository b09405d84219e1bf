//! A member's report that the active bundle fails where its predecessor works, from ledger version 5.

use eigenshift_types::TaskIndex;
use serde::{Deserialize, Serialize};

use crate::state::TriggerId;

/// How long a report counts toward a rollback.
pub const REPORT_LIFETIME_MS: u64 = 3_600_000;

/// Names a call, so that the members who have not made it can repeat it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailedCall {
    EventFilters,
    /// `on-trigger` or `on-chain-event`. `block` is the number of an event's block.
    Trigger {
        id: TriggerId,
        block: u64,
    },
    Submit(TaskIndex),
    IsAnswered(TaskIndex),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureReport {
    /// [`State::activations`](crate::State::activations) when the call failed.
    pub activations: u64,
    /// The author's clock. The ledger has none, so each voter compares this with its own. A false time affects only the
    /// author's stake.
    pub unix_ms: u64,
    /// `None` if every operator makes the call anyway.
    pub call: Option<FailedCall>,
    pub reason: String,
}

impl FailureReport {
    #[must_use]
    pub const fn counts_at(&self, unix_ms: u64) -> bool {
        self.unix_ms.abs_diff(unix_ms) < REPORT_LIFETIME_MS
    }
}
