//! What an AVS's team does on chain: launch the AVS, admit and eject operators, and submit rewards.
//!
//! # Layout
//! From the top down: each module uses only modules below it.
//!
//! - [`status`]: the production checklist.
//! - [`mirror`]: deploys a mirror on another chain.
//! - [`sync`]: refunds the members' senders, and publishes the descriptor.
//! - [`rewards`]: plans and submits rewards.
//! - [`operators`]: admits and ejects operators, and takes such changes to other chains.
//! - [`launch`]: checks a launch file against the chains, and derives the missing transactions.
//! - `team`: [`Team`], a launch file with connections to its chains.
//! - `simulation`: runs transactions as the owner, without sending them.
//! - [`delivery`]: the owner's transactions, and the ways to deliver them: with a key, a Safe or an external wallet.
//! - `create2`: deployments that nobody can make fail.
//! - [`lock`]: the addresses of the contracts that a launch has deployed.
//! - [`mod@file`]: the launch file.
//! - [`abi`], `calls`: the contracts' functions.
//! - `error`: [`TeamError`].
//!
//! # Guarantees
//! - Each command derives its transactions from the state on chain. An interrupted command resumes, and a finished one sends nothing.
//! - The owner's address is the AVS's identity. No other account holds authority at any time.
//!
//! # Not here
//! Arguments, prompts and keys (`host/cli`); signing releases (`host/release`); a local chain for rehearsals (`host/devkit`).

pub mod abi;
mod calls;
mod create2;
pub mod delivery;
mod error;
pub mod file;
pub mod launch;
pub mod lock;
pub mod mirror;
pub mod operators;
pub mod rewards;
mod simulation;
pub mod status;
pub mod sync;
mod team;

pub use delivery::{Delivered, Delivery, Step};
pub use error::TeamError;
pub use file::LaunchFile;
pub use file::presets::known_registry;
pub use lock::Lock;
pub use team::{Team, connect};
