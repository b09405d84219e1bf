//! Observations: values that each operator's plugin fetches before a task exists, signed with the node key.
//!
//! All bundles share one round and one table of values. They differ in the request: a member replies to `observe` when
//! its call ends, and to a slow bundle's `poll-observation` at once. Either way, the call outlives the request.
//!
//! # Layout
//! On the leader:
//! - [`schedule`]: decides when the members are asked. `round`: asks them for one task's values.
//! - [`gather`](mod@gather): turns the values into the task's request, or explains why they do not suffice.
//!
//! On every member:
//! - [`service`]: checks the leader's requests, and complains about a leader that misuses the values.
//! - `values`: runs this operator's calls, and keeps their values.
//!
//! On both, `slots` queues the work of an ordinary bundle.
//!
//! For a later attempt:
//! - [`carry_over`]: keeps the former task's observations. [`parked`]: recovers those of a question without a task.

pub(crate) mod carry_over;
pub(crate) mod gather;
pub(crate) mod parked;
mod round;
pub(crate) mod schedule;
pub(crate) mod service;
mod slots;
mod values;
