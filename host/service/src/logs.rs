//! The `tracing` layers of a node, and where warnings about the user's input go.

use std::sync::OnceLock;

pub(crate) use eigenshift_logs::unknown_directive;
pub use eigenshift_logs::{LogFormat, filter, with_node_layers};

static WARNINGS: OnceLock<fn(&str)> = OnceLock::new();

/// Passes warnings about the user's input, such as a truncated key, to `show` instead of `tracing`. This is for
/// interactive programs, which have no log. Only the first call has an effect.
pub fn redirect_warnings(show: fn(&str)) {
    WARNINGS.get_or_init(|| show);
}

pub(crate) fn warn(text: &str) {
    match WARNINGS.get() {
        Some(show) => show(text),
        None => tracing::warn!("{text}"),
    }
}
