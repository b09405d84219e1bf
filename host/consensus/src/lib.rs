//! One replicated Raft log per AVS, tolerant of node crashes.
//!
//! `eigenshift-engine` and `eigenshift-node` start a [`Group`] with a [`StateMachine`] and propose commands to it.
//! A *host* is one process, which runs one node of each of its groups. openraft implements Raft. None of its types appears in this crate's
//! API, on the wire or on disk.
//!
//! # Layout
//! - [`Group`]: one AVS's Raft group on this host: proposals, membership, leadership and its transfer.
//! - [`StateMachine`]: applies the committed entries of a group, on its own thread.
//! - [`Store`]: `raft.redb` and the snapshots of all groups of a host. One thread writes it.
//! - [`Transport`]: HTTP/2 over mutual TLS 1.3 between hosts, for all groups. An *outbound-only* host, which has no listener, dials the
//!   voters, and the voters send their requests back over these *reversed connections*.
//! - [`PeerBook`]: the members that a group trusts, with their keys.
//! - [`error`]: why a call failed.
//!
//! # Guarantees
//! - An entry or a vote is acknowledged only after it is durable. After a failed commit the store stops writing and does not retry the
//!   fsync. [`Store::poisoned`] reports this, so that the host can exit.
//! - A torn or corrupt record is an error. It is never skipped.
//! - [`Leadership::ready`] is true only on a leader that a quorum has confirmed, and that has applied everything that
//!   was committed before.
//! - A single Byzantine member cannot take over the group. A node follows only a leader that the voters elected. It refuses log entries
//!   that contradict committed ones, and memberships and snapshots that the members have not approved ([`StateMachine::approved_members`],
//!   [`StateMachine::approved_digest`]). Nodes stop following a leader that sends any of these. The voters confirm the whole content of a
//!   snapshot, and of a membership that a lagging node can no longer judge.
//! - Only voters are elected. Voters change one at a time, within the approved limit, and only an absent one loses its seat.
//! - Each call is checked against the role of its [`Sender`], and [charged](Charge) to that member's budget, before it is served.
//! - A node notices when its log [stalls](Group::stall) or has reverted, and when its [signing guard](Group::check_guard) has. It then
//!   [recovers](Group::recovery), unless [a copy of it runs](Group::reverted).
//! - A node serves a request only if the peer's TLS key belongs to the member named as the sender, and the cluster, epoch and group match.
//! - A member without a listener never becomes a voter. Other hosts keep only its newest reversed connection.
//! - All input from other hosts has a size limit, which is checked before decoding.
//!
//! # Not here
//! The meaning of commands (`eigenshift-ledger`) and the rules for joining (`eigenshift-api`, `eigenshift-node`). A Byzantine majority of
//! voters can rewrite the log. A Byzantine voter can split it: as leader, by showing different entries or commits to different followers,
//! and in an election, by lying about its own log. With two voters, each must trust the other.

mod applier;
pub mod error;
mod group;
mod machine;
mod peers;
mod raft;
mod record;
mod store;
mod transport;

pub use error::{AskError, Error, MembershipError, ProposeError, TransferError};
#[cfg(any(test, feature = "byzantine"))]
pub use group::byzantine;
pub use group::{
    Applied, AskHandler, Charge, Group, GroupOptions, Health, Leadership, PeerHealth, Recovery, RecoveryStage, Role,
    Screen, Sender, Stall, Timing,
};
pub use machine::{ApprovedMembers, CommittedEntry, EntryPayload, MachineError, StateMachine};
pub use peers::{Peer, PeerBook};
pub use store::{MAX_SNAPSHOT_BYTES, Store};
pub use transport::rpc::Refusal;
pub use transport::{Security, Transport, TransportOptions};

/// Maximum size of a command.
pub const MAX_COMMAND_BYTES: usize = 1 << 20;
/// Maximum size of a request or reply of [`Group::ask`].
pub const MAX_ASK_BYTES: usize = 4 << 20;
