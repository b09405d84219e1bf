//! Opens key files, encrypted or not, for nodes, commands and the relay. Decrypting a key takes about a second, and blocks.
//!
//! # Guarantees
//! - Keys and passwords are read with a size limit, into memory that is zeroised on drop.
//! - No error or warning contains any part of a key or a password.
//!
//! # Not here
//! The formats of encrypted keys (`eigenshift-bls`); which key a node uses for what (`eigenshift-service`).

mod error;
mod file;
mod once;
pub mod password;

use std::sync::OnceLock;

pub use error::KeyError;
pub use file::{Content, account, bls, keystore_error, parse_plain_secret, read};
pub use once::decrypting_once;

static WARNINGS: OnceLock<fn(&str)> = OnceLock::new();

/// Passes warnings about the user's input, such as a truncated key, to `show` instead of `tracing`. This is for
/// interactive programs, which have no log. Only the first call has an effect.
pub fn redirect_warnings(show: fn(&str)) {
    WARNINGS.get_or_init(|| show);
}

/// Shows a warning about the user's input.
pub fn warn(text: &str) {
    match WARNINGS.get() {
        Some(show) => show(text),
        None => tracing::warn!("{text}"),
    }
}
