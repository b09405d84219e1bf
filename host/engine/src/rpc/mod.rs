//! Requests to other nodes: over HTTP, and over the Raft transport.

pub mod http;
pub mod requests;
