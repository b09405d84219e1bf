//! Embeds the contract's errors in the component, so that nodes can name its reverts.

use std::path::Path;

use eigenshift_env::files::file_error;
use eigenshift_plugin::files;
use wasm_encoder::{CustomSection, Section};
use wasmparser::{BinaryReader, BinaryReaderError};

use super::{AuthorError, COMPONENT, finish, temp_component_path};

const SECTION: &str = "eigenshift:errors";
/// Magic number, version and layer.
const HEADER_BYTES: usize = 8;

/// Rewrites the project's `plugin.wasm`. `errors` has one declaration per line.
pub(super) fn embed(folder: &Path, errors: &str) -> Result<(), AuthorError> {
    let path = folder.join(COMPONENT);
    let component = with_errors(&files::component(&path)?, errors).map_err(|error| file_error(&path, error))?;
    let unfinished = temp_component_path(folder);
    std::fs::write(&unfinished, component).map_err(|error| file_error(&unfinished, error))?;
    finish(folder)
}

/// Drops an earlier section, because a project's build script may leave an up-to-date component in place.
fn with_errors(component: &[u8], errors: &str) -> Result<Vec<u8>, BinaryReaderError> {
    let mut reader = BinaryReader::new(component, 0);
    let mut output = reader.read_bytes(HEADER_BYTES)?.to_vec();
    while !reader.eof() {
        let start = reader.current_position();
        let is_custom = reader.read_u8()? == 0;
        let mut content = reader.read_reader()?;
        if !is_custom || content.read_string()? != SECTION {
            output.extend_from_slice(component.get(start..reader.current_position()).unwrap_or_default());
        }
    }
    if !errors.is_empty() {
        CustomSection { name: SECTION.into(), data: errors.as_bytes().into() }.append_to(&mut output);
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_depends_only_on_the_code_and_the_latest_errors() {
        let code = wat::parse_str("(component $named (core module))").unwrap();
        let first = with_errors(&code, "Late(uint64 deadline)\n").unwrap();
        assert!(first.starts_with(&code) && first.ends_with(b"eigenshift:errorsLate(uint64 deadline)\n"));
        eigenshift_plugin::inspect::inspect(&first).unwrap();
        assert_eq!(with_errors(&first, "Other()\n").unwrap(), with_errors(&code, "Other()\n").unwrap());
        assert_eq!(with_errors(&first, "").unwrap(), code);
        assert!(with_errors(&first[..first.len() - 1], "").is_err());
    }
}
