//! Clusters of three members that were killed in the middle of their work.
//!
//! Question 0 is answered. The answer to question 1 is in a pending transaction. Only the first member, which led, has signed question 2,
//! and only its log has an entry for question 3, uncommitted. The third member's log ends before question 2. From 0.2 on, the first
//! member has an open proposal, and the second has withdrawn one.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use alloy_primitives::{Address, U256};
use alloy_sol_types::{SolCall, SolEvent};
use eigenshift_chain::deploy::init_code;
use eigenshift_chain::ethereum::anvil::DEVELOPMENT_ACCOUNTS;
use eigenshift_chain::registry::set_stakes_calldata;
use eigenshift_testing::nodes::{Node, Proxy, example};
use eigenshift_testing::process::{alone, finish};
use eigenshift_testing::releases::{self, Release, V0_1};
use eigenshift_testing::root;
use eigenshift_types::Stake;
use serde_json::{Value, json};

use super::chain::Chain;
use super::ecdsa::{Answered, askCall};
use super::node::Member;
use super::{COMMAND_TIMEOUT, pack};

const ARCHIVE: &str = "three-members.tar.gz";
const ID: &str = "frozen";

/// Each block adds a copy of the state to a frozen chain, so there are few.
const POLLS_PER_BLOCK: u32 = 15;

struct Cluster {
    members: [Member; 3],
    chain: Chain,
    contract: Address,
}

impl Cluster {
    fn new(program: &Path, folder: &Path, chain: Chain, contract: Address) -> Self {
        let members = [1, 2, 3].map(|number| Member::on(Node::numbered(program, folder, number), ID));
        Self { members, chain, contract }
    }

    /// `rest` continues the section `[[avs]]`.
    fn configure(&self, member: usize, rpc: &str, rest: &str) {
        self.members[member].node.configure(&format!(
            r#"
            heartbeat = "100ms"
            election = "2s"
            down-after = "60s"

            [[avs]]
            id = "{ID}"
            rpc = "{rpc}"
            chain-id = 31337
            poll = "100ms"
            service-manager = "{contract}"
            registry = "{registry}"
            component = "plugin.wasm"
            manifest = "avs.toml"
            grants = ["chain", "log"]
            operator-key = "{keys}.key"
            bls-key = "{keys}.bls"
            {rest}
            "#,
            contract = self.contract,
            registry = example::REGISTRY,
            keys = example::keys().join(format!("operator-{}", member + 1)).display(),
        ));
    }

    fn ask(&self) {
        self.chain.send(self.contract, &askCall { number: U256::from(12) }.abi_encode());
    }

    /// The indexes of the questions that the contract has answers to.
    fn answered(&self) -> Vec<u32> {
        let filter = json!([{ "address": self.contract, "topics": [Answered::SIGNATURE_HASH], "fromBlock": "0x0" }]);
        let logs = self.chain.rpc("eth_getLogs", filter);
        let index = |log: &Value| log["topics"][1].as_str().unwrap().parse::<U256>().unwrap().to();
        let mut indexes: Vec<u32> = logs.as_array().unwrap().iter().map(index).collect();
        indexes.sort_unstable();
        indexes
    }

    /// Mines blocks until a condition holds.
    fn until(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let mut polls = 0_u32;
        self.members[0].until(what, || {
            polls += 1;
            if polls.is_multiple_of(POLLS_PER_BLOCK) {
                self.chain.mine();
            }
            holds()
        });
    }
}

/// The digests that a member has signed for a task, according to its audit trail.
fn signed(member: &Member, task: u32) -> Vec<Value> {
    let files = member.node.data.join("audit").read_dir().unwrap();
    let trail: String = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    let lines = trail.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let signatures = lines.filter(|line| line["event"] == "signature" && line["task"] == task);
    let mut digests: Vec<Value> = signatures.map(|line| line["digest"].clone()).collect();
    digests.dedup();
    digests
}

/// Deploys the example's registry with three operators, and the release's contract `Squares`.
fn deploy(program: &Path, release: Release, folder: &Path) -> (Chain, Address) {
    let chain = Chain::in_the_past(31337);
    example::deploy(program, "develop", chain.url());
    let registry: Address = example::REGISTRY.parse().unwrap();
    for (operator, stake) in DEVELOPMENT_ACCOUNTS[1..5].iter().zip([100, 100, 100, 0]) {
        chain.send(registry, &set_stakes_calldata(*operator, &[(0, Stake::from(stake))]));
    }
    let artifact = format!("{}:plugins/onchain-squares/contracts/out/Squares.json", release.commit);
    let artifact = finish(Command::new("git").args(["show", &artifact]).current_dir(root()), COMMAND_TIMEOUT).success();
    let contract = chain.create(&init_code(&artifact).unwrap(), &[registry]);
    // Drops the states of the blocks so far.
    chain.save(&folder.join("chain.json"));
    let short = Chain::in_the_past(31337);
    short.resume(&folder.join("chain.json"));
    (short, contract)
}

/// Starts three voters on the release's ledger version.
fn bootstrap(cluster: &mut Cluster, release: Release, second_rpc: &str) {
    let join = format!("join = [{:?}]", cluster.members[0].node.url());
    let settings = "[avs.cluster]\nthresholds = [66]\nexpiry = '1h'\nconfirmations = 0\nrotation-mode = 'assignment'";
    cluster.configure(0, cluster.chain.url(), settings);
    cluster.configure(1, second_rpc, &join);
    cluster.configure(2, cluster.chain.url(), &join);
    cluster.members[0].node.start(&["--found", ID]);
    cluster.members[0].until("it leads", || cluster.members[0].leads());
    cluster.members[1..].iter_mut().for_each(|member| member.node.start(&[]));
    cluster.until("all three vote", || cluster.members.iter().all(|member| member.node.voters(ID).len() == 3));
    cluster.until("the ledger has the release's version", || {
        let is_behind = |member: &&Member| member.status()["settings"]["ledger_version"] != release.ledger_version;
        let behind: Vec<&Member> = cluster.members.iter().filter(is_behind).collect();
        behind.iter().for_each(|member| drop(member.command(&["cluster", "upgrade"])));
        behind.is_empty()
    });
}

#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_three_members() {
    let _alone = alone();
    let release = Release::selected();
    let program = releases::program("eigenshift");
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let plugin = release.frozen().join("plugins/onchain-squares");
    let mut manifest: toml::Table = std::fs::read_to_string(plugin.join("avs.toml")).unwrap().parse().unwrap();
    manifest.remove("trigger");
    std::fs::write(folder.join("avs.toml"), manifest.to_string()).unwrap();
    std::fs::copy(plugin.join("plugin.wasm"), folder.join("plugin.wasm")).unwrap();
    let (chain, contract) = deploy(&program, release, folder);
    let proxy = Proxy::start(chain.url().trim_start_matches("http://"));
    let mut cluster = Cluster::new(&program, folder, chain, contract);
    bootstrap(&mut cluster, release, &proxy.url);
    let [first, second, _] = &cluster.members;
    if release != V0_1 {
        second.command(&["cluster", "set", "retention=2000"]).success();
        second.command(&["cluster", "withdraw"]).success();
        first.command(&["cluster", "set", "retention=3000"]).success();
    }
    let phases = || Vec::from_iter(first.tasks().iter().rev().map(|task| task["phase"].clone()));

    cluster.ask();
    cluster.until("question 0 is answered", || cluster.answered() == [0] && phases() == ["finalized"]);

    cluster.chain.hold_transactions();
    cluster.ask();
    first.until("the answer to question 1 is pending", || {
        phases() == ["finalized", "submitting"] && cluster.chain.rpc("txpool_status", json!([]))["pending"] == "0x1"
    });
    assert!(first.leads());
    let nodes = cluster.members.each_ref().map(|member| member.status()["node"].clone());

    cluster.members[2].node.kill();
    proxy.set_delay(Duration::from_secs(3600));
    cluster.chain.rpc("anvil_dropAllTransactions", json!([]));
    cluster.ask();
    let [first, second, _] = &cluster.members;
    first.until("it has signed question 2", || signed(first, 2).len() == 1 && second.tasks().len() == 3);
    let state = json!({ "contract": contract, "nodes": nodes, "settings": first.status()["settings"], "tasks": first.tasks() });
    std::fs::write(folder.join("state.json"), state.to_string()).unwrap();

    cluster.members[1].node.kill();
    let [first, second, _] = &cluster.members;
    let log = || std::fs::read(first.node.data.join("raft/raft.journal")).unwrap();
    let committed = log();
    cluster.chain.rpc("anvil_dropAllTransactions", json!([]));
    cluster.ask();
    first.until("its log has an uncommitted entry", || log() != committed);
    assert!(first.leads() && first.tasks().len() == 3 && signed(second, 2).is_empty());
    cluster.members[0].node.kill();

    assert_eq!(cluster.answered(), [0]);
    cluster.chain.save_with_history(&folder.join("chain.json"));
    let files = ["avs.toml", "chain.json", "data-1", "data-2", "data-3", "plugin.wasm", "state.json"];
    pack(folder, &files, &release.frozen().join(ARCHIVE));
}
