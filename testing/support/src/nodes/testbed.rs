//! A chain, a connection to it, and a temporary folder for nodes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use eigenshift_chain::{EthereumChain, EthereumOptions};
use eigenshift_env::Env;
use tempfile::TempDir;

use super::{ChainNode, Client};
use crate::process::free_port;
use crate::wait::Wait;

/// How many lines of each log a failure shows.
const MAX_LOG_LINES: usize = 50;

pub struct Testbed {
    pub env: Env,
    pub chain: EthereumChain,
    pub chain_node: ChainNode,
    pub folder: TempDir,
    /// Used by [`Self::until`].
    pub wait: Wait,
    /// Separate, because tests search all files in `folder`.
    _chain_folder: TempDir,
}

impl Testbed {
    /// Starts a chain without contracts, which mines a block for each transaction.
    pub async fn start(client: &'static dyn Client) -> Self {
        Self::start_with(client, &[]).await
    }

    /// Like [`Self::start`], with further arguments for this particular client.
    pub async fn start_with(client: &'static dyn Client, arguments: &[&str]) -> Self {
        let env = Env::real();
        let chain_folder = tempfile::tempdir().unwrap();
        let chain_node = ChainNode::start_with(client, free_port(), chain_folder.path(), arguments);
        let options = EthereumOptions { poll_interval: Duration::from_millis(20), ..EthereumOptions::default() };
        let chain = EthereumChain::connect(&chain_node.url().parse().unwrap(), options, &env).await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        Self { env, chain, chain_node, folder, wait: Wait::STEP, _chain_folder: chain_folder }
    }

    /// Waits until `probe` returns a value. A failure shows the nodes' logs.
    pub async fn until<T>(&self, what: &str, probe: impl AsyncFnMut() -> Option<T>) -> T {
        self.wait.until_async(what, probe).await.unwrap_or_else(|error| panic!("{error}\n{}", self.logs()))
    }

    /// Returns the end of each log in the folder and below it.
    pub fn logs(&self) -> String {
        let mut ends = String::new();
        for path in files(self.folder.path()) {
            if path.ends_with("log") || path.extension().is_some_and(|extension| extension == "log") {
                let log = std::fs::read_to_string(&path).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                let end = lines[lines.len().saturating_sub(MAX_LOG_LINES)..].join("\n");
                ends += &format!("== {}\n{end}\n", path.display());
            }
        }
        ends
    }
}

/// Returns the files in a folder and below it, sorted. It follows no link, such as that to the shared compiled plugins.
pub fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let kind = entry.file_type().unwrap();
        if kind.is_dir() {
            found.extend(files(&entry.path()));
        } else if kind.is_file() {
            found.push(entry.path());
        }
    }
    found.sort();
    found
}
