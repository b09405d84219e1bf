//! What `cargo xtask docs` and the tests of the documentation share.

pub mod command_line;
pub mod markdown;
