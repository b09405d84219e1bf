//! Whole nodes: real files, real TLS and HTTP on loopback, an embedded chain.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod admin;
mod answers;
mod approvals;
mod assignment;
mod bridge;
mod chains;
mod clocks;
mod crashes;
mod directory;
mod disputes;
mod eigenlayer;
mod endpoints;
mod events;
mod faults;
mod fitness;
mod full;
mod gaps;
mod gates;
mod hosting;
mod http;
mod idle;
mod joins;
mod lies;
mod links;
mod native;
mod origins;
mod pauses;
mod plans;
mod responses;
mod retirement;
mod rhythm;
mod shadows;
mod signers;
mod skipping;
mod statements;
mod strangers;
mod submissions;
mod swap;
mod tasks;
mod transactions;
mod triggers;
mod waiting;
