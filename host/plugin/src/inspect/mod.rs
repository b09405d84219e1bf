//! Check a component before it is compiled.
//!
//! A malicious component could keep the compiler busy for hours or exhaust memory, and the fuel and memory limits apply
//! only to running plugins. So this module first counts everything that adds to the compiler's work.
//! [`LoadError::TooComplex`] reports the limit that a component exceeds. Counting takes one pass, with memory
//! proportional to the input. The pass also validates the component's structure. Function bodies are only measured; the
//! compiler validates them.
//!
//! - `scopes`: nested components, and how many instances they create.
//! - `tally`: the counts so far, checked against the maxima in [`Limit`].
//! - `types`: component types, without recursion, because hostile types are deeply nested.
//! - this module: the counting pass, and the [`Report`] that it produces.

mod schema;
mod scopes;
mod tally;
mod types;

use std::fmt;

use wasmparser::component_types::ComponentEntityType;
use wasmparser::types::Types;
use wasmparser::{
    BinaryReaderError, ComponentAlias, ComponentExternalKind, ComponentOuterAliasKind, ComponentTypeRef, Encoding,
    FunctionBody, KnownCustom, Parser, Payload, ValidPayload, Validator, WasmFeatures,
};
use wasmtime::Engine;

use crate::error::LoadError;
pub use crate::limits::Limit;
use crate::text::{MAX_TEXT_BYTES, clean};
pub use schema::EmbeddedSchema;
use scopes::Scopes;
use tally::Tally;
use types::Extents;

/// A WebAssembly binary begins with this magic number, two bytes of version and two bytes of layer.
const MAGIC: &[u8] = b"\0asm";
/// Version and layer of a core module.
const CORE_MODULE: [u8; 4] = [1, 0, 0, 0];
const COMPONENT_LAYER: [u8; 2] = [1, 0];

/// The custom section in which `plugin build` lists the errors of the plugin's contract.
pub const ERRORS_SECTION: &str = "eigenshift:errors";
/// A longer custom section is ignored.
const MAX_SECTION_BYTES: usize = 64 * 1024;

/// An interface, or a single function outside of one, that a component imports or exports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// The full name, at most 1 KiB long, with escaped control characters.
    pub name: String,
    /// Empty for a single function and for an interface that has only types.
    pub functions: Vec<String>,
}

/// What a component consists of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// Size of the component.
    pub bytes: usize,
    /// The imports, in the order in which the component declares them.
    pub imports: Vec<Interface>,
    pub exports: Vec<Interface>,
    /// Whether Go's own compiler built one of its modules.
    pub(crate) is_go: bool,
    pub(crate) contract_errors: String,
    pub schema: Option<EmbeddedSchema>,
    tally: Tally,
}

impl Report {
    #[must_use]
    pub fn count(&self, limit: Limit) -> u64 {
        self.tally.get(limit)
    }

    /// Whether the component exports any version of an interface, such as `eigenshift:avs/rotation`.
    #[must_use]
    pub fn has_export(&self, interface: &str) -> bool {
        self.exports.iter().any(|export| export.name.split_once('@').is_some_and(|(name, _)| name == interface))
    }
}

impl fmt::Display for Report {
    /// Writes one line per count with its maximum, then one line per import and export.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "bytes {}", self.bytes)?;
        for limit in Limit::ALL {
            writeln!(f, "{limit} {} of {}", self.count(limit), limit.max())?;
        }
        for (what, interfaces) in [("import", &self.imports), ("export", &self.exports)] {
            for Interface { name, functions } in interfaces {
                writeln!(f, "{what} {name} {}", functions.join(" "))?;
            }
        }
        Ok(())
    }
}

/// Returns the WebAssembly features that the engine supports. They must match the settings in `sandbox::engine`.
/// Otherwise a component could pass this check and then fail in the compiler.
fn features() -> WasmFeatures {
    WasmFeatures::WASM2
        | WasmFeatures::EXTENDED_CONST
        | WasmFeatures::BULK_MEMORY_OPT
        | WasmFeatures::CALL_INDIRECT_OVERLONG
        | WasmFeatures::COMPONENT_MODEL
}

fn malformed(error: BinaryReaderError) -> LoadError {
    // The message may contain names from the component.
    LoadError::Malformed(clean(&error.to_string(), MAX_TEXT_BYTES))
}

/// Checks that the bytes begin like a component. Otherwise the error says what the bytes are.
pub(crate) fn check_header(bytes: &[u8]) -> Result<(), LoadError> {
    if Engine::detect_precompiled(bytes).is_some() {
        return Err(LoadError::Precompiled);
    }
    let Some((version, _)) = bytes.strip_prefix(MAGIC).and_then(|rest| rest.split_first_chunk::<4>()) else {
        return Err(LoadError::NotWasm);
    };
    match version {
        &CORE_MODULE => Err(LoadError::CoreModule),
        [_, _, layer @ ..] if *layer == COMPONENT_LAYER => Ok(()),
        _ => Err(LoadError::NotWasm),
    }
}

/// Counts the parts of a component and checks them against the limits, without compiling it. This takes about as long
/// as copying the bytes a few times. Do not call it on an async thread: components with a JavaScript or Python
/// interpreter exceed 10 MB.
pub fn inspect(bytes: &[u8]) -> Result<Report, LoadError> {
    check_header(bytes)?;
    let mut pass = Pass {
        component_bytes: bytes,
        validator: Validator::new_with_features(features()),
        tally: Tally::default(),
        scopes: Scopes::default(),
        extents: Extents::default(),
        imports: Vec::new(),
        exports: Vec::new(),
        is_go: false,
        contract_errors: String::new(),
        schema: None,
    };
    let mut types = None;
    for payload in Parser::new(0).parse_all(bytes) {
        if let Some(end) = pass.take(&payload.map_err(malformed)?)? {
            types = Some(end);
        }
    }
    let types = types.ok_or_else(|| LoadError::Malformed("it ends too early".to_owned()))?;
    let interfaces = |names: &[String], is_import| {
        let interface = |name: &String| Interface {
            name: clean(name, MAX_TEXT_BYTES),
            functions: functions(&types, name, is_import),
        };
        names.iter().map(interface).collect()
    };
    Ok(Report {
        bytes: bytes.len(),
        imports: interfaces(&pass.imports, true),
        exports: interfaces(&pass.exports, false),
        is_go: pass.is_go,
        contract_errors: pass.contract_errors,
        schema: pass.schema,
        tally: pass.tally,
    })
}

fn functions(types: &Types, name: &str, is_import: bool) -> Vec<String> {
    let types = types.as_ref();
    let item = if is_import { types.component_item_for_import(name) } else { types.component_item_for_export(name) };
    let instance = match item.map(|item| item.ty) {
        Some(ComponentEntityType::Instance(id)) => types.get(id),
        _ => None,
    };
    let exports = instance.into_iter().flat_map(|instance| &instance.exports);
    let functions = exports.filter(|(_, item)| matches!(item.ty, ComponentEntityType::Func(_)));
    functions.map(|(name, _)| clean(name, MAX_TEXT_BYTES)).collect()
}

/// Whether this is a `producers` section that names Go's compiler. Custom sections need not be valid, so errors are ignored.
fn names_go_compiler(payload: &Payload<'_>) -> bool {
    let Payload::CustomSection(section) = payload else { return false };
    let KnownCustom::Producers(fields) = section.as_known() else { return false };
    let fields = fields.into_iter().map_while(Result::ok);
    fields.flat_map(|field| field.values.into_iter().map_while(Result::ok)).any(|tool| tool.name == "Go cmd/compile")
}

/// The state of one pass over a component.
struct Pass<'a> {
    component_bytes: &'a [u8],
    validator: Validator,
    tally: Tally,
    scopes: Scopes,
    extents: Extents,
    /// Names of the outermost component's imports and exports.
    imports: Vec<String>,
    exports: Vec<String>,
    is_go: bool,
    contract_errors: String,
    schema: Option<EmbeddedSchema>,
}

impl Pass<'_> {
    /// Counts the next part of the component, then validates it. Counting comes first, because validating a part that
    /// is too large takes too long. Returns the component's types when this was its last part.
    fn take(&mut self, payload: &Payload<'_>) -> Result<Option<Types>, LoadError> {
        self.count(payload)?;
        self.is_go |= names_go_compiler(payload);
        // Earlier releases load a component whatever these sections have, so an invalid one is ignored.
        if let Payload::CustomSection(section) = payload
            && section.data().len() <= MAX_SECTION_BYTES
            && let Ok(text) = std::str::from_utf8(section.data())
        {
            match section.name() {
                ERRORS_SECTION => text.clone_into(&mut self.contract_errors),
                EmbeddedSchema::SECTION => self.schema = EmbeddedSchema::decode(text),
                _ => {}
            }
        }
        if let Payload::ComponentTypeSection(section) = payload {
            types::section(section, self.component_bytes, &mut self.validator, &mut self.extents, &mut self.tally)?;
            return Ok(None);
        }
        match self.validator.payload(payload).map_err(malformed)? {
            ValidPayload::End(types) if self.scopes.is_closed() => Ok(Some(types)),
            _ => Ok(None),
        }
    }

    fn count(&mut self, payload: &Payload<'_>) -> Result<(), LoadError> {
        let tally = &mut self.tally;
        match payload {
            Payload::Version { encoding, .. } => self.scopes.open(*encoding == Encoding::Component, tally),
            Payload::End(_) => {
                self.scopes.close();
                Ok(())
            }
            Payload::ModuleSection { .. } => tally.add(Limit::CoreModules, 1),
            Payload::TypeSection(section) => tally.add(Limit::CoreTypes, section.count().into()),
            Payload::CoreTypeSection(section) => tally.add(Limit::CoreTypes, section.count().into()),
            Payload::ImportSection(section) => tally.add(Limit::Imports, section.count().into()),
            Payload::FunctionSection(section) => tally.add(Limit::CoreFunctions, section.count().into()),
            Payload::TableSection(section) => tally.add(Limit::Tables, section.count().into()),
            Payload::MemorySection(section) => tally.add(Limit::Memories, section.count().into()),
            Payload::GlobalSection(section) => tally.add(Limit::Globals, section.count().into()),
            Payload::ExportSection(section) => tally.add(Limit::Exports, section.count().into()),
            Payload::ElementSection(section) => tally.add(Limit::ElementSegments, section.count().into()),
            Payload::DataSection(section) => tally.add(Limit::DataSegments, section.count().into()),
            Payload::CodeSectionEntry(body) => function(body, tally),
            Payload::ComponentCanonicalSection(section) => tally.add(Limit::CanonicalFunctions, section.count().into()),
            Payload::InstanceSection(section) => self.scopes.core_instances(section, tally),
            Payload::ComponentInstanceSection(section) => {
                self.scopes.instances(section, tally)?;
                tally.add_interfaces(section.range().len(), section.count().into())
            }
            Payload::ComponentAliasSection(section) => {
                tally.add(Limit::Aliases, section.count().into())?;
                for alias in section.clone() {
                    match alias.map_err(malformed)? {
                        ComponentAlias::InstanceExport { kind: ComponentExternalKind::Component, .. } => {
                            tally.add(Limit::ForeignComponents, 1)?;
                        }
                        ComponentAlias::Outer { kind: ComponentOuterAliasKind::Component, count, index } => {
                            self.scopes.add_component(count, index)?;
                        }
                        _ => {}
                    }
                }
                Ok(())
            }
            Payload::ComponentImportSection(section) => {
                tally.add(Limit::Imports, section.count().into())?;
                for import in section.clone() {
                    let import = import.map_err(malformed)?;
                    if matches!(import.ty, ComponentTypeRef::Component(_)) {
                        tally.add(Limit::ForeignComponents, 1)?;
                    }
                    tally.add_interfaces(
                        import.name.name.len(),
                        matches!(import.ty, ComponentTypeRef::Instance(_)).into(),
                    )?;
                    if self.scopes.is_outermost() {
                        self.imports.push(import.name.name.to_owned());
                    }
                }
                Ok(())
            }
            Payload::ComponentExportSection(section) => {
                tally.add(Limit::Exports, section.count().into())?;
                for export in section.clone() {
                    let export = export.map_err(malformed)?;
                    if export.kind == ComponentExternalKind::Component {
                        self.scopes.add_component(0, export.index)?;
                    }
                    tally.add_interfaces(
                        export.name.name.len(),
                        (export.kind == ComponentExternalKind::Instance).into(),
                    )?;
                    if self.scopes.is_outermost() {
                        self.exports.push(export.name.name.to_owned());
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn function(body: &FunctionBody<'_>, tally: &mut Tally) -> Result<(), LoadError> {
    let bytes = body.range().len() as u64;
    tally.raise_to(Limit::FunctionBytes, bytes)?;
    let mut locals: u64 = 0;
    for group in body.get_locals_reader().map_err(malformed)? {
        let (count, _) = group.map_err(malformed)?;
        locals = locals.saturating_add(count.into());
    }
    tally.raise_to(Limit::FunctionLocals, locals)?;
    tally.raise_to(Limit::FunctionWeight, locals.saturating_mul(bytes))
}
