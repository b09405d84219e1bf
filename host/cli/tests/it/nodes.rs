//! The price oracle's example on a real anvil, as its README sets it up: four node processes from four configuration
//! files.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use alloy_primitives::{Address, U256};
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_chain::ethereum::anvil::{AnvilNode, AnvilOptions, Mining, development_wallet};
use eigenshift_chain::registry::set_stakes_calldata;
use eigenshift_chain::{Chain, EthereumChain, EthereumOptions, LogFilter, Wallet};
use eigenshift_devkit::demo::contracts;
use eigenshift_devkit::demo::prices::Prices;
use eigenshift_engine::http::{HttpClient, PostError};
use eigenshift_engine::status::{AvsStatus, TaskStatus};
use eigenshift_env::Env;
use eigenshift_node::OperatorKeys;
use eigenshift_testing::process::{Finished, Running, compiled, finish, free_port, of_release, private_folder};
use eigenshift_testing::{anvil_program, components, root};
use eigenshift_types::{B256, Stake};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::program::{PROGRAM, eigenshift};

/// The example has four operators.
pub const OPERATORS: usize = 4;

/// Longest wait for one step of a test. It only ends a test that hangs: on an idle machine, a task needs a second.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(180);

/// Longest wait for a node's reply to one request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Time between two blocks of the chain.
const BLOCK_INTERVAL: Duration = Duration::from_millis(250);

/// Interval for polling another process.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The event that the contract emits for each result.
const TASK_ANSWERED: &str = "TaskAnswered(uint32,bytes32,int256,uint32)";

/// The chain, and the operators' files.
pub struct Workspace {
    /// Makes the chain's blocks. It must end before the chain.
    _mining: JoinSet<()>,
    pub env: Env,
    pub folder: tempfile::TempDir,
    /// The binary that nodes start with.
    pub program: PathBuf,
    pub chain: EthereumChain,
    anvil: AnvilNode,
    http: HttpClient,
    pub registry: Address,
    service_manager: Address,
    ports: Vec<u16>,
    /// Whether the chain makes blocks.
    mines: watch::Sender<bool>,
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

/// Writes a file that only its owner can read.
fn write_private(path: &Path, content: &[u8]) {
    std::fs::write(path, content).unwrap();
    std::fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
}

/// Makes blocks on a timer while the receiver has `true`.
async fn mine(env: Env, chain: EthereumChain, interval: Duration, mut mines: watch::Receiver<bool>) {
    while mines.wait_for(|mines| *mines).await.is_ok() {
        chain.raw_request("evm_mine", serde_json::json!([])).await.unwrap();
        env.clock.sleep(interval).await;
    }
}

/// An operator's process.
pub struct Operator {
    pub number: usize,
    process: Running,
}

impl Workspace {
    /// Starts a chain with the example's contracts, and writes a configuration file for each operator. After that, the
    /// chain makes blocks on a timer.
    pub async fn new() -> Self {
        Self::with_block_interval(BLOCK_INTERVAL).await
    }

    pub async fn with_block_interval(interval: Duration) -> Self {
        let env = Env::real();
        let anvil = AnvilNode::start(
            &AnvilOptions { mining: Mining::PerTransaction, ..AnvilOptions::new(anvil_program()) },
            &env,
        )
        .await
        .expect("anvil does not start");
        let options = EthereumOptions { poll_interval: Duration::from_millis(100), ..EthereumOptions::default() };
        let chain = anvil.connect(options, &env).await.unwrap();
        // The chain still makes a block for each transaction. So this takes a second instead of half a minute.
        let devnet = ["devnet", "--rpc", anvil.url(), "--keys", "examples/price-oracle/keys"];
        let said = finish(&mut eigenshift(&root(), devnet), STEP_TIMEOUT).success();
        assert!(said.contains("EUR/USD@ecb"), "{said}");
        chain.raw_request("evm_setAutomine", serde_json::json!([false])).await.unwrap();
        let mines = watch::Sender::new(true);
        let mut mining = JoinSet::new();
        mining.spawn(mine(env.clone(), chain.clone(), interval, mines.subscribe()));
        let mut workspace = Self {
            http: HttpClient::new(&env),
            env,
            folder: tempfile::tempdir().unwrap(),
            chain,
            program: PROGRAM.into(),
            anvil,
            registry: Address::ZERO,
            service_manager: Address::ZERO,
            ports: (0..3 * OPERATORS).map(|_| free_port()).collect(),
            mines,
            _mining: mining,
            gates: Vec::new(),
            links: Vec::new(),
            is_bootstrapped: AtomicBool::new(false),
        };
        for _ in 0..OPERATORS {
            workspace.gates.push(Gate::to(workspace.anvil.url()).await);
        }
        for number in 1..=OPERATORS {
            workspace.links.push(Gate::to(&format!("127.0.0.1:{}", workspace.port(0, number))).await);
        }
        for number in 1..=OPERATORS {
            workspace.configure(number);
        }
        workspace
    }

    fn port(&self, listener: usize, number: usize) -> u16 {
        self.ports[listener * OPERATORS + number - 1]
    }

    /// Writes the example's configuration with this test's ports, paths and chain.
    fn configure(&mut self, number: usize) {
        let example = root().join("examples/price-oracle");
        let text = std::fs::read_to_string(example.join(format!("operator-{number}.toml"))).unwrap();
        let mut config: toml::Table = text.parse().unwrap();
        let text = |path: PathBuf| toml::Value::from(path.to_str().unwrap());
        let loopback = |port: u16| toml::Value::from(format!("127.0.0.1:{port}"));
        let node = config["node"].as_table_mut().unwrap();
        node["data-dir"] = text(self.data(number));
        for (listener, key) in ["raft", "http", "admin"].into_iter().enumerate() {
            node[key] = loopback(self.port(listener, number));
        }
        node.insert("raft-url".to_owned(), self.links[number - 1].url.replace("http:", "https:").into());
        let avs = config["avs"][0].as_table_mut().unwrap();
        avs["rpc"] = self.gates[number - 1].url.clone().into();
        avs["poll"] = "100ms".into();
        avs["component"] = text(components().join("price-oracle.wasm"));
        avs["manifest"] = text(self.manifest_with_a_secret());
        avs["grants"].as_array_mut().unwrap().push("secrets".into());
        let secrets = toml::Table::from_iter([("api-key".to_owned(), text(self.api_key()))]);
        avs.insert("secrets".to_owned(), secrets.into());
        for key in ["operator-key", "bls-key"] {
            let copy = self.folder.path().join(format!("{number}.{key}"));
            write_private(&copy, &std::fs::read(example.join(avs[key].as_str().unwrap())).unwrap());
            avs[key] = text(copy);
        }
        // The operators have the compiled plugin already. Four of them would take all cores to compile it.
        private_folder(&self.data(number));
        std::os::unix::fs::symlink(compiled(), self.data(number).join("plugins")).unwrap();
        avs["join"] = vec![self.url(if number == 1 { 2 } else { 1 })].into();
        let address = |key: &str| avs[key].as_str().unwrap().parse().unwrap();
        (self.registry, self.service_manager) = (address("registry"), address("service-manager"));
        std::fs::write(self.config(number), config.to_string()).unwrap();
    }

    /// Writes the plugin's manifest as that of a plugin with a secret, and the secret.
    fn manifest_with_a_secret(&self) -> PathBuf {
        let manifest = std::fs::read_to_string(components().join("price-oracle.avs.toml")).unwrap();
        let mut manifest: toml::Table = manifest.parse().unwrap();
        manifest["imports"].as_array_mut().unwrap().push("secrets".into());
        manifest.insert("secrets".to_owned(), vec!["api-key"].into());
        write_private(&self.api_key(), b"an-api-key-that-nobody-may-ever-see");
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
        for (listener, key) in ["raft", "http"].into_iter().enumerate() {
            self.ports[listener * OPERATORS + number - 1] = free_port();
            self.edit(number, |config| {
                config["node"][key] = format!("127.0.0.1:{}", self.port(listener, number)).into()
            });
        }
        let url = format!("https://127.0.0.1:{}", self.port(0, number));
        self.edit(number, |config| config["node"]["raft-url"] = url.clone().into());
        url
    }

    /// Deploys the contracts again, and writes their addresses into the configurations.
    pub async fn deploy_again(&mut self) {
        self.chain.raw_request("evm_setAutomine", serde_json::json!([true])).await.unwrap();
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
        self.folder.path().join(format!("data-{number}"))
    }

    pub fn config(&self, number: usize) -> PathBuf {
        self.folder.path().join(format!("operator-{number}.toml"))
    }

    pub fn url(&self, number: usize) -> String {
        format!("http://127.0.0.1:{}", self.port(1, number))
    }

    pub fn log(&self, number: usize) -> PathBuf {
        self.folder.path().join(format!("operator-{number}.log"))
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
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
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
        let mut config: toml::Table = std::fs::read_to_string(self.config(number)).unwrap().parse().unwrap();
        config["node"]["raft-url"] = format!("https://127.0.0.1:{}", free_port()).into();
        std::fs::write(self.config(number), config.to_string()).unwrap();
    }

    /// Cuts the others off from an operator's node, or connects them again. The node still reaches them.
    pub fn set_link(&self, number: usize, is_open: bool) {
        self.links[number - 1].is_open.send_replace(is_open);
    }

    /// Stops the making of blocks, or lets it go on. Transactions wait meanwhile.
    pub fn set_mining(&self, mines: bool) {
        self.mines.send_replace(mines);
    }

    /// Makes the chain forget the transactions that wait.
    pub async fn drop_transactions(&self) {
        self.chain.raw_request("anvil_dropAllTransactions", serde_json::json!([])).await.unwrap();
    }

    /// From now on, each transaction makes a block, and the stake of operator 1 changes four times a second until the
    /// result is dropped.
    pub async fn change_stakes(&self) -> JoinSet<()> {
        self.chain.raw_request("evm_setAutomine", serde_json::json!([true])).await.unwrap();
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
    pub fn start(&self, number: usize) -> Operator {
        let mut run = of_release(&self.program, self.folder.path(), ["run", "--config"]);
        run.arg(self.config(number));
        if number == 1 && !self.is_bootstrapped.swap(true, Ordering::SeqCst) {
            // Earlier releases know only the flag's old name.
            let flag = if self.program.as_os_str() == PROGRAM { "--bootstrap" } else { "--found" };
            run.args([flag, "price-oracle"]);
        }
        let process = Running::start(&mut run, &self.log(number));
        Operator { number, process }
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
    pub async fn page(&self, number: usize, path: &str) -> Option<String> {
        let mut node = TcpStream::connect(("127.0.0.1", self.port(1, number))).await.ok()?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n");
        node.write_all(request.as_bytes()).await.ok()?;
        let mut answer = String::new();
        node.read_to_string(&mut answer).await.ok()?;
        Some(answer)
    }

    /// Returns an operator's secrets: its keys, the token of its admin listener, and what only the plugin may know.
    pub fn secrets(&self, number: usize) -> Vec<String> {
        let keys = root().join("examples/price-oracle/keys");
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
    pub async fn until<T>(&self, what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
        let deadline = self.env.clock.monotonic() + STEP_TIMEOUT;
        loop {
            if let Some(found) = probe().await {
                return found;
            }
            if self.env.clock.monotonic() >= deadline {
                panic!("{what}: not within {STEP_TIMEOUT:?}\n{}", self.report().await);
            }
            self.env.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Describes the state of every node, with the end of its log.
    pub async fn report(&self) -> String {
        let mut report = String::new();
        for number in 1..=OPERATORS {
            let log = std::fs::read_to_string(self.log(number)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(20)..].join("\n");
            let status = self.status(number).await;
            let tasks = self.tasks(number).await;
            report += &format!("== operator {number}\n{status:?}\n{tasks:?}\n{end}\n");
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

impl Operator {
    /// In KiB.
    pub fn peak_memory(&self) -> u64 {
        let status = self.process.proc("status");
        status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
    }

    /// Kills the process, as `kill -9` does.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Sends SIGTERM, and returns the exit code.
    pub fn stop(&mut self) -> Option<i32> {
        self.process.terminate();
        let status = self.process.wait(STEP_TIMEOUT);
        status.unwrap_or_else(|| panic!("operator {} still runs {STEP_TIMEOUT:?} after SIGTERM", self.number)).code()
    }
}
