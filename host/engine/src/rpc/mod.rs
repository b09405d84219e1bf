//! The HTTP client for other nodes, and the errors of requests.

pub mod http;
pub mod requests;
