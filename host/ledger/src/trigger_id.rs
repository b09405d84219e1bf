//! Identifies events, timer slots and requests.

use alloy_primitives::B256;
use eigenshift_types::EventLog;
use serde::{Deserialize, Serialize};

/// Identifies the cause of a task. Each trigger creates at most one task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TriggerId {
    Timer {
        /// Name of the timer in the configuration.
        name: String,
        /// Start of the timer's slot (the period in which it fired), as Unix time in milliseconds. Unlike a slot number, this stays unique
        /// when the period changes. For a block schedule, it is the number of the slot's block; see [`MIN_SLOT_TIME_MS`].
        start: u64,
    },
    Event {
        chain_id: u64,
        block_hash: B256,
        tx: B256,
        /// Position of the event among all events of the block.
        log_index: u32,
    },
    Request {
        /// The request's Idempotency-Key, at most 128 bytes.
        key: String,
    },
}

/// The start of a timer slot is a block number below this value, and a Unix time from it on. As a time, it is in the year 2001.
pub const MIN_SLOT_TIME_MS: u64 = 1_000_000_000_000;

impl TriggerId {
    /// The transaction and the synthetic log index, if this is an event of a source chain. A reorg of the AVS's chain changes neither.
    #[must_use]
    pub const fn source_event(&self) -> Option<(B256, u32)> {
        match self {
            Self::Event { tx, log_index, .. } if *log_index >= crate::queue::SOURCE_FLAG => Some((*tx, *log_index)),
            _ => None,
        }
    }

    #[must_use]
    pub const fn of_event(chain_id: u64, event: &EventLog) -> Self {
        Self::Event { chain_id, block_hash: event.block.hash, tx: event.tx, log_index: event.index }
    }

    /// Whether this is a timer slot that begins after the given Unix time, in milliseconds.
    #[must_use]
    pub fn begins_after(&self, after: u64) -> bool {
        matches!(self, Self::Timer { start, .. } if *start > after)
    }

    /// The start of this slot, if it belongs to the timer with this name.
    #[must_use]
    pub fn slot_of(&self, timer: &str) -> Option<u64> {
        match self {
            Self::Timer { name, start } if name == timer => Some(*start),
            _ => None,
        }
    }
}
