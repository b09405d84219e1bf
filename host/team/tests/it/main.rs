//! The team's commands on EigenLayer's own contracts.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

mod fees;
mod launch;
mod newer_core;
mod operators;
mod releases;
mod rewards;
mod second_day;
mod size;
mod status;
mod sync;
mod timelock;
mod world;
