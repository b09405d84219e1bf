//! Builds WebAssembly components from the sources of plugins, and finds or builds the standard library that Rust needs.
//!
//! `eigenshift plugin build` and `cargo xtask guests` both use this crate, so their output is byte-identical.
//!
//! # Layout
//! - [`cache_folder`]: the cache for downloaded or compiled libraries.
//! - [`Target`]: the two compilation targets of Rust plugins.
//! - [`Library`]: finds or builds the standard library, and configures cargo to use it.
//! - [`rust_version`]: the version of Rust that a plugin must compile with on this machine.
//! - [`encode`]: converts a compiled module to a component. [`mark`]: adds an import that older nodes refuse.
//! - [`RustProject`]: builds an author's project with all of the above.
//! - `blame`: finds the crate that is responsible for a failed build.
//! - `go`: builds a project in Go.
//!
//! # Guarantees
//! - Builds are reproducible. Local paths are remapped, and objects compiled with another standard library are never reused.
//! - Only `rustup target add` installs anything outside the cache folder. `RUSTUP_AUTO_INSTALL=0` and
//!   `EIGENSHIFT_NO_RUSTUP=1` each forbid it.
//!
//! # Not here
//! `eigenshift-plugin` checks a component's imports against the host's, and runs the component.

mod blame;
mod component;
mod error;
pub mod go;
mod library;
mod project;
mod target;

use std::path::PathBuf;

pub use blame::Culprit;
pub use component::{encode, mark};
pub use error::BuildError;
pub use library::{Library, RustVersion, rust_version};
pub use project::{PROJECT_ROOT, RustProject};
pub use target::Target;

/// Returns the user's cache folder for downloads and build artifacts. `None` if neither `XDG_CACHE_HOME` nor `HOME` is set.
#[must_use]
pub fn cache_folder() -> Option<PathBuf> {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cache = match (set("XDG_CACHE_HOME"), set("HOME")) {
        (Some(cache), _) if cache.is_absolute() => cache,
        (_, Some(home)) => home.join(".cache"),
        _ => return None,
    };
    Some(cache.join("eigenshift"))
}
