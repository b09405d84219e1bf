//! Deploy EigenLayer's own contracts on a local chain, for tests and the demo.
//!
//! # Layout
//! - [`code`]: the contracts' creation code, which `cargo xtask` takes from packages.
//! - [`core`]: staking: delegation, strategies, allocations.
//! - [`middleware`]: an AVS on the middleware: registry coordinator, service manager, task manager.
//! - [`questions`]: a service manager for tests of batches.
//! - [`stake`]: an AVS of Hello World's shape, with an ECDSA stake registry.
//! - [`tables`]: an AVS with operator sets, and the transport of their tables.
//!
//! # Not here
//! The transactions that register operators: `eigenshift-chain` makes them.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "this crate is part of tests")]

pub mod code;
pub mod core;
pub mod middleware;
pub mod questions;
pub mod stake;
pub mod tables;

pub use code::Contracts;
pub use core::Core;
pub use middleware::{Middleware, Quorum};
pub use stake::StakeAvs;
