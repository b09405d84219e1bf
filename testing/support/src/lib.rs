//! Support for the project's tests, benchmarks and `cargo xtask`.
//!
//! # Layout
//! | Module | Feature | Content |
//! |---|---|---|
//! | [`docs`] | | Markdown parsing, and the output that pages show |
//! | [`nested`] | | deeply nested JSON and TOML |
//! | [`registry`] | | an in-memory OCI registry and web server |
//! | [`releases`] | | the releases, and their frozen files |
//! | [`targets`] | | prints a benchmark's figure beside its target |
//! | [`usage`] | | memory and CPU time of this process |
//! | `setup` | `setup` | builds or finds plugins, anvil and EigenLayer's contracts |
//! | `process` | `setup` | child processes, free ports, and a limit on concurrent clusters |
//! | `wait` | `setup` | polling with a timeout |
//! | `nodes` | `nodes` | real node processes on a real chain |
//! | `ledger` | `ledger` | a ledger of four operators, without Raft |
//! | `chain` | `chain` | a scripted JSON-RPC endpoint, a mock web3signer, anvil, and service managers |
//! | `sandbox` | `sandbox` | hand-written components, plugin hosts, and the table of attacks |
//! | `cluster` | `cluster` | clusters of nodes in this process |
//!
//! # Guarantees
//! - Tests need no setup command and no environment variable. What they need is built or installed on first use.
//! - Any number of processes may do that at once. The result of an interrupted setup is never used.
//! - Nothing is written outside the repository, the target folder and the user's cache folder.
//!
//! # Not here
//! Anything that the product depends on.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

#[cfg(feature = "chain")]
pub mod chain;
#[cfg(feature = "cluster")]
pub mod cluster;
pub mod docs;
#[cfg(feature = "ledger")]
pub mod ledger;
pub mod nested;
#[cfg(feature = "nodes")]
pub mod nodes;
#[cfg(feature = "setup")]
pub mod process;
pub mod registry;
pub mod releases;
#[cfg(feature = "sandbox")]
pub mod sandbox;
#[cfg(feature = "setup")]
pub mod setup;
pub mod targets;
pub mod usage;
#[cfg(feature = "setup")]
pub mod wait;

use std::path::{Path, PathBuf};

#[cfg(feature = "setup")]
pub use setup::{anvil_program, components, eigenlayer_contracts};

/// The root folder of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned()
}
