//! Find imports of a compiled module that no host provides, and the crates whose code calls them.
//!
//! Link-time optimization inlines functions across crates, so a function's name does not tell whose code it is. The line
//! tables do.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use addr2line::Context;
use addr2line::gimli::{self, Dwarf, EndianSlice, LittleEndian, SectionId};
use wasi_preview1_component_adapter_provider::WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME;
use wasmparser::{BinaryReaderError, Import, KnownCustom, Name, Operator, Parser, Payload, TypeRef};

use super::dependencies::{Culprit, Dependencies};
use crate::error::BuildError;
use crate::target::Target;

/// The interface that every plugin exports.
const LIFECYCLE: &str = "eigenshift:avs/task-lifecycle";

/// These crates only declare system calls. Their callers are responsible.
const BINDINGS: [&str; 4] = ["libc", "wasi", "wasip2", "wit-bindgen"];

/// Parts of the mangled names of `SystemTime::now` and `Instant::now`.
const CLOCK_FUNCTIONS: [&str; 2] = ["10SystemTime3now", "7Instant3now"];

/// A `call` instruction.
struct Call {
    caller: u32,
    /// From the start of the code section, like addresses in line tables.
    offset: usize,
}

/// What a module imports, exports and calls.
#[derive(Default)]
pub(crate) struct Module<'a> {
    /// The imported functions. Their positions are their indices.
    imports: Vec<Import<'a>>,
    exports_plugin: bool,
    /// The offsets of each function that the module defines.
    bodies: BTreeMap<u32, Range<usize>>,
    /// The direct calls of each function.
    calls: BTreeMap<u32, Vec<Call>>,
    names: BTreeMap<u32, &'a str>,
    custom_sections: BTreeMap<&'a str, &'a [u8]>,
}

fn is_socket(import: &Import<'_>) -> bool {
    import.module.starts_with("wasi:sockets/")
}

fn is_javascript(import: &Import<'_>) -> bool {
    import.module.starts_with("__wbindgen")
}

/// The linker turns undefined symbols into imports, usually from `env`. Bindings name a WIT interface, `$root` or `[export]…`.
fn is_unresolved(import: &Import<'_>) -> bool {
    !import.module.contains([':', '$', '[']) && import.module != WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME
}

impl<'a> Module<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Self, BinaryReaderError> {
        let mut module = Self::default();
        let mut code_start = 0;
        let mut next_function = 0;
        for payload in Parser::new(0).parse_all(bytes) {
            match payload? {
                Payload::ImportSection(section) => {
                    for import in section.into_imports() {
                        let import = import?;
                        if matches!(import.ty, TypeRef::Func(_)) {
                            module.imports.push(import);
                            next_function += 1;
                        }
                    }
                }
                Payload::ExportSection(section) => {
                    module.exports_plugin = section.into_iter().flatten().any(|export| export.name.contains(LIFECYCLE));
                }
                Payload::CodeSectionStart { range, .. } => code_start = range.start,
                Payload::CodeSectionEntry(body) => {
                    for operator in body.get_operators_reader()?.into_iter_with_offsets() {
                        // An unknown instruction is for the encoder to judge.
                        let Ok((operator, offset)) = operator else { break };
                        if let Operator::Call { function_index } = operator {
                            let call = Call { caller: next_function, offset: offset - code_start };
                            module.calls.entry(function_index).or_default().push(call);
                        }
                    }
                    module.bodies.insert(next_function, body.range().start - code_start..body.range().end - code_start);
                    next_function += 1;
                }
                Payload::CustomSection(section) => {
                    module.custom_sections.insert(section.name(), section.data());
                    let KnownCustom::Name(subsections) = section.as_known() else { continue };
                    for subsection in subsections.map_while(Result::ok) {
                        if let Name::Function(names) = subsection {
                            module.names.extend(names.into_iter().flatten().map(|name| (name.index, name.name)));
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(module)
    }

    /// Fails if the module of the crate `name` is no plugin, or has an import that no host provides.
    pub(crate) fn check(
        &self,
        name: &str,
        target: Target,
        dependencies: impl FnOnce() -> Dependencies,
    ) -> Result<(), BuildError> {
        if !self.exports_plugin {
            return Err(BuildError::NoExport { name: name.to_owned() });
        }
        if self.imports.iter().any(is_socket) {
            return Err(BuildError::NeedsSockets { culprit: self.importer(is_socket, &dependencies()) });
        }
        if self.imports.iter().any(is_javascript) {
            // Its own exports keep these imports alive even if nothing calls them, so only the dependency graph can tell.
            let culprit = dependencies().culprit("wasm-bindgen");
            return Err(match target {
                Target::Unknown => BuildError::NeedsWasi { culprit, what: "a browser's JavaScript" },
                Target::Wasip2 => BuildError::NeedsJavaScript { culprit },
            });
        }
        match self.imports.iter().find(|import| is_unresolved(import)) {
            Some(first) => Err(BuildError::Unresolved {
                culprit: self.importer(|import| import == first, &dependencies()),
                function: format!("{}::{}", first.module, first.name),
            }),
            None => Ok(()),
        }
    }

    /// If a crash with frames at these offsets happened in the standard library's clock, returns the crate that read it.
    pub(crate) fn clock_reader(
        &self,
        offsets: &[usize],
        dependencies: impl FnOnce() -> Dependencies,
    ) -> Option<Culprit> {
        let is_in_clock = |offset: &usize| {
            let function = self.bodies.iter().find(|(_, body)| body.contains(offset));
            let name = function.and_then(|(index, _)| self.names.get(index));
            name.is_some_and(|name| name.contains("3std") && CLOCK_FUNCTIONS.iter().any(|part| name.contains(part)))
        };
        let callers = offsets.get(offsets.iter().position(is_in_clock)?..)?;
        Some(self.first_owner(callers.iter().copied(), &dependencies()))
    }

    /// Returns the crate that is closest, in the call graph, to one of the chosen imports.
    fn importer(&self, is_chosen: impl Fn(&Import<'_>) -> bool, dependencies: &Dependencies) -> Culprit {
        let chosen = (0..).zip(&self.imports).filter(|(_, import)| is_chosen(import));
        let mut seen: BTreeSet<u32> = chosen.map(|(index, _)| index).collect();
        let mut queue: VecDeque<u32> = seen.iter().copied().collect();
        let mut offsets = Vec::new();
        while let Some(function) = queue.pop_front() {
            for call in self.calls.get(&function).into_iter().flatten() {
                offsets.push(call.offset);
                if seen.insert(call.caller) {
                    queue.push_back(call.caller);
                }
            }
        }
        self.first_owner(offsets, dependencies)
    }

    /// Returns the first crate outside the standard library that has code at one of the offsets.
    fn first_owner(&self, offsets: impl IntoIterator<Item = usize>, dependencies: &Dependencies) -> Culprit {
        let load = |id: SectionId| {
            let section = self.custom_sections.get(id.name()).copied().unwrap_or_default();
            Ok::<_, gimli::Error>(EndianSlice::new(section, LittleEndian))
        };
        let Ok(lines) = Dwarf::load(load).and_then(Context::from_dwarf) else { return Culprit::default() };
        let owner = |offset: usize| {
            // Inlined functions come first.
            let mut frames = lines.find_frames(offset as u64).skip_all_loads().ok()?;
            let files = std::iter::from_fn(|| frames.next().ok()?).filter_map(|frame| frame.location?.file);
            files.filter_map(|file| dependencies.owner(file)).find(|name| !BINDINGS.contains(name))
        };
        offsets.into_iter().find_map(owner).map(|name| dependencies.culprit(name)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::super::dependencies::tests::example;
    use super::*;

    fn check(target: Target, fields: &str) -> Result<(), BuildError> {
        let bytes = wat::parse_str(format!("(module {fields})")).unwrap();
        Module::parse(&bytes).unwrap().check("my-avs", target, example)
    }

    fn plugin_importing(module: &str) -> String {
        format!(r#"(import "{module}" "f" (func $f)) (func (export "{LIFECYCLE}@0.1.0#describe") call $f)"#)
    }

    #[test]
    fn an_import_that_no_host_provides_is_refused_with_its_fix() {
        for (target, module, code, part) in [
            (Target::Wasip2, "wasi:sockets/tcp@0.2.0", "crate-needs-sockets", "wasi:http"),
            (Target::Wasip2, "env", "crate-needs-c", "`env::f`"),
            (Target::Wasip2, "__wbindgen_placeholder__", "crate-unsupported", "getrandom -> wasm-bindgen"),
            (Target::Unknown, "__wbindgen_placeholder__", "crate-needs-wasi", "[package.metadata.eigenshift]"),
        ] {
            let error = check(target, &plugin_importing(module)).unwrap_err();
            assert!(error.code() == code && error.to_string().contains(part), "{module}: {error}");
        }
    }

    #[test]
    fn imports_of_bindings_and_of_wasi_0_1_pass() {
        for module in ["eigenshift:avs/log@0.1.0", "wasi:cli/stdout@0.2.4", "$root", "wasi_snapshot_preview1"] {
            check(Target::Wasip2, &plugin_importing(module)).unwrap();
        }
    }

    #[test]
    fn a_crate_without_the_export_macro_is_named() {
        let error = check(Target::Wasip2, r#"(func (export "other"))"#).unwrap_err();
        assert!(error.to_string().contains("`my-avs` exports no plugin"), "{error}");
    }
}
