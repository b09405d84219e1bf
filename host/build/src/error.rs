//! The errors of a build in Rust, each with a stable code.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use crate::blame::Culprit;

/// How a project moves to the target with WASI.
pub(crate) const USE_WASI: &str =
    "set `target = \"wasm32-wasip2\"` under `[package.metadata.eigenshift]` in Cargo.toml";

/// Why a component cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// A program that the build needs is not installed, or the system refuses to start it.
    #[error("{program} cannot be started ({source}): {advice}")]
    Missing { program: &'static str, source: io::Error, advice: &'static str },
    /// Rust plugins need a standard library for WebAssembly. None is installed, and every method of getting one failed; the
    /// preceding output says why. Without rustup, only Debian on x86-64 is supported.
    #[error("found no standard library for {target}: install rustup, run `rustup target add {target}`, and try again")]
    NoLibrary { target: String },
    /// The script that locates the standard library for WebAssembly succeeded, but printed no result. This is a bug in EigenShift.
    #[error(
        "the search for {target}'s standard library gave no result: run `rustup target add {target}`, and try again"
    )]
    NoOutput { target: String },
    /// The build cannot read or write a file or folder. Common reasons are missing permissions and a full disk.
    #[error("{path}: {source}", path = path.display())]
    File { path: PathBuf, source: io::Error },
    /// `[package.metadata.eigenshift]` in `Cargo.toml` has an unknown key, or names a target that plugins cannot have.
    #[error(
        "[package.metadata.eigenshift] in Cargo.toml has `{found}`: its only key is `target`, which is \"wasm32-wasip2\" or \"wasm32-unknown-unknown\""
    )]
    Target { found: String },
    /// Cargo ended with an error, for example because the plugin's code does not compile.
    #[error("cargo build failed ({0}): its own messages above say why")]
    Cargo(ExitStatus),
    /// The project is built for `wasm32-unknown-unknown`, and a crate needs a clock or random bytes, which that target lacks.
    /// Such crates refuse to compile, or expect a browser.
    #[error("{culprit} needs {what}, which wasm32-unknown-unknown lacks: {USE_WASI}")]
    NeedsWasi { culprit: Culprit, what: &'static str },
    /// A crate calls JavaScript through `wasm-bindgen`, which works only in a browser or in Node.js.
    #[error(
        "{culprit} needs JavaScript, which plugins do not have: turn off the feature that uses it (often `js` or `wasm-bindgen`), or use another crate"
    )]
    NeedsJavaScript { culprit: Culprit },
    /// A crate opens sockets or resolves host names, for example through `std::net`, tokio or reqwest. Plugins reach the
    /// network only through `wasi:http`.
    #[error(
        "{culprit} needs sockets, which plugins do not have: send requests with `eigenshift_guest::http`, or with a client for wasi:http such as wstd or waki"
    )]
    NeedsSockets { culprit: Culprit },
    /// A crate contains C or C++ code, and no compiler on this machine could compile it for WebAssembly.
    #[error(
        "{culprit} has C code that could not be compiled for WebAssembly: use a crate or feature in pure Rust, or install wasi-sdk and set TARGET_CC to its clang"
    )]
    NeedsCompiler { culprit: Culprit },
    /// A dependency does not compile for the plugin's target. Usually it needs an operating system.
    #[error("{culprit} does not compile for {target}; its messages are above: {advice}")]
    Unsupported { culprit: Culprit, target: &'static str, advice: &'static str },
    /// A crate calls an external function that no linked library defines, and that the host does not provide. Usually it
    /// belongs to a C library.
    #[error(
        "{culprit} calls `{function}`, which nothing defines: turn off the feature that needs this native library, or use a crate in pure Rust"
    )]
    Unresolved { culprit: Culprit, function: String },
    /// The crate was compiled, but it does not export the plugin's functions.
    #[error("the crate `{name}` exports no plugin: call `eigenshift_guest::export!` in it")]
    NoExport { name: String },
    /// The crate was compiled, but the result is not a valid component. Usually two crates have conflicting bindings for
    /// one WIT interface.
    #[error("the compiled module cannot become a component: {0}")]
    Encode(String),
}

impl BuildError {
    /// Returns the stable error code. Messages may change, codes do not.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Missing { .. } => "tool-missing",
            Self::NoLibrary { .. } | Self::NoOutput { .. } => "no-standard-library",
            Self::File { .. } => "file",
            Self::Target { .. } => "target-invalid",
            Self::Cargo(_) => "build-failed",
            Self::NeedsWasi { .. } => "crate-needs-wasi",
            Self::NeedsSockets { .. } => "crate-needs-sockets",
            Self::NeedsCompiler { .. } | Self::Unresolved { .. } => "crate-needs-c",
            Self::NeedsJavaScript { .. } | Self::Unsupported { .. } => "crate-unsupported",
            Self::NoExport { .. } | Self::Encode(_) => "no-component",
        }
    }
}

pub(crate) fn file(path: &Path) -> impl FnOnce(io::Error) -> BuildError {
    let path = path.to_owned();
    |source| BuildError::File { path, source }
}
