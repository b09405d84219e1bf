//! This node's replica of the ledger, and the client that reads it and proposes commands.

pub mod ledger;
pub mod replica;
pub(crate) mod uncommitted;
