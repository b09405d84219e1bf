//! Convert a module that rustc compiled to a component.

use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
};
use wasm_encoder::{ComponentImportSection, ComponentSection, ComponentTypeRef, ComponentTypeSection, InstanceType};
use wasmparser::{Parser, Payload, ValidPayload, Validator};
use wit_component::ComponentEncoder;

use crate::error::BuildError;

/// Name prefix of the custom sections that describe the plugin's interfaces.
const INTERFACE_SECTION_PREFIX: &str = "component-type";

/// Strips names and debug information from a module, because every operator downloads and stores the component.
pub(crate) fn stripped(module: &[u8]) -> Result<Vec<u8>, wasmparser::BinaryReaderError> {
    let mut kept = Vec::new();
    // Each section starts where the previous one ends. The first range is the module header.
    let mut end = 0;
    for payload in Parser::new(0).parse_all(module) {
        let payload = payload?;
        let (is_kept, until) = match (&payload, payload.as_section()) {
            (Payload::Version { range, .. }, _) => (true, range.end),
            (Payload::CustomSection(section), Some((_, range))) => {
                (section.name().starts_with(INTERFACE_SECTION_PREFIX), range.end)
            }
            (_, Some((_, range))) => (true, range.end),
            (_, None) => continue,
        };
        if is_kept {
            kept.extend(module.get(end..until).unwrap_or_default());
        }
        end = until;
    }
    Ok(kept)
}

/// Whether the module calls WASI 0.1. On `wasm32-wasip2`, older standard libraries and crates such as `getrandom` 0.2 do.
fn needs_adapter(module: &[u8]) -> bool {
    Parser::new(0).parse_all(module).any(|payload| match payload {
        Ok(Payload::ImportSection(section)) => section
            .into_imports()
            .any(|import| import.is_ok_and(|import| import.module == WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME)),
        _ => false,
    })
}

/// Converts a compiled module to a component, without names and line numbers.
///
/// # Errors
/// [`BuildError::Encode`] if the module is not a plugin.
pub fn encode(module: &[u8]) -> Result<Vec<u8>, BuildError> {
    let module = stripped(module).map_err(|error| BuildError::Encode(error.to_string()))?;
    let encode = || {
        let mut encoder = ComponentEncoder::default().validate(true).module(&module)?;
        if needs_adapter(&module) {
            encoder = encoder.adapter(WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER)?;
        }
        encoder.encode()
    };
    encode().map_err(|error| BuildError::Encode(format!("{error:#}")))
}

/// Adds an import without functions. A node that does not know its name refuses the component, whereas it would ignore a custom section.
///
/// # Errors
/// [`BuildError::Encode`] if the component is invalid.
pub fn mark(component: &mut Vec<u8>, import: &str) -> Result<(), BuildError> {
    let mut validator = Validator::new();
    let mut next_type = 0;
    for payload in Parser::new(0).parse_all(component) {
        let valid = payload.and_then(|payload| validator.payload(&payload));
        // The outermost component ends last.
        if let ValidPayload::End(types) = valid.map_err(|error| BuildError::Encode(error.to_string()))? {
            next_type = types.as_ref().component_type_count();
        }
    }
    ComponentTypeSection::new().instance(&InstanceType::new()).append_to_component(component);
    ComponentImportSection::new().import(import, ComponentTypeRef::Instance(next_type)).append_to_component(component);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_module_is_refused() {
        assert_eq!(encode(b"not wasm").unwrap_err().code(), "no-component");
    }

    #[test]
    fn calls_of_wasi_0_1_become_imports_of_wasi_0_2() {
        let module = r#"(module
            (import "wasi_snapshot_preview1" "random_get" (func (param i32 i32) (result i32)))
            (memory (export "memory") 1))"#;
        let component = encode(&wat::parse_str(module).unwrap()).unwrap();
        let mut imports = Vec::new();
        for payload in Parser::new(0).parse_all(&component) {
            if let Payload::ComponentImportSection(section) = payload.unwrap() {
                imports.extend(section.into_iter().map(|import| import.unwrap().name.name));
            }
        }
        assert!(imports.iter().any(|name| name.starts_with("wasi:random/random@0.2.")), "{imports:?}");
        assert!(!imports.iter().any(|name| name.starts_with("wasi:sockets")), "{imports:?}");
    }
}
