//! The messages between nodes. Their field and variant names are part of the wire format.

use bytes::Bytes;
use eigenshift_types::{AvsId, B256, ClusterId, Epoch, NodeId};
use serde::{Deserialize, Serialize};

use crate::peers::Peer;
use crate::record::{EntryRecord, LogIdRecord, StoredMembershipRecord, VoteRecord};

/// Version of the wire format. [`PATH`] contains it too.
pub(crate) const WIRE_VERSION: u8 = 1;
pub(crate) const PATH: &str = "/raft/1";
/// Accepts a batch of [`Request`]s: heartbeats of several groups. The reply has a [`CallResult`] for each heartbeat that was handled in
/// time.
pub(crate) const HEARTBEATS_PATH: &str = "/raft/1/heartbeats";
/// Maximum body size of a request or reply.
pub(crate) const MAX_BODY_BYTES: usize = 8 << 20;
/// How much of a snapshot one request carries.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;

pub(crate) mod code {
    //! The codes of a [`Refusal`](super::Refusal).
    pub(crate) const WRONG_CLUSTER: &str = "wrong-cluster";
    pub(crate) const WRONG_EPOCH: &str = "wrong-epoch";
    pub(crate) const UNKNOWN_GROUP: &str = "unknown-group";
    pub(crate) const WRONG_RECEIVER: &str = "wrong-receiver";
    pub(crate) const WRONG_SENDER: &str = "wrong-sender";
    pub(crate) const STRANGER: &str = "stranger";
    pub(crate) const REMOVED: &str = "removed";
    pub(crate) const MALFORMED: &str = "malformed";
    pub(crate) const STOPPED: &str = "stopped";
    pub(crate) const NOT_ELECTED: &str = "not-elected";
    pub(crate) const NO_HANDLER: &str = "no-handler";
    /// The receiver has not yet applied enough of its log to check the request.
    pub(crate) const BEHIND: &str = "behind";
    /// A change of members, or a snapshot, that the members have not approved.
    pub(crate) const NOT_APPROVED: &str = "not-approved";
    /// The sender exceeds its budget, or lacks the role for the call. Every release treats this code as transient.
    pub(crate) const NOT_NOW: &str = "not-now";
    pub(crate) const CONTRADICTION: &str = "contradiction";
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) cluster: ClusterId,
    pub(crate) epoch: Epoch,
    pub(crate) group: AvsId,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) call: Call,
}

/// What the sender of a [`Request`] wants.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    Append(AppendCall),
    Vote(VoteCall),
    PreVote(VoteCall),
    Transfer {
        from: VoteRecord,
        to: u64,
        last: Option<LogIdRecord>,
    },
    Snapshot(SnapshotChunk),
    /// Forwards a member's command to the leader.
    Propose(Bytes),
    /// A request of [`crate::Group::ask`].
    Ask {
        kind: String,
        body: Bytes,
    },
    /// Asks for the members that the receiver knows. The receiver refuses if the sender is not one of them.
    Probe,
    /// The leader tells a node that it was removed. The node may not receive the log entry that says so.
    Goodbye,
    /// Asks for the receiver's last vote.
    LastVote,
    /// Asks for the receiver's view of the approved state.
    Approved,
}

impl Call {
    pub(crate) fn is_heartbeat(&self) -> bool {
        matches!(self, Self::Append(call) if call.entries.is_empty())
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AppendCall {
    pub(crate) vote: VoteRecord,
    pub(crate) prev: Option<LogIdRecord>,
    pub(crate) entries: Vec<EntryRecord>,
    pub(crate) commit: Option<LogIdRecord>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct VoteCall {
    pub(crate) vote: VoteRecord,
    pub(crate) last: Option<LogIdRecord>,
    pub(crate) transfer: bool,
}

/// A chunk of a snapshot. Chunks are sent in order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    pub(crate) vote: VoteRecord,
    pub(crate) last: Option<LogIdRecord>,
    pub(crate) membership: StoredMembershipRecord,
    /// Byte offset of this chunk in the snapshot.
    pub(crate) offset: u64,
    /// Length of the whole snapshot.
    pub(crate) total: u64,
    /// CRC-32 of the whole snapshot.
    pub(crate) checksum: u32,
    pub(crate) bytes: Bytes,
}

/// The result of the [`Call`] with the same name, unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CallReply {
    Append(AppendReply),
    /// The result of `Vote` and of `PreVote`.
    Vote {
        vote: VoteRecord,
        granted: bool,
        last: Option<LogIdRecord>,
    },
    Transfer(TransferReply),
    /// The receiver has buffered a snapshot chunk and expects the next one.
    More,
    /// The receiver has installed the whole snapshot.
    Snapshot(VoteRecord),
    Propose(ProposeReply),
    Ask(Bytes),
    Probe {
        as_of: Option<u64>,
        members: Vec<Peer>,
        /// Removed members that the receiver remembers.
        former: Vec<Peer>,
    },
    Goodbye,
    LastVote(VoteRecord),
    Approved {
        /// Index of the last entry that the receiver has applied.
        applied: Option<u64>,
        digest: B256,
        /// The Raft group's last committed membership.
        members: StoredMembershipRecord,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendReply {
    Success,
    /// The follower has stored the entries up to this one.
    Partial(Option<LogIdRecord>),
    Conflict,
    HigherVote(VoteRecord),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TransferReply {
    Accepted,
    VoteChanged { expected: VoteRecord, actual: VoteRecord },
    LogNotFlushed { expected: Option<LogIdRecord>, actual: Option<LogIdRecord> },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProposeReply {
    Applied { index: u64, reply: Bytes },
    NotLeader { leader: Option<NodeId> },
    Uncertain,
    Stopped,
    TooLarge,
    Invalid { why: String },
}

/// Why a node refuses a request. The sender receives both the code and the message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// Machine-readable.
    pub code: String,
    /// Human-readable.
    pub message: String,
}

impl Refusal {
    pub(crate) fn new(code: &str, message: impl Into<String>) -> Self {
        Self { code: code.to_owned(), message: message.into() }
    }
}

/// The body of an HTTP response.
pub(crate) type CallResult = Result<CallReply, Refusal>;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::process::Command;

    use eigenshift_testing::releases::Release;
    use eigenshift_testing::test_each_release;
    use eigenshift_types::frame;
    use serde::de::DeserializeOwned;

    use super::*;

    /// Decodes a message and re-encodes it.
    fn round_trip<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Vec<u8> {
        frame::encode(WIRE_VERSION, &frame::decode::<T>(WIRE_VERSION, bytes, MAX_BODY_BYTES).unwrap())
    }

    test_each_release!(V0_6.., messages_are_read_and_written_unchanged);

    /// A release's `messages.gz` has a line for each message of real nodes: its name, the request and the reply.
    fn messages_are_read_and_written_unchanged(release: Release) {
        let file = release.frozen().join("messages.gz");
        let unpacked = Command::new("gzip").arg("-dc").arg(file).output().unwrap();
        let text = String::from_utf8(unpacked.stdout).unwrap();
        let mut names = BTreeMap::<&str, u32>::new();
        for line in text.lines() {
            let mut words = line.split(' ');
            let name = words.next().unwrap();
            let [request, reply] = [words.next().unwrap(), words.next().unwrap()].map(bytes);
            if name == "heartbeats" {
                assert_eq!(round_trip::<Vec<Request>>(&request), request);
                assert_eq!(round_trip::<BTreeMap<AvsId, CallResult>>(&reply), reply);
            } else {
                assert_eq!(round_trip::<Request>(&request), request, "{name}");
                assert_eq!(round_trip::<CallResult>(&reply), reply, "{name}");
            }
            *names.entry(name).or_default() += 1;
        }
        assert!(names.len() >= 12, "{names:?}");
    }

    /// Reads hexadecimal digits.
    fn bytes(text: &str) -> Vec<u8> {
        let digit = |at: usize| u8::from_str_radix(text.get(at..at + 2).unwrap(), 16).unwrap();
        (0..text.len()).step_by(2).map(digit).collect()
    }
}
