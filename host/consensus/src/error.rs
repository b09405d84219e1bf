//! The crate's errors: one enum for each kind of call.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use eigenshift_types::{AvsId, NodeId};

/// Why a store, a transport or a group does not start, or why a running group refuses a call.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file is not a database, is corrupt or cannot be read. Nothing was overwritten.
    #[error(
        "the Raft store {path} cannot be opened: {source}; restore the disk, or remove this node and join again with a fresh directory"
    )]
    Open { path: PathBuf, source: redb::Error },
    /// The database was opened but cannot be read: it is corrupt, or the disk failed. Nothing was overwritten.
    #[error(
        "the Raft store cannot be read: {0}; restore the disk, or remove this node and join again with a fresh directory"
    )]
    Database(#[from] redb::Error),
    /// The system refused an operation on the store's files, the listen address or a thread.
    #[error(
        "the Raft store or listener failed: {0}; check disk space and permissions, and that the listen address is free"
    )]
    Io(#[from] io::Error),
    /// A record is torn, corrupt or missing. Nothing was overwritten.
    #[error(
        "the log of {group} is corrupt: {what}; remove this node from the cluster and join again with a fresh directory"
    )]
    Corrupt { group: AvsId, what: String },
    /// Without its log the node has lost its vote, and could vote twice in one term.
    #[error("the log of {0} is gone; restore the disk, or remove this node from the cluster and join again")]
    LogLost(AvsId),
    #[error("the log of {group} belongs to {found}, not to {expected}; use the directory that belongs to this node")]
    OtherIdentity { group: AvsId, found: String, expected: String },
    #[error("the group {0} already runs here; stop it first")]
    AlreadyRunning(AvsId),
    #[error("the group already has a log; start it without bootstrapping")]
    AlreadyInitialized,
    #[error("setting {setting}: {why}")]
    Setting { setting: &'static str, why: String },
    #[error("plain text is allowed only on loopback, and {0} is not a loopback address; use TLS with the node key")]
    PlainTextOffLoopback(SocketAddr),
    #[error("no TLS certificate can be made from the node key: {0}; check the key file")]
    Tls(String),
    #[error("the group stopped: {0}; restart the node")]
    Stopped(String),
}

fn leader_text(leader: Option<NodeId>) -> String {
    leader.map_or_else(|| "no leader is known".to_owned(), |leader| format!("node {leader} leads"))
}

fn silence_text(silent_for: Option<Duration>) -> String {
    silent_for.map_or_else(|| "never replied".to_owned(), |time| format!("last replied {time:?} ago"))
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader, or no quorum has acknowledged it recently. Nothing was proposed.
    #[error("this node does not lead the group: {}", leader_text(*.leader))]
    NotLeader { leader: Option<NodeId> },
    /// The leader cannot be reached or refuses this node. Nothing was proposed.
    #[error("the leader, node {leader}, cannot be reached: {why}")]
    Unreachable { leader: NodeId, why: String },
    /// The proposal timed out, but the command may still be committed. Retry only if the state machine ignores duplicates.
    #[error("the proposal was not confirmed in time; it may still be committed")]
    Uncertain,
    /// The group is stopped, on this node or on the leader.
    #[error("the group is stopped")]
    Stopped,
    #[error("the command has {bytes} bytes; at most 1 MiB is allowed")]
    TooLarge { bytes: usize },
    /// The command is invalid in every state. Nothing was proposed.
    #[error("the command is not valid: {why}")]
    Invalid { why: String },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    #[error("this node does not lead the group: {}", leader_text(*.leader))]
    NotLeader { leader: Option<NodeId> },
    #[error("another membership change or a leadership transfer is in progress; try again later")]
    ChangeInFlight,
    /// The learner lags too far behind to become a voter, or has not replied recently. `silent_for` is `None` if it never replied to this
    /// leader.
    #[error("node {node} lacks {behind} entries and {}; try again when it has caught up", silence_text(*.silent_for))]
    NotCaughtUp { node: NodeId, behind: u64, silent_for: Option<Duration> },
    #[error("node {0} is not a member")]
    Unknown(NodeId),
    /// The node id is in use. Node ids are never reused.
    #[error("node {0} is already a member")]
    AlreadyMember(NodeId),
    #[error("node {0} is already a voter")]
    AlreadyVoter(NodeId),
    #[error("node {0} is already a learner")]
    AlreadyLearner(NodeId),
    #[error("node {0} is the only voter; promote another member first")]
    LastVoter(NodeId),
    #[error("node {0} keeps its vote, because the voters have recently reached it")]
    NotAbsent(NodeId),
    /// The peer's URL is empty or too long, or the followers would refuse the change.
    #[error("the membership change is not valid: {0}")]
    Invalid(String),
    /// The change timed out, but may still be committed.
    #[error("the change was not confirmed in time; check the membership before you retry")]
    Uncertain,
    #[error("the group is stopped")]
    Stopped,
}

/// Why a leadership transfer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    #[error("this node does not lead the group")]
    NotLeader,
    /// The target is this node, or does not vote.
    #[error("node {0} is not another voter of the group")]
    NotVoter(NodeId),
    /// The target does not reply, so no transfer was attempted. `silent_for` is `None` if it never replied to this leader.
    #[error("node {node} is not responding; it {}", silence_text(*.silent_for))]
    Unreachable { node: NodeId, silent_for: Option<Duration> },
    /// The target's log is behind, so no transfer was attempted.
    #[error("node {node} lacks {behind} entries; try again when it has caught up")]
    Lagging { node: NodeId, behind: u64 },
    #[error("another leadership transfer or a membership change is in progress; try again later")]
    InFlight,
    #[error("node {0} was elected instead")]
    Elsewhere(NodeId),
    /// The transfer was requested, but the target was not elected in time. Avoid this target for a while.
    #[error("node {0} was told to take over and was not elected in time")]
    TimedOut(NodeId),
    #[error("the group is stopped")]
    Stopped,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    #[error("node {0} is not a known member")]
    Unknown(NodeId),
    /// The member cannot be reached, or its host does not run the group at the moment. It has not seen the request.
    #[error("node {node} cannot be reached: {why}")]
    Unreachable { node: NodeId, why: String },
    /// No reply arrived. The member may have seen the request.
    #[error("no reply from node {node}: {why}")]
    NoAnswer { node: NodeId, why: String },
    /// The member's transport or request handler refused the request. `code` is one of the transport's codes
    /// (`wrong-cluster`, `wrong-epoch`, `wrong-receiver`, `wrong-sender`, `stranger`, `removed`, `malformed`, `stopped`,
    /// `not-elected`, `not-now`) or one of the handler's.
    #[error("node {node} refuses the request ({code}): {message}")]
    Refused { node: NodeId, code: String, message: String },
    #[error("the request has {bytes} bytes; at most 4 MiB are allowed")]
    TooLarge { bytes: usize },
}
