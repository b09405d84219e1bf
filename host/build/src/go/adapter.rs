//! The adapter from WASI preview 1 to WASI 0.2, with a monotonic clock that never shows 0.
//!
//! Go's runtime aborts if that clock shows 0, as it does on nodes of release 0.2 in calls without a task.

use std::convert::Infallible;

use wasi_preview1_component_adapter_provider::WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER;
use wasm_encoder::reencode::{self, Reencode};
use wasm_encoder::{CodeSection, Instruction, Module};
use wasmparser::{FunctionBody, Parser};

use super::error::GoError;
use super::world::Functions;

/// The module name under which Go imports the adapter's functions.
pub(super) const NAME: &str = wasi_preview1_component_adapter_provider::WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME;

/// Returns the adapter, changed to add one nanosecond to each reading of the monotonic clock.
pub(super) fn with_corrected_clock() -> Result<Vec<u8>, GoError> {
    correct_clock(WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER)
}

fn correct_clock(adapter: &[u8]) -> Result<Vec<u8>, GoError> {
    let functions = Functions::of(adapter)?;
    let is_now = |(module, name): &(&str, &str)| module.starts_with("wasi:clocks/monotonic-clock@") && *name == "now";
    let now = functions.imports.iter().position(is_now).and_then(|index| u32::try_from(index).ok());
    let now = now.ok_or_else(|| GoError::encode("the adapter has no monotonic clock"))?;
    let mut module = Module::new();
    AddOne { now }.parse_core_module(&mut module, Parser::new(0), adapter).map_err(GoError::encode)?;
    Ok(module.finish())
}

/// Adds 1 to the result of each call of the function with the index `now`.
struct AddOne {
    now: u32,
}

impl Reencode for AddOne {
    type Error = Infallible;

    fn parse_function_body(&mut self, code: &mut CodeSection, body: FunctionBody<'_>) -> Result<(), reencode::Error> {
        let mut function = self.new_function_with_parsed_locals(&body)?;
        let mut reader = body.get_operators_reader()?;
        while !reader.eof() {
            let instruction = self.parse_instruction(&mut reader)?;
            function.instruction(&instruction);
            if matches!(instruction, Instruction::Call(callee) if callee == self.now) {
                function.instructions().i64_const(1).i64_add();
            }
        }
        code.function(&function);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reading_of_the_monotonic_clock_and_nothing_else_is_incremented() {
        let module = |correction: &str| {
            let text = format!(
                r#"(module
                    (import "env" "memory" (memory 0))
                    (import "wasi:clocks/wall-clock@0.2.0" "now" (func (result i64)))
                    (import "wasi:clocks/monotonic-clock@0.2.0" "now" (func (result i64)))
                    (func (result i64 i64 i64) call 1 {correction} call 0 call 1 {correction}))"#
            );
            wat::parse_str(text).unwrap()
        };
        assert_eq!(correct_clock(&module("")).unwrap(), module("i64.const 1 i64.add"));
    }
}
