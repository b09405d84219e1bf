//! Lists the files that `eigenshift plugin new` copies into projects, for `src/author/template/embedded.rs`.

use std::error::Error;
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// Has a folder for each template, with a subfolder for each language.
const TEMPLATES: &str = "plugins/templates";

/// Folders that projects vendor, without their tests.
const VENDORED: [&str; 12] = [
    "contracts/avs",
    "contracts/interfaces",
    "contracts/testing",
    "sdk-guest/go",
    "sdk-guest/python",
    "sdk-guest/rust/src",
    "sdk-guest/typescript",
    "wit/chains-v0.1",
    "wit/deps",
    "wit/observation-v0.1",
    "wit/state-v0.1",
    "wit/v0.1",
];
const TESTS: [&str; 4] = ["/test/", "/testdata/", "/tests/", "_test.go"];

/// Folders that tools create in the root of a plugin or an SDK.
const OUTPUT: [&str; 7] = ["build", "cache", "node_modules", "out", "target", "types", "wit"];
const LANGUAGES: [&str; 4] = ["go", "python", "rust", "typescript"];

const EXTENSIONS: [&str; 16] =
    ["go", "js", "json", "md", "mod", "py", "pyi", "rs", "s", "sol", "sum", "toml", "ts", "txt", "typed", "wit"];

fn main() -> Result<(), Box<dyn Error>> {
    let package = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?);
    let root = package.ancestors().nth(2).ok_or("the package is not in the repository")?;
    let mut paths = Vec::new();
    for folder in VENDORED {
        list(root, folder, &mut paths)?;
    }
    paths.retain(|path| !TESTS.iter().any(|part| path.contains(part)));
    list(root, TEMPLATES, &mut paths)?;
    paths.sort();
    let mut table = String::new();
    for path in paths {
        println!("cargo::rerun-if-changed=../../{path}");
        writeln!(table, r#"({path:?}, include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../", {path:?}))),"#)?;
    }
    std::fs::write(Path::new(&std::env::var("OUT_DIR")?).join("embedded.rs"), format!("&[\n{table}]\n"))?;
    Ok(())
}

/// Adds the source files below `folder`.
fn list(root: &Path, folder: &str, paths: &mut Vec<String>) -> Result<(), Box<dyn Error>> {
    // Watching the folders in which npm and Python write would rebuild this crate after each of their runs. A new file
    // there is noticed when another file imports it.
    if folder.split('/').any(|part| ["contracts", "go", "rust", "wit"].contains(&part)) {
        println!("cargo::rerun-if-changed=../../{folder}");
    }
    let has_output = folder.rsplit_once('/').is_some_and(|(_, name)| LANGUAGES.contains(&name));
    for entry in std::fs::read_dir(root.join(folder)).map_err(|error| format!("cannot list {folder}: {error}"))? {
        let entry = entry?;
        let name = entry.file_name();
        let Some(name) = name.to_str().filter(|name| !name.starts_with('.')) else { continue };
        let path = format!("{folder}/{name}");
        if entry.file_type()?.is_dir() {
            if !(has_output && OUTPUT.contains(&name)) {
                list(root, &path, paths)?;
            }
        } else if name.rsplit_once('.').is_some_and(|(_, extension)| EXTENSIONS.contains(&extension)) {
            paths.push(path);
        }
    }
    Ok(())
}
