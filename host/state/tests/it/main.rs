//! The rules of shared state.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod maps;
mod pages;
mod transactions;
