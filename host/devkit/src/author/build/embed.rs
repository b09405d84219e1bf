//! Adds to a component what nodes and tools must know about its contract: errors, schema, whether the host speaks to
//! it, and whether operators agree before they sign.

use std::path::Path;

use eigenshift_env::files::file_error;
use eigenshift_plugin::base::{AGREEMENT_IMPORT, EmbeddedSchema, HOSTED_IMPORT};
use eigenshift_plugin::files;
use eigenshift_plugin::inspect::{ERRORS_SECTION, Report, inspect};
use wasm_encoder::{ComponentSection, CustomSection};
use wasmparser::{BinaryReader, BinaryReaderError};

use super::{AuthorError, COMPONENT, finish, temp_component_path};
use crate::author::bindings::{Artifact, CONTRACT_FILE, embedded_schema};

/// Magic number, version and layer.
const HEADER_BYTES: usize = 8;

/// Rewrites the project's `plugin.wasm`.
pub(super) fn embed(folder: &Path, artifact: &Artifact) -> Result<(), AuthorError> {
    let path = folder.join(COMPONENT);
    let mut component = files::component(&path)?;
    // Without that file, the plugin has no generated bindings.
    let schema = embedded_schema(artifact).filter(|_| folder.join(CONTRACT_FILE).exists());
    if schema.is_some() {
        let report = inspect(&component).map_err(|error| AuthorError::Refused { path: path.clone(), error })?;
        if may_split(&report) && !report.agrees_by_default() {
            eigenshift_build::mark(&mut component, AGREEMENT_IMPORT)?;
        }
        // The SDKs' plugins for the base leave the submission to the host. One that has its own keeps all its callbacks.
        if report.has_export("eigenshift:avs/task-source") && !report.submits() {
            eigenshift_build::mark(&mut component, HOSTED_IMPORT)?;
        }
    }
    let schema = schema.map(|schema| schema.encode()).unwrap_or_default();
    for (name, text) in [(ERRORS_SECTION, artifact.errors()), (EmbeddedSchema::SECTION, schema)] {
        component = with_section(&component, name, &text).map_err(|error| file_error(&path, error))?;
    }
    let unfinished = temp_component_path(folder);
    std::fs::write(&unfinished, component).map_err(|error| file_error(&unfinished, error))?;
    finish(folder)
}

/// Whether `respond` can return different results on honest operators. The manifest does not count, because it may change
/// without a build.
fn may_split(report: &Report) -> bool {
    let is_local = |name: &str| name.starts_with("wasi:http/outgoing-handler") || name.starts_with("wasi:keyvalue/");
    report.imports.iter().any(|import| is_local(&import.name)) && !report.exports_observer()
}

/// Drops an earlier section, because a project's build script may leave an up-to-date component in place.
fn with_section(component: &[u8], name: &str, text: &str) -> Result<Vec<u8>, BinaryReaderError> {
    let mut reader = BinaryReader::new(component, 0);
    let mut output = reader.read_bytes(HEADER_BYTES)?.to_vec();
    while !reader.eof() {
        let start = reader.current_position();
        let is_custom = reader.read_u8()? == 0;
        let mut content = reader.read_reader()?;
        if !is_custom || content.read_string()? != name {
            output.extend_from_slice(component.get(start..reader.current_position()).unwrap_or_default());
        }
    }
    if !text.is_empty() {
        CustomSection { name: name.into(), data: text.as_bytes().into() }.append_to_component(&mut output);
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use eigenshift_plugin::Manifest;
    use eigenshift_testing::{components, root};

    use super::*;

    #[test]
    fn the_result_depends_only_on_the_code_and_the_latest_errors() {
        let with_errors = |component: &[u8], errors| with_section(component, ERRORS_SECTION, errors);
        let code = wat::parse_str("(component $named (core module))").unwrap();
        let first = with_errors(&code, "Late(uint64 deadline)\n").unwrap();
        assert!(first.starts_with(&code) && first.ends_with(b"eigenshift:errorsLate(uint64 deadline)\n"));
        inspect(&first).unwrap();
        assert_eq!(with_errors(&first, "Other()\n").unwrap(), with_errors(&code, "Other()\n").unwrap());
        assert_eq!(with_errors(&first, "").unwrap(), code);
        assert!(with_errors(&first[..first.len() - 1], "").is_err());
    }

    #[test]
    fn agreement_is_the_default_only_for_a_respond_that_may_differ() {
        let artifact = Artifact::read(&root().join("plugins/flights/rust/contracts/out/FlightDelay.json")).unwrap();
        for (plugin, keys, expected) in [
            ("flights", "imports = ['http']", true),
            ("flights", "imports = ['http']\nagree = false", false),
            ("flights", "imports = []", false),
            ("squares-avs", "imports = ['http']", false),
            ("classifier", "imports = ['http']", false),
        ] {
            let project = tempfile::tempdir().unwrap();
            let folder = project.path();
            let manifest = format!("name = 'a'\nversion = '1'\nworld = '0.1'\n{keys}");
            std::fs::write(folder.join("avs.toml"), &manifest).unwrap();
            std::fs::write(folder.join(CONTRACT_FILE), "").unwrap();
            std::fs::copy(components().join(format!("{plugin}.wasm")), folder.join(COMPONENT)).unwrap();
            let build = || embed(folder, &artifact).map(|()| std::fs::read(folder.join(COMPONENT)).unwrap()).unwrap();
            let component = build();
            assert!(component == build(), "a second build changes {plugin}");
            let report = inspect(&component).unwrap();
            assert_eq!(report.agrees(&Manifest::parse(&manifest).unwrap()), expected, "{plugin} {keys}");
            assert_eq!(report.schema, embedded_schema(&artifact));
        }
    }
}
