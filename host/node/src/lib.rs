//! Run EigenShift in a process: one node, many AVSs.
//!
//! For the `eigenshift` binary, and for Rust teams that embed the node in their own program.
//!
//! # Layout
//! - [`node`]: options and startup: listeners, stores, threads. `setup`: advanced options.
//! - `hosting`: adds, pauses, resumes and removes AVSs. `launch` starts one AVS. `leave` takes this node out of an
//!   AVS's cluster.
//! - [`membership`]: bootstraps a cluster, or joins one. [`statement`]: the join authorization that an operator signs in a wallet.
//! - [`identity`]: a node's persistent identity and memberships.
//! - [`plugins`] (feature `wasm`): an AVS's plugins and their bundles on disk. `requests` detects requests that a plugin cannot decode.
//! - [`native`]: native Rust callbacks instead of a plugin.
//! - [`control`]: the admin listener's operations; [`local`]: a cluster on one machine; [`error`]: the error type.
//!
//! # Features
//! - `wasm` (default): runs plugins. Without it, wasmtime is not built.
//! - `embedded-chain` (default): a chain in this process for tests and demos, `eigenshift_chain::EmbeddedChain`.
//!   Without it, revm is not built.
//!
//! # Guarantees
//! - Only one process uses a data directory at a time. Startup fails, and overwrites nothing, if the directory is in use, is corrupt, or
//!   belongs to a removed member.
//! - A cluster is bootstrapped once. After a crash during bootstrap, the next start continues with the same cluster.
//! - An operation on one AVS does not wait for operations on other AVSs. An operation that fails leaves no file open.
//! - A node that leaves an AVS's cluster keeps its signing guard. If the operator rejoins on this host, the new node never signs a
//!   conflicting response.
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
pub use node::{AvsOptions, Entrance, JoinMode, Logic, Node, NodeOptions, Snapshots, TransactionOptions};
#[cfg(feature = "wasm")]
pub use plugins::{Approval, PluginHost, PluginOptions};
pub use setup::{AvsSetup, Deadline};
