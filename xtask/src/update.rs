//! Updates the lock files, within the versions that their manifests allow.

use anyhow::Result;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::stages::inputs;

/// Each holds only the contracts that tests deploy, without the packages that built them.
const FIXTURES: [&str; 5] =
    ["testing/releases/", "xtask/chainlink/", "xtask/optimism/", "xtask/safe/", "xtask/uniswap/"];

pub fn command(workspace: &Workspace) -> Result<()> {
    for file in inputs::files(&workspace.root)? {
        let (folder, name) = file.rsplit_once('/').unwrap_or((".", &file));
        let commands: &[&str] = match name {
            _ if FIXTURES.iter().any(|fixture| file.starts_with(fixture)) => continue,
            "Cargo.lock" => &["cargo update"],
            "package-lock.json" => {
                &["npm update --package-lock-only --ignore-scripts --omit-lockfile-registry-resolved"]
            }
            "go.sum" => &["go get -u=patch ./...", "go mod tidy"],
            _ => continue,
        };
        println!("== {file}");
        for command in commands {
            let mut words = command.split(' ');
            let mut child = workspace.child(words.next().unwrap_or_default(), &workspace.root.join(folder));
            workspace::run(child.args(words), command)?;
        }
    }
    println!("Now run `cargo xtask demo-plugin`, because the demo's plugin is built from plugins/Cargo.lock.");
    Ok(())
}
