//! Build an author's Rust project into a component.

use std::io::{self, BufRead as _, BufReader, IsTerminal as _, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use crate::blame::{Dependencies, Failures, Module};
use crate::component::encode;
use crate::error::{BuildError, USE_WASI, file};
use crate::library::Library;
use crate::target::Target;

/// The path that a build substitutes for the project's folder in debug information.
pub const PROJECT_ROOT: &str = "/plugin";

/// A longer line of cargo's output is read in several parts.
const MAX_LINE_BYTES: u64 = 64 * 1024;

/// A plugin's crate, as its `Cargo.toml` describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RustProject {
    folder: PathBuf,
    /// The name under which cargo builds the library.
    name: String,
    target: Target,
}

fn cargo_missing(source: io::Error) -> BuildError {
    BuildError::Missing { program: "cargo", source, advice: "install Rust, for example from https://rustup.rs" }
}

impl RustProject {
    /// Describes the project in `folder`. `manifest` is the text of its `Cargo.toml`.
    ///
    /// # Errors
    /// [`BuildError`] if the text is not TOML, names no crate, or has an invalid `[package.metadata.eigenshift]`.
    pub fn parse(folder: &Path, manifest: &str) -> Result<Self, BuildError> {
        let invalid = |why: String| file(&folder.join("Cargo.toml"))(io::Error::other(why));
        let manifest = manifest.parse::<toml::Table>().map_err(|error| invalid(error.to_string()))?;
        let name = |table: &str| Some(manifest.get(table)?.get("name")?.as_str()?.to_owned());
        let name = name("lib").or_else(|| name("package"));
        let name = name.ok_or_else(|| invalid("there is no name in [package]".to_owned()))?;
        let settings = manifest.get("package").and_then(|package| package.get("metadata")?.get("eigenshift"));
        let target = settings.map_or(Ok(Target::Unknown), chosen_target)?;
        Ok(Self { folder: folder.to_owned(), name, target })
    }

    #[must_use]
    pub const fn target(&self) -> Target {
        self.target
    }

    /// The module that a build leaves behind. Unlike the component, it has names and line tables.
    #[must_use]
    pub fn module(&self) -> PathBuf {
        self.target.module(&self.target_folder(), &self.name)
    }

    fn target_folder(&self) -> PathBuf {
        self.folder.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
    }

    fn cargo(&self) -> Command {
        let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        cargo.current_dir(&self.folder).stdin(Stdio::null());
        cargo
    }

    /// Compiles the project, and returns its component. A new standard library is stored in `cache`.
    ///
    /// Blocks, for minutes at the first build. Cargo's messages go to standard error.
    ///
    /// # Errors
    /// [`BuildError`], which names the responsible crate if the project cannot work as a plugin.
    pub fn build(&self, cache: &Path) -> Result<Vec<u8>, BuildError> {
        self.cargo().arg("--version").output().map_err(cargo_missing)?;
        let library = Library::find(self.target, cache, &self.folder)?;
        let mut cargo = self.cargo();
        cargo.args(["build", "--lib"]);
        library.configure_cargo(&mut cargo, &self.target_folder(), &self.folder, PROJECT_ROOT)?;
        // The component is stripped of line numbers. Errors, `plugin test` and `dev` read them from the module instead.
        cargo.env("CARGO_PROFILE_RELEASE_DEBUG", "line-tables-only").env("CARGO_PROFILE_RELEASE_STRIP", "none");
        let (status, failures) = compile(&mut cargo).map_err(cargo_missing)?;
        if !status.success() {
            return Err(failures.explain(self.target, || self.dependencies()).unwrap_or(BuildError::Cargo(status)));
        }
        let path = self.module();
        let bytes = std::fs::read(&path).map_err(|error| {
            let why = format!("{error}; does Cargo.toml have crate-type = [\"cdylib\", \"rlib\"] in its [lib]?");
            file(&path)(io::Error::new(error.kind(), why))
        })?;
        let module = Module::parse(&bytes).map_err(|error| BuildError::Encode(error.to_string()))?;
        module.check(&self.name, self.target, || self.dependencies())?;
        encode(&bytes)
    }

    /// If a plugin crashed because its target has no clock, names the crate that read the clock, and the fix.
    ///
    /// `offsets` are those of the crash's frames in the code section of `module`, innermost first. Runs `cargo tree` in that case.
    #[must_use]
    pub fn explain_crash(&self, module: &[u8], offsets: &[usize]) -> Option<String> {
        if self.target != Target::Unknown {
            return None;
        }
        let culprit = Module::parse(module).ok()?.clock_reader(offsets, || self.dependencies())?;
        Some(format!("{culprit} reads the clock, which {} lacks: {USE_WASI}", self.target))
    }

    /// Asks cargo which crates the build uses. If it cannot tell, errors still name the fix.
    fn dependencies(&self) -> Dependencies {
        let mut cargo = self.cargo();
        cargo.args(["tree", "--offline", "--color=never", "--edges=normal,no-proc-macro", "--prefix=depth"]);
        let tree = cargo.args(["--target", self.target.triple()]).output().map(|output| output.stdout);
        let folder = std::fs::canonicalize(&self.folder).unwrap_or_else(|_| self.folder.clone());
        Dependencies::parse(&String::from_utf8_lossy(&tree.unwrap_or_default()), &folder, PROJECT_ROOT)
    }
}

/// Reads `[package.metadata.eigenshift]`. An unknown key is refused: a misspelt `target` would silently choose the older one.
fn chosen_target(settings: &toml::Value) -> Result<Target, BuildError> {
    let settings = settings.as_table().ok_or_else(|| BuildError::Target { found: settings.to_string() })?;
    settings.iter().try_fold(Target::Unknown, |_, (key, value)| {
        let target = value.as_str().and_then(Target::from_triple).filter(|_| key == "target");
        target.ok_or_else(|| BuildError::Target { found: format!("{key} = {value}") })
    })
}

/// Runs cargo, copies its messages to standard error, and notes which crates failed.
fn compile(cargo: &mut Command) -> io::Result<(ExitStatus, Failures)> {
    // Cargo sees only a pipe.
    if io::stderr().is_terminal()
        && ["NO_COLOR", "CARGO_TERM_COLOR"].iter().all(|name| std::env::var_os(name).is_none())
    {
        cargo.arg("--color=always");
    }
    let mut child = cargo.stdout(io::stderr()).stderr(Stdio::piped()).spawn()?;
    let mut failures = Failures::default();
    if let Some(messages) = child.stderr.take() {
        let mut messages = BufReader::new(messages);
        let mut line = Vec::new();
        while messages.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
            // A closed standard error is no reason to stop the build.
            drop(io::stderr().write_all(&line));
            failures.read(&String::from_utf8_lossy(&line));
            line.clear();
        }
    }
    Ok((child.wait()?, failures))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(manifest: &str) -> Result<RustProject, BuildError> {
        RustProject::parse(Path::new("/project"), manifest)
    }

    #[test]
    fn the_lib_name_overrides_the_package_name() {
        let name = |manifest: &str| parse(manifest).unwrap().name;
        assert_eq!(name("[package]\nname = \"my-avs\"\n"), "my-avs");
        assert_eq!(name("[package]\nname = \"my-avs\"\n[lib]\nname = \"other\"\n"), "other");
        assert_eq!(name("[package]\nname = \"my-avs\"\n[lib]\ncrate-type = []\n"), "my-avs");
        for invalid in ["", "[workspace]\n", "[package]\nname = 1\n", "not toml"] {
            assert_eq!(parse(invalid).unwrap_err().code(), "file", "{invalid}");
        }
    }

    #[test]
    fn a_project_keeps_the_older_target_unless_it_names_a_valid_one() {
        let target = |more: &str| parse(&format!("[package]\nname = \"a\"\n{more}")).map(|project| project.target);
        let with = |line: &str| target(&format!("[package.metadata.eigenshift]\n{line}"));
        assert_eq!(target("").unwrap(), Target::Unknown);
        assert_eq!(with("").unwrap(), Target::Unknown);
        assert_eq!(with("target = \"wasm32-unknown-unknown\"").unwrap(), Target::Unknown);
        assert_eq!(with("target = \"wasm32-wasip2\"").unwrap(), Target::Wasip2);
        for line in ["target = \"wasm32-wasip1\"", "target = 2", "taget = \"wasm32-wasip2\""] {
            let error = with(line).unwrap_err();
            assert!(error.code() == "target-invalid" && error.to_string().contains(line), "{error}");
        }
        assert_eq!(target("metadata.eigenshift = 1").unwrap_err().code(), "target-invalid");
    }
}
