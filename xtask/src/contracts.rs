//! Compile the Solidity contracts.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::setup::chain_tools;
use eigenshift_testing::setup::workspace::{self, Workspace};

/// Folders with Solidity contracts. The artifacts are committed in `out` beside them.
const CONTRACTS: [&str; 19] = [
    "contracts",
    "contracts/readers",
    "examples/price-mirror/contracts",
    "examples/price-oracle/contracts",
    "host/eigenlayer/contracts",
    "host/sim/contracts",
    "plugins/classifier/contracts",
    "plugins/flights/rust/contracts",
    "plugins/hello-world/contracts",
    "plugins/message-attestor/contracts",
    "plugins/onchain-squares/contracts",
    "plugins/points/contracts",
    "plugins/templates/keeper/rust/contracts",
    "plugins/templates/paid/contracts",
    "plugins/templates/scores/rust/contracts",
    "plugins/templates/squares/rust/contracts",
    "plugins/templates/weather/rust/contracts",
    "testing/go/geth/contracts",
    "testing/support/contracts",
];

/// Compiles the contracts and writes the artifacts to where they are committed.
pub fn write(workspace: &Workspace) -> Result<()> {
    for (folder, fresh) in compile(workspace)? {
        let committed = workspace.root.join(folder).join("out");
        std::fs::create_dir_all(&committed)?;
        for stale in read(&committed)?.into_keys().filter(|name| !fresh.contains_key(name)) {
            std::fs::remove_file(committed.join(&stale))?;
            println!("contracts: removed {stale}");
        }
        for (name, bytes) in &fresh {
            if workspace::write_if_changed(&committed.join(name), bytes)? {
                println!("contracts: wrote {name}");
            }
        }
        println!("contracts: {} files are up to date in {}", fresh.len(), committed.display());
    }
    Ok(())
}

/// Compiles the contracts and compares them with the committed artifacts, byte for byte.
pub fn check(workspace: &Workspace) -> Result<()> {
    for (folder, fresh) in compile(workspace)? {
        let differing = differences(&fresh, &read(&workspace.root.join(folder).join("out"))?);
        ensure!(
            differing.is_empty(),
            "the committed artifacts do not match the contracts in {folder}:\n  {}\nrefresh them with `cargo xtask contracts`",
            differing.join("\n  ")
        );
    }
    Ok(())
}

/// Compiles the contracts. Returns the artifacts of each folder.
fn compile(workspace: &Workspace) -> Result<Vec<(&'static str, Artifacts)>> {
    let out = workspace.root.join("target/xtask/contracts");
    if out.exists() {
        std::fs::remove_dir_all(&out)?;
    }
    let mut node = Command::new("node");
    node.arg(workspace.root.join("xtask/chain/compile.js")).args([&workspace.root, &out]).args(CONTRACTS);
    workspace::run(node.env("NODE_PATH", chain_tools::install(workspace)?.modules), "compiling the contracts")?;
    CONTRACTS.into_iter().map(|folder| Ok((folder, read(&out.join(folder))?))).collect()
}

/// The content of files, by name.
type Artifacts = BTreeMap<String, Vec<u8>>;

/// Reads all files of a folder.
fn read(folder: &Path) -> Result<Artifacts> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            files.insert(entry.file_name().to_string_lossy().into_owned(), std::fs::read(entry.path())?);
        }
    }
    Ok(files)
}

/// Returns a line for each file that differs or is missing.
fn differences(fresh: &Artifacts, committed: &Artifacts) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, bytes) in fresh {
        match committed.get(name) {
            None => lines.push(format!("{name}: not committed")),
            Some(old) if old != bytes => lines.push(format!("{name}: differs")),
            Some(_) => {}
        }
    }
    lines.extend(
        committed.keys().filter(|name| !fresh.contains_key(*name)).map(|name| format!("{name}: no such contract")),
    );
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(files: &[(&str, &str)]) -> BTreeMap<String, Vec<u8>> {
        files.iter().map(|(name, text)| ((*name).to_owned(), text.as_bytes().to_vec())).collect()
    }

    #[test]
    fn a_changed_a_missing_and_a_stale_result_are_each_named() {
        let fresh = folder(&[("A.json", "1"), ("B.json", "2"), ("C.json", "3")]);
        let committed = folder(&[("A.json", "1"), ("B.json", "x"), ("D.json", "4")]);
        assert_eq!(
            differences(&fresh, &committed),
            ["B.json: differs", "C.json: not committed", "D.json: no such contract"]
        );
        assert!(differences(&fresh, &fresh).is_empty());
    }
}
