//! Map a trap to its location in the plugin's sources.

use std::fmt;

use wasmtime::WasmBacktrace;

/// Source information for a component. The tools for plugin authors have it; nodes do not.
pub trait Sources: fmt::Debug + Send + Sync {
    /// Returns the file and the line of the code at one of these offsets in the component's file. `offsets` lists the innermost function
    /// first.
    fn place(&self, offsets: &[usize]) -> Option<String>;

    /// Returns the cause and the fix of a crash at these offsets, if the build knows more than the plugin's own message.
    fn advice(&self, _offsets: &[usize]) -> Option<String> {
        None
    }

    /// Shows the author the stack trace of a crash at these offsets.
    fn report_stack(&self, _offsets: &[usize]) {}
}

/// Returns the offsets, in the component's file, of the trapping instruction and its callers.
pub(crate) fn offsets(error: &wasmtime::Error) -> Vec<usize> {
    let backtrace = error.downcast_ref::<WasmBacktrace>();
    backtrace
        .map_or_else(Vec::new, |trace| trace.frames().iter().filter_map(wasmtime::FrameInfo::module_offset).collect())
}
