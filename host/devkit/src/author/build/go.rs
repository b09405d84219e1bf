//! Builds a project in Go.

use std::path::Path;

use eigenshift_env::files::file_error;

use super::{AuthorError, finish, temp_component_path};

/// Writes the project's `plugin.wasm`. After an error, the previous one is still there.
pub(super) fn build(folder: &Path) -> Result<(), AuthorError> {
    let component = eigenshift_build::go::build(folder)?;
    let unfinished = temp_component_path(folder);
    std::fs::write(&unfinished, component).map_err(|error| file_error(&unfinished, error))?;
    finish(folder)
}
