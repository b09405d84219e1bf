//! Read the files of a plugin bundle: the component and its manifest. These functions block the calling thread.
//!
//! A *release* holds both in one file: it is the component with one custom section appended, whose JSON has the manifest and the
//! publisher's signature. This module finds the section. `eigenshift-release` writes it and checks the signature.

use std::path::Path;

use eigenshift_env::files::{FileError, file_error, read_bounded};
use eigenshift_types::Bundle;
use serde::Deserialize;
use wasmparser::{BinaryReader, BinaryReaderError, Parser};

use crate::manifest::MAX_MANIFEST_BYTES;

/// Maximum size of a component, in bytes.
const MAX_COMPONENT_BYTES: usize = 32 * 1024 * 1024;
/// Maximum size of a release, in bytes: the largest component, and 1 MiB for the section.
pub const MAX_RELEASE_BYTES: usize = MAX_COMPONENT_BYTES + 1024 * 1024;
/// The name of a release's custom section.
pub const RELEASE_SECTION: &str = "eigenshift-release";
/// The value of `format` in a release's section.
pub const RELEASE_FORMAT: u64 = 1;
/// The value of `format` if the signatures are over EIP-712 data.
pub const TYPED_RELEASE_FORMAT: u64 = 2;
/// Magic number, version and layer.
const HEADER_BYTES: usize = 8;

/// Why a file is not a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoRelease {
    #[error("this is not a complete WebAssembly component: use the output of `eigenshift plugin release`")]
    NotAComponent,
    #[error("this component is not a release: sign it with `eigenshift plugin release`")]
    Missing,
    #[error("this file has several release sections: create it again with `eigenshift plugin release`")]
    Several,
    #[error("a section was appended to this release: create it again with `eigenshift plugin release`")]
    NotLast,
    #[error("this release has the unknown format {0}: upgrade eigenshift")]
    Format(u64),
    #[error("the release section is corrupt: copy the file again")]
    Corrupt,
    #[error("the release is too large: its component may have 32 MiB, and its avs.toml 64 KiB")]
    TooLarge,
}

/// The parts of a release file.
pub struct ReleaseParts<'a> {
    /// The component as it was before the section was appended.
    pub component: &'a [u8],
    /// The text of `avs.toml`.
    pub manifest: String,
    /// The section's JSON.
    pub json: &'a [u8],
}

/// A release section, and its position in the file.
struct Section<'a> {
    start: usize,
    is_last: bool,
    json: &'a [u8],
}

/// Returns the first two release sections of the outermost component.
fn release_sections(file: &[u8]) -> Result<Vec<Section<'_>>, BinaryReaderError> {
    let mut reader = BinaryReader::new(file, 0);
    reader.read_bytes(HEADER_BYTES)?;
    let mut found = Vec::new();
    while !reader.eof() && found.len() < 2 {
        let start = file.len() - reader.bytes_remaining();
        let is_custom = reader.read_u8()? == 0;
        let mut content = reader.read_reader()?;
        if is_custom && content.read_string()? == RELEASE_SECTION {
            let json = content.read_bytes(content.bytes_remaining())?;
            found.push(Section { start, is_last: reader.eof(), json });
        }
    }
    Ok(found)
}

/// Splits a release into its parts. Does not check the signature.
pub fn split_release(file: &[u8]) -> Result<ReleaseParts<'_>, NoRelease> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u64,
    }
    #[derive(Deserialize)]
    struct Content {
        manifest: String,
    }
    if !Parser::is_component(file) {
        return Err(NoRelease::NotAComponent);
    }
    let (start, json) = match release_sections(file).map_err(|_| NoRelease::NotAComponent)?.as_slice() {
        [] => return Err(NoRelease::Missing),
        [Section { start, is_last: true, json }] => (*start, *json),
        [_] => return Err(NoRelease::NotLast),
        _ => return Err(NoRelease::Several),
    };
    let Versioned { format } = serde_json::from_slice(json).map_err(|_| NoRelease::Corrupt)?;
    if format != RELEASE_FORMAT && format != TYPED_RELEASE_FORMAT {
        return Err(NoRelease::Format(format));
    }
    let Content { manifest } = serde_json::from_slice(json).map_err(|_| NoRelease::Corrupt)?;
    if start > MAX_COMPONENT_BYTES || manifest.len() > MAX_MANIFEST_BYTES {
        return Err(NoRelease::TooLarge);
    }
    Ok(ReleaseParts { component: file.get(..start).ok_or(NoRelease::Corrupt)?, manifest, json })
}

/// Reads a component or a release. Returns the component, and the manifest if the file is a release.
fn read(path: &Path) -> Result<(Vec<u8>, Option<String>), FileError> {
    let mut bytes = read_bounded(path, MAX_RELEASE_BYTES as u64)?;
    let (length, manifest) = match split_release(&bytes) {
        Ok(parts) => (parts.component.len(), Some(parts.manifest)),
        Err(NoRelease::NotAComponent | NoRelease::Missing) => (bytes.len(), None),
        Err(why) => return Err(file_error(path, why)),
    };
    if length > MAX_COMPONENT_BYTES {
        return Err(file_error(path, format!("the file is too long: at most {MAX_COMPONENT_BYTES} bytes are allowed")));
    }
    bytes.truncate(length);
    Ok((bytes, manifest))
}

/// Reads a component. If the file is a release, returns the component without the section.
pub fn component(path: &Path) -> Result<Vec<u8>, FileError> {
    Ok(read(path)?.0)
}

/// Whether the file is readable and a release.
#[must_use]
pub fn is_release(path: &Path) -> bool {
    matches!(read(path), Ok((_, Some(_))))
}

/// Reads the bundle of a release. Does not check the signature.
pub fn release(path: &Path) -> Result<Bundle, FileError> {
    let (component, manifest) = read(path)?;
    let manifest = manifest.ok_or_else(|| file_error(path, "this file is not a release: name its avs.toml too"))?;
    Ok(Bundle::new(component, manifest))
}

/// Returns why the bytes are not a complete component, if they are not. Does not validate its code.
#[must_use]
pub fn structural_error(component: &[u8]) -> Option<&'static str> {
    if !Parser::is_component(component) {
        return Some("this is not a WebAssembly component: use the output of `eigenshift plugin build`");
    }
    let is_damaged = Parser::new(0).parse_all(component).any(|part| part.is_err());
    is_damaged.then_some("the file is truncated or corrupt: copy it again")
}

/// Returns the text of an `avs.toml` byte for byte, because the bundle's digest covers it.
pub fn manifest(path: &Path) -> Result<String, FileError> {
    let bytes = read_bounded(path, MAX_MANIFEST_BYTES as u64)?;
    String::from_utf8(bytes).map_err(|_| file_error(path, "the text is not valid UTF-8: save the file as UTF-8"))
}

/// Reads a bundle. A release has its own manifest: the file `manifest` may then be absent, but must not differ.
pub fn bundle(component: &Path, manifest: &Path) -> Result<Bundle, FileError> {
    let (bytes, included) = read(component)?;
    let Some(included) = included else { return Ok(Bundle::new(bytes, self::manifest(manifest)?)) };
    let bundle = Bundle::new(bytes, included);
    if manifest.exists() {
        let separate = Bundle::new(bundle.component().clone(), self::manifest(manifest)?);
        if !bundle.means_the_same_as(&separate) {
            let release = component.display();
            let why = format!("this differs from the signed avs.toml in the release {release}: remove this file");
            return Err(file_error(manifest, why));
        }
    }
    Ok(bundle)
}
