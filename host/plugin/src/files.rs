//! Read the files of a plugin bundle: the component and its manifest. These functions block the calling thread.

use std::path::Path;

use eigenshift_env::files::{FileError, file_error, read_bounded};
use eigenshift_types::Bundle;

use crate::manifest::MAX_MANIFEST_BYTES;

/// Maximum size of a component, in bytes.
const MAX_COMPONENT_BYTES: u64 = 32 * 1024 * 1024;

pub fn component(path: &Path) -> Result<Vec<u8>, FileError> {
    read_bounded(path, MAX_COMPONENT_BYTES)
}

/// Returns why the bytes are not a complete component, if they are not. Does not validate its code.
#[must_use]
pub fn structural_error(component: &[u8]) -> Option<&'static str> {
    if !wasmparser::Parser::is_component(component) {
        return Some("this is not a WebAssembly component: use the output of `eigenshift plugin build`");
    }
    let is_damaged = wasmparser::Parser::new(0).parse_all(component).any(|part| part.is_err());
    is_damaged.then_some("the file is truncated or corrupt: copy it again")
}

/// Returns the text of an `avs.toml` byte for byte, because the bundle's digest covers it.
pub fn manifest(path: &Path) -> Result<String, FileError> {
    let bytes = read_bounded(path, MAX_MANIFEST_BYTES as u64)?;
    String::from_utf8(bytes).map_err(|_| file_error(path, "the text is not valid UTF-8: save the file as UTF-8"))
}

pub fn bundle(component: &Path, manifest: &Path) -> Result<Bundle, FileError> {
    let text = self::manifest(manifest)?;
    Ok(Bundle::new(self::component(component)?, text))
}
