//! Four node processes on EigenLayer's own contracts. The keys of their operators exist only in this process, which is their wallet.

use std::ops::Deref;
use std::path::{Path, PathBuf};

use alloy_primitives::{Address, B256, U256, keccak256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::Wallet;
use eigenshift_chain::ethereum::anvil;
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::{Core, Middleware, Quorum};
use eigenshift_engine::status::TaskStatus;
use eigenshift_node::local::setup;
use eigenshift_testing::chain::create_squaring_task;
use eigenshift_testing::components;
use eigenshift_testing::nodes::files;
use eigenshift_testing::process::{Running, alone, free_port};
use eigenshift_types::Outcome;
use serde_json::Value;

use crate::machines::{AvsTestbed, Machine, wallet};
use crate::operators::{FORWARDER, printed, write};

sol! {
    function setAggregator(address aggregator);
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

impl Machine {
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

pub fn files_with_a_key(folder: &Path) -> Vec<PathBuf> {
    files(folder).into_iter().filter(|path| has_key(&std::fs::read(path).unwrap())).collect()
}

/// A testbed with an AVS on EigenLayer's middleware.
pub struct Workspace {
    testbed: AvsTestbed,
    pub avs: Middleware,
    pub forwarder: Address,
}

impl Deref for Workspace {
    type Target = AvsTestbed;

    fn deref(&self) -> &AvsTestbed {
        &self.testbed
    }
}

impl Workspace {
    pub async fn new() -> Self {
        let testbed = AvsTestbed::new("squares").await;
        let env = &testbed.env;
        let chain = &testbed.chain;
        let by_owner = setup(chain, env, &testbed.owner);
        let contracts = eigenshift_testing::chain::eigenlayer();
        let deployer = Deployer::new(&by_owner, &contracts).await.unwrap();
        let core = Core::deploy(&deployer).await.unwrap();
        let avs = Middleware::deploy(&deployer, &core, &[Quorum { multiplier: 10_u128.pow(18), minimum_stake: 10 }])
            .await
            .unwrap();
        let forwarder =
            by_owner.deploy(FORWARDER, &(avs.coordinator, avs.task_manager).abi_encode_params()).await.unwrap();
        by_owner.send(avs.task_manager, setAggregatorCall { aggregator: forwarder }.abi_encode()).await.unwrap();
        for operator in 1..=4 {
            let account = wallet(operator);
            let sender = Wallet::from_bytes(&[0x50 + operator; 32]).unwrap();
            anvil::fund(chain, &[account.address(), sender.address()], U256::from(10_u128.pow(20))).await.unwrap();
            core.deposit(&setup(chain, env, &account), 100).await.unwrap();
        }
        Self { testbed, avs, forwarder }
    }

    /// Sets up a machine whose public listener has `port`. Its node joins through the member with the port `member`.
    fn machine(&self, operator: u8, port: u16, member: u16) -> Machine {
        let machine = self.empty_machine(operator, port);
        write(&machine.folder, "sender.key", &hex::encode([0x50 + operator; 32]));
        write(&machine.folder, "bls.key", &hex::encode([0x10 + operator; 32]));
        let config = format!(
            r#"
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
            rpc = self.chain_node.url(),
            manager = self.avs.task_manager,
            registry = self.avs.coordinator,
            plugins = components().display(),
            account = wallet(operator).address(),
            forwarder = self.forwarder,
        );
        machine.configure(&config);
        machine
    }

    /// Runs a command of `eigenshift operator`. It must print `count` transactions. The wallet sends each when it appears.
    async fn send_printed(&self, machine: &Machine, words: &[&str], count: usize) {
        let account = wallet(machine.operator);
        let output = words[0];
        let log = machine.folder.join(output);
        let mut command = Running::start(machine.prepare(&["operator"]).args(words), &log);
        for step in 0..count {
            let request = command.until(&log, output, |said| printed(said).get(step).cloned());
            setup(&self.chain, &self.env, &account).run(&request).await.unwrap();
        }
        assert_eq!(command.exit_code(), Some(0), "{}", machine.read(output));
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
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_operators_complete_their_lifecycle_without_account_keys_on_nodes() {
    let _alone = alone();
    // The nodes inherit this environment.
    assert!(!std::env::vars_os().any(|(_, value)| has_key(value.as_encoded_bytes())));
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
        machine.kill();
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
        machine.kill();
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
    machines[0].kill();
    assert_eq!(files_with_a_key(&machines[0].folder), [machines[0].folder.join("operator.key")]);
}
