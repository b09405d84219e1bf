//! openraft, configured for this crate.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use eigenshift_types::NodePublicKey;
use eigenshift_types::join::OUTBOUND_RAFT_URL;
use openraft::type_config::alias;
use serde::{Deserialize, Serialize};

use crate::peers::Peer;

/// A command in the log. Tracing output shows its length, not its bytes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Command(pub(crate) Bytes);

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.0.len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The state machine's reply to a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MachineReply(pub(crate) Bytes);

/// A member's address and key. Records on disk and on the wire contain it with these field names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    /// Shared, because openraft copies the list of members often.
    pub(crate) url: Arc<str>,
    pub(crate) key: NodePublicKey,
}

impl Member {
    pub(crate) fn is_outbound_only(&self) -> bool {
        &*self.url == OUTBOUND_RAFT_URL
    }
}

impl From<Peer> for Member {
    fn from(peer: Peer) -> Self {
        Self { url: peer.raft_url.into(), key: peer.key }
    }
}

openraft::declare_raft_types!(
    /// With openraft's default `LeaderId`, each log id identifies the leader that wrote the entry, which the state machine needs to know.
    pub(crate) Types:
        D = Command,
        R = MachineReply,
        NodeId = u64,
        Node = Member,
);

pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type LeaderId = alias::LeaderIdOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type LogEntry = alias::EntryOf<Types>;
pub(crate) type LogPayload = alias::PayloadOf<Types>;
pub(crate) type Membership = openraft::Membership<u64, Member>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(crate) type Snapshot = alias::SnapshotOf<Types, Bytes>;
pub(crate) type Metrics = openraft::RaftMetrics<Types>;
pub(crate) type MetricsWatch = alias::WatchReceiverOf<Types, Metrics>;
