//! Typed requests from one member of a cluster to another, over their mutual TLS connections. No other module sends
//! any. `avs::serve` handles them.
//!
//! # Layout
//! - `request`: what a request declares, and the encodings. `messages`: the requests. `bodies`: what they carry.
//! - `screen`: who may send each request and command. `charges`: what they cost. `poll`: counts replies.
//! - `client`: sends a request. `download`: fetches a file. `approvals`: collects the voters' signatures. `catch_up`: waits for the leader's log.

pub(crate) mod approvals;
pub(crate) mod bodies;
mod catch_up;
pub(crate) mod charges;
mod client;
pub(crate) mod download;
pub(crate) mod messages;
pub(crate) mod poll;
pub(crate) mod request;
pub(crate) mod sample;
pub(crate) mod screen;

pub(crate) use client::{PeerError, ask, ask_within, has_replied};

#[cfg(test)]
mod tests;
