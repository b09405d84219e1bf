//! Keep the demo's built plugin in the sources, so that the program can be built without a compiler for plugins.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::setup::guests;
use eigenshift_testing::setup::place::{self, Place};
use eigenshift_testing::setup::sources;

/// All that the plugin is made from. Its tests are not.
const SOURCES: [&str; 11] = [
    "plugins/price-oracle/Cargo.toml",
    "plugins/price-oracle/avs.toml",
    "plugins/price-oracle/src",
    "plugins/price-oracle-live",
    "plugins/Cargo.toml",
    "plugins/Cargo.lock",
    "sdk-guest/rust/Cargo.toml",
    "sdk-guest/rust/src",
    "wit/v0.1",
    "wit/observation-v0.1",
    "wit/deps",
];
const FILES: [&str; 4] =
    ["price-oracle.wasm", "price-oracle.avs.toml", "price-oracle-live.wasm", "price-oracle-live.avs.toml"];
/// Holds the hash of the sources.
const HASH: &str = "made-from.sha256";

fn folder(place: &Place) -> PathBuf {
    place.root.join("host/devkit/demo")
}

fn hash(place: &Place) -> Result<String> {
    sources::hash(&place.root, &SOURCES)
}

/// Builds the plugin, and stores it with the sources.
pub fn store(place: &Place) -> Result<()> {
    guests::build(place)?;
    std::fs::create_dir_all(folder(place))?;
    for name in FILES {
        let from = place.components().join(name);
        let bytes = std::fs::read(&from).with_context(|| format!("cannot read {}", from.display()))?;
        place::write_if_changed(&folder(place).join(name), &bytes)?;
    }
    place::write_if_changed(&folder(place).join(HASH), format!("{}\n", hash(place)?).as_bytes())?;
    println!("{} is up to date: commit it", folder(place).display());
    Ok(())
}

/// Fails if the stored plugin was made from other sources.
pub fn check(place: &Place) -> Result<()> {
    let path = folder(place).join(HASH);
    let stored = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(
        stored.trim() == hash(place)?,
        "the demo's plugin in {} was made from other sources: run `cargo xtask demo-plugin`",
        folder(place).display()
    );
    Ok(())
}
