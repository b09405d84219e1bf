//! Utilities that depend on no other part of the engine.

pub(crate) mod cache;
pub(crate) mod coalescer;
pub(crate) mod flights;
pub(crate) mod json_file;
pub(crate) mod payloads;
pub(crate) mod since;
