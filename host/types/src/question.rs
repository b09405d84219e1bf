//! Identifies the causes of tasks: events, timer slots and requests.

use std::fmt;

use alloy_primitives::{B256, keccak256};
use serde::{Deserialize, Serialize};

use crate::{BlockRef, EventLog};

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
            Self::Event { tx, log_index, .. } if *log_index >= SOURCE_FLAG => Some((*tx, *log_index)),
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

    /// The idempotency key, if this is an application's request.
    #[must_use]
    pub fn application_key(&self) -> Option<&str> {
        match self {
            Self::Request { key } if key.starts_with(APPLICATION_PREFIX) => Some(key),
            _ => None,
        }
    }
}

/// The key of an application's request begins with this.
pub const APPLICATION_PREFIX: &str = "application/";

/// A position in the chain's event order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    pub block: u64,
    pub log_index: u32,
}

/// The log index of an event of a source chain is synthetic. It has this flag, which no real one reaches.
pub const SOURCE_FLAG: u32 = 1 << 31;

impl Position {
    /// The position before all events of a block.
    #[must_use]
    pub const fn start_of(block: u64) -> Self {
        Self { block, log_index: 0 }
    }

    #[must_use]
    pub const fn of(event: &EventLog) -> Self {
        Self { block: event.block.number, log_index: event.index }
    }
}

/// Identifies an event. Sorts in chain order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QuestionId {
    pub position: Position,
    pub block_hash: B256,
    pub tx: B256,
}

impl QuestionId {
    #[must_use]
    pub const fn of_event(event: &EventLog) -> Self {
        Self { position: Position::of(event), block_hash: event.block.hash, tx: event.tx }
    }

    /// `None` if the trigger is not an event. `block` is the number of the event's block.
    #[must_use]
    pub const fn of_trigger(trigger: &TriggerId, block: u64) -> Option<Self> {
        let TriggerId::Event { block_hash, tx, log_index, .. } = *trigger else { return None };
        Some(Self { position: Position { block, log_index }, block_hash, tx })
    }

    #[must_use]
    pub const fn trigger(&self, chain_id: u64) -> TriggerId {
        TriggerId::Event { chain_id, block_hash: self.block_hash, tx: self.tx, log_index: self.position.log_index }
    }

    #[must_use]
    pub const fn block(&self) -> BlockRef {
        BlockRef { number: self.position.block, hash: self.block_hash }
    }

    #[must_use]
    pub fn mark(&self) -> Mark {
        let hash = keccak256([self.block_hash.0, self.tx.0].concat());
        let fingerprint = hash.first_chunk().copied().map_or(0, u64::from_be_bytes);
        (self.position.block, self.position.log_index, fingerprint)
    }
}

/// The user-facing form: `BLOCK:LOG_INDEX`.
impl fmt::Display for QuestionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.position.block, self.position.log_index)
    }
}

/// A [`QuestionId`] in about 18 bytes: block number, log index, and a fingerprint of both hashes.
pub type Mark = (u64, u32, u64);

/// How long a cluster retries a question by default: one day. It applies to a new cluster that sets neither `deadline` nor `expiry`.
pub const DEFAULT_DEADLINE_MS: u64 = 86_400_000;
