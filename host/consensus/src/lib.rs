//! Keep one replicated log per AVS among nodes that can crash.
//!
//! `eigenshift-engine` and `eigenshift-node` start a [`Group`] with a [`StateMachine`] and propose commands to it.
//! openraft implements Raft. None of its types appears in this crate's API, on the wire or on disk.
//!
//! # Layout
//! - [`Group`]: one AVS's Raft group on this host: proposals, members, hand-over, leadership.
//! - [`StateMachine`]: applies the committed entries of a group, on its own thread.
//! - [`Store`]: `raft.redb` and the snapshots of all groups of a host. One thread writes it.
//! - [`Transport`]: HTTP/2 over mutual TLS 1.3 between hosts, for all groups. A host without a listener dials the voters, and they
//!   call it over these connections.
//! - [`PeerBook`]: the members that a group trusts, with their keys.
//! - [`error`]: why a call failed.
//!
//! # Guarantees
//! - An entry or a vote is acknowledged only after it is durable. After a failed commit the store writes nothing more
//!   and does not retry the fsync. [`Store::poisoned`] reports this, so that the host can end the process.
//! - A torn or corrupt record is an error. It is never skipped.
//! - [`Leadership::ready`] is true only on a leader that a quorum has confirmed, and that has applied everything that
//!   was committed before.
//! - One member that lies cannot take the group over. A node follows only a leader that the voters elected. It refuses log
//!   entries that contradict committed ones, and members and snapshots that the members have not approved
//!   ([`StateMachine::approved`]). A leader that sends such things loses its followers.
//! - A node answers a request only if its TLS key belongs to the member that the request names as its sender, and if
//!   the cluster, the epoch and the group match.
//! - A member without a listener gets no vote. Another host keeps one reversed connection of it: the newest.
//! - Everything that another host sends has a size limit, which is checked before decoding.
//!
//! # Not here
//! The meaning of commands (`eigenshift-ledger`) and the rules for joining (`eigenshift-api`, `eigenshift-node`). More than
//! half of the voters can rewrite the log if they lie. A leader that lies can show different entries to different followers, until
//! they compare their states. With two voters, each must believe the other.

mod applier;
mod endpoint;
pub mod error;
mod group;
mod machine;
mod network;
mod peers;
mod raft;
mod record;
mod store;
mod transport;

pub use endpoint::AskHandler;
pub use error::{AskError, Error, HandOverError, MembershipError, ProposeError};
pub use group::{Applied, Group, GroupOptions, Health, Leadership, PeerHealth, Role, Timing};
pub use machine::{CommittedEntry, EntryPayload, StateMachine};
pub use peers::{Peer, PeerBook};
pub use store::{MAX_SNAPSHOT_BYTES, Store};
pub use transport::rpc::Refusal;
pub use transport::{Security, Transport, TransportOptions};

/// The largest command that a group accepts.
pub const MAX_COMMAND_BYTES: usize = 1 << 20;
/// The largest request and the largest answer of [`Group::ask`].
pub const MAX_ASK_BYTES: usize = 4 << 20;
