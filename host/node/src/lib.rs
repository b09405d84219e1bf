//! Run EigenShift in a process: one node, many AVSs.
//!
//! For the `eigenshift` binary, and for Rust teams that embed the node in their own program.
//!
//! # Layout
//! - [`node`]: the node's options and its start: listeners, stores, threads. `setup`: options that few nodes need.
//! - `hosting`: adds, pauses, resumes and removes AVSs. `launch` starts one AVS. `leave` takes this node out of an
//!   AVS's cluster.
//! - [`membership`]: founds a cluster, or joins one. [`statement`]: what an operator signs for that in a wallet.
//! - [`identity`]: what a node stores about its place in a cluster.
//! - [`plugins`] (feature `wasm`): the plugins of an AVS and their bundles on disk. `requests` finds requests that a plugin cannot read.
//! - [`native`]: native Rust callbacks instead of a plugin.
//! - [`control`]: what the admin listener may do; [`local`]: a cluster on one machine; [`error`]: why something fails.
//!
//! # Features
//! - `wasm` (default): runs plugins. Without it, wasmtime is not built.
//! - `embedded-chain` (default): a chain in this process for tests and demos, `eigenshift_chain::EmbeddedChain`.
//!   Without it, revm is not built.
//!
//! # Guarantees
//! - Only one process uses a data directory at a time. The start fails if the directory is in use, is damaged, or
//!   belongs to a removed member. Nothing is overwritten then.
//! - A cluster is founded once. After a crash during the founding, the next start continues with the same cluster.
//! - An operation on one AVS does not wait for operations on other AVSs. An operation that fails leaves no file open.
//! - A node that leaves an AVS's cluster keeps the record of its signed answers. If the operator joins again on this
//!   host, the new node never signs a different answer to the same task.
//! - A joining node trusts a member's key only if a registered operator signed it. The node reads the operator registry
//!   through its own chain endpoint.
//!
//! # Not here
//! The configuration file and the commands (`eigenshift`).
#![warn(missing_docs)]

pub mod control;
pub mod error;
mod hosting;
pub mod identity;
mod launch;
mod leave;
pub mod local;
pub mod membership;
pub mod native;
pub mod node;
#[cfg(feature = "wasm")]
pub mod plugins;
mod recovery;
#[cfg(feature = "wasm")]
mod requests;
mod setup;
pub mod statement;
mod used_ids;

pub use control::Source;
pub use eigenshift_api::Logs;
pub use eigenshift_api::avss::{AvsEntry, Phase};
pub use eigenshift_api::hosting::{RecoverRequest, Recovering};
pub use eigenshift_bls::Curve;
pub use eigenshift_engine::{BlsKey, BlsSigner};
pub use error::NodeError;
pub use local::OperatorKeys;
pub use node::{AvsOptions, Entrance, Logic, Node, NodeOptions, Snapshots, TransactionOptions};
#[cfg(feature = "wasm")]
pub use plugins::{Approval, PluginHost, PluginOptions};
pub use setup::{AvsSetup, Deadline};
