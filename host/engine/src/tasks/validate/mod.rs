//! Passes the leader's tasks and requests to the [authority](eigenshift_engine_authority), and acts on what it finds.
//!
//! - [`view`]: the cluster as the authority sees it.
//! - [`check`], [`origin`]: single checks, for the roles that sign nothing.
//! - [`complaints`]: proposes complaints about the leader or an aggregator.

pub(crate) mod check;
pub(crate) mod complaints;
pub(crate) mod origin;
pub(crate) mod view;
