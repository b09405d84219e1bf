//! What voters sign.

use alloy_primitives::B256;
use eigenshift_types::{ClusterId, Epoch, NodeId, Outcome, SignedJoin, frame};
use serde::Serialize;

use crate::Settings;
use crate::command::Attempt;
use crate::queue::QueueUpdate;
use crate::state::{TaskId, TriggerId};

/// An assertion that the leader cannot authorize alone. A majority of voters must verify it independently and sign it with their node keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Claim<'a> {
    /// The cluster should have these settings.
    Settings {
        revision: u64,
        digest: B256,
    },
    /// The operator is registered, and its node can be reached.
    Join(&'a SignedJoin),
    /// The member's operator is no longer registered.
    Removal(NodeId),
    /// The stakes on chain allow the bundle to be activated. `sequence` is the number of earlier activations.
    Activation {
        digest: B256,
        sequence: u64,
    },
    /// One of the transactions planned for this trigger was mined.
    Mined(&'a TriggerId),
    /// The task may end without a result from this cluster: it timed out, or none of the aggregators could finish it.
    Unanswered(TaskId),
    /// The voter's own chain endpoint and plugin confirm each change.
    Queue(&'a QueueUpdate),
    SettingsWithDeadline {
        revision: u64,
        digest: B256,
        deadline_ms: u64,
    },
    /// The voter's own chain endpoint and plugin report that the contract has the task's answer.
    Answered(TaskId),
    /// The voter's own chain endpoint and plugin do not derive the task from a canonical event, so another task may take its index.
    Replaceable(TaskId),
    /// The voter derives this task itself, and sees why the former attempt cannot simply be repeated.
    Attempt(&'a Attempt),
    SettingsWithThreshold {
        revision: u64,
        digest: B256,
        deadline_ms: Option<u64>,
        publisher_threshold: u32,
    },
}

impl Claim<'_> {
    /// The claim for a task that expires or fails. An approval of a failure does not allow calling the task answered.
    #[must_use]
    pub fn ending(task: TaskId, outcome: &Outcome) -> Self {
        if outcome.is_answered_elsewhere() { Self::Answered(task) } else { Self::Unanswered(task) }
    }

    /// The claim for new settings, with or without a new deadline.
    #[must_use]
    pub fn settings(settings: &Settings, deadline_ms: Option<u64>, revision: u64) -> Self {
        let digest = settings.digest();
        match deadline_ms {
            Some(deadline_ms) => Self::SettingsWithDeadline { revision, digest, deadline_ms },
            None => Self::Settings { revision, digest },
        }
    }

    /// Like [`Claim::settings`], with or without a new publisher threshold.
    #[must_use]
    pub fn settings_with(settings: &Settings, deadline_ms: Option<u64>, threshold: Option<u32>, revision: u64) -> Self {
        match threshold {
            Some(publisher_threshold) => {
                Self::SettingsWithThreshold { revision, digest: settings.digest(), deadline_ms, publisher_threshold }
            }
            None => Self::settings(settings, deadline_ms, revision),
        }
    }

    /// Returns the bytes that a voter signs.
    #[must_use]
    pub fn approval(&self, cluster: ClusterId, epoch: Epoch) -> Vec<u8> {
        frame::canonical(&("eigenshift approval v1", cluster, epoch, self))
    }
}
