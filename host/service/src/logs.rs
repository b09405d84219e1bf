//! The `tracing` layers of a node, and where warnings about the user's input go.

pub use eigenshift_keys::redirect_warnings;
pub(crate) use eigenshift_keys::warn;
pub(crate) use eigenshift_logs::unknown_directive;
pub use eigenshift_logs::{LogFormat, filter, with_node_layers};
