//! An entry of the log, and the reasons why a node cannot apply one.

use std::collections::BTreeSet;

use alloy_primitives::{B256, Bytes};
use eigenshift_types::NodeId;

use crate::reply::Reply;

/// An entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedgerEntry {
    pub index: u64,
    pub term: u64,
    /// The leader that appended the entry.
    pub leader: NodeId,
    pub payload: Payload,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The first entry of a new leader. It has no content.
    Blank,
    /// The encoding of a [`SignedCommand`](crate::SignedCommand).
    Command(Bytes),
    /// The members that vote in Raft from now on.
    Voters(BTreeSet<NodeId>),
}

/// Why this node must halt the AVS: continuing would make its state diverge from that of the other nodes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Halt {
    /// The new cluster settings select a version that this software does not support.
    #[error(
        "log entry {index} sets {what}, which this version of EigenShift does not support; upgrade this node and start it again"
    )]
    UnknownRules { index: u64, what: String },
    /// This node's state differs from that of a majority of voters.
    #[error(
        "after log entry {index} this node's state has digest {ours}, but that of most voters has {theirs}; keep this node's data directory for analysis, and join again with an empty one"
    )]
    Diverged { index: u64, ours: B256, theirs: B256 },
}

impl From<&Halt> for Reply {
    fn from(halt: &Halt) -> Self {
        Self::Refused { code: "halted".to_owned(), message: halt.to_string() }
    }
}
