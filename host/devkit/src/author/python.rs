//! Build a plugin in Python into a component.
//!
//! `componentize-py --stub-wasi` stubs out all WASI interfaces, because Python itself imports files and sockets that no node
//! provides. The interfaces that the author's code needs are therefore renamed during the build.
//!
//! A project's copy of the SDK does that itself, and derives the world from the plugin. Projects of releases up to 0.3
//! have no SDK, and name their world.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use eigenshift_env::files::{file_error, read_text};
use tempfile::TempDir;

use super::build::{MAX_LOCK_BYTES, finish, install_once, run, temp_component_path};
use super::error::AuthorError;

const ADVICE: &str = "install Python 3.10 or later with venv (Debian: `apt-get install python3-venv`)";

/// The SDK's build script in a project.
const SDK_BUILD: &str = "eigenshift/eigenshift/build.py";

/// Lets the project's interpreter find the SDK and the plugin. The paths are relative to `site-packages`.
const MODULE_PATHS: &str = "../../../../eigenshift\n../../../../src\n";

/// The real namespace, and its replacement during the build. They must have the same length: the binary is patched in place.
const WASI: &str = "wasi:";
const WASI_ALIAS: &str = "wazi:";

/// A copy of the project's WIT files with the WASI namespace renamed.
struct AliasedWit {
    folder: TempDir,
    /// The renamed interfaces: package, version, interface.
    interfaces: Vec<(String, String, String)>,
}

impl AliasedWit {
    fn new(project: &Path) -> Result<Self, AuthorError> {
        let folder = tempfile::tempdir().map_err(|error| file_error(&std::env::temp_dir(), error))?;
        let mut copy = Self { folder, interfaces: Vec::new() };
        copy.add(&project.join("wit"), Path::new(""))?;
        Ok(copy)
    }

    fn add(&mut self, from: &Path, below: &Path) -> Result<(), AuthorError> {
        let into = self.folder.path().join(below);
        std::fs::create_dir_all(&into).map_err(|error| file_error(&into, error))?;
        let mut all = String::new();
        for entry in std::fs::read_dir(from).map_err(|error| file_error(from, error))? {
            let entry = entry.map_err(|error| file_error(from, error))?;
            if entry.path().is_dir() {
                self.add(&entry.path(), &below.join(entry.file_name()))?;
            } else if entry.path().extension().is_some_and(|extension| extension == "wit") {
                let text = read_text(&entry.path(), MAX_LOCK_BYTES)?.replace(WASI, WASI_ALIAS);
                let path = into.join(entry.file_name());
                std::fs::write(&path, &text).map_err(|error| file_error(&path, error))?;
                all += &text;
            }
        }
        let package = all.lines().find_map(|line| line.strip_prefix("package ")?.trim().strip_prefix(WASI_ALIAS));
        if let Some((name, version)) = package.and_then(|package| package.trim_end_matches(';').split_once('@')) {
            let interfaces = all.lines().filter_map(|line| line.strip_prefix("interface ")?.split([' ', '{']).next());
            let named = |interface: &str| (name.to_owned(), version.to_owned(), interface.to_owned());
            self.interfaces.extend(interfaces.map(named));
        }
        Ok(())
    }

    /// Returns the options that restore the original names of the interfaces' Python modules. `bindings` writes the modules to a
    /// folder.
    fn names(&self, bindings: impl FnOnce(&Path) -> Result<(), AuthorError>) -> Result<Vec<String>, AuthorError> {
        if self.interfaces.is_empty() {
            return Ok(Vec::new());
        }
        let types = tempfile::tempdir().map_err(|error| file_error(&std::env::temp_dir(), error))?;
        let written = types.path().join("types");
        bindings(&written)?;
        let option = |(package, version, interface): &(String, String, String)| {
            let module = |namespace: &str| format!("{namespace}_{package}_{interface}").replace('-', "_");
            let is_there = written.join("wit_world/imports").join(module("wazi") + ".py").exists();
            is_there.then(|| {
                let name = format!("{WASI_ALIAS}{package}/{interface}@{version}={}", module("wasi"));
                ["--import-interface-name".to_owned(), name]
            })
        };
        Ok(self.interfaces.iter().filter_map(option).flatten().collect())
    }
}

/// Restores the WASI namespace in a built component.
fn restore_wasi_names(component: &Path) -> Result<(), AuthorError> {
    let mut bytes = std::fs::read(component).map_err(|error| file_error(component, error))?;
    let all = bytes.windows(WASI_ALIAS.len()).enumerate().filter(|(_, name)| *name == WASI_ALIAS.as_bytes());
    for at in all.map(|(at, _)| at).collect::<Vec<_>>() {
        if let Some(name) = bytes.get_mut(at..at + WASI.len()) {
            name.copy_from_slice(WASI.as_bytes());
        }
    }
    Ok(std::fs::write(component, bytes).map_err(|error| file_error(component, error))?)
}

/// Builds a project in Python. Runs its tests first.
pub fn build(folder: &Path, world: &str) -> Result<(), AuthorError> {
    // Debian has ensurepip in a package of its own. Without it, venv creates environments without pip.
    const PROBE: &str = "import ensurepip, sys, venv; sys.exit(sys.version_info < (3, 10))";
    let probe = Command::new("python3").args(["-c", PROBE]).stdin(Stdio::null()).stderr(Stdio::null()).status();
    if !probe.is_ok_and(|status| status.success()) {
        let what = "python3 is missing, too old, or has no venv".to_owned();
        return Err(AuthorError::Tool { what, advice: ADVICE });
    }
    install_once(folder, "requirements.txt", ".venv/installed", || {
        let mut venv = Command::new("python3");
        run(venv.current_dir(folder).args(["-m", "venv", ".venv"]), "python3 -m venv", ADVICE)?;
        // pip rejects a file that mixes requirements with and without hashes.
        let text = read_text(&folder.join("requirements.txt"), MAX_LOCK_BYTES)?.replace("\\\n", " ");
        let (hashed, plain): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| line.contains("--hash"));
        // With hashes, the list is complete already. The SDK's list leaves out native packages on purpose.
        for (name, lines, option) in [("hashed.txt", hashed, Some("--no-deps")), ("plain.txt", plain, None)] {
            let path = folder.join(".venv").join(name);
            std::fs::write(&path, lines.join("\n")).map_err(|error| file_error(&path, error))?;
            let mut pip = interpreter(folder);
            pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--only-binary=:all:", "-r"]);
            run(pip.arg(path).args(option), "pip install", ADVICE)?;
        }
        Ok(())
    })?;
    let packages = packages(folder);
    let has_sdk = folder.join(SDK_BUILD).is_file();
    if let Some(packages) = packages.as_ref().filter(|_| has_sdk) {
        let path = packages.join("eigenshift.pth");
        std::fs::write(&path, MODULE_PATHS).map_err(|error| file_error(&path, error))?;
    }
    if folder.join("test").is_dir() {
        run(interpreter(folder).args(["-m", "unittest", "discover", "-s", "test"]), "the project's tests", ADVICE)?;
    }
    let built = if has_sdk {
        let mut script = interpreter(folder);
        script.args(["-m", "eigenshift.build", "component"]).arg(temp_component_path(folder));
        run(&mut script, "componentize-py", ADVICE)
    } else {
        componentize_world(folder, world, packages.as_deref())
    };
    built.inspect_err(|_| {
        let native = packages.as_deref().map(native_packages).unwrap_or_default();
        if !native.is_empty() {
            let names = Vec::from_iter(native).join(", ");
            eprintln!(
                "look for these packages in the error above. They have native code, which cannot be part of a \
                 component: {names}"
            );
        }
    })?;
    finish(folder)
}

/// The interpreter of the project's virtual environment.
fn interpreter(folder: &Path) -> Command {
    let mut python = Command::new(folder.join(".venv/bin/python3"));
    python.current_dir(folder).env("PYTHONDONTWRITEBYTECODE", "1");
    python
}

/// Builds a project that has no SDK.
fn componentize_world(folder: &Path, world: &str, packages: Option<&Path>) -> Result<(), AuthorError> {
    let aliased = AliasedWit::new(folder)?;
    let tool = |names: &[String]| {
        let mut tool = interpreter(folder);
        tool.arg(".venv/bin/componentize-py").arg("-d").arg(aliased.folder.path()).args(["-w", world]).args(names);
        tool
    };
    let names = aliased.names(|types| run(tool(&[]).arg("bindings").arg(types), "componentize-py", ADVICE))?;
    let mut componentize = tool(&names);
    componentize.args(["componentize", "plugin", "-p", "src"]);
    if let Some(packages) = packages {
        componentize.arg("-p").arg(packages);
    }
    componentize.arg("--stub-wasi").arg("-o").arg(temp_component_path(folder));
    run(&mut componentize, "componentize-py", ADVICE)?;
    restore_wasi_names(&temp_component_path(folder))
}

/// The folder of the installed packages.
fn packages(folder: &Path) -> Option<PathBuf> {
    let versions = std::fs::read_dir(folder.join(".venv/lib")).ok()?;
    versions.flatten().map(|version| version.path().join("site-packages")).find(|packages| packages.is_dir())
}

/// Returns the packages that contain native libraries.
fn native_packages(packages: &Path) -> BTreeSet<String> {
    let all = std::fs::read_dir(packages).into_iter().flatten().flatten().map(|package| package.path());
    let name = |package: PathBuf| Some(package.file_name()?.to_str()?.split('.').next()?.to_owned());
    // The build tool is not part of the component.
    let is_tool = |name: &String| name == "componentize_py";
    all.filter(|package| has_library(package)).filter_map(name).filter(|name| !is_tool(name)).collect()
}

/// Whether a file is a native library, or a folder contains one at any depth. Does not follow symbolic links.
fn has_library(path: &Path) -> bool {
    let is_folder = path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir());
    if !is_folder {
        return path.extension().is_some_and(|extension| extension == "so");
    }
    std::fs::read_dir(path).into_iter().flatten().flatten().any(|entry| has_library(&entry.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn native_code_is_found_at_any_depth_of_a_package() {
        let packages = tempfile::tempdir().unwrap();
        for file in ["_cffi.abi3.so", "numpy/_core/umath.so", "toolz/curried/a.py", "componentize_py/tool.so"] {
            let path = packages.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        assert_eq!(Vec::from_iter(native_packages(packages.path())), ["_cffi", "numpy"]);
    }
}
