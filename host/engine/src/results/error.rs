//! The errors that a reader of results can get.

use eigenshift_types::TaskIndex;

/// Why a node does not deliver a result to an application.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResultError {
    /// A node delivers only certificates that it has verified. Its chain endpoint or its plugin is unavailable, or it no longer has the
    /// plugin version or the chain state of an old task.
    #[error("this node cannot verify the result of task {index} now: {why}; retry, or ask another operator")]
    Unverified { index: TaskIndex, why: String },
    /// The task's operator set or certificate does not match this node's chain endpoint or plugin. If most voters agree, the cluster
    /// rejects the task or certifies it again.
    #[error("this node finds the result of task {index} invalid: {why}; retry later, or ask another operator")]
    Invalid { index: TaskIndex, why: String },
    /// The ledger retains only the last `retention` ended tasks, and the stream's position is older. Or the position belongs to another
    /// cluster, such as the one before a recovery.
    #[error(
        "results after the last event are no longer retained; the stream continues with the oldest retained result, so read the missing \
         ones from the contract, or request them again"
    )]
    Lost,
    /// The `Last-Event-ID` comes from a node that has applied more of the cluster's log than this one.
    #[error("this node has not reached the Last-Event-ID yet; retry, or connect to another operator")]
    Behind,
}

impl ResultError {
    /// Stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Unverified { .. } => "result-unverified",
            Self::Invalid { .. } => "result-invalid",
            Self::Lost => "results-lost",
            Self::Behind => "node-behind",
        }
    }

    /// The task that the error is about, if it is about a single one.
    #[must_use]
    pub const fn index(&self) -> Option<TaskIndex> {
        match self {
            Self::Unverified { index, .. } | Self::Invalid { index, .. } => Some(*index),
            Self::Lost | Self::Behind => None,
        }
    }

    /// Whether the same node may soon reply differently.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        matches!(self, Self::Unverified { .. } | Self::Behind)
    }
}
