//! Tests of the crate's public behaviour: properties that both chains share, and tests of each chain alone.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

mod anvil;
mod batches;
mod clients;
mod connections;
mod ecdsa;
mod eigenlayer;
mod ejection;
mod embedded;
mod endpoint;
mod failover;
mod gas;
mod history;
mod layout;
mod logs;
mod operators;
mod permissions;
mod proofs;
mod properties;
mod requests;
mod service_managers;
mod signatures;
mod snapshots;
mod tables;
mod waits;
mod wallet;
mod web3signer;
mod world;
