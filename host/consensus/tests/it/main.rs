//! Groups of nodes that talk TLS.
//!
//! Tests that depend on who leads run in a simulated world with a paused clock: in real time, a stall would
//! start an election. The others use real files, sockets and threads.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod authentication;
mod cluster;
mod failures;
mod members;
mod outbound_only;
