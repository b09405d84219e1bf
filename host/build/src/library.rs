//! Find or build Rust's standard library for WebAssembly, and configure cargo to use it.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::error::{BuildError, file};
use crate::target::Target;

const SCRIPT: &str = include_str!("../wasm-std.sh");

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
pub fn rust_version(target: Target, cache: &Path, folder: &Path) -> Option<RustVersion> {
    let mut bash = Command::new("bash");
    bash.env("EIGENSHIFT_STD_TARGET", target.triple());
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

/// The standard library for one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Library {
    triple: String,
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
    pub fn find(target: Target, cache: &Path, folder: &Path) -> Result<Self, BuildError> {
        Self::find_for(target.triple(), cache, folder)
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
            return Err(BuildError::NoLibrary { target: target.to_owned() });
        }
        Self::read(target, &output.stdout).ok_or_else(|| BuildError::NoOutput { target: target.to_owned() })
    }

    /// The sysroot to use. `None` if the toolchain's own sysroot has the library.
    #[must_use]
    pub fn sysroot(&self) -> Option<&Path> {
        self.sysroot.as_deref()
    }

    /// Parses the script's output, which has one `KEY=VALUE` per line.
    fn read(triple: &str, output: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(output).ok()?;
        let value = |key: &str| {
            let mut lines = text.lines().filter_map(|line| line.split_once('='));
            lines.find_map(|(found, value)| (found == key).then(|| value.to_owned()))
        };
        Some(Self {
            triple: triple.to_owned(),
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
        cargo.args(["--release", "--target", &self.triple]).arg("--target-dir").arg(target);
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
                let library = sysroot.join("lib/rustlib").join(&self.triple).join("lib");
                let modified = std::fs::metadata(&library).and_then(|metadata| metadata.modified());
                format!("{:?}", modified.map_err(file(&library))?)
            }
            None => String::new(),
        };
        let identity = format!("{} {:?} {:?} {modified}\n", self.origin, self.sysroot, self.rustc);
        // Projects with different targets may share the folder.
        let stamp = target.join(format!("standard-library-{}", self.triple));
        if std::fs::read_to_string(&stamp).is_ok_and(|old| old == identity) {
            return Ok(());
        }
        let objects = target.join(&self.triple);
        if objects.exists() {
            std::fs::remove_dir_all(&objects).map_err(file(&objects))?;
        }
        std::fs::create_dir_all(target).map_err(file(target))?;
        std::fs::write(&stamp, identity).map_err(file(&stamp))
    }

    /// Returns the compiler flags for plugins in the format of `CARGO_ENCODED_RUSTFLAGS`. They remap local paths, so that builds
    /// are reproducible.
    fn flags(&self, root: &Path, shown: &str) -> OsString {
        let is_wasi = self.triple == Target::Wasip2.triple();
        let mut flags: Vec<OsString> = Vec::new();
        let mut flag = |parts: &[&OsStr]| flags.push(parts.iter().copied().collect());
        if let Some(sysroot) = &self.sysroot {
            flag(&["--sysroot=".as_ref(), sysroot.as_os_str()]);
        }
        let cargo_home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
        let cargo_home = cargo_home.or_else(|| std::env::var_os("HOME").map(|home| Path::new(&home).join(".cargo")));
        if let Some(home) = cargo_home {
            flag(&["--remap-path-prefix=".as_ref(), home.join("registry/src").as_os_str(), "=/crates".as_ref()]);
            // Not for the older target, where it would change the bytes of existing plugins.
            if is_wasi {
                flag(&["--remap-path-prefix=".as_ref(), home.join("git").as_os_str(), "=/git".as_ref()]);
            }
        }
        flag(&["--remap-path-prefix=".as_ref(), root.as_os_str(), "=".as_ref(), shown.as_ref()]);
        // Use a stack of 128 KiB instead of the linker's 1 MiB. The data comes after the stack, and the host keeps only
        // the first part of a plugin's memory between calls. With the large stack, the data would lie beyond that part,
        // and every call would cause page faults.
        flag(&["-Clink-arg=-zstack-size=131072".as_ref()]);
        // Starts plugins with a heap of 64 KiB, so that a typical call does not grow memory. Growing makes the host
        // change page protections twice, and each change waits for all other cores.
        flag(&["-Clink-arg=--initial-heap=65536".as_ref()]);
        // Keeps the module, which has the line tables. The linker's own component would depend on the linker's version.
        if is_wasi {
            flag(&["-Clink-arg=--skip-wit-component".as_ref()]);
        }
        flags.join("\u{1f}".as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_the_script_needs_an_origin() {
        let library = Library::read("t", b"ORIGIN=a = b\nSYSROOT=/with blank\n").unwrap();
        assert_eq!(
            library,
            Library { triple: "t".into(), origin: "a = b".into(), sysroot: Some("/with blank".into()), rustc: None }
        );
        assert_eq!(Library::read("t", b"SYSROOT=/x\n"), None);
        assert_eq!(Library::read("t", b"ORIGIN=\xff\n"), None);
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
        let library =
            Library { triple: "t".into(), origin: String::new(), sysroot: Some("/s y s".into()), rustc: None };
        let flags = library.flags(Path::new("/my plugin"), "/plugin").into_string().unwrap();
        let flags: Vec<&str> = flags.split('\u{1f}').collect();
        assert!(flags.contains(&"--sysroot=/s y s") && flags.contains(&"--remap-path-prefix=/my plugin=/plugin"));
    }

    #[test]
    fn only_objects_of_another_standard_library_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let object = Target::Unknown.module(folder.path(), "my-avs");
        let configure = |target: Target, origin: &str| {
            let library = Library { triple: target.triple().into(), origin: origin.into(), sysroot: None, rustc: None };
            library.configure_cargo(&mut Command::new("cargo"), folder.path(), folder.path(), "/plugin").unwrap();
        };
        configure(Target::Unknown, "one");
        std::fs::create_dir_all(object.parent().unwrap()).unwrap();
        std::fs::write(&object, "object").unwrap();
        configure(Target::Wasip2, "two");
        configure(Target::Unknown, "one");
        assert!(object.exists());
        configure(Target::Unknown, "two");
        assert!(!object.exists());
    }
}
