//! The `tracing` subscriber of a node. Every task runs this code, so it is apart from the unoptimized crates that install it.
//!
//! # Layout
//! - `layers`: the operator's filter, and each AVS's recent lines. `audit`: the audit trail.
//! - [`stderr`]: installs them for a whole process. `queue` keeps a stalled reader of standard error from blocking it.
//!
//! # Guarantees
//! - Logging never waits for standard error.
//! - No filter affects the audit trail.
//!
//! # Not here
//! The store of each AVS's lines, which the admin listener reads: [`eigenshift_api::Logs`].

mod audit;
mod layers;
mod queue;
pub mod stderr;

pub use layers::{LogFormat, filter, unknown_directive, with_node_layers};
