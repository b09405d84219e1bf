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
mod health;
mod full_disk;
mod nonce_gaps;
mod gated_disk;
mod hosting;
mod http;
mod idle;
mod joins;
mod byzantine_leader;
mod partitions;
mod native;
mod origins;
mod backoff;
mod plans;
mod responses;
mod retirement;
mod finality;
mod shadows;
mod signers;
mod skipping_clock;
mod join_authorizations;
mod listener_attacks;
mod submissions;
mod swap;
mod tasks;
mod transactions;
mod triggers;
mod waiting;
