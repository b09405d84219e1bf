//! Four node processes on EigenLayer's own contracts. The keys of their operators exist only in this process, which is their wallet.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use alloy_primitives::{Address, B256, U256, keccak256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::ethereum::anvil::{self, AnvilNode};
use eigenshift_chain::{EthereumChain, Wallet};
use eigenshift_engine::http::HttpClient;
use eigenshift_engine::status::{AvsStatus, TaskStatus};
use eigenshift_env::Env;
use eigenshift_node::local::setup;
use eigenshift_testing::components;
use eigenshift_testing::process::{Finished, Running, alone, compiled, finish, free_port, private_folder};
use eigenshift_testing_eigenlayer::code::Deployer;
use eigenshift_testing_eigenlayer::middleware::create_squaring_task;
use eigenshift_testing_eigenlayer::{Core, Middleware, Quorum};
use eigenshift_types::{NodeId, Outcome};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::nodes::STEP_TIMEOUT;
use crate::operators::{FORWARDER, printed, start_chain, write};
use crate::program::eigenshift;

/// Interval for polling another process.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const BLOCK_INTERVAL: Duration = Duration::from_millis(500);

sol! {
    function setAggregator(address aggregator);
}

/// Returns the account of an operator. Its key has no pattern that a file could have by chance.
pub fn wallet(operator: u8) -> Wallet {
    Wallet::from_bytes(&keccak256(format!("operator {operator}")).0).unwrap()
}

/// Hashes a struct without nested structs as EIP-712 says. Like a wallet, it knows only the file.
pub fn hash_struct(typed: &Value, name: &str, values: &Value) -> B256 {
    let mut members = Vec::<String>::new();
    let mut words = Vec::<u8>::new();
    for field in typed["types"][name].as_array().unwrap() {
        let kind = field["type"].as_str().unwrap();
        let member = field["name"].as_str().unwrap();
        let text = values[member].as_str().map_or_else(|| values[member].to_string(), str::to_owned);
        // Addresses, numbers and 32 bytes all are one big-endian word.
        let word = if kind == "string" { keccak256(text).0 } else { text.parse::<U256>().unwrap().to_be_bytes::<32>() };
        members.push(format!("{kind} {member}"));
        words.extend(word);
    }
    let of_type = keccak256(format!("{name}({})", members.join(",")));
    keccak256([of_type.as_slice(), words.as_slice()].concat())
}

/// Returns whether the key of any operator is in these bytes: raw, hexadecimal or decimal.
fn has_key(bytes: &[u8]) -> bool {
    let mut forms: Vec<Vec<u8>> = Vec::new();
    for key in (1..=4).map(|operator| *wallet(operator).to_bytes()) {
        let texts =
            [hex::encode(key), hex::encode_upper(key), U256::from_be_bytes(key).to_string(), format!("{key:?}")];
        forms.extend(texts.map(String::into_bytes));
        forms.push(key.to_vec());
    }
    // The databases have megabytes. Most offsets need no comparison.
    let mut is_first = [false; 256];
    for form in &forms {
        is_first[usize::from(form[0])] = true;
    }
    (0..bytes.len())
        .any(|at| is_first[usize::from(bytes[at])] && forms.iter().any(|form| bytes[at..].starts_with(form)))
}

/// A node's machine: a folder with configuration, data and logs.
struct Machine {
    operator: u8,
    folder: PathBuf,
    port: u16,
    node: Option<Running>,
}

impl Machine {
    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder.join(name)).unwrap()
    }

    fn command(&self, words: &[&str]) -> Finished {
        finish(&mut eigenshift(&self.folder, words), STEP_TIMEOUT)
    }

    fn start(&mut self, more: &[&str]) {
        let mut run = eigenshift(&self.folder, ["run"]);
        run.args(more);
        // A node does not let others read its environment in /proc. So note what it gets.
        write(&self.folder, "environment", &format!("{run:?}"));
        assert!(!std::env::vars_os().any(|(_, value)| has_key(value.as_encoded_bytes())));
        self.node = Some(Running::start(&mut run, &self.folder.join("log")));
    }

    fn stop(&mut self) {
        let mut node = self.node.take().unwrap();
        node.terminate();
        assert!(node.wait(STEP_TIMEOUT).is_some_and(|status| status.success()), "{}", self.read("log"));
    }

    fn authorize_join(&self, more: &[&str]) {
        let said = self.command(&[&["operator", "authorize", "join.json"], more].concat()).success();
        let typed: Value = serde_json::from_str(&self.read("join.json")).unwrap();
        let domain = hash_struct(&typed, "EIP712Domain", &typed["domain"]);
        let message = hash_struct(&typed, typed["primaryType"].as_str().unwrap(), &typed["message"]);
        let hash = keccak256([b"\x19\x01".as_slice(), domain.as_slice(), message.as_slice()].concat());
        assert!([domain, message, hash].iter().all(|shown| said.contains(&shown.to_string())), "{said}");
        let signature = wallet(self.operator).sign_hash(hash).unwrap().to_string();
        self.command(&["operator", "authorize", "join.json", "--signature", &signature]).success();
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

pub fn files_with_a_key(folder: &Path) -> Vec<PathBuf> {
    files(folder).into_iter().filter(|path| has_key(&std::fs::read(path).unwrap())).collect()
}

/// The chain with the AVS, and the folder that holds all machines.
pub struct Workspace {
    pub env: Env,
    pub anvil: AnvilNode,
    pub chain: EthereumChain,
    pub owner: Wallet,
    pub avs: Middleware,
    pub forwarder: Address,
    pub http: HttpClient,
    pub folder: tempfile::TempDir,
}

impl Workspace {
    pub async fn new() -> Self {
        let env = Env::real();
        let (node, chain, owner, _) = start_chain(&env).await;
        let by_owner = setup(&chain, &env, &owner);
        let contracts = eigenshift_testing::chain::eigenlayer();
        let deployer = Deployer::new(&by_owner, &contracts).await;
        let core = Core::deploy(&deployer).await;
        let avs =
            Middleware::deploy(&deployer, &core, &[Quorum { multiplier: 10_u128.pow(18), minimum_stake: 10 }]).await;
        let forwarder =
            by_owner.deploy(FORWARDER, &(avs.coordinator, avs.task_manager).abi_encode_params()).await.unwrap();
        by_owner.send(avs.task_manager, setAggregatorCall { aggregator: forwarder }.abi_encode()).await.unwrap();
        for operator in 1..=4 {
            let account = wallet(operator);
            let sender = Wallet::from_bytes(&[0x50 + operator; 32]).unwrap();
            anvil::fund(&chain, &[account.address(), sender.address()], U256::from(10_u128.pow(20))).await.unwrap();
            core.deposit(&setup(&chain, &env, &account), 100).await;
        }
        let http = HttpClient::new(&env);
        let folder = tempfile::tempdir().unwrap();
        Self { env, anvil: node, chain, owner, avs, forwarder, http, folder }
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

    /// Sets up a machine whose public listener has `port`. Its node joins through the member with the port `member`.
    fn machine(&self, operator: u8, port: u16, member: u16) -> Machine {
        let folder = self.folder.path().join(format!("{operator}-{port}"));
        private_folder(&folder.join("data"));
        std::os::unix::fs::symlink(compiled(), folder.join("data/plugins")).unwrap();
        write(&folder, "sender.key", &hex::encode([0x50 + operator; 32]));
        write(&folder, "bls.key", &hex::encode([0x10 + operator; 32]));
        let config = format!(
            r#"
            [node]
            data-dir = "data"
            raft = "127.0.0.1:{raft}"
            http = "127.0.0.1:{port}"
            admin = "127.0.0.1:{admin}"

            [[avs]]
            id = "squares"
            rpc = "{rpc}"
            chain-id = 31337
            poll = "100ms"
            service-manager = "{manager}"
            registry = "{registry}"
            registry-kind = "middleware"
            component = "{plugins}/task-manager.wasm"
            manifest = "{plugins}/task-manager.avs.toml"
            grants = ["chain", "log"]
            operator = "{account}"
            operator-join = "join.json"
            sender-key = "sender.key"
            bls-key = "bls.key"
            join = ["http://127.0.0.1:{member}"]

            [[avs.transactions]]
            contract = "{forwarder}"

            [avs.cluster]
            window = "50s"      # ends when all operators have signed
            "#,
            raft = free_port(),
            admin = free_port(),
            rpc = self.anvil.url(),
            manager = self.avs.task_manager,
            registry = self.avs.coordinator,
            plugins = components().display(),
            account = wallet(operator).address(),
            forwarder = self.forwarder,
        );
        write(&folder, "eigenshift.toml", &config);
        Machine { operator, folder, port, node: None }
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

    /// Runs a command of `eigenshift operator`. It must print `count` transactions. The wallet sends each when it appears.
    async fn send_printed(&self, machine: &Machine, words: &[&str], count: usize) {
        let account = wallet(machine.operator);
        let output = words[0];
        let mut command =
            Running::start(eigenshift(&machine.folder, ["operator"]).args(words), &machine.folder.join(output));
        for step in 0..count {
            let probe = async || {
                let has_ended = command.wait(Duration::ZERO).is_some();
                let request = printed(&machine.read(output)).get(step).cloned();
                assert!(request.is_some() || !has_ended, "{}", machine.read(output));
                request
            };
            let request = self.until(output, probe).await;
            setup(&self.chain, &self.env, &account).run(&request).await.unwrap();
        }
        assert!(command.wait(STEP_TIMEOUT).is_some_and(|status| status.success()), "{}", machine.read(output));
    }

    async fn get<T: DeserializeOwned>(&self, machine: &Machine, what: &str) -> Option<T> {
        self.http.get(&machine.url(), &format!("/v1/avs/squares/{what}"), Duration::from_secs(5)).await.ok()
    }

    /// Waits until each node sees exactly these machines as voters. Returns the nodes' ids.
    async fn voters(&self, machines: &[Machine]) -> Vec<NodeId> {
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

    /// Creates a task, and waits until the contract has accepted a result that all these nodes signed.
    async fn answer(&self, machines: &[Machine], index: u32) {
        let creation = create_squaring_task(u64::from(index) + 5, 60, &[0]);
        setup(&self.chain, &self.env, &self.owner).send(self.avs.task_manager, creation).await.unwrap();
        let probe = async || {
            let tasks: Vec<TaskStatus> = self.get(&machines[0], "tasks").await?;
            tasks.into_iter().find(|task| task.index == index && task.outcome.is_some())
        };
        let task = self.until(&format!("task {index} ends"), probe).await;
        assert!(matches!(task.outcome, Some(Outcome::Finalized { .. })), "{task:?}");
        assert_eq!((task.signed, task.operators), (machines.len(), machines.len()), "{task:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_operators_complete_their_lifecycle_without_account_keys_on_nodes() {
    let _alone = alone();
    let workspace = Workspace::new().await;
    let ports = [(); 4].map(|()| free_port());
    let mut machines: Vec<Machine> = Vec::new();
    for (operator, port) in (1_u8..).zip(ports) {
        let machine = workspace.machine(operator, port, if operator == 1 { ports[1] } else { ports[0] });
        workspace.send_printed(&machine, &["register"], 2).await;
        workspace.send_printed(&machine, &["name-sender", "--contract", &workspace.forwarder.to_string()], 1).await;
        machines.push(machine);
    }

    let _mining = workspace.mine();
    machines[0].authorize_join(&["--bootstrap"]);
    machines[0].start(&["--bootstrap", "squares"]);
    workspace.voters(&machines[..1]).await;
    for machine in &mut machines[1..] {
        machine.authorize_join(&[]);
        machine.start(&[]);
    }
    let ids = workspace.voters(&machines).await;
    workspace.answer(&machines, 0).await;

    // A member needs no join authorization, and an already used one is harmless.
    std::fs::remove_file(machines[0].folder.join("join.json")).unwrap();
    for machine in &mut machines {
        machine.node.take().unwrap().kill();
        machine.start(&[]);
    }
    assert_eq!(workspace.voters(&machines).await, ids);
    workspace.answer(&machines, 1).await;

    // Operator 3 moves. Its new node replaces the old one.
    machines[2].stop();
    machines[2] = workspace.machine(3, free_port(), ports[0]);
    let said = machines[2].command(&["doctor"]).out;
    assert!(said.contains("BAD   squares join authorization") && !said.contains("operator key"), "{said}");
    workspace.send_printed(&machines[2], &["update-socket"], 1).await;
    machines[2].authorize_join(&[]);
    machines[2].start(&[]);
    assert!(!ids.contains(&workspace.voters(&machines).await[2]), "the node id is not new");
    workspace.answer(&machines, 2).await;

    let mut leaving = machines.pop().unwrap();
    leaving.command(&["avs", "pause", "squares"]).success();
    leaving.command(&["avs", "remove", "squares"]).success();
    workspace.send_printed(&leaving, &["deregister"], 1).await;
    leaving.stop();
    workspace.voters(&machines).await;
    workspace.answer(&machines, 3).await;

    for machine in &mut machines {
        machine.node.take().unwrap().kill();
    }
    assert_eq!(files(workspace.folder.path()).iter().filter(|path| path.ends_with("node.key")).count(), 5);
    assert_eq!(files_with_a_key(workspace.folder.path()), Vec::<PathBuf>::new());

    // The same search finds the key of a node with `operator-key`, and so does the doctor.
    let address = format!("operator = \"{}\"", wallet(1).address());
    let config = machines[0].read("eigenshift.toml").replace(&address, "operator-key = \"operator.key\"");
    write(&machines[0].folder, "eigenshift.toml", &config.replace("operator-join = \"join.json\"", ""));
    write(&machines[0].folder, "operator.key", &hex::encode(wallet(1).to_bytes().as_slice()));
    for machine in &mut machines {
        machine.start(&[]);
    }
    workspace.voters(&machines).await;
    let said = machines[0].command(&["doctor"]).out;
    assert!(said.contains("note  squares operator key") && said.contains(&address), "{said}");
    machines[0].node.take().unwrap().kill();
    assert_eq!(files_with_a_key(&machines[0].folder), [machines[0].folder.join("operator.key")]);
}
