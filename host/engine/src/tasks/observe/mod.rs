//! Observations: values that each operator's plugin fetches before a task exists, signed with the node key.
//!
//! # Layout
//! On the leader:
//! - [`schedule`]: decides when the members are asked. `round`: asks them for one task's values.
//! - [`gather`](mod@gather): turns the values into the task's request, or explains why they do not suffice.
//!
//! On every member:
//! - [`service`]: checks the leader's requests, and complains about a leader that misuses the values.
//! - [`values`]: runs this operator's calls, and keeps their values.
//!
//! For a later attempt:
//! - [`carry_over`]: keeps the former task's observations. [`parked`]: recovers those of a question without a task.

pub(crate) mod carry_over;
pub(crate) mod gather;
pub(crate) mod parked;
mod round;
pub(crate) mod schedule;
pub(crate) mod service;
pub(crate) mod values;
