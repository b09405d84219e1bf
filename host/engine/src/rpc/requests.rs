//! Why a node rejects a request of its operator or of another member.

use std::fmt::Display;

use eigenshift_consensus::{AskError, Refusal};
use eigenshift_env::threads::PoolClosed;
use eigenshift_types::logic::CallError;

/// Why a node refuses work, with the code `not-now`, while its ledger is not runnable.
pub(crate) const OLD_LEDGER: &str =
    "the cluster is still raising its ledger version: `eigenshift doctor` says what it waits for";

/// Why a node rejects a request of its operator or of another member.
///
/// A [`RequestError`] may also carry the code of another error type, or one from a later release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub(crate) enum RequestCode {
    /// The chain endpoint, the cluster or the node's disk is unavailable, or the node has not caught up yet. Retry.
    NotNow,
    /// No leader replied within 30 seconds. Retry. If this persists, the cluster has lost its majority.
    NoLeader,
    /// The AVS is shutting down on the node that received the request. Retry.
    Stopping,
    /// The leader's Raft group stopped or timed out while it handled the request. Retry.
    GroupStopped,
    /// The aggregator has not loaded the task's bundle yet. The operator resends its response.
    BundleNotLoaded,
    /// A member cannot provide an observation for a new task. The message gives the reason.
    NotObserved,
    /// A member that was asked for an observation reports that its plugin rejects the task as invalid.
    InvalidTask,
    /// A voter cannot verify a change that the leader proposes for the question queue.
    NotApproved,
    /// A request or reply between two members cannot be decoded. One of them is faulty.
    Malformed,
    /// An operator sent the aggregator a response of more than 80 KiB.
    TooLarge,
    /// A node cannot decode the leader's reply. One of the nodes is faulty.
    Internal,
    /// A member runs an older release that does not support this kind of request. Upgrade that member.
    UnknownRequest,
    /// No such question is waiting. `eigenshift task questions` lists the waiting questions.
    /// For `task unlock`: the chain has no such table, or no open question needs the unlock on this node.
    UnknownQuestion,
    /// This node cannot bootstrap or join a successor cluster. The message gives the reason.
    NoRecovery,
    /// The AVS has native logic, which cannot be replaced at runtime. Deploy a new build of the program instead.
    Native,
    /// A member requested a bundle from a node whose AVS has native logic.
    NoBundles,
    /// The body is not a bundle: a 4-byte manifest length, the manifest, then the component.
    MalformedBundle,
    /// The bundle changes the `lag` of a source chain whose events create tasks, which would skip or repeat events. Keep `lag`, or first
    /// deploy a version without that chain's triggers.
    ChangedLag,
    /// This node does not trust the bundle, and an approval does not change that. Add its signers to `publishers`, get more
    /// signatures, or name the cluster's first bundle in `first-bundle`. Then approve it again.
    UntrustedBundle,
    /// The node does not have the bundle, nobody proposed it, or it is not among the last 16 active bundles. Deploy it.
    UnknownBundle,
    /// The request repeats an `Idempotency-Key` with another payload. Use a new key for each new request, and repeat
    /// the payload exactly when you retry.
    KeyReused,
    /// An HTTP error reply has no code and message. It may come from a proxy, or from a server that is not an EigenShift node.
    NoReason,
}

impl RequestCode {
    pub const fn code(self) -> &'static str {
        match self {
            Self::NotNow => "not-now",
            Self::NoLeader => "no-leader",
            Self::Stopping => "stopping",
            // The consensus transport sends this code.
            Self::GroupStopped => "stopped",
            Self::BundleNotLoaded => "bundle-not-loaded",
            Self::NotObserved => "not-observed",
            Self::InvalidTask => "plugin-invalid-task",
            Self::NotApproved => "not-approved",
            Self::Malformed => "malformed",
            Self::TooLarge => "too-large",
            Self::Internal => "internal",
            Self::UnknownRequest | Self::UnknownQuestion => "unknown-question",
            Self::NoRecovery => "no-recovery",
            Self::Native => "native",
            Self::NoBundles => "no-bundles",
            Self::MalformedBundle => "no-bundle",
            Self::ChangedLag => "changed-lag",
            Self::UntrustedBundle => "untrusted-bundle",
            Self::UnknownBundle => "unknown-bundle",
            Self::KeyReused => "idempotency-key-reused",
            Self::NoReason => "unknown",
        }
    }

    pub const fn is_transient(self) -> bool {
        match self {
            Self::NotNow
            | Self::NoLeader
            | Self::Stopping
            | Self::GroupStopped
            | Self::BundleNotLoaded
            | Self::NotObserved => true,
            Self::InvalidTask
            | Self::NotApproved
            | Self::Malformed
            | Self::TooLarge
            | Self::Internal
            | Self::UnknownRequest
            | Self::UnknownQuestion
            | Self::NoRecovery
            | Self::Native
            | Self::NoBundles
            | Self::MalformedBundle
            | Self::ChangedLag
            | Self::UntrustedBundle
            | Self::UnknownBundle
            | Self::KeyReused
            | Self::NoReason => false,
        }
    }

    pub fn error(self, message: impl Display) -> RequestError {
        RequestError::new(self.code(), message)
    }

    pub fn refusal(self, message: impl Display) -> Refusal {
        self.error(message).into()
    }
}

/// Why this node or the leader rejected an operator's request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RequestError {
    pub(crate) code: String,
    pub(crate) message: String,
    /// What has failed, if this node knows. It is not sent to others.
    pub(crate) dependency: Dependency,
}

/// What a request may have to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dependency {
    Chain,
    Plugin,
    Disk,
    Cluster,
}

impl From<eigenshift_chain::Error> for RequestError {
    fn from(error: eigenshift_chain::Error) -> Self {
        Self::waiting_for(Dependency::Chain, error)
    }
}

impl From<CallError> for RequestError {
    fn from(error: CallError) -> Self {
        Self::waiting_for(Dependency::Plugin, error)
    }
}

impl From<PoolClosed> for RequestError {
    fn from(error: PoolClosed) -> Self {
        Self::waiting_for(Dependency::Disk, error)
    }
}

impl RequestError {
    /// Wraps an error of another type, with that type's code. Other codes are declared in [`RequestCode`].
    pub(crate) fn new(code: &str, message: impl Display) -> Self {
        Self { code: code.to_owned(), message: message.to_string(), dependency: Dependency::Cluster }
    }

    pub(crate) fn waiting_for(dependency: Dependency, why: impl Display) -> Self {
        Self { dependency, ..Self::not_now(why) }
    }

    /// The request must wait for the cluster. Errors of the chain, the plugin and the disk convert with `From`.
    pub(crate) fn not_now(why: impl Display) -> Self {
        RequestCode::NotNow.error(why)
    }

    pub(crate) fn is(&self, code: RequestCode) -> bool {
        self.code == code.code()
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
            AskError::Refused { code, message, .. } => Self::new(&code, message),
            error => Self::not_now(error),
        }
    }
}

impl From<RequestError> for Refusal {
    fn from(RequestError { code, message, .. }: RequestError) -> Self {
        Self { code, message }
    }
}

pub(crate) fn refusal(code: &str, message: impl Display) -> Refusal {
    RequestError::new(code, message).into()
}
