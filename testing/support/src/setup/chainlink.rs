//! Download and compile Chainlink's unchanged upkeeps, for tests.

use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use anyhow::Result;

use super::workspace::{self, Workspace};
use super::{Provided, chain_tools, packages, provide, sources};

/// Returns the artifact of `EthBalanceMonitor` or `UpkeepReverter`. `EIGENSHIFT_CHAINLINK` overrides their folder.
pub fn artifact(name: &str) -> String {
    static FOLDER: Provided = OnceLock::new();
    let path = provide(&FOLDER, "EIGENSHIFT_CHAINLINK", compile).join(format!("{name}.json"));
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn compile(workspace: &Workspace) -> Result<PathBuf> {
    let source = workspace.root.join("xtask/chainlink");
    let installed = packages::npm(workspace, &source, "chainlink", "Chainlink's contracts")?;
    let tools = chain_tools::install(workspace)?;
    let inputs = sources::hash(&workspace.root, &["xtask/chainlink", "xtask/chain/package-lock.json"])?;
    let name = format!("chainlink-artifacts-{}", packages::short_hash(inputs.as_bytes()));
    packages::cached(workspace, &name, "the artifacts of Chainlink's contracts", |folder| {
        let mut node = Command::new("node");
        node.arg(source.join("compile.js")).arg(installed.join("node_modules")).arg(folder);
        workspace::run(node.env("NODE_PATH", &tools.modules), "compiling Chainlink's contracts")
    })
}
