//! Derives a component's world from the functions that its module imports and exports.
//!
//! Go's linker cannot embed a world, but it keeps only the bindings of the packages that a plugin imports. So the module itself says
//! which optional interfaces the plugin has.

use std::collections::BTreeSet;

use wasmparser::{BinaryReaderError, ExternalKind, Parser, Payload, TypeRef};
use wit_component::{StringEncoding, embed_component_metadata};
use wit_parser::{Resolve, SourceMap};

use super::adapter;
use super::error::GoError;

const LIFECYCLE: &str = "eigenshift:avs/task-lifecycle@0.1.0";

/// No node has these interfaces. Their package is parsed only because `wasi:cli` refers to it.
const SOCKETS: &str = "wasi:sockets/";

/// Embeds the files of one WIT package, each with its path.
macro_rules! package {
    ($($path:literal),+) => { &[$(($path, include_str!(concat!("../../../../wit/", $path)))),+] };
}

/// Each package comes after those that it uses.
const PACKAGES: [&[(&str, &str)]; 14] = [
    package!("deps/io/io.wit"),
    package!("deps/clocks/clocks.wit"),
    package!("deps/random/random.wit"),
    package!("deps/filesystem/filesystem.wit"),
    package!("deps/sockets/sockets.wit"),
    package!("deps/cli/cli.wit"),
    package!("deps/http/http.wit"),
    package!("deps/config/store.wit", "deps/config/world.wit"),
    package!("deps/keyvalue/atomics.wit", "deps/keyvalue/store.wit", "deps/keyvalue/world.wit"),
    package!("deps/secrets/secrets.wit"),
    package!("v0.1/imports.wit", "v0.1/lifecycle.wit", "v0.1/optional.wit", "v0.1/types.wit", "v0.1/world.wit"),
    package!("observation-v0.1/observer.wit"),
    package!("chains-v0.1/chains.wit"),
    package!("state-v0.1/state.wit"),
];

/// The functions that a module imports and exports.
#[derive(Default)]
pub(super) struct Functions<'a> {
    /// Module and name, in the order of their function indices.
    pub imports: Vec<(&'a str, &'a str)>,
    pub exports: Vec<&'a str>,
}

impl<'a> Functions<'a> {
    pub(super) fn of(module: &'a [u8]) -> Result<Self, GoError> {
        let mut functions = Self::default();
        Parser::new(0).parse_all(module).try_for_each(|payload| functions.add(payload?)).map_err(GoError::encode)?;
        Ok(functions)
    }

    fn add(&mut self, payload: Payload<'a>) -> Result<(), BinaryReaderError> {
        match payload {
            Payload::ImportSection(section) => {
                for import in section.into_imports() {
                    let import = import?;
                    if matches!(import.ty, TypeRef::Func(_)) {
                        self.imports.push((import.module, import.name));
                    }
                }
            }
            Payload::ExportSection(section) => {
                for export in section {
                    let export = export?;
                    if export.kind == ExternalKind::Func {
                        self.exports.push(export.name);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Parses all interfaces that a plugin can have.
pub(super) fn interfaces() -> Result<Resolve, GoError> {
    let mut resolve = Resolve::new();
    for files in PACKAGES {
        let mut sources = SourceMap::new();
        for (path, text) in files {
            sources.push_str(path, *text);
        }
        let package = sources.parse().map_err(|(_, error)| GoError::encode(error))?;
        resolve.push_group(package).map_err(GoError::encode)?;
    }
    Ok(resolve)
}

/// Appends the section that describes the module's world.
pub(super) fn embed(module: &mut Vec<u8>, adapter: &[u8]) -> Result<(), GoError> {
    let mut resolve = interfaces()?;
    let names = resolve.interfaces.iter().filter_map(|(id, _)| resolve.id_of(id));
    let known = names.filter(|name| !name.starts_with(SOCKETS)).collect();
    let text = world(&Functions::of(module)?, &Functions::of(adapter)?, &known)?;
    let package = resolve.push_source("plugin.wit", &text).map_err(GoError::encode)?;
    let world = resolve.select_world(&[package], None).map_err(GoError::encode)?;
    embed_component_metadata(module, &resolve, world, StringEncoding::UTF8).map_err(GoError::encode)
}

/// Returns the world as WIT. It has only names from `known`, so a module cannot inject text.
fn world(module: &Functions<'_>, adapter: &Functions<'_>, known: &BTreeSet<String>) -> Result<String, GoError> {
    let exported = module.exports.iter().filter_map(|name| known.get(name.split_once('#')?.0));
    let mut items: BTreeSet<String> = exported.map(|interface| format!("export {interface};")).collect();
    if !items.contains(&format!("export {LIFECYCLE};")) {
        return Err(GoError::ExportMissing(LIFECYCLE));
    }
    for (from, name) in &module.imports {
        if known.contains(*from) {
            items.insert(format!("import {from};"));
        } else if *from != adapter::NAME || !adapter.exports.contains(name) {
            let printable = |text: &str| text.escape_debug().take(200).collect();
            return Err(GoError::UnknownImport { module: printable(from), name: printable(name) });
        }
    }
    Ok(format!("package local:plugin; world plugin {{ {} }}", Vec::from_iter(items).join(" ")))
}
