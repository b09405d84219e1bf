//! The errors that callbacks return. The host reacts to each variant differently. The messages are only for humans.
//!
//! `?` converts a failed chain read into the callback's error:
//!
//! ```
//! use eigenshift_guest::{Chain, TaskError, testing::FakeChain};
//!
//! fn timestamp(chain: &Chain) -> Result<u64, TaskError> {
//!     Ok(chain.header(None)?.timestamp)
//! }
//!
//! // The fake chain has no blocks. An unknown block is a transient error, so the host retries.
//! assert!(matches!(timestamp(&FakeChain::new().chain()), Err(TaskError::RetryAfterMs(_))));
//! ```

use thiserror::Error;

/// Why a chain read failed. `?` converts it into the error of the callback. A transient error becomes `RetryAfterMs` or
/// `Unavailable`, any other error becomes `Other`.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ChainError {
    /// The manifest does not list `chain` in `imports`, or the source chain under `[[chain]]`, or this callback may not read
    /// chains.
    #[error(
        "chain reads are not allowed here: list `chain` in the imports of avs.toml, or a source chain under [[chain]], and read in another callback"
    )]
    AccessDenied,
    /// The contract reverted with this data.
    #[error("the contract reverted with 0x{}", alloy_primitives::hex::encode(.0))]
    Reverted(Vec<u8>),
    /// The block is above the block of the call, or the operator's RPC endpoint does not know it.
    #[error("the block is unknown or above the block of the call")]
    UnknownBlock,
    /// An argument has the wrong length, or the range of blocks is too wide.
    #[error("invalid argument: {0}")]
    InvalidArgument(String),
    /// The operator's RPC endpoint did not reply.
    #[error("the chain is unavailable: {0}")]
    Unavailable(String),
    /// The returned bytes do not match the function's return types. There may be no contract at the address.
    #[error("the contract's result cannot be decoded: {0}")]
    Undecodable(String),
    /// Another error.
    #[error("{0}")]
    Other(String),
}

/// A failure to read configuration or a secret, to use the key-value store, or to get an HTTP response. `?` converts it into
/// [`TaskError::Other`], so the host retries the callback with backoff.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{import}: {why}")]
pub struct OutsideError {
    /// The import, as `avs.toml` names it.
    pub import: &'static str,
    /// A human-readable reason.
    pub why: String,
}

impl OutsideError {
    pub(crate) fn new(import: &'static str, why: impl Into<String>) -> Self {
        Self { import, why: why.into() }
    }

    pub(crate) fn denied(import: &'static str) -> Self {
        Self::new(
            import,
            "not allowed here: list it in the imports of avs.toml, and use it in on_task_request or observe",
        )
    }
}

impl From<OutsideError> for TaskError {
    fn from(error: OutsideError) -> Self {
        Self::Other(error.to_string())
    }
}

/// After a transient chain error, the host retries the callback after this delay.
const CHAIN_RETRY_MS: u32 = 1_000;

impl ChainError {
    /// Whether the same read may succeed later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::UnknownBlock)
    }
}

/// Why [`Avs::on_task_request`](crate::Avs::on_task_request) returns no responses.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TaskError {
    /// The host retries after this many milliseconds, until the task expires.
    #[error("try again in {0} ms")]
    RetryAfterMs(u32),
    /// This operator has no response to this task. The host does not retry.
    #[error("not applicable: {0}")]
    NotApplicable(String),
    /// The task itself is invalid. The host reports it and does not retry.
    #[error("invalid task: {0}")]
    InvalidTask(String),
    /// Any other error. The host logs it and retries with backoff, until the task expires.
    #[error("{0}")]
    Other(String),
}

/// Why the aggregator refuses a response. The operator that sent the response gets this as the HTTP reply.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{code}: {message}")]
pub struct Rejection {
    /// A short, machine-readable code in kebab-case.
    pub code: String,
    /// A human-readable message: what is wrong, and the fix.
    pub message: String,
}

impl Rejection {
    /// Creates a rejection. The SDK itself uses the codes `invalid-task`, `malformed`, `non-canonical` and
    /// `malformed-extension`.
    pub fn new(code: impl Into<String>, message: impl Into<String>) -> Self {
        Self { code: code.into(), message: message.into() }
    }
}

/// Why [`TaskSource::on_trigger`](crate::TaskSource::on_trigger) returns no plan. For a request, the administrator gets
/// the error, and the host does not retry.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SourceError {
    /// The host retries with the same trigger. It chooses the delay itself.
    #[error("try again in {0} ms")]
    RetryAfterMs(u32),
    /// The trigger is invalid. If it is an event, the host drops it.
    #[error("invalid trigger: {0}")]
    InvalidTrigger(String),
    /// Any other error. The host retries with the same trigger.
    #[error("{0}")]
    Other(String),
}

/// Why a method of [`TaskSubmission`](crate::TaskSubmission) fails.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SubmissionError {
    /// The host retries until the task expires. It chooses the delay itself.
    #[error("try again in {0} ms")]
    RetryAfterMs(u32),
    /// Any other error. The host logs it and retries with backoff, until the task expires.
    #[error("{0}")]
    Other(String),
}

/// Why a method of [`OperatorDirectory`](crate::OperatorDirectory) fails. The node that wants to join the cluster is
/// refused and may try again.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DirectoryError {
    /// The chain could not be read.
    #[error("the chain is unavailable: {0}")]
    Unavailable(String),
    /// Another error.
    #[error("{0}")]
    Other(String),
}

macro_rules! from_chain_error {
    ($($error:ident),+) => {$(
        impl From<ChainError> for $error {
            fn from(error: ChainError) -> Self {
                if error.is_transient() { Self::RetryAfterMs(CHAIN_RETRY_MS) } else { Self::Other(error.to_string()) }
            }
        }
    )+};
}
from_chain_error!(TaskError, SourceError, SubmissionError);

impl From<ChainError> for DirectoryError {
    fn from(error: ChainError) -> Self {
        if error.is_transient() { Self::Unavailable(error.to_string()) } else { Self::Other(error.to_string()) }
    }
}
