//! Builds WebAssembly components from the Rust sources of plugins, and finds or builds the standard library that they need.
//!
//! `eigenshift plugin build` and `cargo xtask guests` both use this crate, so their output is byte-identical.
//!
//! # Layout
//! - [`cache_folder`]: the cache for downloaded or compiled libraries.
//! - [`Library`]: finds or builds the standard library, and configures cargo to use it.
//! - [`rust_version`]: the version of Rust that a plugin must compile with on this machine.
//! - [`encode`]: converts a compiled module to a component.
//!
//! # Guarantees
//! - Builds are reproducible. Local paths are remapped, and objects compiled with another standard library are never reused.
//! - Only `rustup target add` installs anything outside the cache folder. `RUSTUP_AUTO_INSTALL=0` and
//!   `EIGENSHIFT_NO_RUSTUP=1` each forbid it.
//!
//! # Not here
//! `eigenshift-plugin` checks a component's imports, and runs the component.

use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use wasmparser::{Parser, Payload};
use wit_component::ComponentEncoder;

/// The compilation target of plugins.
pub const TARGET: &str = "wasm32-unknown-unknown";

/// Name prefix of the custom sections that describe the plugin's interfaces.
const INTERFACE_SECTION_PREFIX: &str = "component-type";

const SCRIPT: &str = include_str!("../wasm-std.sh");

/// Why a component cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// A program that the build needs is not installed, or the system refuses to start it.
    #[error("{program} cannot be started ({source}): {advice}")]
    Missing { program: &'static str, source: io::Error, advice: &'static str },
    /// Rust plugins need a standard library for WebAssembly. None is installed, and every method of getting one failed; the
    /// preceding output says why. Without rustup, only Debian on x86-64 is supported.
    #[error("found no standard library for {TARGET}: install rustup, run `rustup target add {TARGET}`, and try again")]
    NoLibrary,
    /// The script that locates the standard library for WebAssembly succeeded, but printed no result. This is a bug in EigenShift.
    #[error(
        "the search for {TARGET}'s standard library gave no result: run `rustup target add {TARGET}`, and try again"
    )]
    NoOutput,
    /// The build cannot read or write a file or folder. Common reasons are missing permissions and a full disk.
    #[error("{path}: {source}", path = path.display())]
    File { path: PathBuf, source: io::Error },
    /// The crate was compiled, but the result is not a plugin. Usually the crate does not export the plugin's
    /// functions.
    #[error("the compiled module cannot become a component ({0}): call `eigenshift_guest::export!` in the crate")]
    Encode(String),
}

impl BuildError {
    /// Returns the stable error code. Messages may change, codes do not.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Missing { .. } => "tool-missing",
            Self::NoLibrary | Self::NoOutput => "no-standard-library",
            Self::File { .. } => "file",
            Self::Encode(_) => "no-component",
        }
    }
}

fn file(path: &Path) -> impl FnOnce(io::Error) -> BuildError {
    let path = path.to_owned();
    |source| BuildError::File { path, source }
}

/// Returns the user's cache folder for downloads and build artifacts. `None` if neither `XDG_CACHE_HOME` nor `HOME` is set.
#[must_use]
pub fn cache_folder() -> Option<PathBuf> {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cache = match (set("XDG_CACHE_HOME"), set("HOME")) {
        (Some(cache), _) if cache.is_absolute() => cache,
        (_, Some(home)) => home.join(".cache"),
        _ => return None,
    };
    Some(cache.join("eigenshift"))
}

/// A release of Rust, without its patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RustVersion {
    pub major: u32,
    pub minor: u32,
}

impl std::fmt::Display for RustVersion {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}.{}", self.major, self.minor)
    }
}

/// Returns the version of Rust that a plugin in `folder` must compile with: that of the toolchain, or that of Debian's
/// compiler if it is older and [`Library::find`] has fallen back to it before. `None` if there is no compiler to ask.
///
/// Downloads and installs nothing.
#[must_use]
pub fn rust_version(cache: &Path, folder: &Path) -> Option<RustVersion> {
    let mut bash = Command::new("bash");
    bash.env("EIGENSHIFT_STD_TARGET", TARGET);
    bash.args(["-c", SCRIPT, "wasm-std.sh", "--compilers"]).arg(cache).current_dir(folder).stdin(Stdio::null());
    let output = bash.output().ok().filter(|output| output.status.success())?;
    oldest_release(&String::from_utf8_lossy(&output.stdout))
}

/// Parses what `rustc -vV` printed for one or more compilers.
fn oldest_release(text: &str) -> Option<RustVersion> {
    let release = |line: &str| {
        let mut numbers = line.strip_prefix("release: ")?.split('.');
        Some(RustVersion { major: numbers.next()?.parse().ok()?, minor: numbers.next()?.parse().ok()? })
    };
    text.lines().filter_map(release).min()
}

/// The standard library for the plugins' target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Library {
    /// Human-readable description of where the library comes from.
    origin: String,
    /// The sysroot to use. `None` if the toolchain's own sysroot has the library.
    sysroot: Option<PathBuf>,
    /// The compiler to use. `None` for the toolchain's own compiler.
    rustc: Option<PathBuf>,
}

impl Library {
    /// Finds or builds the library for the toolchain of `folder`. A new library is stored in `cache`.
    ///
    /// Blocks, for minutes on the first call. Reports progress on standard error.
    ///
    /// # Errors
    /// [`BuildError`] if a program is missing, or if every method of getting a library failed.
    pub fn find(cache: &Path, folder: &Path) -> Result<Self, BuildError> {
        Self::find_for(TARGET, cache, folder)
    }

    /// Like [`Library::find`], but for any target.
    ///
    /// # Errors
    /// [`BuildError`] if a program is missing, or if every method of getting a library failed.
    pub fn find_for(target: &str, cache: &Path, folder: &Path) -> Result<Self, BuildError> {
        let script_folder = tempfile::tempdir().map_err(file(&std::env::temp_dir()))?;
        let script = script_folder.path().join("wasm-std.sh");
        std::fs::write(&script, SCRIPT).map_err(file(&script))?;
        let mut bash = Command::new("bash");
        bash.env("EIGENSHIFT_STD_TARGET", target);
        bash.arg(&script).arg(cache).current_dir(folder).stdin(Stdio::null()).stderr(Stdio::inherit());
        let missing = |source| BuildError::Missing { program: "bash", source, advice: "install it" };
        let output = bash.output().map_err(missing)?;
        if !output.status.success() {
            return Err(BuildError::NoLibrary);
        }
        Self::read(&output.stdout).ok_or(BuildError::NoOutput)
    }

    /// The sysroot to use. `None` if the toolchain's own sysroot has the library.
    #[must_use]
    pub fn sysroot(&self) -> Option<&Path> {
        self.sysroot.as_deref()
    }

    /// Parses the script's output, which has one `KEY=VALUE` per line.
    fn read(output: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(output).ok()?;
        let value = |key: &str| {
            let mut lines = text.lines().filter_map(|line| line.split_once('='));
            lines.find_map(|(found, value)| (found == key).then(|| value.to_owned()))
        };
        Some(Self {
            origin: value("ORIGIN")?,
            sysroot: value("SYSROOT").map(PathBuf::from),
            rustc: value("RUSTC").map(PathBuf::from),
        })
    }

    /// Returns a human-readable description of where the library comes from.
    #[must_use]
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// Adds the compiler, flags and target folder to a `cargo build` of plugins. The path `root` is remapped to `shown` in the output.
    ///
    /// # Errors
    /// [`BuildError::File`] if the folder `target` cannot be read or written.
    pub fn configure_cargo(
        &self,
        cargo: &mut Command,
        target: &Path,
        root: &Path,
        shown: &str,
    ) -> Result<(), BuildError> {
        self.remove_objects_of_another_library(target)?;
        cargo.args(["--release", "--target", TARGET]).arg("--target-dir").arg(target);
        // CARGO_ENCODED_RUSTFLAGS allows paths with spaces. Because of --target, build scripts and macros do not get
        // the flags.
        cargo.env_remove("RUSTFLAGS").env("CARGO_ENCODED_RUSTFLAGS", self.flags(root, shown));
        if let Some(rustc) = &self.rustc {
            cargo.env("RUSTC", rustc);
        }
        Ok(())
    }

    /// Removes the objects in `target` if they were compiled with another library. Cargo does not notice when the
    /// library in a sysroot changes, and the old objects then fail to link.
    fn remove_objects_of_another_library(&self, target: &Path) -> Result<(), BuildError> {
        let modified = match &self.sysroot {
            Some(sysroot) => {
                let library = sysroot.join("lib/rustlib").join(TARGET).join("lib");
                let modified = std::fs::metadata(&library).and_then(|metadata| metadata.modified());
                format!("{:?}", modified.map_err(file(&library))?)
            }
            None => String::new(),
        };
        let identity = format!("{} {:?} {:?} {modified}\n", self.origin, self.sysroot, self.rustc);
        let stamp = target.join("standard-library");
        if std::fs::read_to_string(&stamp).is_ok_and(|old| old == identity) {
            return Ok(());
        }
        let objects = target.join(TARGET);
        if objects.exists() {
            std::fs::remove_dir_all(&objects).map_err(file(&objects))?;
        }
        std::fs::create_dir_all(target).map_err(file(target))?;
        std::fs::write(&stamp, identity).map_err(file(&stamp))
    }

    /// Returns the compiler flags for plugins in the format of `CARGO_ENCODED_RUSTFLAGS`. They remap local paths, so that builds
    /// are reproducible.
    fn flags(&self, root: &Path, shown: &str) -> OsString {
        let mut flags: Vec<OsString> = Vec::new();
        let mut flag = |parts: &[&OsStr]| flags.push(parts.iter().copied().collect());
        if let Some(sysroot) = &self.sysroot {
            flag(&["--sysroot=".as_ref(), sysroot.as_os_str()]);
        }
        let cargo_home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
        let cargo_home = cargo_home.or_else(|| std::env::var_os("HOME").map(|home| Path::new(&home).join(".cargo")));
        if let Some(home) = cargo_home {
            flag(&["--remap-path-prefix=".as_ref(), home.join("registry/src").as_os_str(), "=/crates".as_ref()]);
        }
        flag(&["--remap-path-prefix=".as_ref(), root.as_os_str(), "=".as_ref(), shown.as_ref()]);
        // Use a stack of 128 KiB instead of the linker's 1 MiB. The data comes after the stack, and the host keeps only
        // the first part of a plugin's memory between calls. With the large stack, the data would lie beyond that part,
        // and every call would cause page faults.
        flag(&["-Clink-arg=-zstack-size=131072".as_ref()]);
        // Starts plugins with a heap of 64 KiB, so that a typical call does not grow memory. Growing makes the host
        // change page protections twice, and each change waits for all other cores.
        flag(&["-Clink-arg=--initial-heap=65536".as_ref()]);
        flags.join("\u{1f}".as_ref())
    }
}

/// Returns the path of a crate's module after a build that [`Library::configure_cargo`] has configured.
#[must_use]
pub fn module(target: &Path, krate: &str) -> PathBuf {
    target.join(TARGET).join("release").join(format!("{}.wasm", krate.replace('-', "_")))
}

/// Strips names and debug information from a module, because every operator downloads and stores the component.
fn stripped(module: &[u8]) -> Result<Vec<u8>, wasmparser::BinaryReaderError> {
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

/// Converts a compiled module to a component, without names and line numbers.
///
/// # Errors
/// [`BuildError::Encode`] if the module is not a plugin.
pub fn encode(module: &[u8]) -> Result<Vec<u8>, BuildError> {
    let module = stripped(module).map_err(|error| BuildError::Encode(error.to_string()))?;
    ComponentEncoder::default()
        .validate(true)
        .module(&module)
        .and_then(|mut encoder| encoder.encode())
        .map_err(|error| BuildError::Encode(format!("{error:#}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_module_is_refused() {
        assert_eq!(encode(b"not wasm").unwrap_err().code(), "no-component");
    }

    #[test]
    fn the_output_of_the_script_needs_an_origin() {
        let library = Library::read(b"ORIGIN=a = b\nSYSROOT=/with blank\n").unwrap();
        assert_eq!(library, Library { origin: "a = b".into(), sysroot: Some("/with blank".into()), rustc: None });
        assert_eq!(Library::read(b"SYSROOT=/x\n"), None);
        assert_eq!(Library::read(b"ORIGIN=\xff\n"), None);
    }

    #[test]
    fn the_oldest_compiler_counts() {
        let oldest = |text: &str| oldest_release(text).map(|version| version.to_string());
        assert_eq!(oldest("rustc 1.90.0-nightly\nrelease: 1.90.0-nightly\n").as_deref(), Some("1.90"));
        assert_eq!(oldest("release: 1.100.0\nLLVM version: 22.1.0\nrelease: 1.85.1\n").as_deref(), Some("1.85"));
        for unknown in ["", "release: 1", "release: one.two"] {
            assert_eq!(oldest(unknown), None, "{unknown}");
        }
    }

    #[test]
    fn flags_allow_paths_with_spaces_and_hide_the_folder_of_the_sources() {
        let library = Library { origin: String::new(), sysroot: Some("/s y s".into()), rustc: None };
        let flags = library.flags(Path::new("/my plugin"), "/plugin").into_string().unwrap();
        let flags: Vec<&str> = flags.split('\u{1f}').collect();
        assert!(flags.contains(&"--sysroot=/s y s") && flags.contains(&"--remap-path-prefix=/my plugin=/plugin"));
    }

    #[test]
    fn only_objects_of_another_standard_library_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let object = module(folder.path(), "my-avs");
        let library = |origin: &str| Library { origin: origin.into(), sysroot: None, rustc: None };
        let configure = |origin: &str| {
            library(origin)
                .configure_cargo(&mut Command::new("cargo"), folder.path(), folder.path(), "/plugin")
                .unwrap();
        };
        configure("one");
        std::fs::create_dir_all(object.parent().unwrap()).unwrap();
        std::fs::write(&object, "object").unwrap();
        configure("one");
        assert!(object.exists());
        configure("two");
        assert!(!object.exists());
    }
}
