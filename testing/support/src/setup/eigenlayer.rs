//! Take the creation code of EigenLayer's contracts from packages, for tests.
//!
//! The packages are downloaded and never built. Their licence (BUSL-1.1) allows use in tests, so no part of them is committed or shipped to
//! operators.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use eigenshift_eigenlayer_code::{PACKAGES, Package, extract};

use super::packages;
use super::workspace::{self, Workspace};

/// The Go module that has `TaskMailbox`, which none of the crates has, and the module's hash as in a `go.sum`.
const MAILBOX_MODULE: &str = "github.com/Layr-Labs/eigenlayer-contracts@v1.8.1";
const MAILBOX_MODULE_SUM: &str = "h1:Vl1i9yielU9TIYKnTulJ5kBYvVtKrLeyQbWWRxBl3Os=";

/// Returns a JSON file with the creation code of each contract. Downloads the packages if it is missing, and keeps them beside it.
pub fn contracts(workspace: &Workspace) -> Result<PathBuf> {
    let source = workspace.root.join("xtask/eigenlayer");
    let what = "EigenLayer's contracts (for tests) from crates.io";
    let folder = packages::pinned(workspace, &source.join("Cargo.toml"), "eigenlayer", what, |folder| {
        std::fs::create_dir(folder.join("src"))?;
        std::fs::write(folder.join("src/lib.rs"), "")?;
        std::fs::copy(source.join("Cargo.toml"), folder.join("Cargo.toml"))?;
        workspace::run(workspace.cargo(folder).args(["fetch", "--quiet"]), "cargo fetch of EigenLayer's contracts")?;
        let metadata = workspace.cargo(folder).args(["metadata", "--format-version", "1", "--offline"]).output()?;
        let metadata: serde_json::Value = serde_json::from_slice(&metadata.stdout).context("cargo metadata")?;
        let mut archives = Vec::new();
        for package in &PACKAGES {
            let archive =
                archive(&metadata, package).with_context(|| format!("{} was not downloaded", package.name))?;
            std::fs::copy(&archive, folder.join(package.file()))?;
            archives.push(std::fs::read(archive)?);
        }
        Ok(std::fs::write(folder.join("contracts.json"), extract(&archives)?)?)
    })?;
    Ok(folder.join("contracts.json"))
}

/// Returns a file with the creation code of `TaskMailbox` in hexadecimal. Downloads it with Go if it is missing.
pub fn task_mailbox(workspace: &Workspace) -> Result<PathBuf> {
    const FILE: &str = "TaskMailbox.hex";
    let name = format!("task-mailbox-{}", packages::short_hash(MAILBOX_MODULE_SUM.as_bytes()));
    let folder =
        packages::cached(workspace, &name, "EigenLayer's TaskMailbox (for tests) from the Go proxy", |folder| {
            let mut go = workspace.child("go", folder);
            go.args(["mod", "download", "-json", MAILBOX_MODULE]).stderr(Stdio::inherit());
            let output = go.output().with_context(|| workspace::cannot_start(&go, "go mod download"))?;
            ensure!(output.status.success(), "go mod download failed: {}", String::from_utf8_lossy(&output.stdout));
            let module: serde_json::Value = serde_json::from_slice(&output.stdout).context("go mod download")?;
            let field = |name: &str| module.get(name).and_then(serde_json::Value::as_str).unwrap_or_default();
            ensure!(field("Sum") == MAILBOX_MODULE_SUM, "{MAILBOX_MODULE} has the unexpected hash {}", field("Sum"));
            let binding = std::fs::read_to_string(Path::new(field("Dir")).join("pkg/bindings/TaskMailbox/binding.go"))?;
            let code = binding.lines().find_map(|line| line.trim().strip_prefix("Bin: \"")?.strip_suffix("\","));
            Ok(std::fs::write(folder.join(FILE), code.context("the binding has no creation code")?)?)
        })?;
    Ok(folder.join(FILE))
}

/// Cargo unpacks `registry/cache/INDEX/NAME-VERSION.crate` to `registry/src/INDEX/NAME-VERSION`.
fn archive(metadata: &serde_json::Value, wanted: &Package) -> Option<PathBuf> {
    let mut packages = metadata.get("packages")?.as_array()?.iter();
    let package = packages.find(|package| package.get("name").is_some_and(|found| found == wanted.name))?;
    let index = Path::new(package.get("manifest_path")?.as_str()?).parent()?.parent()?;
    Some(index.parent()?.with_file_name("cache").join(index.file_name()?).join(wanted.file()))
}
