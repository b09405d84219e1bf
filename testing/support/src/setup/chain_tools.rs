//! Install anvil, cast and solc from npm.

use std::path::PathBuf;

use anyhow::{Result, ensure};

use super::packages;
use super::workspace::Workspace;

pub struct ChainTools {
    pub anvil: PathBuf,
    pub cast: PathBuf,
    /// The folder `node_modules`, which has solc.
    pub modules: PathBuf,
}

/// Installs the packages of `xtask/chain/package-lock.json`.
pub fn install(workspace: &Workspace) -> Result<ChainTools> {
    let what = "anvil (a local chain), cast (its client) and solc (the contracts' compiler)";
    let folder = packages::npm(workspace, &workspace.root.join("xtask/chain"), "chain", what)?;
    let modules = folder.join("node_modules");
    let [anvil, cast] =
        ["anvil", "cast"].map(|name| modules.join(format!("@foundry-rs/{name}-linux-amd64/bin/{name}")));
    ensure!(
        anvil.is_file(),
        "{} is missing. Its package is for Linux on x86_64 only; there, delete {} and try again",
        anvil.display(),
        folder.display()
    );
    Ok(ChainTools { anvil, cast, modules })
}
