//! One operator's signed response, and why the aggregator refuses it.

use eigenshift_bls::DecodeError;
use eigenshift_types::{B256, Bytes, OperatorId, ResponseKey, TaskIndex};

/// One operator's signed response to a task. The caller must bound the length of `payload` and `extension`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub task: TaskIndex,
    pub key: ResponseKey,
    /// The output of the AVS's logic (`K`), in its own encoding. The certificate gets the payload of the first response
    /// that counts for the winning digest.
    pub payload: Bytes,
    /// Data that the AVS's logic sends with `K`. The signature does not cover it.
    pub extension: Bytes,
    pub digest: B256,
    /// The signer. The caller must have verified that this operator sent the response.
    pub operator: OperatorId,
    /// The signature over `digest`, uncompressed.
    pub signature: Bytes,
}

/// What happened to a response that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accepted {
    Counted,
    /// The same response was counted before.
    Duplicate,
    /// The response key already has a certificate over this digest. The response was not counted.
    AlreadyCertified {
        digest: B256,
    },
}

pub type Outcome = Result<Accepted, ResponseError>;

/// Why the aggregator refuses a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ResponseError {
    /// The aggregator does not collect responses for this task. The task has not started here yet, or it has ended.
    #[error("task {0} is not open on this aggregator: send the response again if the task has just started")]
    NotOpen(TaskIndex),
    /// Reserved: no node returns this code. A response to an expired task is refused because the task is not open.
    #[error("task {0} has expired: answer the next task sooner")]
    Expired(TaskIndex),
    /// The signer was not registered at the task's block. Only operators in the task's operator set may sign.
    #[error("operator {0} is not in the task's operator set: register it, and it can sign later tasks")]
    UnknownOperator(OperatorId),
    /// The signer has no stake in any quorum of the task, so its signature would not count.
    #[error("operator {0} has no stake in the task's quorums: add stake, and it can sign later tasks")]
    NoStake(OperatorId),
    /// The operator registered before EigenLayer's contracts stored G2 keys. Nobody can check its signatures.
    #[error("operator {0} has no G2 key on chain: the owner of the registry coordinator must add it")]
    NoKey(OperatorId),
    /// The bytes of the signature are not a point of the signature's group, or are a malleable ECDSA signature. The usual cause is the
    /// wrong scheme or encoding.
    #[error("the signature is not valid: {0}")]
    Malformed(#[from] DecodeError),
    /// The signature is well-formed, but the operator's key did not sign this digest with it. The usual reason is a
    /// signing key that differs from the registered one.
    #[error("the signature does not belong to the operator's key and this digest: check the operator's signing key")]
    Incorrect,
    /// The operator signed two different digests for one response key of a task. The first one counts. If both signatures are valid, the
    /// aggregator keeps them as evidence against the operator.
    #[error("the operator signed digest {first} for this key before: check that no other node uses its signing key")]
    Equivocation {
        /// The digest that counts.
        first: B256,
    },
    /// The operator sent responses for more response keys than this task allows per operator. The limit stops an operator from filling the
    /// aggregator's memory with invented response keys.
    #[error("the operator has answered {max} keys of this task, which is the limit: answer fewer keys")]
    TooManyKeys { max: usize },
    /// The operator sent so many invalid signatures for this task that the aggregator ignores its further responses. Each
    /// invalid signature costs expensive checks.
    #[error(
        "the operator sent {limit} invalid signatures for this task: check its signing key; it can sign the next task"
    )]
    TooManyIncorrect { limit: u32 },
    /// The aggregator has too many responses to verify, or is still verifying another response of this operator for the same response key.
    #[error("the aggregator is busy: send the response again later")]
    Busy,
    /// The aggregator is shutting down, or lost the response before it was verified.
    #[error("the aggregator is shutting down and did not verify the response: send it again later")]
    Closed,
}

impl ResponseError {
    /// Returns the error code. Codes are stable across releases; messages are not.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NotOpen(_) => "not-open",
            Self::Expired(_) => "expired",
            Self::UnknownOperator(_) => "unknown-operator",
            Self::NoStake(_) => "no-stake",
            Self::NoKey(_) => "no-key",
            Self::Malformed(_) => "malformed-signature",
            Self::Incorrect => "incorrect-signature",
            Self::Equivocation { .. } => "equivocation",
            Self::TooManyKeys { .. } => "too-many-keys",
            Self::TooManyIncorrect { .. } => "too-many-incorrect",
            Self::Busy => "busy",
            Self::Closed => "closed",
        }
    }
}
