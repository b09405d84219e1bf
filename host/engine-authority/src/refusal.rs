//! Why the authority does not accept a candidate.

use std::time::Duration;

use eigenshift_engine_logic::long_calls::Ticket;
use eigenshift_engine_logic::signer::SignError;
use eigenshift_types::logic::{Blame, CallError};
use eigenshift_types::{B256, BlockRef};

use super::pins::{RequirementError, TermsError};
use crate::guard::GuardError;

/// Why this node has no response to a task.
pub enum NoResponse {
    /// The task's plugin bundle is not loaded yet.
    NotLoaded,
    /// This node's chain endpoint does not know the reference block yet.
    UnknownBlock(BlockRef),
    /// A transient failure, with the retry delay that the plugin asked for, if any.
    Later(String, Option<Duration>),
    /// Neither this node's RPC endpoint nor the leader has confirmed the task's data yet. If this persists, the leader fabricated the task.
    Unconfirmed(String),
    /// The contract has an answer, though a reorg may still drop it.
    Answered,
    /// No honest leader would propose this task.
    Invalid(String),
    /// A permanent failure: this node will never respond to the task.
    Final(String),
}

impl NoResponse {
    pub fn later(error: impl std::fmt::Display) -> Self {
        Self::Later(error.to_string(), None)
    }

    pub fn never(error: impl std::fmt::Display) -> Self {
        Self::Final(error.to_string())
    }

    pub fn invalid(why: impl std::fmt::Display) -> Self {
        Self::Invalid(why.to_string())
    }
}

impl From<RequirementError> for NoResponse {
    fn from(error: RequirementError) -> Self {
        match error {
            RequirementError::Chain(_) | RequirementError::Terms(_) => Self::later(error),
            RequirementError::OtherQuorums(_) => Self::never(error),
        }
    }
}

impl From<TermsError> for NoResponse {
    fn from(error: TermsError) -> Self {
        Self::later(error)
    }
}

pub fn call_failed(error: CallError) -> NoResponse {
    match error {
        CallError::RetryAfter(delay) => NoResponse::Later("the plugin asked for a retry later".to_owned(), Some(delay)),
        CallError::NotApplicable(_) | CallError::InvalidTask(_) | CallError::BadOutput(_) | CallError::Unsupported => {
            NoResponse::never(error)
        }
        // The other errors may be transient: this node is busy, or the plugin traps on data that will change.
        error => NoResponse::later(error),
    }
}

/// Why this operator does not give the answer of an attempt's bundle. A digest names the bundle of the locked answer,
/// and is zero if that is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Blocker {
    #[error("this operator has signed an answer with another digest, index or reference block")]
    OtherAnswer(B256),
    /// That answer may be right, so it is listed only once an attempt has failed with it.
    #[error("this operator repeats the answer that it signed under an earlier bundle")]
    OldAnswer(B256),
    /// Or this node, before its data was restored from a backup.
    #[error("an earlier node of this operator may have signed an answer, and this node lacks its signing guard")]
    LostGuard,
    #[error("index-taken: this operator has answered another question under the task's index")]
    IndexTaken,
}

impl Blocker {
    pub fn remedy(self, active: B256) -> String {
        match self {
            Self::OtherAnswer(bundle) | Self::OldAnswer(bundle) => {
                let first = if bundle == active { "deploy a new version, then " } else { "" };
                format!("if that answer is wrong, {first}run `eigenshift task unlock --from {bundle}`")
            }
            Self::LostGuard => {
                "if the other operators cannot certify it, run `eigenshift task unlock --lost-guard`".to_owned()
            }
            Self::IndexTaken => "give each question its own index, or run `eigenshift task abandon`".to_owned(),
        }
    }
}

/// Why nothing was signed.
pub enum Unsigned {
    Refused(NoResponse),
    /// With the same input, the plugin would fail again.
    PluginFailed(CallError),
    /// An ordinary `on-task-request` timed out or returned an error. A web service may have billed it.
    WorkFailed(CallError),
    /// The task's long call has no result yet.
    Pending(Ticket),
    /// The leader is not at fault.
    Blocked(Blocker),
    /// The task's observations are forged or stale. The newest of them claims this Unix time, in milliseconds.
    InvalidObservations {
        why: String,
        is_retry: bool,
        newest: u64,
    },
}

impl From<NoResponse> for Unsigned {
    fn from(why: NoResponse) -> Self {
        Self::Refused(why)
    }
}

impl From<SignError> for Unsigned {
    fn from(error: SignError) -> Self {
        match error {
            SignError::Call(error) if error.blame() == Blame::Plugin => Self::PluginFailed(error),
            SignError::Call(error) => call_failed(error).into(),
            SignError::Guard(error @ (GuardError::OtherBlock(_) | GuardError::Recovering)) => {
                NoResponse::later(error).into()
            }
            error => NoResponse::never(error).into(),
        }
    }
}
