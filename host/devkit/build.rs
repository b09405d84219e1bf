//! Lists the files that `eigenshift plugin new` copies into projects, for `src/author/template/embedded.rs`.

use std::error::Error;
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// The folders in `plugins/templates`. Each has a subfolder for every language.
const TEMPLATES: [&str; 4] = ["incredible-squaring", "median-weather", "onchain-squares", "onchain-weather"];
const LANGUAGES: [&str; 4] = ["go", "python", "rust", "typescript"];

/// The subfolders of a plugin that hold sources. Tools write their output to others, such as `node_modules`.
const PLUGIN_SUBFOLDERS: [&str; 5] = ["contracts", "logic", "src", "test", "tests"];

/// Folders that projects vendor, with all their subfolders.
const VENDORED: [&str; 6] =
    ["sdk-guest/go", "sdk-guest/rust/src", "wit/chains-v0.1", "wit/deps", "wit/observation-v0.1", "wit/v0.1"];

const EXTENSIONS: [&str; 14] =
    ["go", "js", "json", "md", "mod", "py", "rs", "s", "sol", "sum", "toml", "ts", "txt", "wit"];

fn main() -> Result<(), Box<dyn Error>> {
    let package = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?);
    let root = package.ancestors().nth(2).ok_or("the package is not in the repository")?;
    let mut paths = Vec::new();
    for folder in VENDORED {
        println!("cargo::rerun-if-changed=../../{folder}");
        list(root, folder, &|_| true, &mut paths)?;
    }
    paths.retain(|path| !path.ends_with("_test.go") && !path.contains("/testdata/"));
    for template in TEMPLATES {
        let template = format!("plugins/templates/{template}");
        list(root, &template, &|_| false, &mut paths)?;
        for language in LANGUAGES {
            let folder = format!("{template}/{language}");
            // Watching the folders in which npm and Python write would rebuild this crate after each of their runs. A
            // new file there is noticed when another file imports it.
            if !["python", "typescript"].contains(&language) {
                println!("cargo::rerun-if-changed=../../{folder}");
            }
            list(root, &folder, &|name| PLUGIN_SUBFOLDERS.contains(&name), &mut paths)?;
        }
    }
    paths.sort();
    let mut table = String::new();
    for path in paths {
        println!("cargo::rerun-if-changed=../../{path}");
        writeln!(table, r#"({path:?}, include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../", {path:?}))),"#)?;
    }
    std::fs::write(Path::new(&std::env::var("OUT_DIR")?).join("embedded.rs"), format!("&[\n{table}]\n"))?;
    Ok(())
}

/// Adds the source files in `folder`, and below those of its subfolders that `enter` accepts.
fn list(
    root: &Path,
    folder: &str,
    enter: &dyn Fn(&str) -> bool,
    paths: &mut Vec<String>,
) -> Result<(), Box<dyn Error>> {
    for entry in std::fs::read_dir(root.join(folder)).map_err(|error| format!("cannot list {folder}: {error}"))? {
        let entry = entry?;
        let name = entry.file_name();
        let Some(name) = name.to_str().filter(|name| !name.starts_with('.')) else { continue };
        let path = format!("{folder}/{name}");
        if entry.file_type()?.is_dir() {
            if enter(name) {
                list(root, &path, &|_| true, paths)?;
            }
        } else if name.rsplit_once('.').is_some_and(|(_, extension)| EXTENSIONS.contains(&extension)) {
            paths.push(path);
        }
    }
    Ok(())
}
