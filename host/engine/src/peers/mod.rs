//! Typed requests from one member of a cluster to another, over their mutual TLS connections. No other module sends
//! any. `avs::serve` handles them.
//!
//! # Layout
//! - `request`: what a request declares, and the encodings. `messages`: the requests. `bodies`: what they carry.
//! - `client`: sends a request. `approvals`: collects the voters' signatures. `catch_up`: waits for the leader's log.

pub(crate) mod approvals;
pub(crate) mod bodies;
mod catch_up;
mod client;
pub(crate) mod messages;
pub(crate) mod request;
pub(crate) mod sample;

pub(crate) use client::{PeerError, ask, ask_within, has_replied};

#[cfg(test)]
mod tests;
