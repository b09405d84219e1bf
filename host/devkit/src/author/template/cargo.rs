//! `Cargo.toml` and `Cargo.lock` of a new Rust project.

use super::SDK_FOLDER;
use crate::author::ruint::{self, FIXED_RUST, REQUIREMENT};

const WORKSPACE: &str = include_str!("../../../../../plugins/Cargo.toml");
const LOCK: &str = include_str!("../../../../../plugins/Cargo.lock");

/// The project's `Cargo.toml`, with the lints and the profile of the plugins in this repository. It has the dependencies
/// that follow the SDK at the end of `original`, the copied plugin's `Cargo.toml`.
pub fn manifest(original: &str, name: &str) -> String {
    let (_, dependencies) = original.split_once("eigenshift-guest.workspace = true\n").unwrap_or_default();
    let (_, settings) = WORKSPACE.split_once("[workspace.lints.rust]").unwrap_or_default();
    let settings = settings.replace("[workspace.lints.", "[lints.");
    format!(
        "[workspace]\n\n\
         [package]\n\
         name = \"{name}\"\n\
         version = \"0.1.0\"\n\
         edition = \"2024\"\n\
         rust-version = \"{FIXED_RUST}\"\n\
         publish = false\n\n\
         [package.metadata.eigenshift]\n\
         target = \"wasm32-wasip2\"\n\n\
         [lib]\n\
         crate-type = [\"cdylib\", \"rlib\"]\n\n\
         [dependencies]\n\
         eigenshift-guest = {{ path = \"{SDK_FOLDER}/sdk-guest/rust\" }}\n\
         {dependencies}\n\
         {REQUIREMENT}[lints.rust]{settings}"
    )
}

/// The project's `Cargo.lock`: the versions with which the plugins in this repository are tested, except for `ruint`.
/// Cargo removes packages that the project does not need.
pub fn lock(plugin: &str, name: &str) -> String {
    // Another plugin in the lock file could have the same name as the project.
    let own = ["eigenshift-guest", plugin].map(|name| format!("name = {name:?}\n"));
    let is_kept =
        |package: &&str| package.contains("\nsource = ") || own.iter().any(|start| package.starts_with(start));
    let (head, packages) = LOCK.split_once("[[package]]\n").unwrap_or_default();
    let kept = packages.split("[[package]]\n").filter(is_kept);
    let kept = kept.map(|package| package.replace(&format!("{plugin:?}"), &format!("{name:?}")));
    ruint::lock(&std::iter::once(head.to_owned()).chain(kept).collect::<Vec<_>>().join("[[package]]\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manifest_has_the_target_the_plugin_s_dependencies_and_the_workspace_s_settings() {
        let original = "[dependencies]\neigenshift-guest.workspace = true\nserde_json = \"1\"\n";
        let manifest: toml::Table = manifest(original, "a").parse().unwrap();
        assert_eq!(manifest["package"]["metadata"]["eigenshift"]["target"].as_str(), Some("wasm32-wasip2"));
        assert_eq!(manifest["dependencies"]["serde_json"].as_str(), Some("1"));
        assert!(manifest["profile"]["release"]["lto"].as_bool().unwrap() && manifest["lints"].get("clippy").is_some());
    }

    #[test]
    fn a_new_project_requires_the_fixed_ruint_and_its_lock_is_complete() {
        let manifest: toml::Table = manifest("", "a").parse().unwrap();
        assert_eq!(manifest["package"]["rust-version"].as_str(), Some("1.90"));
        assert!(manifest.contains_key("target"));

        let file: toml::Table = lock("onchain-weather", "a").parse().unwrap();
        let packages = file["package"].as_array().unwrap();
        let id = |package: &toml::Value| {
            format!("{} {}", package["name"].as_str().unwrap(), package["version"].as_str().unwrap())
        };
        let ids: Vec<String> = packages.iter().map(id).collect();
        // A lock file refers to a package by its name, and adds the version if that is ambiguous.
        let count = |reference: &str| {
            ids.iter().filter(|id| id.as_str() == reference || id.split(' ').next() == Some(reference)).count()
        };
        assert_eq!([count("ruint 1.21.1"), count("ruint")], [1, 1]);
        for dependencies in packages.iter().filter_map(|package| package.get("dependencies")) {
            for reference in dependencies.as_array().unwrap() {
                assert_eq!(count(reference.as_str().unwrap()), 1, "{reference:?}");
            }
        }
    }
}
