//! The records on disk and on the wire.
//!
//! They are types of this crate, so that a new version of openraft cannot change the format. Field names are part of
//! the format.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use eigenshift_types::{CollectTree, NodeId};
use serde::{Deserialize, Serialize};

use crate::machine::{CommittedEntry, EntryPayload};
use crate::peers::{MAX_URL_BYTES, Peer};
use crate::raft::{Command, LeaderId, LogEntry, LogId, LogPayload, Member, Membership, StoredMembership, Vote};

pub(crate) const DISK_VERSION: u8 = 1;

/// The record decodes, but its content is not valid. No version of this software writes such a record.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Invalid {
    #[error("a member's URL is too long")]
    UrlTooLong,
    #[error("the membership has an empty set of voters")]
    NoVoters,
    #[error("the membership is not valid: {0}")]
    Membership(#[from] openraft::errors::NodeNotFound<u64>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogIdRecord {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) index: u64,
}

impl std::fmt::Display for LogIdRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of node {} in term {}", self.index, self.node, self.term)
    }
}

impl From<LogId> for LogIdRecord {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
    }
}

impl From<LogIdRecord> for LogId {
    fn from(record: LogIdRecord) -> Self {
        Self::new(LeaderId { term: record.term, node_id: record.node }, record.index)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteRecord {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) committed: bool,
}

/// Any clock allows this term.
const MIN_TERM_LIMIT: u64 = 1 << 32;

impl VoteRecord {
    /// Whether the term is at most the Unix time in microseconds. Without a limit, one vote for the maximum term would prevent all further
    /// elections. The limit is the same for all nodes: with one relative to each node's term, a member could drive them apart for good.
    pub(crate) fn is_plausible(self, unix_ms: u64) -> bool {
        self.term <= unix_ms.saturating_mul(1000).max(MIN_TERM_LIMIT)
    }

    /// Leaders are ordered by term, and then by node id.
    pub(crate) const fn leader(self) -> (u64, u64) {
        (self.term, self.node)
    }
}

impl From<Vote> for VoteRecord {
    fn from(vote: Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
    }
}

impl From<VoteRecord> for Vote {
    fn from(record: VoteRecord) -> Self {
        Self { leader_id: LeaderId { term: record.term, node_id: record.node }, committed: record.committed }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MembershipRecord {
    /// The voters. During joint consensus there are two sets: the old voters, then the new ones.
    pub(crate) configs: Vec<BTreeSet<u64>>,
    /// All members, including learners.
    pub(crate) nodes: BTreeMap<u64, Member>,
}

impl From<&Membership> for MembershipRecord {
    fn from(membership: &Membership) -> Self {
        Self {
            configs: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, member)| (*id, member.clone())).collect_tree(),
        }
    }
}

impl TryFrom<MembershipRecord> for Membership {
    type Error = Invalid;

    fn try_from(record: MembershipRecord) -> Result<Self, Invalid> {
        if record.nodes.values().any(|member| member.url.len() > MAX_URL_BYTES) {
            return Err(Invalid::UrlTooLong);
        }
        // openraft accepts an empty set, with which no quorum exists.
        if record.configs.iter().any(BTreeSet::is_empty) {
            return Err(Invalid::NoVoters);
        }
        Self::new(record.configs, record.nodes).map_err(Invalid::Membership)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PayloadRecord {
    Blank,
    Command(Bytes),
    Membership(MembershipRecord),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntryRecord {
    pub(crate) id: LogIdRecord,
    pub(crate) payload: PayloadRecord,
}

impl From<&LogEntry> for EntryRecord {
    fn from(entry: &LogEntry) -> Self {
        let payload = match &entry.payload {
            LogPayload::Blank => PayloadRecord::Blank,
            LogPayload::Normal(command) => PayloadRecord::Command(command.0.clone()),
            LogPayload::Membership(membership) => PayloadRecord::Membership(membership.into()),
        };
        Self { id: entry.log_id.into(), payload }
    }
}

impl EntryRecord {
    pub(crate) fn into_entry(self) -> Result<LogEntry, Invalid> {
        let payload = match self.payload {
            PayloadRecord::Blank => LogPayload::Blank,
            PayloadRecord::Command(bytes) => LogPayload::Normal(Command(bytes)),
            PayloadRecord::Membership(membership) => LogPayload::Membership(membership.try_into()?),
        };
        Ok(LogEntry { log_id: self.id.into(), payload })
    }
}

/// A membership and the id of the log entry that contains it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredMembershipRecord {
    pub(crate) at: Option<LogIdRecord>,
    pub(crate) membership: MembershipRecord,
}

impl From<&StoredMembership> for StoredMembershipRecord {
    fn from(stored: &StoredMembership) -> Self {
        Self { at: stored.log_id().map(Into::into), membership: stored.membership().into() }
    }
}

impl TryFrom<StoredMembershipRecord> for StoredMembership {
    type Error = Invalid;

    fn try_from(record: StoredMembershipRecord) -> Result<Self, Invalid> {
        Ok(Self::new(record.at.map(Into::into), record.membership.try_into()?))
    }
}

/// Returns what the state machine sees of a log entry.
pub(crate) fn committed_entry(entry: &LogEntry) -> CommittedEntry {
    let payload = match &entry.payload {
        LogPayload::Blank => EntryPayload::Blank,
        LogPayload::Normal(command) => EntryPayload::Command(command.0.clone()),
        LogPayload::Membership(membership) => EntryPayload::Membership {
            voters: membership.voter_ids().map(NodeId).collect_tree(),
            learners: membership.non_write_voter_ids().map(NodeId).collect_tree(),
        },
    };
    let leader = entry.log_id.leader_id;
    CommittedEntry { index: entry.log_id.index, term: leader.term, leader: NodeId(leader.node_id), payload }
}

pub(crate) fn peers(membership: &Membership) -> Vec<Peer> {
    membership
        .nodes()
        .map(|(id, member)| Peer { node: NodeId(*id), raft_url: member.url.to_string(), key: member.key })
        .collect()
}
