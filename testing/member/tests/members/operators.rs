//! Three operators of the price oracle, with the `eigenshift` program of the selected release and a plugin that observes.
//!
//! The key of operator 3 is not on its node.

use alloy_primitives::{B256, hex};
use eigenshift_chain::Wallet;
use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_engine::http::HttpClient;
use eigenshift_testing::nodes::example::{self, REGISTRY, keys};
use eigenshift_testing::nodes::{Anvil, Mining, Node, Testbed};
use eigenshift_testing::process::{Alone, alone};
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_testing::{components, releases};
use serde_json::Value;

fn wallet(operator: usize) -> Wallet {
    Wallet::from_hex(&std::fs::read_to_string(keys().join(format!("operator-{operator}.key"))).unwrap()).unwrap()
}

pub struct Operators {
    nodes: [Node; 3],
    testbed: Testbed,
    _alone: Alone,
}

impl Operators {
    /// Deploys the contracts, and writes the configurations. `raft_url` returns the URL that leads to a Raft port.
    pub async fn new(raft_url: impl Fn(u16) -> String) -> Self {
        let permit = alone();
        let testbed = Testbed::start(Anvil::FAST_FINALITY).await;
        let program = releases::program("eigenshift");
        example::deploy(&program, testbed.chain_node.url());
        testbed.chain_node.set_mining(Mining::EverySecond);
        let nodes = [1, 2, 3].map(|operator| Node::numbered(&program, testbed.folder.path(), operator));
        let operators = Self { nodes, testbed, _alone: permit };
        // The owner of the contract may send its transactions without being named by an operator.
        let sender = hex::encode(development_wallet().unwrap().to_bytes().as_slice());
        std::fs::write(operators.testbed.folder.path().join("sender.key"), sender).unwrap();
        // Releases before 0.6 refuse `call-gas`.
        let manifest = std::fs::read_to_string(components().join("price-oracle-live.avs.toml")).unwrap();
        std::fs::write(operators.testbed.folder.path().join("avs.toml"), manifest.replace("call-gas", "# call-gas"))
            .unwrap();
        for operator in 1..=3 {
            operators.configure(operator, &raft_url(operators.node(operator).ports.raft));
        }
        operators
    }

    fn node(&self, operator: usize) -> &Node {
        &self.nodes[operator - 1]
    }

    fn configure(&self, operator: usize, raft_url: &str) {
        let account = if operator == 3 {
            let address = wallet(operator).address();
            format!("operator = '{address}'\noperator-join = 'join.json'\nsender-key = 'sender.key'")
        } else {
            format!("operator-key = '{}/operator-{operator}.key'", keys().display())
        };
        let config = format!(
            r#"
            raft-url = "{raft_url}"
            insecure-dev = true

            [[avs]]
            id = "price-oracle"
            rpc = "{rpc}"
            chain-id = 31337
            poll = "200ms"
            service-manager = "0xe7f1725E7734CE288F8367e1Bb143E90bb3F0512"
            registry = "{REGISTRY}"
            component = "{plugins}/price-oracle-live.wasm"
            manifest = "avs.toml"
            grants = ["chain", "config", "http", "log"]
            http-allow = ["https://api.example.org"]
            bls-key = "{keys}/operator-{operator}.bls"
            join = ["{member}"]
            {account}

            [avs.cluster]
            rotation = "sticky"
            "#,
            rpc = self.testbed.chain_node.url(),
            plugins = components().display(),
            keys = keys().display(),
            member = self.node(if operator == 2 { 1 } else { 2 }).url(),
        );
        self.node(operator).configure(&config);
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn command(&self, operator: usize, words: &[&str]) -> String {
        self.node(operator).command(words).success()
    }

    pub async fn get(&self, operator: usize, path: &str) -> Option<Value> {
        HttpClient::new(&self.testbed.env).get(&self.node(operator).url(), path, STEP_TIMEOUT).await.ok()
    }

    pub fn sign_statement(&self, operator: usize) {
        let said = self.command(operator, &["operator", "authorize", "join.json"]);
        let hash: B256 = said.split_once("signing hash  ").unwrap().1[..66].parse().unwrap();
        let signature = wallet(operator).sign_hash(hash).unwrap().to_string();
        self.command(operator, &["operator", "authorize", "join.json", "--signature", &signature]);
    }

    /// Starts the next operator's node, and waits until it sees all running nodes as healthy voters.
    pub async fn start(&mut self, operator: usize, arguments: &[&str]) {
        self.nodes[operator - 1].start(arguments);
        let running = self.nodes.iter().filter(|node| node.process.is_some()).count();
        let probe = async || {
            let voters = self.node(operator).voters("price-oracle");
            (voters.iter().filter(|voter| voter["fit"] == true).count() == running).then_some(())
        };
        self.testbed.until(&format!("operator {operator} sees {running} healthy voters"), probe).await;
    }
}
