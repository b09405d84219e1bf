//! What a member checks before it believes the leader's task.
//!
//! - [`check`]: the task's block, operator set and event, against this node's own RPC endpoint.
//! - [`complaints`]: proposes complaints about the leader or an aggregator.
//! - [`observe`]: provides this operator's observations, and validates those in a task.
//! - [`origin`]: checks that a task follows from its trigger.
//! - [`slow_values`]: this operator's observations under a slow bundle.

pub(crate) mod check;
pub(crate) mod complaints;
pub(crate) mod observe;
pub(crate) mod origin;
pub(crate) mod slow_values;
