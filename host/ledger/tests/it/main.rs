//! Tests of the ledger's rules: tables of single commands, tests over several commands, and properties of random logs.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests stop at the first surprise"
)]

mod authors;
mod batches;
mod bundles;
mod crowding;
mod delegated_joins;
mod ecdsa;
mod endings;
mod frozen;
mod frozen_scenarios;
mod golden;
mod groups;
mod health;
mod lifecycle;
mod outbound_only;
mod properties;
mod publishers;
mod queue;
mod reorganisations;
mod ring;
mod table;
mod takeover;
mod timers;
mod triggers;
mod units;
mod version_4;
mod version_5;
mod version_5_properties;
mod version_6;
