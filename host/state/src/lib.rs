//! The pure rules of shared state: a key-value map into which an AVS's operators fold contract events.
//!
//! The contract `SharedState` stores a [`Checkpoint`]: the map's Merkle root, and the position of the next event. It asks
//! for each update, a [`Step`], as an ordinary question. An operator collects the step's [`Page`] of events, lets the plugin
//! apply them to a [`Draft`] of the [`Map`], and responds with the next checkpoint.
//!
//! # Layout
//! - `map`: one immutable version, its file format and its proofs. `tree`: the Merkle tree.
//! - `draft`: a step's changes, within the limits.
//! - `step`: the contract's types, and which events belong to a step. `calls`: how the plugin gets them.
//!
//! # Guarantees
//! - A map has exactly one file and one root, whatever changes led to it.
//! - The root is that of OpenZeppelin's `StandardMerkleTree.of(entries, ["bytes", "bytes"])`, or zero for the empty map.
//! - Consecutive pages hold each event once, and in order. They do not depend on the ranges in which events are read.
//! - With [`Options::whole_transactions`], no page ends between two selected events of a transaction.
//! - Whether a change is refused does not depend on where pages end.
//!
//! # Not here
//! Files, chain reads and downloads (`eigenshift-engine`), and the plugin's import (`eigenshift-plugin`).

mod calls;
mod draft;
mod map;
mod step;
mod tree;

pub use calls::Calls;
pub use draft::{Draft, SetError};
pub use map::{FIRST_ENTRY, FileError, Map, read_entries};
pub use step::{Checkpoint, MAX_PAGE_BYTES, Options, Page, Settings, Step, Timestamps, sharedStateCall};
pub use tree::is_proof;

/// Maximum size of a map's file.
pub const MAX_BYTES: u64 = 32 << 20;
pub const MAX_KEYS: usize = 250_000;
pub const MAX_KEY_BYTES: usize = 256;
pub const MAX_VALUE_BYTES: usize = 16 << 10;
