//! Tests of the plugin host, with correct and with hostile components.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests: what fails here is to fail the test"
)]

mod budgets;
mod cache;
mod calls;
mod chain;
mod compile;
mod config;
mod egress;
mod golden;
mod http;
mod inspect;
mod isolation;
mod keyvalue;
mod languages;
mod limits;
mod lines;
mod load;
mod long_calls;
mod manifest;
mod manifest_triggers;
mod observe;
mod reasons;
mod reuse;
mod secrets;
mod shared_state;
mod source_chains;
mod transactions;
mod wasi;
