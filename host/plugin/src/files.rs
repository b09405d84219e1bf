//! Read the files of a bundle. Blocks the thread.

use std::path::Path;

use eigenshift_env::files::{FileError, file, read_bounded};
use eigenshift_types::Bundle;

use crate::manifest::MAX_MANIFEST_BYTES;

/// Longest component, in bytes.
const MAX_COMPONENT_BYTES: u64 = 32 * 1024 * 1024;

pub fn component(path: &Path) -> Result<Vec<u8>, FileError> {
    read_bounded(path, MAX_COMPONENT_BYTES)
}

/// Says why some bytes are no whole component. Does not look at its code.
#[must_use]
pub fn fault_of(component: &[u8]) -> Option<&'static str> {
    if !wasmparser::Parser::is_component(component) {
        return Some("this is no WebAssembly component: name the file of `eigenshift plugin build`");
    }
    let is_damaged = wasmparser::Parser::new(0).parse_all(component).any(|part| part.is_err());
    is_damaged.then_some("the file is cut off or damaged: copy it again")
}

/// Returns the text of an `avs.toml` with all its bytes: the bundle's digest covers them.
pub fn manifest(path: &Path) -> Result<String, FileError> {
    let bytes = read_bounded(path, MAX_MANIFEST_BYTES as u64)?;
    String::from_utf8(bytes).map_err(|_| file(path, "this is no text in UTF-8: save it in that encoding"))
}

pub fn bundle(component: &Path, manifest: &Path) -> Result<Bundle, FileError> {
    let text = self::manifest(manifest)?;
    Ok(Bundle::new(self::component(component)?, text))
}
