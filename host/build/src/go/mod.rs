//! Builds a plugin in Go with an unmodified toolchain.
//!
//! Go compiles only to WASI preview 1, so the build wraps its module in a component, together with wasmtime's adapter. Everything that
//! Go's runtime needs is corrected here and not in the host, so that the component also runs on nodes of earlier releases.
//!
//! - `toolchain`: runs `go`, and explains its failures.
//! - `world`: derives the component's world from the module's imports and exports.
//! - `adapter`: the adapter, with a clock that never shows 0.
//! - `segments`: joins the module's data segments.

mod adapter;
mod error;
mod segments;
mod toolchain;
mod world;

use std::path::Path;

use wit_component::ComponentEncoder;

pub use error::GoError;
pub use toolchain::{TARGET_ENV, check_version};

/// Compiles the package `main` in `folder`, and returns its component. The same sources and version of Go give the same bytes.
///
/// Blocks the thread, and writes nothing into `folder`. Go's messages go to standard error.
///
/// # Errors
/// [`GoError`] if Go is missing or too old, if the sources do not compile, or if they are not a plugin.
pub fn build(folder: &Path) -> Result<Vec<u8>, GoError> {
    check_version(folder)?;
    encode(&toolchain::compile(folder)?)
}

/// Converts a module that Go has compiled for `wasip1` with `-buildmode=c-shared` to a component.
///
/// # Errors
/// [`GoError`] if the module is not a plugin, or imports a function that no node has.
pub fn encode(module: &[u8]) -> Result<Vec<u8>, GoError> {
    let adapter = adapter::with_corrected_clock()?;
    let mut module = segments::join(module).map_err(GoError::encode)?;
    world::embed(&mut module, &adapter)?;
    ComponentEncoder::default()
        .validate(true)
        .module(&module)
        .and_then(|encoder| encoder.adapter(adapter::NAME, &adapter))
        .and_then(|mut encoder| encoder.encode())
        .map_err(GoError::encode)
}

#[cfg(test)]
mod tests {
    use wit_component::DecodedWasm;
    use wit_parser::abi::{AbiVariant, WasmType};

    use super::*;

    const LIFECYCLE: &str = "eigenshift:avs/task-lifecycle@0.1.0";

    /// Returns a module that exports the functions of some interfaces, as Go's bindings do.
    fn module(exports: &[&str], imports: &str) -> Vec<u8> {
        let resolve = world::interfaces().unwrap();
        let types = |types: &[WasmType]| {
            let is_wide = |core: &WasmType| matches!(core, WasmType::I64 | WasmType::PointerOrI64);
            types.iter().map(|core| if is_wide(core) { " i64" } else { " i32" }).collect::<String>()
        };
        let mut text = format!(
            r#"(module {imports} (memory (export "memory") 1)
                (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) unreachable)"#
        );
        for (id, interface) in &resolve.interfaces {
            let Some(prefix) = resolve.id_of(id).filter(|name| exports.contains(&name.as_str())) else { continue };
            for (name, function) in &interface.functions {
                let signature = resolve.wasm_signature(AbiVariant::GuestExport, function);
                let signature = format!("(param{}) (result{})", types(&signature.params), types(&signature.results));
                text.push_str(&format!(r#"(func (export "{prefix}#{name}") {signature} unreachable)"#));
            }
        }
        wat::parse_str(text + ")").unwrap()
    }

    /// Returns the names of a component's imports and exports.
    fn names(component: &[u8]) -> (Vec<String>, Vec<String>) {
        let DecodedWasm::Component(resolve, world) = wit_component::decode(component).unwrap() else { panic!() };
        let world = &resolve.worlds[world];
        let imports = world.imports.keys().map(|key| resolve.name_world_key(key)).collect();
        (imports, world.exports.keys().map(|key| resolve.name_world_key(key)).collect())
    }

    #[test]
    fn a_component_has_only_the_interfaces_of_its_module() {
        let (imports, exports) = names(&encode(&module(&[LIFECYCLE], "")).unwrap());
        assert_eq!(imports, ["eigenshift:avs/types@0.1.0"]);
        assert_eq!(exports, [LIFECYCLE]);

        let observer = "eigenshift:observation/observer@0.1.0";
        let http = "wasi:http/types@0.2.12";
        let imports = format!(
            r#"(import "wasi_snapshot_preview1" "clock_time_get" (func (param i32 i64 i32) (result i32)))
               (import "{http}" "[constructor]fields" (func (result i32)))"#
        );
        let module = module(&[LIFECYCLE, observer], &imports);
        let component = encode(&module).unwrap();
        let (imports, exports) = names(&component);
        assert_eq!(exports, [LIFECYCLE, observer]);
        assert!(imports.iter().any(|name| name == http), "{imports:?}");
        assert!(imports.iter().any(|name| name.starts_with("wasi:clocks/wall-clock@0.2.")), "{imports:?}");
        assert!(!imports.iter().any(|name| name.contains("sockets") || name.contains("keyvalue")), "{imports:?}");
        assert!(component == encode(&module).unwrap(), "two builds differ");
    }

    #[test]
    fn reads_and_events_of_source_chains_are_in_a_component_only_if_its_module_has_them() {
        let reader = "eigenshift:chains/reader@0.1.0";
        let source = "eigenshift:avs/task-source@0.1.0";
        let events = "eigenshift:chains/events@0.1.0";

        let header = format!(r#"(import "{reader}" "header" (func (param i64 i32 i64 i32)))"#);
        let (imports, exports) = names(&encode(&module(&[LIFECYCLE], &header)).unwrap());
        assert!(imports.iter().any(|name| name == reader), "{imports:?}");
        assert_eq!(exports, [LIFECYCLE]);

        let (imports, exports) = names(&encode(&module(&[LIFECYCLE, source, events], "")).unwrap());
        assert_eq!(imports, ["eigenshift:avs/types@0.1.0"]);
        assert_eq!(exports, [LIFECYCLE, source, events]);
    }

    #[test]
    fn an_import_that_no_node_has_is_named() {
        for (from, name) in [
            ("env", "solve"),
            ("wasi_snapshot_preview1", "sock_open"),
            ("wasi:sockets/instance-network@0.2.12", "instance-network"),
        ] {
            let module = module(&[LIFECYCLE], &format!("(import {from:?} {name:?} (func))"));
            let error = encode(&module).unwrap_err();
            assert_eq!(error.code(), "import-unknown");
            assert!(error.to_string().contains(&format!("{from} {name}")), "{error}");
        }
    }

    #[test]
    fn a_module_that_is_no_plugin_is_refused() {
        assert_eq!(encode(&module(&[], "")).unwrap_err().code(), "export-missing");
        assert_eq!(encode(b"not wasm").unwrap_err().code(), "no-component");
    }
}
