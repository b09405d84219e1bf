//! The compilation targets of Rust plugins.

use std::fmt;
use std::path::{Path, PathBuf};

/// What rustc compiles a plugin for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// `wasm32-unknown-unknown`: the standard library has no clock, random bytes or output. Projects of releases 0.1 and
    /// 0.2 name no target, and get this one.
    Unknown,
    /// `wasm32-wasip2`: the standard library and other crates use the host's deterministic WASI.
    Wasip2,
}

impl Target {
    /// The name that rustc knows.
    #[must_use]
    pub const fn triple(self) -> &'static str {
        match self {
            Self::Unknown => "wasm32-unknown-unknown",
            Self::Wasip2 => "wasm32-wasip2",
        }
    }

    pub(crate) fn from_triple(triple: &str) -> Option<Self> {
        [Self::Unknown, Self::Wasip2].into_iter().find(|target| target.triple() == triple)
    }

    /// Returns the path of a crate's module in cargo's target folder, after a build that
    /// [`Library::configure_cargo`](crate::Library::configure_cargo) has configured.
    #[must_use]
    pub fn module(self, target_folder: &Path, krate: &str) -> PathBuf {
        target_folder.join(self.triple()).join("release").join(format!("{}.wasm", krate.replace('-', "_")))
    }
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.triple())
    }
}
