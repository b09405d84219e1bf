//! The aggregator's role: collect responses and certify them.
//!
//! # Layout
//! - [`collect`]: validates each response, and passes it to the aggregation service.
//! - [`certify`]: opens tasks for aggregation, proposes their certificates to the ledger, and stores evidence of equivocation.
//! - `window`: the pure rule for how long to wait for the last signers.

pub(crate) mod certify;
pub(crate) mod collect;
mod window;
