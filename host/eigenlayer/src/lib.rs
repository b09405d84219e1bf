//! Deploys EigenLayer's own contracts on a local chain, for `eigenshift demo --eigenlayer`, `team rehearse` and tests.
//!
//! # Layout
//! - [`code`]: the contracts' creation code, and proxies.
//! - [`core`]: staking: delegation, strategies, allocations.
//! - [`middleware`]: an AVS on the middleware: registry coordinator, service manager, task manager.
//! - [`tables`]: an AVS with operator sets, and the transport of their tables.
//! - [`network`]: everything that a team finds on a public network before its launch.
//! - [`bridge`]: the deposits from that chain to a second one, which stands in for a rollup.
//!
//! # Guarantees
//! The crate contains none of EigenLayer's bytecode. It reads a file that `eigenshift-eigenlayer-code` derives from packages.
//!
//! # Not here
//! - The transactions that register operators: `eigenshift-chain` makes them.
//! - Deployments for real stake: anybody can mint the token, and the key that signs operator tables is public.

pub mod bridge;
pub mod code;
pub mod core;
mod error;
pub mod middleware;
pub mod network;
pub mod tables;

pub use code::Contracts;
pub use core::Core;
pub use error::DeployError;
pub use middleware::{Middleware, Quorum};
