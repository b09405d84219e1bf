//! Passes the leader's tasks and requests to the [authority](crate::authority), and acts on what it finds.
//!
//! - [`view`]: the cluster as the authority sees it.
//! - [`check`], [`origin`]: single checks, for the roles that sign nothing.
//! - [`complaints`]: proposes complaints about the leader or an aggregator.
//! - [`observe`]: provides this operator's observations. [`slow_values`]: those under a slow bundle.
//! - [`carry_over`]: keeps a task's observations for the next attempt.

pub(crate) mod carry_over;
pub(crate) mod check;
pub(crate) mod complaints;
pub(crate) mod observe;
pub(crate) mod origin;
pub(crate) mod slow_values;
pub(crate) mod view;
