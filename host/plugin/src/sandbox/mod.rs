//! Confine guests (running plugins): limit their memory, and share threads fairly among tenants (AVSs). What a guest may
//! import is decided in `capability`.
//!
//! - `engine`: wasmtime's settings. `fuel`: what instructions cost.
//! - `memory`: the memory limit of a call.
//! - `threads`: the threads that run guests, and timeouts.
//! - `long`: how much long calls compute.
//! - `queue`: which call gets the next turn on a thread.
//! - `tenant`: which tenants have to use the slow threads.

pub(crate) mod engine;
mod fuel;
pub(crate) mod long;
pub(crate) mod memory;
mod queue;
pub(crate) mod tenant;
pub(crate) mod threads;
