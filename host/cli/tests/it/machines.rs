//! A real anvil, and node processes that each have a folder of their own. Tests deploy the contracts and write the configurations.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use alloy_primitives::keccak256;
use eigenshift_chain::ethereum::anvil::AnvilNode;
use eigenshift_chain::{EthereumChain, Wallet};
use eigenshift_engine::http::HttpClient;
use eigenshift_engine::status::AvsStatus;
use eigenshift_env::Env;
use eigenshift_testing::process::{Finished, Running, compiled, finish, private_folder};
use eigenshift_types::NodeId;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::task::JoinSet;

use crate::nodes::STEP_TIMEOUT;
use crate::operators::{start_chain, write};
use crate::program::eigenshift;

/// Interval for polling another process.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const BLOCK_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the account of an operator. Its key has no pattern that a file could have by chance.
pub fn wallet(operator: u8) -> Wallet {
    Wallet::from_bytes(&keccak256(format!("operator {operator}")).0).unwrap()
}

/// A node's machine: a folder with configuration, data and logs.
pub struct Machine {
    pub operator: u8,
    pub folder: PathBuf,
    pub port: u16,
    pub node: Option<Running>,
}

impl Machine {
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder.join(name)).unwrap()
    }

    pub fn command(&self, words: &[&str]) -> Finished {
        finish(&mut eigenshift(&self.folder, words), STEP_TIMEOUT)
    }

    pub fn start(&mut self, more: &[&str]) {
        let mut run = eigenshift(&self.folder, ["run"]);
        run.args(more);
        // A node does not let others read its environment in /proc. So note what it gets.
        write(&self.folder, "environment", &format!("{run:?}"));
        self.node = Some(Running::start(&mut run, &self.folder.join("log")));
    }

    pub fn stop(&mut self) {
        let mut node = self.node.take().unwrap();
        node.terminate();
        assert!(node.wait(STEP_TIMEOUT).is_some_and(|status| status.success()), "{}", self.read("log"));
    }
}

/// Returns the files in a folder and below it. It does not follow the link to the compiled plugins, which all tests share.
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
    found
}

/// The chain, and the folder that holds all machines.
pub struct Testbed {
    /// The AVS's name in the configurations.
    pub id: &'static str,
    pub env: Env,
    pub anvil: AnvilNode,
    pub chain: EthereumChain,
    /// The account that deploys the contracts.
    pub owner: Wallet,
    pub http: HttpClient,
    pub folder: tempfile::TempDir,
}

impl Testbed {
    pub async fn new(id: &'static str) -> Self {
        let env = Env::real();
        let (anvil, chain, owner, _) = start_chain(&env).await;
        let http = HttpClient::new(&env);
        Self { id, env, anvil, chain, owner, http, folder: tempfile::tempdir().unwrap() }
    }

    /// Creates the folder of a machine whose public listener has `port`. It has no keys and no configuration yet.
    pub fn empty_machine(&self, operator: u8, port: u16) -> Machine {
        let folder = self.folder.path().join(format!("{operator}-{port}"));
        private_folder(&folder.join("data"));
        std::os::unix::fs::symlink(compiled(), folder.join("data/plugins")).unwrap();
        Machine { operator, folder, port, node: None }
    }

    /// Makes blocks on a timer, too, until the result is dropped.
    pub fn mine(&self) -> JoinSet<()> {
        let env = self.env.clone();
        let chain = self.chain.clone();
        let mut mining = JoinSet::new();
        mining.spawn(async move {
            while chain.raw_request("evm_mine", json!([])).await.is_ok() {
                env.clock.sleep(BLOCK_INTERVAL).await;
            }
        });
        mining
    }

    /// Waits until `probe` returns a value. A failure shows the nodes' logs.
    pub async fn until<T>(&self, what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
        let began = Instant::now();
        while began.elapsed() < STEP_TIMEOUT {
            if let Some(found) = probe().await {
                return found;
            }
            self.env.clock.sleep(POLL_INTERVAL).await;
        }
        for log in files(self.folder.path()).iter().filter(|path| path.ends_with("log")) {
            eprintln!("== {}\n{}", log.display(), std::fs::read_to_string(log).unwrap_or_default());
        }
        panic!("{what}: not within {STEP_TIMEOUT:?}");
    }

    pub async fn get<T: DeserializeOwned>(&self, machine: &Machine, what: &str) -> Option<T> {
        self.http.get(&machine.url(), &format!("/v1/avs/{}/{what}", self.id), Duration::from_secs(5)).await.ok()
    }

    /// Waits until each node sees exactly these machines as voters. Returns the nodes' ids.
    pub async fn voters(&self, machines: &[Machine]) -> Vec<NodeId> {
        let urls: BTreeSet<String> = machines.iter().map(Machine::url).collect();
        let mut ids = Vec::new();
        for machine in machines {
            let probe = async || {
                let status: AvsStatus = self.get(machine, "status").await?;
                let seen: BTreeSet<String> = status.members.iter().map(|member| member.http_url.clone()).collect();
                (seen == urls && status.members.iter().all(|member| member.voter)).then_some(status.node)
            };
            ids.push(self.until(&format!("operator {} sees the voters {urls:?}", machine.operator), probe).await);
        }
        ids
    }
}
