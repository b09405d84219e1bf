//! Code shared by `cargo xtask docs` and the documentation tests.

pub mod markdown;
pub mod output;
