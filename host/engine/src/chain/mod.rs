//! Cached reads of events, operator sets and delegations from this node's chain endpoints.

pub(crate) mod confirmed;
pub(crate) mod delegations;
pub(crate) mod event_log;
pub(crate) mod feed;
mod flights;
pub(crate) mod operator_sets;
pub(crate) mod pace;
pub(crate) mod pruned;
pub(crate) mod source_events;
