//! Build a plugin in Python into a component.
//!
//! The project's copy of the SDK derives the world from the plugin, and runs `componentize-py`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use eigenshift_env::files::{file_error, read_text};

use super::build::{MAX_LOCK_BYTES, finish, install_once, run, temp_component_path};
use super::error::AuthorError;

const ADVICE: &str = "install Python 3.10 or later with venv (Debian: `apt-get install python3-venv`)";

/// The SDK's build script in a project.
const SDK_BUILD: &str = "eigenshift/eigenshift/build.py";

/// Lets the project's interpreter find the SDK and the plugin. The paths are relative to `site-packages`.
const MODULE_PATHS: &str = "../../../../eigenshift\n../../../../src\n";

/// Builds a project in Python. Runs its tests first.
pub fn build(folder: &Path) -> Result<(), AuthorError> {
    if !folder.join(SDK_BUILD).is_file() {
        return Err(AuthorError::OldProject(
            "this Python project has no SDK: create one with `eigenshift plugin new --lang python`, and move your logic there",
        ));
    }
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
    if let Some(packages) = &packages {
        let path = packages.join("eigenshift.pth");
        std::fs::write(&path, MODULE_PATHS).map_err(|error| file_error(&path, error))?;
    }
    if folder.join("test").is_dir() {
        run(interpreter(folder).args(["-m", "unittest", "discover", "-s", "test"]), "the project's tests", ADVICE)?;
    }
    let mut script = interpreter(folder);
    script.args(["-m", "eigenshift.build", "component"]).arg(temp_component_path(folder));
    run(&mut script, "componentize-py", ADVICE).inspect_err(|_| {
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
