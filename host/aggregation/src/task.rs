//! A task to collect responses for, and what the aggregator reports about it.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::{B256, Certificate, Quorums, ResponseKey, TaskIndex};

use crate::{Evidence, Operators};

#[derive(Clone, Debug)]
pub struct TaskAggregation {
    pub task: TaskIndex,
    pub operators: Arc<Operators>,
    pub quorums: Quorums,
    pub policy: Policy,
    /// Maximum number of response keys per operator. The limit is not shared, so a malicious operator that invents response keys takes no
    /// capacity from others.
    pub max_keys: usize,
    /// Response keys that an earlier aggregator certified, with their digests.
    pub certified: Vec<(ResponseKey, B256)>,
}

/// When to certify a response key after one digest has met the task's thresholds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// Certify immediately. This is fastest, but leaves the most non-signers.
    #[default]
    AtQuorum,
    /// Wait for more signers, because each non-signer costs gas on chain.
    Wait {
        /// The longest time to wait.
        at_most: Duration,
        /// Do not wait if at most this many operators with stake have not signed the winning digest.
        non_signers: usize,
    },
}

impl Policy {
    /// Waits for all operators, but not longer than `window`.
    #[must_use]
    pub const fn window(window: Duration) -> Self {
        if window.is_zero() { Self::AtQuorum } else { Self::Wait { at_most: window, non_signers: 0 } }
    }
}

/// What the aggregator reports. Each response key with a valid response gets one final event, `Certified` or `Expired`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Certified(Certificate),
    /// The task was closed before any digest for this response key met the thresholds. Response keys without a valid response get no event.
    Expired {
        task: TaskIndex,
        key: ResponseKey,
    },
    /// An operator signed two digests for one response key. Reported once per operator and response key.
    Equivocation(Evidence),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyStage {
    /// No digest has met the thresholds.
    Collecting,
    /// A digest has met the thresholds, and the aggregator waits for more signers.
    Window,
    Certified,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyProgress {
    pub key: ResponseKey,
    pub stage: KeyStage,
    /// The digest that won, or the one that is closest to the thresholds.
    pub digest: B256,
    /// Operators whose signatures over that digest this aggregator has counted.
    pub signers: usize,
    /// Stake behind that digest in each of the task's quorums, in whole percent, rounded down.
    pub percent: Vec<u8>,
}
