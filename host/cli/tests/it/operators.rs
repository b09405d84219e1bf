//! `eigenshift operator` on EigenLayer's own contracts, on a real anvil.

mod delegates;
mod newer_core;

use std::path::Path;
use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::SolValue;
use eigenshift_bls::Curve;
use eigenshift_bls::keystore::Kdf;
use eigenshift_chain::ethereum::anvil::{self, AnvilNode, AnvilOptions, Mining};
use eigenshift_chain::registry::enrol::Coordinator;
use eigenshift_chain::registry::members::OperatorSetContracts;
use eigenshift_chain::{Chain, EthereumChain, EthereumOptions, TransactionRequest, Wallet, registry};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier, transport};
use eigenshift_eigenlayer::{Core, Middleware, Quorum};
use eigenshift_env::Env;
use eigenshift_node::local::{deploy_registry, setup};
use eigenshift_testing::chain::questions::{BATCHED, PLAIN};
use eigenshift_testing::chain::web3signer::serve;
use eigenshift_testing::nodes::Node;
use eigenshift_testing::process::{Finished, finish, free_port, share_compiled};
use eigenshift_testing::{anvil_program, components, root};
use eigenshift_types::Stake;
use serde_json::{Value, json};

use crate::program::{PROGRAM, eigenshift};

pub const FORWARDER: &str = include_str!("../../../../contracts/out/AggregatorForwarder.json");

/// Longest wait for one command.
const TIMEOUT: Duration = Duration::from_secs(180);

fn middleware_config(rpc: &str, avs: &Middleware, http: u16) -> String {
    let registry = format!("registry = \"{}\"\nregistry-kind = \"middleware\"", avs.coordinator);
    config(rpc, avs.service_manager, &registry, http)
}

fn config(rpc: &str, manager: Address, registry: &str, http: u16) -> String {
    format!(
        r#"
        [node]
        data-dir = "data"
        raft = "127.0.0.1:7101"
        http = "127.0.0.1:{http}"

        [[avs]]
        id = "squares"
        rpc = "{rpc}"
        chain-id = 31337
        poll = "100ms"
        service-manager = "{manager}"
        {registry}
        component = "plugin.wasm"
        manifest = "avs.toml"
        grants = ["chain", "log"]
        operator-key = "operator.json"
        operator-password = "password"
        bls-key = "bls.key"
        "#
    )
}

/// A chain with an AVS on EigenLayer's contracts, and the folder of an operator that is not registered yet.
struct Workspace {
    env: Env,
    node: AnvilNode,
    chain: EthereumChain,
    core: Core,
    avs: Middleware,
    operator: Wallet,
    folder: tempfile::TempDir,
}

/// Starts a chain, and returns it with the accounts of the contracts' owner and of an operator.
async fn start_chain(env: &Env) -> (AnvilNode, EthereumChain, Wallet, Wallet) {
    let options = AnvilOptions { mining: Mining::PerTransaction, ..AnvilOptions::new(anvil_program()) };
    let node = AnvilNode::start(&options, env).await.unwrap();
    let options = EthereumOptions { poll_interval: Duration::from_millis(20), ..EthereumOptions::default() };
    let chain = node.connect(options, env).await.unwrap();
    let owner = Wallet::from_bytes(&[1; 32]).unwrap();
    let operator = Wallet::from_bytes(&[2; 32]).unwrap();
    let ether = U256::from(10).pow(U256::from(21));
    anvil::fund(&chain, &[owner.address(), operator.address()], ether).await.unwrap();
    (node, chain, owner, operator)
}

/// Writes a file that only its owner may read.
pub fn write(folder: &Path, name: &str, text: &str) {
    let path = folder.join(name);
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
}

/// Writes the operator's keys. That of its account is encrypted.
fn write_keys(folder: &Path) {
    let operator = Wallet::from_bytes(&[2; 32]).unwrap();
    let cheap = Kdf::Scrypt { n: 2, r: 8, p: 1 };
    write(folder, "operator.json", &operator.to_key_file("correct horse", cheap, &Env::real()).unwrap());
    write(folder, "password", "correct horse\n");
    write(folder, "bls.key", &"03".repeat(32));
}

/// Deletes the operator's key. The configuration gets the operator's address instead, and the lines in `sender`.
fn take_key_away(folder: &Path, account: Address, sender: &str) {
    std::fs::remove_file(folder.join("operator.json")).unwrap();
    let text = std::fs::read_to_string(folder.join("eigenshift.toml")).unwrap();
    let text = text.replace("operator-key = \"operator.json\"", &format!("operator = \"{account}\""));
    write(folder, "eigenshift.toml", &text.replace("operator-password = \"password\"", sender));
}

/// Returns the transactions of the complete `cast send` lines in a command's output.
pub fn printed(said: &str) -> Vec<TransactionRequest> {
    let request = |line: &str| {
        let mut words = line.strip_prefix("  cast send ")?.strip_suffix(" --ledger")?.split(' ');
        Some(TransactionRequest::call(words.next()?.parse().unwrap(), words.next()?.parse::<Bytes>().unwrap()))
    };
    said.lines().filter_map(request).collect()
}

fn operator_command(folder: &Path, words: &[&str]) -> Finished {
    finish(&mut eigenshift(folder, [&["operator"], words].concat()), TIMEOUT)
}

/// Returns the words after `eigenshift operator` of each command in a part of the page about registering.
fn page_commands(from: &str, to: &str) -> Vec<String> {
    let page = std::fs::read_to_string(root().join("docs/how-to/register-by-hand.md")).unwrap();
    let part = &page[page.find(from).unwrap()..];
    let part = &part[..part.find(to).unwrap_or(part.len())];
    part.lines().filter_map(|line| line.strip_prefix("eigenshift operator ")).map(str::to_owned).collect()
}

impl Workspace {
    async fn new() -> Self {
        let env = Env::real();
        let (node, chain, owner, operator) = start_chain(&env).await;
        let owner = setup(&chain, &env, &owner);
        let contracts = eigenshift_testing::chain::eigenlayer();
        let deployer = Deployer::new(&owner, &contracts).await.unwrap();
        let core = Core::deploy(&deployer).await.unwrap();
        let quorum = Quorum { multiplier: 10_u128.pow(18), minimum_stake: 10 };
        let avs = Middleware::deploy(&deployer, &core, &[quorum, quorum]).await.unwrap();
        let workspace = Self { env, node, chain, core, avs, operator, folder: tempfile::tempdir().unwrap() };
        workspace.write("eigenshift.toml", &workspace.config(8101));
        write_keys(workspace.folder.path());
        workspace
    }

    fn write(&self, name: &str, text: &str) {
        write(self.folder.path(), name, text);
    }

    fn config(&self, http: u16) -> String {
        middleware_config(self.node.url(), &self.avs, http)
    }

    fn run(&self, words: &[&str]) -> Finished {
        operator_command(self.folder.path(), words)
    }

    async fn deposit(&self, amount: u128) {
        self.core.deposit(&setup(&self.chain, &self.env, &self.operator), amount).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_registers_step_by_step_and_learns_what_is_missing() {
    let workspace = Workspace::new().await;
    let run = |words: &[&str]| workspace.run(words);

    assert!(run(&["status"]).success().contains("to do: become an operator of EigenLayer"));
    let dry = run(&["register", "--dry-run"]).success();
    assert!(dry.contains("become an operator of EigenLayer:") && dry.contains("data  0x"), "{dry}");
    assert!(run(&["status"]).success().contains("operator of EigenLayer  no"), "a dry run sends nothing");

    // The first step works without stake, the second one does not. After the deposit, the same command continues with
    // the second step.
    let stopped = run(&["register", "--quorums", "0,1"]);
    assert!(stopped.code == Some(1) && stopped.err.contains("BelowMinimumStakeRequirement"), "{stopped:?}");
    assert!(
        stopped.err.contains("quorum 0 needs a stake of 10, and the operator has 0: deposit tokens"),
        "{stopped:?}"
    );
    assert!(run(&["status"]).success().contains("note: quorum 0 needs a stake of 10"));
    workspace.deposit(100).await;
    let said = run(&["register", "--quorums", "0,1"]).success();
    assert!(!said.contains("become an operator") && said.contains("register with the AVS: done"), "{said}");
    assert_eq!(run(&["register", "--quorums", "0,1"]).success(), "The operator is registered.\n");

    // When the node's URL has changed, the same command publishes the new one.
    workspace.write("eigenshift.toml", &workspace.config(8102));
    assert!(run(&["status"]).success().contains("to do: publish the node's URL"));
    assert!(run(&["register"]).success().contains("publish the node's URL: done"));
    let said = run(&["status", "--quorums", "0, 1"]).success();
    assert!(said.contains("quorum 1  member: yes, stake 100, minimum 10\nnothing is missing"), "{said}");

    // The command refuses a BLS key that is not the registered one, before it sends a transaction.
    workspace.write("bls.key", &"04".repeat(32));
    assert!(run(&["status"]).err.contains("registered with another BLS key"));
    assert!(run(&["register"]).err.contains("registered with another BLS key"));
    workspace.write("bls.key", &"03".repeat(32));
    assert!(run(&["deregister"]).success().contains("leave the AVS: done"));
    assert_eq!(run(&["deregister"]).success(), "The operator is in none of these quorums.\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_and_doctor_report_missing_stake_and_a_sender_that_cannot_pay() {
    let env = Env::real();
    let (node, chain, owner, operator) = start_chain(&env).await;
    let owner = setup(&chain, &env, &owner);
    let contract = deploy_registry(&owner, Curve::Bn254).await.unwrap();
    owner.send(contract, registry::allow_calldata(&[operator.address()])).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let plugin = components().join("price-oracle").display().to_string();
    let lines = format!("registry = \"{contract}\"\nsender-key = \"sender.key\"");
    let text = config(node.url(), Address::repeat_byte(5), &lines, free_port())
        .replace(":7101", &format!(":{}", free_port()))
        .replace("plugin.wasm", &format!("{plugin}.wasm"))
        .replace("\"avs.toml", &format!("\"{plugin}.avs.toml"));
    write(folder.path(), "eigenshift.toml", &text);
    write(folder.path(), "sender.key", &"05".repeat(32));
    write_keys(folder.path());
    operator_command(folder.path(), &["register"]).success();
    let sender = Wallet::from_bytes(&[5; 32]).unwrap().address();
    let status = || operator_command(folder.path(), &["status"]).success();
    let doctor = || finish(&mut eigenshift(folder.path(), ["doctor"]), TIMEOUT).out;

    let said = status();
    assert!(said.contains("has no stake") && said.contains("has 0 ether") && !said.contains("nothing is"), "{said}");
    let said = doctor();
    assert!(said.contains("BAD   squares stake") && said.contains("BAD   squares sender"), "{said}");

    let data = registry::set_stakes_calldata(operator.address(), &[(0, Stake::from(100))]);
    owner.run(&TransactionRequest { gas: Some(1_000_000), ..TransactionRequest::call(contract, data) }).await.unwrap();
    anvil::fund(&chain, &[sender], U256::from(1000)).await.unwrap();
    let said = status();
    assert!(!said.contains("has no stake") && said.contains("one transaction needs about"), "{said}");

    anvil::fund(&chain, &[sender], U256::from(10_u64.pow(18))).await.unwrap();
    assert!(status().ends_with("nothing is missing\n"));
    let said = doctor();
    assert!(said.contains("good  squares stake") && said.contains("good  squares sender"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_says_once_why_answers_go_alone_with_or_without_a_running_node() {
    let env = Env::real();
    let (node, chain, owner, _) = start_chain(&env).await;
    let owner = setup(&chain, &env, &owner);
    let contract = deploy_registry(&owner, Curve::Bn254).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let plugin = components().join("price-oracle").display().to_string();
    let manifest = std::fs::read_to_string(format!("{plugin}.avs.toml")).unwrap();
    write(folder.path(), "avs.toml", &format!("{manifest}\n[batch]\nwait = \"10s\"\n"));
    write_keys(folder.path());
    let doctor = |manager: Address, http: u16, cluster: &str| {
        let text = config(node.url(), manager, &format!("registry = \"{contract}\""), http)
            .replace(":7101", &format!(":{}", free_port()))
            .replace("plugin.wasm", &format!("{plugin}.wasm"));
        write(folder.path(), "eigenshift.toml", &format!("{text}\n[avs.cluster]\n{cluster}\n"));
        finish(&mut eigenshift(folder.path(), ["doctor"]), TIMEOUT).out
    };

    let manager = owner.deploy(PLAIN, &contract.abi_encode()).await.unwrap();
    let said = doctor(manager, free_port(), "max-open-tasks = 4\nexpiry = \"10s\"");
    let warnings: Vec<&str> = said.lines().filter(|line| line.starts_with("warn  squares batch: ")).collect();
    assert_eq!(warnings.len(), 3, "{said}");
    for (warning, fix) in warnings.iter().zip(["inherit Batches.sol", "max-open-tasks=16", "expiry=20s"]) {
        assert!(warning.contains(fix), "{fix}: {said}");
    }

    // This server stands in for a running node. The doctor finds the cause of its first warning too.
    let manager = owner.deploy(BATCHED, &contract.abi_encode()).await.unwrap();
    let known = "batches need rotation-mode = \"assignment\", which only a new cluster can choose";
    let warnings = [known, "a batch needs too much gas"].map(|why| format!("answers go on chain alone: {why}"));
    let ready = json!({ "ready": true, "problems": {}, "warnings": { "squares": warnings } }).to_string();
    let running = serve(move |request, _| match request {
        "GET /eigen/node" | "GET /readyz" => (200, ready.clone()),
        _ => (404, "Not Found".to_owned()),
    });
    let said = doctor(manager, running.await.port(), "rotation-mode = \"leadership\"");
    assert!(said.contains("good  squares batch: the service manager takes batches"), "{said}");
    assert_eq!(said.matches("rotation-mode = \"assignment\"").count(), 1, "{said}");
    assert!(said.contains("warn  squares node: answers go on chain alone: a batch needs too much gas"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_that_stays_missing_after_its_transaction_is_paid_only_once() {
    let (node, chain, _, operator) = start_chain(&Env::real()).await;
    // This code returns 32 zero bytes to every call. So it accepts each registration, and knows no operator.
    let registry = Address::repeat_byte(7);
    chain.raw_request("anvil_setCode", json!([registry, "0x60206000f3"])).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    write(
        folder.path(),
        "eigenshift.toml",
        &config(node.url(), Address::repeat_byte(5), &format!("registry = \"{registry}\""), 8101),
    );
    write_keys(folder.path());
    let stopped = operator_command(folder.path(), &["register"]);
    assert!(stopped.code == Some(1) && stopped.err.contains("it is not sent again"), "{stopped:?}");
    assert_eq!(chain.transaction_count(operator.address()).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_of_the_page_about_registering_work_in_their_order() {
    let workspace = Workspace::new().await;
    workspace.deposit(100).await;
    let commands = page_commands("", "## With an operator set");
    assert!(commands.len() >= 6, "{commands:?}");
    for command in commands {
        workspace.run(&command.split(' ').collect::<Vec<_>>()).success();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registering_leaves_the_socket_of_other_software_until_it_is_told_to_replace_it() {
    let workspace = Workspace::new().await;
    workspace.deposit(100).await;
    assert!(workspace.run(&["update-socket"]).err.contains("not registered with the AVS"));
    workspace.run(&["register"]).success();
    let setup = setup(&workspace.chain, &workspace.env, &workspace.operator);
    let head = workspace.chain.head().await.unwrap().block.hash;
    let coordinator = Coordinator::find(&workspace.chain, workspace.avs.coordinator, head).await.unwrap();
    setup.run(&coordinator.update_socket("203.0.113.7:9000")).await.unwrap();

    // The second quorum is a new registration, which has a socket of its own.
    workspace.run(&["register", "--quorums", "0,1"]).success();
    let said = workspace.run(&["status", "--quorums", "0,1"]).success();
    assert!(said.contains("\"203.0.113.7:9000\"") && said.contains("note: another program"), "{said}");
    assert!(said.contains("quorum 1  member: yes") && said.ends_with("nothing is missing\n"), "{said}");
    assert!(workspace.run(&["update-socket", "--dry-run"]).success().contains("data  0x"));
    assert!(workspace.run(&["update-socket"]).success().contains("publish the node's URL: done"));
    assert!(workspace.run(&["status"]).success().contains("published URL  \"http://127.0.0.1:8101\""));
    assert_eq!(workspace.run(&["update-socket"]).success(), "The URL is published.\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_registration_dropped_by_a_reorg_can_be_repeated() {
    let workspace = Workspace::new().await;
    workspace.deposit(100).await;
    workspace.run(&["register"]).success();
    // Each of the command's two transactions has a block of its own.
    workspace.chain.raw_request("anvil_reorg", json!([2, []])).await.unwrap();
    assert!(workspace.run(&["status"]).success().contains("to do: become an operator of EigenLayer"));
    workspace.run(&["register"]).success();
    assert!(workspace.run(&["status"]).success().ends_with("nothing is missing\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_registers_its_operator_when_it_starts() {
    let workspace = Workspace::new().await;
    workspace.deposit(100).await;
    let component = components().join("task-manager");
    let text = workspace.config(free_port()).replace("127.0.0.1:7101", &format!("127.0.0.1:{}", free_port()));
    let text = text.replace("\"plugin.wasm\"", &format!("\"{}.wasm\"", component.display()));
    let text = text.replace("\"avs.toml\"", &format!("\"{}.avs.toml\"", component.display()));
    let text = text.replace("bls-key", "register = [1]\nbls-key");
    workspace.write("eigenshift.toml", &format!("{text}\n[[avs.transactions]]\ncontract = \"service-manager\"\n"));
    let node = Node::new(Path::new(PROGRAM), workspace.folder.path());
    share_compiled(&node.data);
    node.spawn(&["--bootstrap", "squares"]).until(&node.log, "the operator is registered", |_| {
        workspace.run(&["status", "--quorums", "1"]).success().ends_with("nothing is missing\n").then_some(())
    });
}

/// Makes the contract forget the operator's allocation delay, which operators from before slashing never set.
async fn forget_allocation_delay(chain: &EthereumChain, manager: Address, operator: Address) {
    for slot in 0..400_u64 {
        let key = keccak256((operator, U256::from(slot)).abi_encode());
        let value = chain.raw_request("eth_getStorageAt", json!([manager, key, "latest"])).await.unwrap();
        if value.as_str().is_some_and(|value| value.trim_start_matches("0x").bytes().any(|digit| digit != b'0')) {
            chain.raw_request("anvil_setStorageAt", json!([manager, key, B256::ZERO])).await.unwrap();
            return;
        }
    }
    panic!("the contract knows nothing about the operator");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_that_must_wait_for_eigenlayer_learns_until_when() {
    let env = Env::real();
    let (node, chain, owner, operator) = start_chain(&env).await;
    let owner = setup(&chain, &env, &owner);
    let contracts = eigenshift_testing::chain::eigenlayer();
    let deployer = Deployer::new(&owner, &contracts).await.unwrap();
    let source = Source::deploy_with(&deployer, [40, 30]).await.unwrap();
    let verifier = Verifier::deploy(&deployer).await.unwrap();
    let set = source.create_set(&deployer, verifier, 5, vec![source.core.strategy], 3600).await.unwrap();
    let by_operator = setup(&chain, &env, &operator);
    source.core.deposit(&by_operator, 1_000).await.unwrap();
    let head = chain.head().await.unwrap().block.hash;
    let registry = OperatorSetContracts::find(&chain, set, head).await.unwrap();
    by_operator.run(&registry.become_operator("")).await.unwrap();
    forget_allocation_delay(&chain, source.core.allocations, operator.address()).await;

    let folder = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| operator_command(folder.path(), words);
    let registry = format!(
        "registry-kind = \"operator-set\"\nregistry = \"{}\"\nverifier = \"{}\"\noperator-set = 5\nallocate = 10",
        set.registry, set.verifier
    );
    write(folder.path(), "eigenshift.toml", &config(node.url(), set.avs, &registry, 8101));
    write_keys(folder.path());
    let mine = async |blocks: u64| chain.raw_request("anvil_mine", json!([format!("{blocks:#x}")])).await.unwrap();
    let wait = async |words: &str| {
        let said = run(&["register"]).err;
        let (_, rest) = said.split_once(words).unwrap_or_else(|| panic!("{said}"));
        let block: u64 = rest.split(' ').next().unwrap().parse().unwrap();
        let now = chain.head().await.unwrap().block.number;
        assert!((now + 2..now + 45).contains(&block), "{now}: {said}");
        mine(block - now).await;
    };
    wait("EigenLayer lets the operator allocate stake from block ").await;
    let said = run(&["register"]).success();
    assert!(said.contains("allocate stake to the AVS: done"), "{said}");
    run(&["deregister"]).success();
    wait("the operator can join the operator set that it has left from block ").await;
    assert!(run(&["register"]).success().ends_with("The operator is registered.\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_joins_an_operator_set_and_sees_when_it_is_in_the_operator_table() {
    let env = Env::real();
    let (node, chain, owner, operator) = start_chain(&env).await;
    let owner = setup(&chain, &env, &owner);
    let contracts = eigenshift_testing::chain::eigenlayer();
    let deployer = Deployer::new(&owner, &contracts).await.unwrap();
    let source = Source::deploy(&deployer).await.unwrap();
    let verifier = Verifier::deploy(&deployer).await.unwrap();
    let set = source.create_set(&deployer, verifier, 5, vec![source.core.strategy], 3600).await.unwrap();
    source.core.deposit(&setup(&chain, &env, &operator), 1_000).await.unwrap();

    let folder = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| operator_command(folder.path(), words);
    let registry = format!(
        "registry-kind = \"operator-set\"\nregistry = \"{}\"\nverifier = \"{}\"\noperator-set = 5\nallocate = 10",
        set.registry, set.verifier
    );
    write(folder.path(), "eigenshift.toml", &config(node.url(), set.avs, &registry, 8101));
    write_keys(folder.path());
    assert!(run(&["status"]).success().contains("to do: become an operator of EigenLayer"));
    let said = run(&["register"]).success();
    for step in ["become an operator", "register the BLS key", "allocate stake", "register with the AVS"] {
        assert!(said.contains(step), "{step}: {said}");
    }
    assert_eq!(run(&["register"]).success(), "The operator is registered.\n");
    let said = run(&["status"]).success();
    assert!(said.contains("member of operator set 5  yes") && said.contains("has no operator table yet"), "{said}");
    assert!(!said.contains("nothing is missing"), "{said}");

    // EigenLayer signs the tables of both sets, and brings only the other one.
    let other = source.create_set(&deployer, verifier, 6, vec![source.core.strategy], 3600).await.unwrap();
    transport(&chain, &[other], &[(&owner, verifier)]).await.unwrap();
    assert!(run(&["status"]).success().contains("has no operator table yet"));
    for command in page_commands("## With an operator set", "\n## ") {
        let said = run(&command.split(' ').collect::<Vec<_>>()).success();
        assert!(said.contains("transport the operator table: done"), "{said}");
    }
    assert_eq!(run(&["update-table"]).success(), "The AVS's chain has the newest operator table.\n");
    let said = run(&["status"]).success();
    assert!(said.contains("newest operator table  0 hours old, valid\noperator in that table  yes"), "{said}");
    let refused = run(&["deregister", "--quorums", "5"]).refused();
    assert!(refused.contains("omit --quorums") && !refused.contains("warning"), "{refused}");
    assert!(run(&["deregister"]).success().contains("leave the AVS: done"));
    assert!(run(&["status"]).success().contains("member of operator set 5  no"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_names_the_account_that_sends_its_transactions() {
    let workspace = Workspace::new().await;
    workspace.deposit(100).await;
    workspace.run(&["register"]).success();
    let owner = Wallet::from_bytes(&[1; 32]).unwrap();
    let arguments = (workspace.avs.coordinator, workspace.avs.task_manager).abi_encode_params();
    let forwarder =
        setup(&workspace.chain, &workspace.env, &owner).deploy(FORWARDER, &arguments).await.unwrap().to_string();
    let naming = ["name-sender", "--contract", &forwarder];
    assert!(workspace.run(&naming).err.contains("set sender-key"));
    workspace.write("sender.key", &"05".repeat(32));
    workspace
        .write("eigenshift.toml", &workspace.config(8101).replace("bls-key", "sender-key = \"sender.key\"\nbls-key"));
    assert!(
        workspace.run(&["name-sender"]).err.contains("choose another --contract"),
        "the service manager knows no accounts"
    );
    let text = std::fs::read_to_string(workspace.folder.path().join("eigenshift.toml")).unwrap();
    workspace.write("eigenshift.toml", &format!("{text}\n[[avs.transactions]]\ncontract = \"{forwarder}\"\n"));
    let advice = format!("name-sender --contract {forwarder}");
    assert!(workspace.run(&["status"]).success().contains(&advice));
    assert!(workspace.run(&naming).success().contains("name the account in sender-key: done"));
    assert!(!workspace.run(&["status"]).success().contains(&advice));
    assert_eq!(workspace.run(&naming).success(), "The contract knows the account.\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_key_transactions_are_printed_or_written_for_a_safe() {
    let workspace = Workspace::new().await;
    let folder = workspace.folder.path();
    let account = workspace.operator.address();
    let rpc = workspace.node.url().replace("://", "://user:key-of-the-endpoint@");
    workspace.write("eigenshift.toml", &middleware_config(&rpc, &workspace.avs, 8101));
    take_key_away(folder, account, "sender-key = \"sender.key\"");
    let wallet = setup(&workspace.chain, &workspace.env, &workspace.operator);

    let said = workspace.run(&["register", "--dry-run"]).success();
    assert!(
        said.contains(&format!("--from {account} --nonce 0 --chain 31337")) && !said.contains("key-of-the"),
        "{said}"
    );
    wallet.run(&printed(&said)[0]).await.unwrap();
    // Nobody is asked to sign a transaction that reverts.
    let said = workspace.run(&["register"]).refused();
    assert!(said.contains("quorum 0 needs a stake of 10"), "{said}");

    workspace.deposit(100).await;
    assert!(workspace.run(&["register", "--safe", "bls.key"]).refused().contains("choose another name"));
    for (words, registered) in [(vec!["register", "--dry-run"], "yes"), (vec!["deregister"], "no")] {
        workspace.run(&[words, vec!["--safe", "batch.json"]].concat()).success();
        let batch: Value = serde_json::from_slice(&std::fs::read(folder.join("batch.json")).unwrap()).unwrap();
        let field = |name: &str| batch["transactions"][0][name].as_str().unwrap().to_owned();
        assert!(batch["chainId"] == "31337" && field("value") == "0", "{batch}");
        wallet.send(field("to").parse().unwrap(), field("data").parse::<Bytes>().unwrap()).await.unwrap();
        assert!(workspace.run(&["status"]).success().contains(&format!("registered with the AVS  {registered}")));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_key_the_sender_can_bring_the_operator_table() {
    let env = Env::real();
    let (node, chain, owner, operator) = start_chain(&env).await;
    let owner = setup(&chain, &env, &owner);
    let contracts = eigenshift_testing::chain::eigenlayer();
    let deployer = Deployer::new(&owner, &contracts).await.unwrap();
    let source = Source::deploy(&deployer).await.unwrap();
    let verifier = Verifier::deploy(&deployer).await.unwrap();
    let set = source.create_set(&deployer, verifier, 5, vec![source.core.strategy], 3600).await.unwrap();
    let wallet = setup(&chain, &env, &operator);
    source.core.deposit(&wallet, 1_000).await.unwrap();

    let folder = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| operator_command(folder.path(), words);
    let registry = format!(
        "registry-kind = \"operator-set\"\nregistry = \"{}\"\nverifier = \"{}\"\noperator-set = 5\nallocate = 10",
        set.registry, set.verifier
    );
    let configure = |sender: &str| {
        write(folder.path(), "eigenshift.toml", &config(node.url(), set.avs, &registry, 8101));
        write_keys(folder.path());
        take_key_away(folder.path(), operator.address(), sender);
    };
    // The signer's port is taken, and nobody listens.
    let dead = tokio::net::TcpSocket::new_v4().unwrap();
    dead.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let sender = Wallet::from_bytes(&[5; 32]).unwrap().address();
    anvil::fund(&chain, &[sender], U256::from(10_u64.pow(18))).await.unwrap();
    configure(&format!("sender = \"{sender}\"\nsender-signer = \"http://{}\"", dead.local_addr().unwrap()));
    while let Some(request) = printed(&run(&["register", "--dry-run"]).success()).pop() {
        wallet.run(&request).await.unwrap();
    }
    let other = source.create_set(&deployer, verifier, 6, vec![source.core.strategy], 3600).await.unwrap();
    transport(&chain, &[other], &[(&owner, verifier)]).await.unwrap();

    assert_eq!(printed(&run(&["update-table"]).success()).len(), 1);
    let said = run(&["update-table", "--from-sender"]).refused();
    assert!(said.contains("web3signer at http://127.0.0.1:") && said.contains("cannot be reached"), "{said}");
    configure("sender-key = \"sender.key\"");
    write(folder.path(), "sender.key", &"05".repeat(32));
    assert!(run(&["update-table", "--from-sender"]).success().contains("transport the operator table: done"));
    assert!(run(&["status"]).success().contains("operator in that table  yes"));
}
