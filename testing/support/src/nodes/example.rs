//! The contracts, keys and configurations of `examples/price-oracle`. Its operators are numbered from 1 to 4.

use std::path::{Path, PathBuf};

use super::Node;
use crate::process::{finish, of_release};
use crate::wait::STEP_TIMEOUT;
use crate::{components, root};

/// Where [`deploy`] puts the registry on a new chain.
pub const REGISTRY: &str = "0x5FbDB2315678afecb367f032d93F642f64180aa3";

/// The folder with `operator-N.key` and `operator-N.bls`.
pub fn keys() -> PathBuf {
    root().join("examples/price-oracle/keys")
}

/// Deploys the contracts, and returns the output.
pub fn deploy(program: &Path, rpc: &str) -> String {
    let words = ["devnet", "--rpc", rpc, "--keys", "examples/price-oracle/keys"];
    finish(&mut of_release(program, &root(), words), STEP_TIMEOUT).success()
}

/// Writes an operator's configuration, with the node's data folder and listeners, this endpoint, and no `join`.
pub fn configure(node: &Node, number: usize, rpc: &str) {
    const OMITTED: [&str; 6] = ["[node]", "data-dir =", "raft =", "http =", "admin =", "join ="];
    let text = std::fs::read_to_string(root().join(format!("examples/price-oracle/operator-{number}.toml")))
        .unwrap()
        .replace("\"keys/", &format!("\"{}/", keys().display()))
        .replace("../../plugins/target/components", components().to_str().unwrap())
        .replace("http://127.0.0.1:8545", rpc);
    let kept = text.split_inclusive('\n').filter(|line| !OMITTED.iter().any(|start| line.starts_with(start)));
    node.configure(&kept.collect::<String>());
}
