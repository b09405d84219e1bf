//! Cached reads of events, operator sets and delegations from this node's chain endpoints.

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
