//! Build a Rust project into `plugin.wasm`.

use std::path::Path;

use eigenshift_build::{BuildError, RustProject, cache_folder, rust_version};
use eigenshift_env::files::{file_error, read_text};

use super::{MAX_LOCK_BYTES, finish, temp_component_path};
use crate::author::error::AuthorError;
use crate::author::ruint;

/// Replaces `plugin.wasm` only if the build succeeds.
pub(super) fn build(folder: &Path) -> Result<(), AuthorError> {
    let manifest = read_text(&folder.join("Cargo.toml"), MAX_LOCK_BYTES)?;
    let project = RustProject::parse(folder, &manifest)?;
    let cache = cache_folder().ok_or(AuthorError::NoCacheFolder)?;
    let component = project.build(&cache).map_err(|error| {
        // Cargo refuses a compiler that is too old before it compiles any crate.
        let compiler = match error {
            BuildError::Cargo(_) => rust_version(project.target(), &cache, folder),
            _ => None,
        };
        ruint::compiler_too_old(&manifest, compiler).unwrap_or_else(|| error.into())
    })?;
    let unfinished = temp_component_path(folder);
    std::fs::write(&unfinished, component).map_err(|error| file_error(&unfinished, error))?;
    finish(folder)
}
