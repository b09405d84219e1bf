//! Find the crate that is responsible when a Rust project cannot work as a plugin.
//!
//! - `dependencies`: the project's crates, and through which dependency each one came in.
//! - `failures`: crates that cargo could not compile.
//! - `module`: imports that no host provides, and the crates whose code calls them.

mod dependencies;
mod failures;
mod module;

pub use dependencies::Culprit;
pub(crate) use dependencies::Dependencies;
pub(crate) use failures::Failures;
pub(crate) use module::Module;
