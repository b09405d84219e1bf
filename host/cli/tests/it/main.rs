//! Tests of the binary: clusters of processes, the demo, the commands, and the documents that explain them.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

mod applications;
mod ask;
mod author;
mod changes;
mod channels;
mod cluster;
mod commands;
mod crates;
mod defaults;
mod demo;
mod dev;
mod documents;
mod ecdsa;
mod encodings;
mod flights;
mod forms;
mod geth;
mod go;
mod hosting;
mod joining;
mod keyless;
mod keys;
mod languages;
mod launch;
mod libraries;
mod machines;
mod mirrors;
mod mistakes;
mod modules;
mod neighbours;
mod nodes;
mod openapi;
mod operators;
mod outbound_only;
mod program;
mod projects;
mod publishing;
mod questions;
mod recording;
mod relay;
mod releases;
mod requests;
mod rescue;
mod service;
mod shared_state;
mod shipping;
mod slow_services;
mod source_chains;
