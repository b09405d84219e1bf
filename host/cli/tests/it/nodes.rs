//! The price oracle's example on a real chain, as its README sets it up: four node processes from four configuration
//! files.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use alloy_primitives::{Address, U256};
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_chain::registry::set_stakes_calldata;
use eigenshift_chain::{Chain, LogFilter, Wallet};
use eigenshift_devkit::demo::contracts;
use eigenshift_devkit::demo::prices::Prices;
use eigenshift_engine::http::{HttpClient, PostError};
use eigenshift_engine::status::{AvsStatus, TaskStatus};
use eigenshift_node::OperatorKeys;
use eigenshift_testing::components;
use eigenshift_testing::nodes::{Anvil, Client, Miner, Mining, Node, Testbed, example};
use eigenshift_testing::process::{Finished, Running, finish, free_port, share_compiled};
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_types::{B256, Stake};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::operators::write;
use crate::program::{PROGRAM, eigenshift};

/// The example has four operators.
pub const OPERATORS: usize = 4;

/// Longest wait for a node's reply to one request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Time between two blocks of the chain.
const BLOCK_INTERVAL: Duration = Duration::from_millis(250);

/// As on Base. Anvil's timestamps follow the clock, so the blocks of one second share one.
pub const BASE_BLOCK_INTERVAL: Duration = Duration::from_millis(200);

/// The event that the contract emits for each result.
const TASK_ANSWERED: &str = "TaskAnswered(uint32,bytes32,int256,uint32)";

/// The chain, and the operators' files.
pub struct Workspace {
    miner: Miner,
    testbed: Testbed,
    nodes: Vec<Node>,
    http: HttpClient,
    pub registry: Address,
    service_manager: Address,
    /// Each operator's way to the chain.
    gates: Vec<Gate>,
    /// The others' way to each operator's node.
    links: Vec<Gate>,
    /// Whether operator 1 has bootstrapped the cluster.
    is_bootstrapped: AtomicBool,
}

/// A way to the chain, or to a node, that the test can close.
struct Gate {
    url: String,
    is_open: watch::Sender<bool>,
}

impl Gate {
    async fn to(target: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (sender, is_open) = watch::channel(true);
        let target = target.trim_start_matches("http://").to_owned();
        tokio::spawn(async move {
            while let Ok((mut caller, _)) = listener.accept().await {
                let target = target.clone();
                let mut is_open = is_open.clone();
                tokio::spawn(async move {
                    let Ok(mut target) = TcpStream::connect(target).await else { return };
                    tokio::select! {
                        biased;
                        _ = is_open.wait_for(|is_open| !is_open) => {}
                        _ = tokio::io::copy_bidirectional(&mut caller, &mut target) => {}
                    }
                });
            }
        });
        Self { url, is_open: sender }
    }
}

impl Deref for Workspace {
    type Target = Testbed;

    fn deref(&self) -> &Testbed {
        &self.testbed
    }
}

impl Workspace {
    /// Starts a chain with the example's contracts, and writes a configuration file for each operator. After that, the
    /// chain makes blocks on a timer.
    pub async fn new() -> Self {
        Self::with_chain(Anvil::FAST_FINALITY, BLOCK_INTERVAL).await
    }

    pub async fn with_chain(client: &'static dyn Client, block_interval: Duration) -> Self {
        Self::on(Testbed::start(client).await, block_interval).await
    }

    /// The development accounts must have ether.
    pub async fn on(testbed: Testbed, block_interval: Duration) -> Self {
        // The chain still makes a block for each transaction. So this takes a second instead of half a minute.
        let said = example::deploy(Path::new(PROGRAM), testbed.chain_node.url());
        assert!(said.contains("EUR/USD@ecb"), "{said}");
        testbed.chain_node.set_mining(Mining::Never);
        let mut workspace = Self {
            miner: testbed.chain_node.mine_every(block_interval),
            http: HttpClient::new(&testbed.env),
            testbed,
            nodes: Vec::new(),
            registry: Address::ZERO,
            service_manager: Address::ZERO,
            gates: Vec::new(),
            links: Vec::new(),
            is_bootstrapped: AtomicBool::new(false),
        };
        for number in 1..=OPERATORS {
            let node = Node::numbered(Path::new(PROGRAM), workspace.folder.path(), number);
            workspace.gates.push(Gate::to(workspace.testbed.chain_node.url()).await);
            workspace.links.push(Gate::to(&node.address(node.ports.raft)).await);
            workspace.nodes.push(node);
        }
        for number in 1..=OPERATORS {
            workspace.configure(number);
        }
        workspace
    }

    pub fn node(&self, number: usize) -> &Node {
        &self.nodes[number - 1]
    }

    /// Sets the program that nodes start with. [`Self::command`] always runs this release's.
    pub fn set_program(&mut self, program: &Path) {
        for node in &mut self.nodes {
            node.program = program.to_owned();
        }
    }

    /// Writes the example's configuration, with gates, a secret, and private copies of the keys.
    fn configure(&mut self, number: usize) {
        example::configure(self.node(number), number, &self.gates[number - 1].url);
        share_compiled(&self.data(number));
        let mut config: toml::Table = std::fs::read_to_string(self.config(number)).unwrap().parse().unwrap();
        let text = |path: PathBuf| toml::Value::from(path.to_str().unwrap());
        let node = config["node"].as_table_mut().unwrap();
        node.insert("raft-url".to_owned(), self.links[number - 1].url.replace("http:", "https:").into());
        let avs = config["avs"][0].as_table_mut().unwrap();
        avs["poll"] = "100ms".into();
        avs["manifest"] = text(self.manifest_with_a_secret());
        avs["grants"].as_array_mut().unwrap().push("secrets".into());
        let secrets = toml::Table::from_iter([("api-key".to_owned(), text(self.api_key()))]);
        avs.insert("secrets".to_owned(), secrets.into());
        for key in ["operator-key", "bls-key"] {
            let copy = format!("{number}.{key}");
            write(self.folder.path(), &copy, &std::fs::read_to_string(avs[key].as_str().unwrap()).unwrap());
            avs[key] = text(self.folder.path().join(copy));
        }
        avs.insert("join".to_owned(), vec![self.url(if number == 1 { 2 } else { 1 })].into());
        let address = |key: &str| avs[key].as_str().unwrap().parse().unwrap();
        (self.registry, self.service_manager) = (address("registry"), address("service-manager"));
        std::fs::write(self.config(number), config.to_string()).unwrap();
    }

    /// Writes the plugin's manifest as that of a plugin with a secret, and the secret.
    fn manifest_with_a_secret(&self) -> PathBuf {
        let manifest = std::fs::read_to_string(components().join("price-oracle.avs.toml")).unwrap();
        let mut manifest: toml::Table = manifest.parse().unwrap();
        manifest["imports"].as_array_mut().unwrap().push("secrets".into());
        // Releases before 0.6 refuse this key.
        manifest.remove("call-gas");
        manifest.insert("secrets".to_owned(), vec!["api-key"].into());
        write(self.folder.path(), "api.key", "an-api-key-that-nobody-may-ever-see");
        let path = self.folder.path().join("avs.toml");
        std::fs::write(&path, manifest.to_string()).unwrap();
        path
    }

    /// Gives an operator a copy of the manifest as another editor saves it.
    pub fn save_manifest_again(&self, number: usize, save: impl Fn(&str) -> String) {
        let copy = self.folder.path().join(format!("{number}.avs.toml"));
        std::fs::write(&copy, save(&std::fs::read_to_string(self.folder.path().join("avs.toml")).unwrap())).unwrap();
        self.set(number, "manifest", copy.to_str().unwrap());
    }

    pub fn edit(&self, number: usize, change: impl FnOnce(&mut toml::Table)) {
        let mut config: toml::Table = std::fs::read_to_string(self.config(number)).unwrap().parse().unwrap();
        change(&mut config);
        std::fs::write(self.config(number), config.to_string()).unwrap();
    }

    /// Sets a key in an operator's `[[avs]]`.
    pub fn set(&self, number: usize, key: &str, value: impl Into<toml::Value>) {
        self.edit(number, |config| drop(config["avs"][0].as_table_mut().unwrap().insert(key.to_owned(), value.into())));
    }

    /// Gives a stopped operator other ports. Returns its new Raft URL.
    pub fn relocate(&mut self, number: usize) -> String {
        let node = &mut self.nodes[number - 1];
        node.ports.raft = free_port();
        node.ports.http = free_port();
        let [raft, http] = [node.ports.raft, node.ports.http].map(|port| node.address(port));
        let url = format!("https://{raft}");
        for (key, value) in [("raft", raft), ("http", http), ("raft-url", url.clone())] {
            self.edit(number, |config| config["node"][key] = value.into());
        }
        url
    }

    /// Deploys the contracts again, and writes their addresses into the configurations.
    pub async fn deploy_again(&mut self) {
        self.chain_node.set_mining(Mining::PerTransaction);
        let keys = |number: usize| {
            let read = |key| std::fs::read_to_string(self.folder.path().join(format!("{number}.{key}"))).unwrap();
            let bls = SecretKey::from_bytes(Curve::Bn254, &read("bls-key").trim().parse::<B256>().unwrap().0).unwrap();
            OperatorKeys { wallet: Wallet::from_hex(&read("operator-key")).unwrap(), bls: bls.into() }
        };
        let operators: Vec<_> = (1..=OPERATORS).map(keys).collect();
        let owner = development_wallet().unwrap();
        let prices = Prices::read(None).unwrap();
        let deployed = contracts::deploy(&self.chain, &self.env, &owner, &operators, &prices).await.unwrap();
        contracts::write_row(&self.chain, &self.env, &owner, &deployed, &prices.rows[0]).await.unwrap();
        (self.registry, self.service_manager) = (deployed.registry.address(), deployed.oracle);
        for number in 1..=OPERATORS {
            self.set(number, "registry", self.registry.to_string());
            self.set(number, "service-manager", self.service_manager.to_string());
        }
    }

    fn api_key(&self) -> PathBuf {
        self.folder.path().join("api.key")
    }

    pub fn data(&self, number: usize) -> PathBuf {
        self.node(number).data.clone()
    }

    pub fn config(&self, number: usize) -> PathBuf {
        self.node(number).config.clone()
    }

    pub fn url(&self, number: usize) -> String {
        self.node(number).url()
    }

    pub fn log(&self, number: usize) -> PathBuf {
        self.node(number).log.clone()
    }

    /// Deletes the data of a stopped operator. The operator had a copy of the audit trail.
    pub fn lose_disk(&self, number: usize) {
        for entry in std::fs::read_dir(self.data(number)).unwrap().map(|entry| entry.unwrap().path()) {
            match entry.is_dir() {
                true if entry.ends_with("audit") => {}
                true => std::fs::remove_dir_all(entry).unwrap(),
                false => std::fs::remove_file(entry).unwrap(),
            }
        }
    }

    /// Returns the lines of an operator's audit trail.
    pub fn audit(&self, number: usize) -> Vec<serde_json::Value> {
        let files = std::fs::read_dir(self.data(number).join("audit")).unwrap();
        let mut paths: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
        paths.sort();
        let text: String = paths.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect();
        let mut lines: Vec<serde_json::Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        lines.sort_by_cached_key(|line| line["time"].to_string());
        lines
    }

    /// Returns a transaction as the chain has it.
    pub async fn transaction(&self, tx: B256) -> serde_json::Value {
        self.chain.raw_request("eth_getTransactionByHash", serde_json::json!([tx])).await.unwrap()
    }

    /// Cuts an operator off from the chain, or connects it again.
    pub fn set_chain(&self, number: usize, is_open: bool) {
        self.gates[number - 1].is_open.send_replace(is_open);
    }

    /// Gives an operator's node a Raft URL at which nobody listens.
    pub fn hide(&self, number: usize) {
        self.edit(number, |config| config["node"]["raft-url"] = format!("https://127.0.0.1:{}", free_port()).into());
    }

    /// Cuts the others off from an operator's node, or connects them again. The node still reaches them.
    pub fn set_link(&self, number: usize, is_open: bool) {
        self.links[number - 1].is_open.send_replace(is_open);
    }

    /// Stops the making of blocks, or lets it go on. Transactions wait meanwhile.
    pub fn set_mining(&self, mines: bool) {
        self.miner.set_paused(!mines);
    }

    /// Makes the chain forget the transactions that wait.
    pub async fn drop_transactions(&self) {
        self.chain.raw_request("anvil_dropAllTransactions", serde_json::json!([])).await.unwrap();
    }

    /// From now on, each transaction makes a block, and the stake of operator 1 changes four times a second until the
    /// result is dropped.
    pub async fn change_stakes(&self) -> JoinSet<()> {
        self.chain_node.set_mining(Mining::PerTransaction);
        // The first account owns the registry, and the second one is operator 1.
        let accounts = self.chain.raw_request("eth_accounts", serde_json::json!([])).await.unwrap();
        let operator = accounts[1].as_str().unwrap().parse().unwrap();
        let env = self.env.clone();
        let chain = self.chain.clone();
        let registry = self.registry;
        let mut changing = JoinSet::new();
        changing.spawn(async move {
            for stake in 101.. {
                let data = set_stakes_calldata(operator, &[(0, Stake::from(stake))]);
                let call = serde_json::json!([{ "from": accounts[0], "to": registry, "data": data }]);
                chain.raw_request("eth_sendTransaction", call).await.unwrap();
                env.clock.sleep(BLOCK_INTERVAL).await;
            }
        });
        changing
    }

    /// Runs a command with an operator's configuration file, to its end.
    pub fn command(&self, number: usize, words: &[&str]) -> Finished {
        let config = self.config(number);
        let mut command = eigenshift(self.folder.path(), words);
        finish(command.arg("--config").arg(config), STEP_TIMEOUT)
    }

    /// `eigenshift run`, in the background. The first start of operator 1 bootstraps the cluster.
    pub fn start(&self, number: usize) -> Running {
        let node = self.node(number);
        if number != 1 || self.is_bootstrapped.swap(true, Ordering::SeqCst) {
            return node.spawn(&[]);
        }
        node.spawn(&["--bootstrap", "price-oracle"])
    }

    /// Creates a task as a careful client does: it repeats the request with the same key until the node accepts it. If
    /// a killed leader accepted the first request, the repetition makes no second task.
    pub async fn send(&self, number: usize, feed: &str, key: &str) {
        self.until(&format!("{key} is accepted"), async || {
            let sent = self.command(number, &["task", "send", feed, "--key", key]);
            match (sent.code, sent.out.as_str()) {
                (Some(0), "a task was already created with this key\n") => Some(()),
                (Some(0), said) if said.starts_with("planned: transaction 0x") => Some(()),
                (Some(1), "") => None,
                _ => panic!("{sent:#?}"),
            }
        })
        .await;
    }

    async fn get<T: for<'de> serde::Deserialize<'de>>(&self, number: usize, what: &str) -> Result<T, PostError> {
        self.http.get(&self.url(number), &format!("/v1/avs/price-oracle/{what}"), REPLY_TIMEOUT).await
    }

    /// Returns the public listener's reply, in any format.
    pub fn page(&self, number: usize, path: &str) -> Option<String> {
        let node = self.node(number);
        let reply = node.request(node.ports.http, &format!("GET {path}"), "")?;
        Some(format!("{}\r\n\r\n{}", reply.head, reply.body))
    }

    /// Returns an operator's secrets: its keys, the token of its admin listener, and what only the plugin may know.
    pub fn secrets(&self, number: usize) -> Vec<String> {
        let keys = example::keys();
        let files = [
            keys.join(format!("operator-{number}.key")),
            keys.join(format!("operator-{number}.bls")),
            self.data(number).join("admin.token"),
            self.api_key(),
        ];
        let secret = |file: &PathBuf| std::fs::read_to_string(file).unwrap().trim().trim_start_matches("0x").to_owned();
        files.iter().map(secret).collect()
    }

    /// Returns all that an operator's node has written: its log and its audit trail.
    pub fn written(&self, number: usize) -> String {
        let audit: Vec<String> = self.audit(number).iter().map(ToString::to_string).collect();
        std::fs::read_to_string(self.log(number)).unwrap() + &audit.join("\n")
    }

    /// Returns a node's status, or `None` while it does not reply.
    pub async fn status(&self, number: usize) -> Option<AvsStatus> {
        self.get(number, "status").await.ok()
    }

    /// Returns a node's tasks, or `None` while it does not reply.
    pub async fn tasks(&self, number: usize) -> Option<Vec<TaskStatus>> {
        self.get(number, "tasks?limit=100").await.ok()
    }

    /// Waits until `probe` returns a value. A failure shows the operators' logs and states.
    pub async fn until<T>(&self, what: &str, probe: impl AsyncFnMut() -> Option<T>) -> T {
        match self.wait.until_async(what, probe).await {
            Ok(found) => found,
            Err(error) => {
                let report = self.report().await;
                panic!("{error}\n{report}")
            }
        }
    }

    /// Describes the state of every node, with the end of its log.
    pub async fn report(&self) -> String {
        let mut report = self.logs();
        for number in 1..=OPERATORS {
            let status = self.status(number).await;
            let tasks = self.tasks(number).await;
            report += &format!("== operator {number}\n{status:?}\n{tasks:?}\n");
        }
        report
    }

    /// Counts the transactions that cannot be mined, because one with a lower nonce is missing.
    pub async fn waiting_transactions(&self) -> u64 {
        let status = self.chain.raw_request("txpool_status", serde_json::json!([])).await.unwrap();
        let queued: U256 = status["queued"].as_str().unwrap().parse().unwrap();
        queued.to()
    }

    /// Counts the results that the contract has accepted for each task.
    pub async fn answers_on_chain(&self) -> BTreeMap<usize, usize> {
        let to = self.chain.head().await.unwrap().block.number;
        let topic = alloy_primitives::keccak256(TASK_ANSWERED);
        let filter = LogFilter { address: self.service_manager, topics0: vec![topic], from: 0, to };
        let mut times = BTreeMap::new();
        for log in self.chain.logs(&filter).await.unwrap() {
            *times.entry(U256::from_be_bytes(log.topics[1].0).to()).or_default() += 1;
        }
        times
    }
}
