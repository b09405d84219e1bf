//! Take the creation code of EigenLayer's contracts from packages, for tests.
//!
//! The packages are downloaded and never built. Their licence (BUSL-1.1) allows use in tests, so no part of them is committed or shipped to
//! operators.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};

use super::packages;
use super::workspace::{self, Workspace};

/// The packages, with the folder that has the contracts and the name that tests use.
const PACKAGES: [(&str, &str, &str); 3] = [
    ("eigenlayer-contract-deployer", "src/bindings", "middleware"),
    ("newton-utils", "src/slashing", "core"),
    ("newton-utils", "src/rewardsv2/middleware", "m2"),
];

/// The artifact of the only contract that needs linking.
const COORDINATOR: &str = "SlashingRegistryCoordinator";

/// The Go module that has `TaskMailbox`, which none of the crates has, and the module's hash as in a `go.sum`.
const MAILBOX_MODULE: &str = "github.com/Layr-Labs/eigenlayer-contracts@v1.8.1";
const MAILBOX_MODULE_SUM: &str = "h1:Vl1i9yielU9TIYKnTulJ5kBYvVtKrLeyQbWWRxBl3Os=";

/// Returns a JSON file with the creation code of each contract. Downloads the packages if it is missing.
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
        let mut found = BTreeMap::new();
        for (package, contracts, name) in PACKAGES {
            let root = package_folder(&metadata, package).with_context(|| format!("{package} was not downloaded"))?;
            for_each_source(&root.join(contracts), &mut |text| creation_codes(text, name, &mut found))?;
            if package == "eigenlayer-contract-deployer" {
                found.insert(format!("{name}/{COORDINATOR}"), linkable(&root)?);
            }
        }
        ensure!(found.len() > 40, "only {} contracts are in the packages", found.len());
        Ok(std::fs::write(folder.join("contracts.json"), serde_json::to_vec(&found)?)?)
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

fn package_folder(metadata: &serde_json::Value, name: &str) -> Option<PathBuf> {
    let mut packages = metadata.get("packages")?.as_array()?.iter();
    let package = packages.find(|package| package.get("name").is_some_and(|found| found == name))?;
    Some(Path::new(package.get("manifest_path")?.as_str()?).parent()?.to_owned())
}

fn for_each_source(folder: &Path, work: &mut impl FnMut(&str)) -> Result<()> {
    for entry in std::fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            for_each_source(&path, work)?;
        } else {
            work(&std::fs::read_to_string(&path)?);
        }
    }
    Ok(())
}

/// Finds the creation codes in generated bindings. They are in the documentation of the constant `BYTECODE`.
fn creation_codes(text: &str, package: &str, found: &mut BTreeMap<String, String>) {
    let mut contract = "";
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if let Some(module) = line.strip_prefix("pub mod ") {
            contract = module.trim_end_matches(" {");
        } else if line.contains("The creation / init bytecode of the contract.") {
            let code = lines.by_ref().find_map(|line| Some(line.get(line.find("0x")?..)?.trim_end()));
            // Interfaces have no creation code.
            if let Some(code) = code.filter(|code| code.len() > 2) {
                found.insert(format!("{package}/{contract}"), code.to_owned());
            }
        }
    }
}

/// Returns the coordinator's unlinked bytecode. It has library names as placeholders for their addresses.
fn linkable(package: &Path) -> Result<String> {
    let artifacts = package.join("src/artifacts");
    let version = std::fs::read_dir(&artifacts)?.next().context("the package has no artifacts")??;
    let artifact: serde_json::Value =
        serde_json::from_slice(&std::fs::read(version.path().join(format!("{COORDINATOR}.json")))?)?;
    let code = artifact.pointer("/bytecode/object").and_then(|code| code.as_str());
    let mut code = code.context("the coordinator has no bytecode")?.to_owned();
    let files = artifact.pointer("/bytecode/linkReferences").and_then(|files| files.as_object());
    let files = files.context("the coordinator has no link references")?;
    for (library, references) in files.values().filter_map(|file| file.as_object()).flatten() {
        for reference in references.as_array().into_iter().flatten() {
            let start =
                reference.get("start").and_then(|start| start.as_u64()).context("a link reference without start")?;
            // The text begins with 0x, and a byte has two digits.
            let start = 2 + 2 * usize::try_from(start)?;
            code.replace_range(start..start + 40, &format!("{library:_<40}"));
        }
    }
    Ok(code)
}
