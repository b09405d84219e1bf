//! The reply to a command.
//!
//! Refusal messages are encoded in the reply, and `testing/replay` compares replies across releases. Do not reword them.

use std::time::Duration;

use eigenshift_types::{Bytes, CommandId, NodeId, TaskIndex, frame};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The command changed the state.
    Accepted(Accepted),
    /// The command is a duplicate, or the state already reflects it. Nothing changed.
    NoOp,
    /// The command breaks a rule and was not applied.
    Refused {
        /// [`Refusal::code`].
        code: String,
        /// Text of the [`Refusal`].
        message: String,
    },
    /// The [encoded](Reply::encode) reply to each command of a [group](crate::group). A repeated group gets
    /// [`Reply::NoOp`], even if some of its commands were refused.
    Group(Vec<Bytes>),
}

/// What an accepted command created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Accepted {
    /// Neither a member nor a task.
    Plain,
    Member(NodeId),
    Task {
        index: TaskIndex,
        aggregator: NodeId,
    },
}

impl Reply {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        frame::canonical(self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, frame::FrameError> {
        frame::from_canonical(bytes)
    }
}

/// Why the ledger refused a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A log entry could not be decoded, because the leader that appended it is faulty.
    #[error("the log entry holds no readable command: the leader that logged it is faulty; restart that node")]
    Malformed,
    /// A member sent a command that the cluster's ledger version does not support. Its software is newer than the cluster's settings allow,
    /// or it is faulty.
    #[error("the cluster's ledger version does not have this command; upgrade all nodes before you use it")]
    UnknownCommand,
    /// The cluster has not been bootstrapped yet, or a second bootstrap was attempted.
    #[error(
        "a ledger begins with one bootstrap and accepts no second one; found it on one node, and let the others join"
    )]
    Bootstrapped,
    /// The node that signed the command is not a member. It was removed, or its operator has joined with another node.
    #[error("node {author} is not a member; join again")]
    UnknownAuthor { author: NodeId },
    /// The command was not signed by its author, or was signed for another cluster or epoch.
    #[error("the command's signature is not valid in this cluster; check the node's key file and data directory")]
    BadSignature,
    /// The last member cannot be removed, because an empty cluster could never admit a new one.
    #[error("the last member cannot be removed; stop its node, and delete its data, to end the cluster")]
    LastMember,
    /// The ledger remembers the last 1,024 command ids of each node. This id is older, so the ledger cannot know
    /// whether the command was applied before.
    #[error("command id {id} is more than 1,024 behind the author's highest; send the command with a new id")]
    StaleId { id: CommandId },
    /// An earlier attempt of the same command was refused, and that reply was lost.
    #[error(
        "the command was refused when it was first logged, and that answer was lost; look at the state, and send it with a new id"
    )]
    RefusedBefore,
    /// Only the leader may propose this command. Leadership may have moved since the command was sent.
    #[error("only the leader may log this command; send it to the current leader")]
    NotLeader,
    /// Only the task's aggregator may propose this command. The task may have been reassigned.
    #[error("only the task's aggregator may log this command; look up the current one")]
    NotAggregator,
    /// The command belongs to an earlier assignment: the task has since been reassigned.
    #[error("the task was given to another aggregator (assignment epoch {current}); look up the current one")]
    StaleAssignment { current: u64 },
    /// The command names a node that is not a member of the cluster. For a task's new aggregator, the node may also be
    /// a member that is marked as down, or that is outbound-only.
    #[error("node {node} is not a live member; check the id in the list of members")]
    UnknownMember { node: NodeId },
    /// A member other than the leader tried to remove another member or mark it as up. Also returned if the leader tries to mark itself as
    /// down, or a non-voter reports on another member's health.
    #[error("only the leader or the node itself may log this command; send it from one of them")]
    NotYours,
    /// The operator's join authorization does not match this cluster, or its signature is invalid.
    #[error("the join is not valid: {why}")]
    InvalidJoin { why: &'static str },
    /// An operator sent the same join twice. Each challenge is valid for one join.
    #[error("the join's challenge was used before; join again with a new one")]
    ChallengeUsed,
    /// The new cluster settings are out of range, contradict each other, or change a value that is fixed.
    #[error("the cluster settings are not valid: {why}")]
    InvalidSettings { why: &'static str },
    /// Too few voters signed the new cluster settings, the new member or the removal. Each requires a majority of voters.
    #[error("{have} voters approved the change, and {need} must; collect more approvals")]
    NotApproved { have: usize, need: usize },
    /// The keys, stakes and digest of an operator set are inconsistent.
    #[error("the operator set is not valid: {why}")]
    InvalidOperatorSet { why: String },
    /// The command names an operator set that the ledger does not have.
    #[error("the ledger does not have the operator set; log the set first")]
    UnknownOperatorSet,
    /// A timer slot, a contract event or an Idempotency-Key creates at most one task. This trigger has already created its task.
    #[error("this trigger has created its task already; for another task use a new trigger or Idempotency-Key")]
    TriggerUsed,
    /// The ledger has a task with this index, or had one that it has since evicted.
    #[error("task index {index} is used already; choose a higher one")]
    IndexUsed { index: TaskIndex },
    /// A task, or a transaction that creates one, violates the cluster settings or is unknown.
    #[error("the task is not valid: {why}")]
    InvalidTask { why: &'static str },
    /// The cluster has reached its limit of open tasks. Also returned if 64 task-creating transactions are pending, or if the open tasks
    /// use 64 different operator sets.
    #[error("{open} tasks are open, which is the cluster's limit; wait until one ends")]
    TooManyTasks { open: u32 },
    /// A leadership transfer is pending. No task starts until it completes.
    #[error("a hand-over is due; wait until the next leader creates the task")]
    HandOverDue,
    /// The cluster activated another bundle after the task was prepared.
    #[error("the task names a bundle that is not active; create the task again")]
    WrongBundle,
    /// No operator with stake has a live node in the cluster, so nobody can collect the task's signatures.
    #[error("no live member can aggregate the task; start the nodes of registered operators")]
    NoAggregator,
    /// The ledger never had this task, or the task ended long ago and was evicted.
    #[error("the ledger does not have task {index}; it may have ended long ago")]
    UnknownTask { index: TaskIndex },
    /// The command arrived after its task had ended. A task ends only once.
    #[error("task {index} has ended, and its outcome is final")]
    TaskEnded { index: TaskIndex },
    /// The leader tried to reassign a task whose aggregator is still working on it.
    #[error("the task's aggregator is alive; wait until it is down or idle")]
    AggregatorLives,
    /// The certificate's signature is invalid, or the signers have too little stake.
    #[error("the certificate is not valid: {why}")]
    InvalidCertificate { why: String },
    /// Operators with enough stake signed two different results for the same response key. The first one counts, and the second is recorded
    /// as a fault: operators signed both, or the cluster allows thresholds of 50 percent or less.
    #[error("another answer is certified for this response key; look for operators that signed both")]
    Conflict,
    /// The task is not in the phase that the command needs.
    #[error("the task is not in the right phase: {why}")]
    WrongPhase { why: &'static str },
    /// A transaction intent violates the rules for a task's transactions.
    #[error("the announced transaction is not valid: {why}")]
    InvalidIntent { why: &'static str },
    /// A bundle cannot be proposed, reported on or activated now.
    #[error("the bundle command is not valid: {why}")]
    InvalidBundle { why: &'static str },
    /// A part of the command is larger than the ledger or the cluster settings allow.
    #[error("{what} is too large; use a smaller one, or raise the limit if it is in the cluster settings")]
    TooLarge { what: &'static str },
    /// The leader proposed a next leader that the plugin cannot have chosen.
    #[error("the choice of the next leader is not valid: {why}")]
    InvalidTurn { why: &'static str },
    /// A member complained about a term or a task that the ledger does not know.
    #[error("the complaint is not valid: {why}")]
    InvalidComplaint { why: &'static str },
    /// The command does not apply to this question now.
    #[error("the question cannot be changed: {why}")]
    InvalidQuestion { why: &'static str },
}

impl Refusal {
    /// Returns the stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::Bootstrapped => "bootstrap",
            Self::UnknownAuthor { .. } => "unknown-author",
            Self::LastMember => "last-member",
            Self::BadSignature => "bad-signature",
            Self::UnknownCommand => "unknown-command",
            Self::StaleId { .. } => "stale-id",
            Self::RefusedBefore => "refused-before",
            Self::NotLeader => "not-leader",
            Self::NotAggregator => "not-aggregator",
            Self::StaleAssignment { .. } => "stale-assignment",
            Self::UnknownMember { .. } => "unknown-member",
            Self::NotYours => "not-yours",
            Self::InvalidJoin { .. } => "invalid-join",
            Self::ChallengeUsed => "challenge-used",
            Self::InvalidSettings { .. } => "invalid-settings",
            Self::NotApproved { .. } => "not-approved",
            Self::InvalidOperatorSet { .. } => "invalid-operator-set",
            Self::UnknownOperatorSet => "unknown-operator-set",
            Self::TriggerUsed => "trigger-used",
            Self::IndexUsed { .. } => "index-used",
            Self::InvalidTask { .. } => "invalid-task",
            Self::TooManyTasks { .. } => "too-many-open-tasks",
            Self::HandOverDue => "hand-over-due",
            Self::WrongBundle => "wrong-bundle",
            Self::NoAggregator => "no-aggregator",
            Self::UnknownTask { .. } => "unknown-task",
            Self::TaskEnded { .. } => "task-ended",
            Self::AggregatorLives => "aggregator-lives",
            Self::InvalidCertificate { .. } => "invalid-certificate",
            Self::Conflict => "conflicting-certificate",
            Self::WrongPhase { .. } => "wrong-phase",
            Self::InvalidIntent { .. } => "invalid-intent",
            Self::InvalidBundle { .. } => "invalid-bundle",
            Self::TooLarge { .. } => "too-large",
            Self::InvalidTurn { .. } => "invalid-turn",
            Self::InvalidQuestion { .. } => "invalid-question",
            Self::InvalidComplaint { .. } => "invalid-complaint",
        }
    }
}

impl From<Refusal> for Reply {
    fn from(refusal: Refusal) -> Self {
        Self::Refused { code: refusal.code().to_owned(), message: refusal.to_string() }
    }
}

/// Why a command did not change the ledger.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CommandError {
    /// The ledger's rules forbid the command. `code` is that of [`Refusal::code`].
    #[error("refused ({code}): {message}")]
    Refused { code: String, message: String },
    /// The outcome is unknown: the command may still be committed. Read the state before proposing it again.
    #[error("no leader accepted the command within {0:?}; it may still be committed")]
    NoLeader(Duration),
    #[error("the command exceeds the maximum log entry size")]
    TooLarge,
    #[error("the group has stopped on this node")]
    Stopped,
}
