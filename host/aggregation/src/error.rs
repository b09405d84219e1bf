//! Why an operator set, a task's quorums or a new task is refused.

use eigenshift_bls::DecodeError;
use eigenshift_types::TaskIndex;

/// One of an operator's two keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    /// The public key that contracts aggregate. Its hash is the operator's id.
    G1,
    /// The key that verifies the operator's signatures.
    G2,
}

/// Why an operator set, a task's quorums or a new task is refused. A `position` is the operator's index in the set.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("an operator set has 1 to {max} operators, this one has {found}", max = crate::operators::MAX_OPERATORS)]
    SetSize { found: usize },
    #[error("an operator set needs quorums, and their numbers must ascend strictly")]
    SetQuorumOrder,
    #[error("operator {position}: ids must ascend strictly")]
    OperatorOrder { position: usize },
    #[error("operator {position} has {found} stakes for {quorums} quorums: give one for each quorum")]
    StakeCount { position: usize, found: usize, quorums: usize },
    #[error("operator {position} has a wrong {group:?} key: {source}")]
    OperatorKey { position: usize, group: Group, source: DecodeError },
    #[error("operator {position}: the id is not keccak256 of the G1 key")]
    OperatorId { position: usize },
    #[error("the table indices are not the numbers from 0, one for each operator, with keys over BN254")]
    TableIndices,
    /// An operator's G1 and G2 keys derive from different secret keys. Such a set would allow forged certificates.
    #[error("an operator's G1 and G2 keys do not belong together: do not use this registry")]
    KeysDiffer,
    /// The total is not the sum of the stakes, or the sum overflows the stake type.
    #[error("quorum {quorum}: the total stake is not the sum of the operators' stakes")]
    StakeSum { quorum: u8 },
    #[error("quorum {quorum}: the aggregate key is not the sum of the keys of the operators with stake")]
    AggregateKey { quorum: u8 },
    #[error("the set's digest is not the digest of its content")]
    Digest,
    #[error("a task needs at least one quorum")]
    NoQuorum,
    #[error("the task has {quorums} quorums and {thresholds} thresholds: give one threshold for each quorum")]
    ThresholdCount { quorums: usize, thresholds: usize },
    /// `quorum` is the first one out of order. Contracts refuse such a list too.
    #[error("quorum {quorum}: a task's quorums must ascend strictly")]
    QuorumOrder { quorum: u8 },
    #[error("quorum {quorum} is not in the operator set: use the set of a block at which the quorum exists")]
    UnknownQuorum { quorum: u8 },
    #[error("quorum {quorum} has no stake, so the task could never be certified")]
    EmptyQuorum { quorum: u8 },
    #[error("quorum {quorum}: a threshold is 1 to 100 percent, not {threshold}")]
    Threshold { quorum: u8, threshold: u8 },
    #[error("a task must allow at least one response key")]
    NoKeys,
    #[error("task {task} is already open: close it first")]
    AlreadyOpen { task: TaskIndex },
    #[error("{max} tasks are open, which is the limit: close some, or raise the limit")]
    TooManyTasks { max: usize },
}
