//! Cached reads of events, operator sets and delegations from this node's chain endpoints. [`Reads`] holds the caches of one AVS.
//!
//! # Layout
//! - [`event_log`]: the events of a contract, a page at a time. `pruned`: where an endpoint's logs begin.
//! - [`source_events`]: gives the events of source chains a position on the AVS's chain. [`feed`]: both kinds, as the logic subscribes.
//! - [`operator_sets`]: the operators and stakes at a block. [`delegations`]: who may sign an operator's join.
//! - [`confirmed`]: which blocks count as confirmed or final. [`reorgs`]: detects reorgs. [`pace`]: converts a time to blocks.
//! - `flights`: lets concurrent misses of a cache share one read. [`bulk`]: replaces many small reads by a large one.
//!
//! # Guarantees
//! - Every fact comes from this node's own endpoints. This crate cannot read the ledger, so the signing authority can rely on it.
//! - It only reads: it holds no key, and sends no transaction.
//!
//! # Not here
//! Endpoints, their failover and their limits (`eigenshift-chain`); what an event leads to (`eigenshift-engine`).

pub mod bulk;
pub mod confirmed;
pub mod delegations;
pub mod event_log;
pub mod feed;
mod flights;
pub mod operator_sets;
pub mod pace;
mod pruned;
pub mod reorgs;
pub mod source_events;

use delegations::Delegations;
use event_log::EventFinder;
use operator_sets::OperatorSets;

/// The caches of one AVS.
pub struct Reads {
    pub events: EventFinder,
    pub operator_sets: OperatorSets,
    pub delegations: Delegations,
}
