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
mod applications;
mod approvals;
mod assignment;
mod backoff;
mod batches;
mod binding;
mod bridge;
mod byzantine_leader;
mod captured;
mod chains;
mod clocks;
mod compilation;
mod costs;
mod crashes;
mod delegated_joins;
mod directory;
mod disputes;
mod earnings;
mod eigenlayer;
mod endpoints;
mod events;
mod factories;
mod faults;
mod fees;
mod finality;
mod floods;
mod forged_ledgers;
mod full_disk;
mod gated_disk;
mod health;
mod hosting;
mod http;
mod idle;
mod incidents;
mod join_authorizations;
mod joins;
mod keeper;
mod listener_attacks;
mod listings;
mod load;
mod long_calls;
mod mailbox;
mod native;
mod neighbours;
mod nonce_gaps;
mod origins;
mod parking;
mod partitions;
mod plans;
mod questions;
mod reconfiguration;
mod responses;
mod resting;
mod retirement;
mod schedules;
mod schemas;
mod shadows;
mod signers;
mod skipping_clock;
mod stalled_finality;
mod submissions;
mod successors;
mod swap;
mod tables;
mod tally;
mod tasks;
mod terms;
mod thresholds;
mod transactions;
mod triggers;
mod waiting;
