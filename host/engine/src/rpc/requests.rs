//! Requests from one member of a cluster to another, over their mutual TLS connections.
//!
//! Bodies are JSON, except for responses, observations and parts of bundles. Requests without arguments ignore the body.

use bytes::Bytes;
use eigenshift_consensus::{AskError, Refusal};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Asks the leader to create a task.
pub(crate) const CREATE_TASK: &str = "trigger";
/// Asks the leader to move on to the next leader or aggregator.
pub(crate) const ROTATE: &str = "rotate";
/// Asks the leader to add an operator to the cluster.
pub(crate) const JOIN: &str = "join";
/// Asks for the index of the last log entry that a member has applied.
pub(crate) const APPLIED: &str = "applied";
/// Asks how long a member's disk takes to write a log entry, in milliseconds.
pub(crate) const DISK: &str = "disk";
/// Asks whether a member can reach the node that the request names. Not supported by release 0.1.
pub(crate) const REACHES: &str = "reaches";
/// Asks for the number of the newest block that a member knows.
pub(crate) const HEAD: &str = "head";
/// Asks for a member's Unix time in milliseconds. Not supported by release 0.1.
pub(crate) const TIME: &str = "time";
/// Delivers a response to the task's aggregator.
pub(crate) const RESPONSE: &str = "response";
/// Asks a voter to approve a new member.
pub(crate) const APPROVE_JOIN: &str = "approve-join";
/// Asks the leader to remove a member.
pub(crate) const REMOVE: &str = "remove";
/// Asks a voter to approve a member's removal.
pub(crate) const APPROVE_REMOVAL: &str = "approve-removal";
/// Asks a voter to approve a bundle's activation.
pub(crate) const APPROVE_ACTIVATION: &str = "approve-activation";
/// Asks a voter to confirm that a task creation transaction is mined.
pub(crate) const APPROVE_MINED: &str = "approve-mined";
/// Asks what a member's operator did with a task.
pub(crate) const ANSWER: &str = "answer";
/// Asks for a part of a bundle.
pub(crate) const BUNDLE_PART: &str = "bundle";
/// Sends this node's release and approved settings to a member, and asks for the member's. Not supported by release 0.1.
pub(crate) const SETTINGS_APPROVAL: &str = "stance";
/// Asks for a member's observation. Not supported by release 0.1.
pub(crate) const OBSERVE: &str = "observe";
/// Like [`JOIN`] and [`APPROVE_JOIN`], for a join authorization with its proof. Not supported by release 0.1.
pub(crate) const JOIN_STATEMENT: &str = "join-statement";
pub(crate) const APPROVE_STATEMENT: &str = "approve-statement";
/// Asks a voter to approve that a task ends without a result. Ledger version 4 only.
pub(crate) const APPROVE_END: &str = "approve-end";
/// Asks a voter whether it is ready to abandon the leader that the request names. Not supported before release 0.3.
pub(crate) const OPPOSES: &str = "opposes";
/// Asks a leader for the timer slot or payload from which it created a task. Not supported before release 0.3.
pub(crate) const CAUSE: &str = "cause";
/// Asks a voter to approve changes to the question queue. This and the next two need ledger version 4.
pub(crate) const APPROVE_QUEUE: &str = "approve-queue";
/// Asks whether a member's plugin rejects a trigger as invalid.
pub(crate) const REJECTS: &str = "rejects";
/// Asks the leader to skip the backoff of waiting questions.
pub(crate) const RETRY: &str = "retry";

/// The error code with which a member rejects a request kind from a later release.
pub(crate) const UNKNOWN: &str = "unknown-question";

/// Why this node or the leader rejected an operator's request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RequestError {
    pub(crate) code: String,
    pub(crate) message: String,
}

impl RequestError {
    pub(crate) fn new(code: &str, message: impl std::fmt::Display) -> Self {
        Self { code: code.to_owned(), message: message.to_string() }
    }

    pub(crate) fn not_now(why: impl std::fmt::Display) -> Self {
        Self::new("not-now", why)
    }

    /// Stable machine-readable name.
    #[must_use]
    pub fn code(&self) -> &str {
        &self.code
    }
}

impl From<AskError> for RequestError {
    fn from(error: AskError) -> Self {
        match error {
            AskError::Refused { code, message, .. } => Self { code, message },
            error => Self::not_now(error),
        }
    }
}

impl From<RequestError> for Refusal {
    fn from(RequestError { code, message }: RequestError) -> Self {
        Self { code, message }
    }
}

pub(crate) fn refusal(code: &str, message: impl std::fmt::Display) -> Refusal {
    RequestError::new(code, message).into()
}

pub(crate) fn json(value: &impl Serialize) -> Result<Bytes, Refusal> {
    serde_json::to_vec(value).map(Bytes::from).map_err(|error| refusal("internal", error))
}

pub(crate) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(body).map_err(|error| refusal("malformed", error))
}
