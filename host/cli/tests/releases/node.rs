//! One operator's node with the example's plugin, and its chain.
//!
//! The commands have their old names, because the same code runs the programs of earlier releases.
//!
//! The node uses what its release has. From 0.2 on, its plugin observes, and the operator's key is not on the node.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use eigenshift_chain::ethereum::anvil::{AnvilNode, AnvilOptions, DEVELOPMENT_ACCOUNTS, Mining, development_wallet};
use eigenshift_chain::registry::set_stakes_calldata;
use eigenshift_chain::{EthereumChain, EthereumOptions, Wallet};
use eigenshift_env::Env;
use eigenshift_testing::process::{Finished, Running, compiled, finish, free_port, of_release, private_folder};
use eigenshift_testing::releases::{Release, V0_1};
use eigenshift_testing::{anvil_program, components, root};
use eigenshift_types::{Address, B256, Bundle, Stake};
use serde_json::{Value, json};

const TIMEOUT: Duration = crate::COMMAND_TIMEOUT;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The registry's address in the example's configurations.
const REGISTRY: &str = "0x5FbDB2315678afecb367f032d93F642f64180aa3";

/// Gas for a change of stakes. An estimate can be too low, because the cost depends on the block of the last change.
const STAKE_GAS: &str = "0x200000";

/// A task with its certificates, as `GET /v1/avs/{avs}/tasks` gives them.
pub type Answered = Value;

pub struct Chain {
    chain: EthereumChain,
    anvil: AnvilNode,
}

impl Chain {
    async fn start() -> Self {
        let env = Env::real();
        let options = AnvilOptions { mining: Mining::PerTransaction, ..AnvilOptions::new(anvil_program()) };
        let anvil = AnvilNode::start(&options, &env).await.unwrap();
        let chain = anvil.connect(EthereumOptions::default(), &env).await.unwrap();
        Self { chain, anvil }
    }

    /// Starts a chain with the example's contracts, which `program` deploys. Only the first operator has stake.
    pub async fn new(program: &Path) -> Self {
        let chain = Self::start().await;
        let develop = ["develop", "--rpc", chain.anvil.url(), "--keys", "examples/price-oracle/keys"];
        finish(&mut of_release(program, &root(), develop), TIMEOUT).success();
        chain.leave_stake_only_to_the_first().await;
        chain
    }

    /// Starts a chain from a file of [`Chain::dump`].
    pub async fn load(state: &Path) -> Self {
        let chain = Self::start().await;
        chain.ask("anvil_loadState", json!([std::fs::read_to_string(state).unwrap()])).await;
        chain
    }

    async fn ask(&self, method: &'static str, parameters: Value) -> Value {
        self.chain.raw_request(method, parameters).await.unwrap()
    }

    /// Returns the whole chain.
    pub async fn dump(&self) -> String {
        self.ask("anvil_dumpState", json!([])).await.as_str().unwrap().to_owned()
    }

    /// Takes the stake of all operators but the first. Their accounts follow that of the registry's owner.
    async fn leave_stake_only_to_the_first(&self) {
        let registry: Address = REGISTRY.parse().unwrap();
        for operator in &DEVELOPMENT_ACCOUNTS[2..5] {
            let data = set_stakes_calldata(*operator, &[(0, Stake::from(0))]);
            let call = json!([{ "from": DEVELOPMENT_ACCOUNTS[0], "to": registry, "data": data, "gas": STAKE_GAS }]);
            let tx = self.ask("eth_sendTransaction", call).await;
            let mut receipt = Value::Null;
            while receipt.is_null() {
                self.ask("evm_mine", json!([])).await;
                receipt = self.ask("eth_getTransactionReceipt", json!([tx])).await;
            }
            assert_eq!(receipt["status"], "0x1");
        }
    }
}

/// Writes the files of the plugin that the node in `folder` has run, if it has: an operator keeps them when the program changes.
/// Returns their path without the extension.
fn unpack_plugin(folder: &Path) -> Option<PathBuf> {
    let files = std::fs::read_dir(folder.join("data/avs/price-oracle/bundles")).ok()?;
    let stored = files.map(|file| file.unwrap().path()).find(|path| path.extension() == Some("bundle".as_ref()))?;
    let bundle = Bundle::from_bytes(&std::fs::read(stored).unwrap().into()).unwrap();
    std::fs::write(folder.join("price-oracle.wasm"), bundle.component()).unwrap();
    std::fs::write(folder.join("price-oracle.avs.toml"), bundle.manifest()).unwrap();
    Some(folder.join("price-oracle"))
}

fn example() -> PathBuf {
    root().join("examples/price-oracle")
}

fn operator() -> Wallet {
    Wallet::from_hex(&std::fs::read_to_string(example().join("keys/operator-1.key")).unwrap()).unwrap()
}

pub struct Node {
    program: PathBuf,
    chain: EthereumChain,
    folder: PathBuf,
    http: u16,
    admin: u16,
    process: Option<Running>,
}

impl Node {
    /// Writes the configuration of the example's first operator, with the features of `release` and the data in `folder`.
    pub fn new(program: &Path, release: Release, folder: &Path, chain: &Chain) -> Self {
        let example = example();
        let mut config: toml::Table =
            std::fs::read_to_string(example.join("operator-1.toml")).unwrap().parse().unwrap();
        let ports = [free_port(), free_port(), free_port()];
        let node = config["node"].as_table_mut().unwrap();
        node["data-dir"] = "data".into();
        for (key, port) in ["raft", "http", "admin"].into_iter().zip(ports) {
            node[key] = format!("127.0.0.1:{port}").into();
        }
        let avs = config["avs"][0].as_table_mut().unwrap();
        avs["rpc"] = chain.anvil.url().into();
        let name = if release == V0_1 { "price-oracle" } else { "price-oracle-live" };
        let plugin = unpack_plugin(folder).unwrap_or_else(|| components().join(name));
        avs["component"] = format!("{}.wasm", plugin.display()).into();
        avs["manifest"] = format!("{}.avs.toml", plugin.display()).into();
        // The example's list names ports that are not this test's.
        avs.remove("join");
        for key in ["operator-key", "bls-key"] {
            avs[key] = example.join(avs[key].as_str().unwrap()).to_str().unwrap().into();
        }
        if release != V0_1 {
            avs.remove("operator-key");
            avs.insert("operator".to_owned(), operator().address().to_string().into());
            avs.insert("operator-join".to_owned(), "join.json".into());
            avs.insert("sender-key".to_owned(), "sender.key".into());
            // Keeps the second proposal open.
            avs.insert("settings-pause".to_owned(), "1d".into());
            avs.insert("http-allow".to_owned(), vec!["https://api.example.org"].into());
            avs["grants"] = vec!["chain", "config", "http", "log"].into();
            // The owner of the contract may send its transactions without being named by an operator.
            let sender = hex::encode(development_wallet().unwrap().to_bytes().as_slice());
            std::fs::write(folder.join("sender.key"), sender).unwrap();
        }
        std::fs::write(folder.join("eigenshift.toml"), config.to_string()).unwrap();
        private_folder(&folder.join("data"));
        std::os::unix::fs::symlink(compiled(), folder.join("data/plugins")).unwrap();
        Self {
            program: program.to_owned(),
            chain: chain.chain.clone(),
            folder: folder.to_owned(),
            http: ports[1],
            admin: ports[2],
            process: None,
        }
    }

    /// Sets the ledger version of the cluster that the node bootstraps.
    pub fn set_ledger_version(&self, version: i64) {
        let path = self.folder.join("eigenshift.toml");
        let mut config: toml::Table = std::fs::read_to_string(&path).unwrap().parse().unwrap();
        config["avs"][0]["cluster"].as_table_mut().unwrap().insert("ledger-version".to_owned(), version.into());
        std::fs::write(path, config.to_string()).unwrap();
    }

    pub fn command(&self, words: &[&str]) -> Finished {
        finish(&mut of_release(&self.program, &self.folder, words), TIMEOUT)
    }

    /// Writes `join.json`, the join authorization with which the node bootstraps its cluster.
    pub fn authorize_join(&self) {
        let said = self.command(&["operator", "statement", "join.json", "--found"]).success();
        let hash: B256 = said.split_once("signing hash  ").unwrap().1[..66].parse().unwrap();
        let signature = operator().sign_hash(hash).unwrap().to_string();
        self.command(&["operator", "statement", "join.json", "--signature", &signature]).success();
    }

    /// Starts the node, and waits until it leads.
    pub async fn start(&mut self, arguments: &[&str]) {
        let mut run = of_release(&self.program, &self.folder, ["run"].iter().chain(arguments));
        self.process = Some(Running::start(&mut run, &self.folder.join("log")));
        self.until("it leads", |node| node.status()["leads"].as_bool().filter(|leads| *leads)).await;
    }

    pub fn stop(&mut self) {
        let mut process = self.process.take().unwrap();
        process.terminate();
        assert_eq!(process.wait(TIMEOUT).and_then(|status| status.code()), Some(0));
    }

    pub fn kill(&mut self) {
        self.process.take().unwrap().kill();
    }

    /// Sends a request to the public or the admin listener. Returns the status, and the body.
    pub fn ask(&self, is_admin: bool, method: &str, path: &str, body: &str) -> Option<(u16, String)> {
        let mut stream = TcpStream::connect(("127.0.0.1", if is_admin { self.admin } else { self.http })).ok()?;
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        let token = std::fs::read_to_string(self.folder.join("data/admin.token")).unwrap_or_default();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\nauthorization: Bearer {token}\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
    }

    pub fn get(&self, what: &str) -> Value {
        let answer = self.ask(false, "GET", &format!("/v1/avs/price-oracle/{what}"), "");
        answer.and_then(|(_, body)| serde_json::from_str(&body).ok()).unwrap_or_default()
    }

    pub fn status(&self) -> Value {
        self.get("status")
    }

    /// Returns the tasks, newest first, without their times: a node forgets these when it ends.
    pub fn answered(&self) -> Vec<Answered> {
        let mut tasks: Vec<Value> = serde_json::from_value(self.get("tasks?limit=100")).unwrap_or_default();
        tasks.iter_mut().for_each(|task| task["times"] = Value::Null);
        tasks
    }

    /// Requests a task, and waits until its result is on chain.
    pub async fn answer(&self, key: &str) {
        let before = self.answered().len();
        let send =
            |node: &Self| (node.command(&["task", "send", "EUR/USD", "--key", key]).code == Some(0)).then_some(());
        self.until("it takes the request", send).await;
        let is_final = |task: &Value| task["phase"] == "finalized";
        let all = |node: &Self| {
            let tasks = node.answered();
            (tasks.len() > before && tasks.iter().all(is_final)).then_some(())
        };
        self.until("the answer is on chain", all).await;
    }

    /// Mines blocks until `probe` returns a value. A failure shows the log.
    pub async fn until<T>(&self, what: &str, mut probe: impl FnMut(&Self) -> Option<T>) -> T {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(found) = probe(self) {
                return found;
            }
            if Instant::now() > deadline {
                panic!("{what}: not within {TIMEOUT:?}\n{}", std::fs::read_to_string(self.folder.join("log")).unwrap());
            }
            self.chain.raw_request("evm_mine", json!([])).await.unwrap();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
