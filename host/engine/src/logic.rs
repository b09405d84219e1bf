//! The AVS's logic behind one interface: a WebAssembly plugin or native Rust callbacks.

#[cfg(feature = "wasm")]
pub use eigenshift_engine_logic::wasm;
pub use eigenshift_engine_logic::{
    Callbacks, Numbering, Observer, OperatorDirectory, Rotation, Schedule, Subscription, TaskSource, TaskSubmission,
    Timer, base, observed, signer, state, versions,
};
