//! Keeps the demo's prebuilt plugin in the repository, so that `eigenshift` can be built without a WebAssembly toolchain.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::setup::guests;
use eigenshift_testing::setup::sources;
use eigenshift_testing::setup::workspace::{self, Workspace};

/// The plugin's build inputs. They exclude its tests.
const SOURCES: [&str; 13] = [
    "plugins/price-oracle/Cargo.toml",
    "plugins/price-oracle/avs.toml",
    "plugins/price-oracle/src",
    "plugins/price-oracle-live",
    "plugins/Cargo.toml",
    "plugins/Cargo.lock",
    "sdk-guest/rust/Cargo.toml",
    "sdk-guest/rust/src",
    "wit/state-v0.1",
    "wit/v0.1",
    "wit/chains-v0.1",
    "wit/observation-v0.1",
    "wit/deps",
];
const FILES: [&str; 4] =
    ["price-oracle.wasm", "price-oracle.avs.toml", "price-oracle-live.wasm", "price-oracle-live.avs.toml"];
/// The file that holds the hash of the plugin's sources.
const HASH: &str = "made-from.sha256";

fn folder(workspace: &Workspace) -> PathBuf {
    workspace.root.join("host/devkit/demo")
}

fn hash(workspace: &Workspace) -> Result<String> {
    sources::hash(&workspace.root, &SOURCES)
}

/// Builds the plugin, and stores it in the repository.
pub fn store(workspace: &Workspace) -> Result<()> {
    guests::build(workspace)?;
    std::fs::create_dir_all(folder(workspace))?;
    for name in FILES {
        let from = workspace.components().join(name);
        let bytes = std::fs::read(&from).with_context(|| format!("cannot read {}", from.display()))?;
        workspace::write_if_changed(&folder(workspace).join(name), &bytes)?;
    }
    workspace::write_if_changed(&folder(workspace).join(HASH), format!("{}\n", hash(workspace)?).as_bytes())?;
    println!("{} is up to date: commit it", folder(workspace).display());
    Ok(())
}

/// Fails if the stored plugin was built from different sources.
pub fn check(workspace: &Workspace) -> Result<()> {
    let path = folder(workspace).join(HASH);
    let stored = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(
        stored.trim() == hash(workspace)?,
        "the demo's plugin in {} was built from different sources: run `cargo xtask demo-plugin`",
        folder(workspace).display()
    );
    Ok(())
}
