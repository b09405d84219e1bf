//! The errors of a build in Go, each with a stable code.

use std::fmt::Display;
use std::io;

/// Why a plugin in Go cannot be built.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GoError {
    /// Go is not installed, or the system refuses to start it.
    #[error("go cannot be started ({0}): install Go 1.25 or later (https://go.dev/dl), and add it to PATH")]
    Missing(io::Error),
    /// The installed Go is too old for the SDK, or does not report its version.
    #[error("`go version` says {0:?}: install Go 1.25 or later (https://go.dev/dl), and put it first in PATH")]
    Version(String),
    /// A package of the plugin calls C code. Go cannot link C code into WebAssembly.
    #[error("cgo does not work in WebAssembly, and is needed by {0}: use a package in pure Go instead")]
    Cgo(String),
    /// The sources import a module that `go.mod` or `go.sum` does not list. The build never changes these files, because they
    /// pin the code that operators run.
    #[error("go.mod or go.sum lacks a module that the sources import: run `go mod tidy`, and build again")]
    ModuleMissing,
    /// `go` ended with an error, for example because the code does not compile.
    #[error("{command} failed ({status}): its own messages above say why")]
    Failed { command: &'static str, status: String },
    /// The package compiles, but does not link the SDK's exports.
    #[error("the package does not export {0}: in package main, call avs.Register in an init function")]
    ExportMissing(&'static str),
    /// A package declares a function of another WebAssembly host with `//go:wasmimport`, for example for sockets.
    #[error("a package has `//go:wasmimport {module} {name}`, which no node provides: build the plugin without it")]
    UnknownImport { module: String, name: String },
    /// The module's functions do not match the WIT interfaces. Usually the SDK's generated bindings were edited, or are from a
    /// later release.
    #[error("the compiled module cannot become a component ({0}): run `eigenshift plugin update`")]
    Encode(String),
    /// The build cannot use the folder for temporary files. Common reasons are missing permissions and a full disk.
    #[error("cannot use a temporary file for the compiled module: {0}; check TMPDIR")]
    TempFile(io::Error),
}

impl GoError {
    /// Returns the stable error code. Messages may change, codes do not.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Missing(_) | Self::Version(_) => "tool-missing",
            Self::Cgo(_) => "go-cgo",
            Self::ModuleMissing => "go-module-missing",
            Self::Failed { .. } => "build-failed",
            Self::ExportMissing(_) => "export-missing",
            Self::UnknownImport { .. } => "import-unknown",
            Self::Encode(_) => "no-component",
            Self::TempFile(_) => "file",
        }
    }

    pub(super) fn encode(error: impl Display) -> Self {
        Self::Encode(format!("{error:#}"))
    }
}
