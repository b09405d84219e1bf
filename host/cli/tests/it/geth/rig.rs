//! Node processes that square numbers, with default timing. The chain advances only while the test waits.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use alloy_primitives::aliases::U96;
use alloy_primitives::{Address, keccak256};
use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::Wallet;
use eigenshift_testing::components;
use eigenshift_testing::nodes::http::quantity;
use eigenshift_testing::nodes::{Geth, Node};
use eigenshift_testing::process::{Alone, Running, alone, share_compiled};
use eigenshift_testing::wait::Wait;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::chain::{Chain, ETHER};
use crate::program::PROGRAM;

sol! {
    function allow(address[] operators);
    function setStakes(address operator, uint8[] quorums, uint96[] stakes);
    function ask(uint256 number);
}

/// The AVS that gets the questions.
const AVS: &str = "squares-0";
const WAIT: Wait = Wait { timeout: Duration::from_secs(120), interval: Duration::from_millis(100) };
const MAX_LOG_LINES: usize = 30;
/// Fits into the quarter of a block that steady traffic leaves.
const ASK_GAS: u64 = 14_000_000;
const QUESTIONS_PER_TRANSACTION: usize = 160;

/// Endings of the plugin's manifest.
pub const SINGLE: &str = "";
pub const BATCHES_OF_4: &str = "[batch]\nsize = 4\nwait = \"2s\"\n";
pub const BATCHES_OF_16: &str = "[batch]\nsize = 16\nwait = \"10s\"\n";

/// A plugin, and its contract's artifact in the repository.
pub struct Squares {
    pub component: PathBuf,
    pub manifest: PathBuf,
    pub artifact: &'static str,
}

impl Squares {
    fn built(name: &str, artifact: &'static str) -> Self {
        let [component, manifest] = ["wasm", "avs.toml"].map(|ending| components().join(format!("{name}.{ending}")));
        Self { component, manifest, artifact }
    }

    /// The template `onchain` in Rust, whose contract uses `AvsBase`.
    pub fn template() -> Self {
        Self::built("squares-avs", "plugins/templates/squares/rust/contracts/out/Squares.json")
    }
}

pub struct Operator {
    pub node: Node,
    /// The account's secret key, in hexadecimal.
    pub key: String,
    pub account: Address,
    /// The initial balance, in wei.
    pub balance: u128,
    pub rpc: String,
    /// Further lines of `[node]`.
    pub node_settings: String,
    /// Further lines of each `[[avs]]`.
    pub settings: &'static str,
}

impl Operator {
    /// Null if the node does not reply.
    pub fn status(&self) -> Value {
        self.node.get(&format!("/v1/avs/{AVS}/status")).unwrap_or_default()
    }

    /// Returns why the node sends no transactions.
    pub fn unpaid(&self) -> Option<String> {
        self.status()["spending"]["unpaid"].as_str().map(str::to_owned)
    }
}

struct Avs {
    id: String,
    registry: Address,
    contract: Address,
}

pub struct Rig {
    pub operators: Vec<Operator>,
    pub chain: Chain,
    pub squares: Squares,
    avss: Vec<Avs>,
    /// The correct answer to each question.
    correct: Vec<u128>,
    /// How many of the chain's receipts precede the start of the nodes.
    setup_receipts: usize,
    folder: TempDir,
    _alone: Alone,
}

impl Rig {
    /// Starts the chain. Adjust the operators, then call [`Self::deploy`] and [`Self::launch`].
    pub fn new(client: &'static Geth, operators: usize) -> Self {
        let slot = alone();
        let program = std::env::var_os("EIGENSHIFT_PROGRAM").map_or_else(|| PathBuf::from(PROGRAM), PathBuf::from);
        let folder = tempfile::tempdir().unwrap();
        let chain = Chain::start(client, folder.path());
        let operator = |number: usize| {
            let node = Node::numbered(&program, folder.path(), number);
            share_compiled(&node.data);
            let key = hex::encode(keccak256(format!("operator {number}")));
            let account = Wallet::from_hex(&key).unwrap().address();
            let rpc = chain.geth.url().to_owned();
            Operator { node, key, account, balance: 100 * ETHER, rpc, node_settings: String::new(), settings: "" }
        };
        let operators = (1..=operators).map(operator).collect();
        let squares = Squares::built("onchain-squares", "plugins/onchain-squares/contracts/out/Squares.json");
        Self {
            operators,
            chain,
            squares,
            avss: Vec::new(),
            correct: Vec::new(),
            setup_receipts: 0,
            folder,
            _alone: slot,
        }
    }

    /// Deploys so many AVSs, and registers all operators with equal stakes.
    pub fn deploy(&mut self, avss: usize, batch: &str) {
        let accounts: Vec<Address> = self.operators.iter().map(|operator| operator.account).collect();
        for operator in &self.operators {
            self.chain.send(json!({ "to": operator.account, "value": format!("{:#x}", operator.balance) }));
        }
        for index in 0..avss {
            let registry = self.chain.deploy("contracts/out/OperatorRegistry.json", &[]);
            self.chain.send_call(registry, &allowCall { operators: accounts.clone() });
            let contract = self.chain.deploy(self.squares.artifact, registry.into_word().as_slice());
            self.avss.push(Avs { id: format!("squares-{index}"), registry, contract });
        }
        self.configure(batch);
        for avs in 0..avss {
            let register = |operator: &Operator| {
                let mut command = operator.node.prepare(&["operator", "register", "--avs", &self.avss[avs].id]);
                Running::start(&mut command, &operator.node.log)
            };
            let commands: Vec<Running> = self.operators.iter().map(register).collect();
            for mut command in commands {
                self.until("the operator has registered", |_| command.wait(Duration::ZERO).is_some());
                assert_eq!(command.exit_code(), Some(0));
            }
            for account in &accounts {
                self.set_stake(avs, *account, 100);
            }
        }
        // Nodes read the stakes one block behind the head.
        self.chain.mine();
        self.chain.mine();
    }

    fn configure(&self, batch: &str) {
        let write = |name: &str, text: &str| std::fs::write(self.folder.path().join(name), text).unwrap();
        let mut manifest: toml::Table = std::fs::read_to_string(&self.squares.manifest).unwrap().parse().unwrap();
        // Only the test asks.
        manifest.remove("trigger");
        // The test decides on batches.
        manifest.remove("batch");
        write("avs.toml", &format!("{manifest}\n{batch}"));
        let component = &self.squares.component;
        for (number, Operator { node, key, rpc, node_settings, settings, .. }) in self.operators.iter().enumerate() {
            write(&format!("{number}.key"), key);
            let urls = self.operators.iter().map(|other| other.node.url());
            let join: Vec<String> = urls.filter(|url| *url != node.url()).collect();
            let mut text = node_settings.clone();
            for (index, Avs { id, registry, contract }) in self.avss.iter().enumerate() {
                write(&format!("{id}-{number}.bls"), &format!("01{index:030x}{number:032x}"));
                text += &format!(
                    r#"
[[avs]]
id = "{id}"
rpc = "{rpc}"
chain-id = 31337
service-manager = "{contract}"
registry = "{registry}"
component = {component:?}
manifest = "avs.toml"
grants = ["chain", "log"]
operator-key = "{number}.key"
bls-key = "{id}-{number}.bls"
join = {join:?}
{settings}
"#
                );
            }
            node.configure(&text);
        }
    }

    /// Changes a stake in the next block.
    pub fn set_stake(&self, avs: usize, operator: Address, stake: u64) {
        let call = setStakesCall { operator, quorums: vec![0], stakes: vec![U96::from(stake)] };
        self.chain.send_call(self.avss[avs].registry, &call);
    }

    /// Starts the nodes, and waits until all of them vote in each AVS. The first one bootstraps the clusters.
    pub fn launch(&mut self) {
        self.setup_receipts = self.chain.receipts.len();
        let bootstrap: Vec<&str> = self.avss.iter().flat_map(|avs| ["--bootstrap", avs.id.as_str()]).collect();
        self.operators[0].node.start(&bootstrap);
        self.until_voters(1);
        for operator in &mut self.operators[1..] {
            operator.node.start(&[]);
        }
        self.until_voters(self.operators.len());
    }

    fn until_voters(&mut self, count: usize) {
        self.until(&format!("there are {count} voters"), |rig| {
            let mut started = rig.operators.iter().take(count);
            started.all(|operator| rig.avss.iter().all(|avs| operator.node.voters(&avs.id).len() == count))
        });
    }

    /// Returns the number of AVSs that an operator leads.
    pub fn led_by(&self, operator: &Operator) -> usize {
        let statuses = self.avss.iter().filter_map(|avs| operator.node.get(&format!("/v1/avs/{}/status", avs.id)));
        statuses.filter(|status| status["leads"] == true).count()
    }

    /// Mines at the chain's block time until a condition holds.
    pub fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        let probe = || {
            if holds(self) {
                return Some(());
            }
            self.chain.mine_if_due();
            None
        };
        WAIT.until(what, probe).unwrap();
    }

    pub fn wait_blocks(&mut self, count: u32) {
        for _ in 0..count {
            let head = self.chain.head();
            self.until("the next block is mined", |rig| rig.chain.head() > head);
        }
    }

    /// Asks and mines so many questions, with creation code that calls `ask` in a countdown loop.
    pub fn ask(&mut self, count: usize) {
        let selector = hex::encode(askCall::SELECTOR);
        let to = hex::encode(self.avss[0].contract);
        for first in (0..count).step_by(QUESTIONS_PER_TRANSACTION) {
            let many = QUESTIONS_PER_TRANSACTION.min(count - first);
            let data =
                format!("0x63{selector}60e01b5f5261{many:04x}5b806004525f5f60245f5f73{to}5af1506001900380600d5700");
            let receipt = self.chain.transact(json!({ "data": data, "gas": format!("{ASK_GAS:#x}") }));
            assert_eq!(receipt["logs"].as_array().unwrap().len(), many, "a call of `ask` has failed");
            self.correct.extend((1..=many as u128).rev().map(|number| number * number));
        }
    }

    /// Returns the receipts of the nodes' transactions.
    pub fn receipts(&self) -> impl Iterator<Item = &Value> {
        self.chain.receipts[self.setup_receipts..].iter().filter(|receipt| receipt["from"] != Geth::ACCOUNT)
    }

    pub fn reverts(&self) -> usize {
        self.receipts().filter(|receipt| receipt["status"] != "0x1").count()
    }

    /// Returns the number of the nodes' transactions in the pool.
    pub fn pending(&self) -> usize {
        self.operators.iter().map(|operator| self.chain.pending(operator.account).len()).sum()
    }

    /// Returns the events of the answers that the contract has accepted.
    pub fn answers(&self) -> impl Iterator<Item = &Value> {
        let logs = self.receipts().flat_map(|receipt| receipt["logs"].as_array().unwrap());
        logs.filter(|log| is_answer(log))
    }

    pub fn unanswered(&self) -> usize {
        self.correct.len().saturating_sub(self.answers().count())
    }

    /// Waits until each question has an answer. It fails only if no further answer comes for a long time.
    pub fn until_answered(&mut self) {
        while self.unanswered() > 0 {
            let left = self.unanswered();
            self.until(&format!("one of {left} open questions is answered"), |rig| rig.unanswered() < left);
        }
    }

    /// Waits until the nodes have nothing left to send. Checks that each question has exactly one answer, the correct
    /// one, and that nobody has paid for a second one.
    pub fn check_answered_once(&mut self) {
        self.until_answered();
        self.until("all tasks have ended, and the pool is empty", |rig| {
            rig.operators.iter().all(|operator| operator.status()["live_tasks"] == 0) && rig.pending() == 0
        });
        let mut answers: Vec<(u128, u128)> =
            self.answers().map(|log| (quantity(&log["topics"][1]), last_word(&log["data"]))).collect();
        answers.sort_unstable();
        let expected: Vec<(u128, u128)> = (0..).zip(self.correct.iter().copied()).collect();
        assert_eq!(answers, expected);
        assert_eq!(self.reverts(), 0, "transactions have reverted");
        // A batch succeeds even if the contract refuses its answers.
        let is_wasted = |receipt: &&Value| receipt["to"] != receipt["from"] && !has_answer(receipt);
        assert_eq!(self.receipts().find(is_wasted), None, "a call has answered nothing");
    }
}

fn is_answer(log: &Value) -> bool {
    static TOPICS: LazyLock<[Value; 2]> =
        LazyLock::new(|| ["Answered(uint32,uint256)", "Answered(uint32,bytes)"].map(|event| json!(keccak256(event))));
    TOPICS.contains(&log["topics"][0])
}

fn last_word(data: &Value) -> u128 {
    let data = data.as_str().unwrap();
    u128::from_str_radix(&data[data.len() - 64..], 16).unwrap()
}

fn has_answer(receipt: &Value) -> bool {
    receipt["logs"].as_array().unwrap().iter().any(is_answer)
}

impl Drop for Rig {
    /// Shows the state of a failed test.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        eprintln!("{} questions unanswered, {} transactions reverted", self.unanswered(), self.reverts());
        for operator in &self.operators {
            let log = operator.node.logged();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(MAX_LOG_LINES)..].join("\n");
            eprintln!("== {}\n{}\n{end}", operator.node.log.display(), operator.status());
        }
    }
}
