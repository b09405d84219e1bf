//! The Solidity library, and the layout of a project with a contract.

use super::checksums::{self, CHECKSUMS_FILE};
use super::{Files, add_licences, formatters};
use crate::author::bindings::CONTRACT_FILE;

/// Where a Foundry project keeps the library.
pub const LIBRARY_FOLDER: &str = "lib/eigenshift";

const SETTINGS: &str = r#"[profile.default]
src = "contracts"
test = "contracts/test"
libs = ["lib"]
# contract.toml names an artifact in this folder.
out = "out"
remappings = ["eigenshift/=lib/eigenshift/"]
optimizer = true
evm_version = "prague"
ignored_error_codes = ["transient-storage", "code-size", "init-code-size"]

[lint]
lint_on_build = false
"#;

fn add_library(files: &mut Files) {
    files.vendor("contracts", LIBRARY_FOLDER);
    add_licences(files, LIBRARY_FOLDER);
    formatters::exclude_from_prettier(files, LIBRARY_FOLDER);
    let prefix = format!("{LIBRARY_FOLDER}/");
    let vendored = files.0.iter().filter_map(|(path, text)| Some((path.strip_prefix(&prefix)?, text.as_str())));
    let record = checksums::text(vendored);
    files.add(&format!("{prefix}{CHECKSUMS_FILE}"), &record);
}

/// Returns the library's files: pairs of a path in its folder and text.
pub fn library() -> Vec<(String, String)> {
    let mut files = Files::default();
    add_library(&mut files);
    let prefix = format!("{LIBRARY_FOLDER}/");
    files.0.into_iter().filter_map(|(path, text)| Some((path.strip_prefix(&prefix)?.to_owned(), text))).collect()
}

/// If the template has a contract, adds the library, and moves the artifact to where `forge build` writes it. The
/// project then builds without Foundry, and uses a newly compiled contract without further steps.
pub(super) fn complete(files: &mut Files) {
    let name = files.0.keys().find_map(|path| path.strip_prefix("contracts/out/")?.strip_suffix(".json"));
    let Some(name) = name.map(str::to_owned) else { return };
    let shipped = format!("contracts/out/{name}.json");
    let compiled = format!("out/{name}.sol/{name}.json");
    if let Some(artifact) = files.0.remove(&shipped) {
        files.add(&compiled, &artifact);
    }
    files.edit(CONTRACT_FILE, |text| text.replace(&shipped, &compiled));
    files.edit(".gitignore", |text| format!("{text}/cache\n/out/*\n!/out/{name}.sol\n"));
    files.add("foundry.toml", SETTINGS);
    add_library(files);
}
