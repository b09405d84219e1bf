//! Three operators of the price oracle, with the `eigenshift` program of the selected release and a plugin that observes.
//!
//! The key of operator 3 is not on its node.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use alloy_primitives::{B256, hex};
use eigenshift_chain::ethereum::anvil::{AnvilNode, AnvilOptions, development_wallet};
use eigenshift_chain::{EthereumOptions, Wallet};
use eigenshift_engine::http::HttpClient;
use eigenshift_env::Env;
use eigenshift_testing::process::{Alone, Running, alone, finish, free_port, of_release};
use eigenshift_testing::{anvil_program, components, releases, root};
use serde_json::{Value, json};

const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn keys() -> PathBuf {
    root().join("examples/price-oracle/keys")
}

fn wallet(operator: usize) -> Wallet {
    Wallet::from_hex(&std::fs::read_to_string(keys().join(format!("operator-{operator}.key"))).unwrap()).unwrap()
}

pub struct Operators {
    running: Vec<Running>,
    env: Env,
    http: HttpClient,
    anvil: AnvilNode,
    folder: tempfile::TempDir,
    /// Of the public listeners.
    ports: [u16; 3],
    _alone: Alone,
}

impl Operators {
    /// Deploys the contracts, and writes the configurations. `raft_url` returns the URL that leads to a Raft port.
    pub async fn new(raft_url: impl Fn(u16) -> String) -> Self {
        let permit = alone();
        let env = Env::real();
        let anvil = AnvilNode::start(&AnvilOptions::new(anvil_program()), &env).await.unwrap();
        let develop = ["develop", "--rpc", anvil.url()];
        finish(&mut of_release(&releases::program("eigenshift"), &root(), develop), STEP_TIMEOUT).success();
        let chain = anvil.connect(EthereumOptions::default(), &env).await.unwrap();
        chain.raw_request("evm_setIntervalMining", json!([1])).await.unwrap();
        let operators = Self {
            running: Vec::new(),
            http: HttpClient::new(&env),
            env,
            anvil,
            folder: tempfile::tempdir().unwrap(),
            ports: [(); 3].map(|()| free_port()),
            _alone: permit,
        };
        // The owner of the contract may send its transactions without being named by an operator.
        let sender = hex::encode(development_wallet().unwrap().to_bytes().as_slice());
        std::fs::write(operators.folder.path().join("sender.key"), sender).unwrap();
        for operator in 1..=3 {
            let raft = free_port();
            operators.configure(operator, raft, &raft_url(raft));
        }
        operators
    }

    fn url(&self, operator: usize) -> String {
        format!("http://127.0.0.1:{}", self.ports[operator - 1])
    }

    fn configure(&self, operator: usize, raft: u16, raft_url: &str) {
        let account = if operator == 3 {
            let address = wallet(operator).address();
            format!("operator = '{address}'\noperator-join = 'join.json'\nsender-key = 'sender.key'")
        } else {
            format!("operator-key = '{}/operator-{operator}.key'", keys().display())
        };
        let config = format!(
            r#"
            [node]
            data-dir = "data-{operator}"
            raft = "127.0.0.1:{raft}"
            raft-url = "{raft_url}"
            http = "127.0.0.1:{http}"
            admin = "127.0.0.1:{admin}"
            insecure-dev = true

            [[avs]]
            id = "price-oracle"
            rpc = "{rpc}"
            chain-id = 31337
            poll = "200ms"
            service-manager = "0xe7f1725E7734CE288F8367e1Bb143E90bb3F0512"
            registry = "0x5FbDB2315678afecb367f032d93F642f64180aa3"
            component = "{plugins}/price-oracle-live.wasm"
            manifest = "{plugins}/price-oracle-live.avs.toml"
            grants = ["chain", "config", "http", "log"]
            http-allow = ["https://api.example.org"]
            bls-key = "{keys}/operator-{operator}.bls"
            join = ["{member}"]
            {account}

            [avs.cluster]
            rotation = "sticky"
            "#,
            http = self.ports[operator - 1],
            admin = free_port(),
            rpc = self.anvil.url(),
            plugins = components().display(),
            keys = keys().display(),
            member = self.url(if operator == 2 { 1 } else { 2 }),
        );
        std::fs::write(self.folder.path().join(format!("{operator}.toml")), config).unwrap();
    }

    fn eigenshift(&self, operator: usize, words: &[&str]) -> Command {
        let mut command = of_release(&releases::program("eigenshift"), self.folder.path(), words);
        command.arg("--config").arg(format!("{operator}.toml"));
        command
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn command(&self, operator: usize, words: &[&str]) -> String {
        finish(&mut self.eigenshift(operator, words), STEP_TIMEOUT).success()
    }

    pub async fn get(&self, operator: usize, path: &str) -> Option<Value> {
        self.http.get(&self.url(operator), path, STEP_TIMEOUT).await.ok()
    }

    pub fn sign_statement(&self, operator: usize) {
        let said = self.command(operator, &["operator", "statement", "join.json"]);
        let hash: B256 = said.split_once("signing hash  ").unwrap().1[..66].parse().unwrap();
        let signature = wallet(operator).sign_hash(hash).unwrap().to_string();
        self.command(operator, &["operator", "statement", "join.json", "--signature", &signature]);
    }

    /// Starts the next operator's node, and waits until it sees all running nodes as healthy voters.
    pub async fn start(&mut self, operator: usize, arguments: &[&str]) {
        let log = self.folder.path().join(format!("{operator}.log"));
        let node = Running::start(self.eigenshift(operator, &["run"]).args(arguments), &log);
        self.running.push(node);
        let deadline = self.env.clock.monotonic() + STEP_TIMEOUT;
        loop {
            let status = self.get(operator, "/v1/avs/price-oracle/status").await.unwrap_or_default();
            let members = status["members"].as_array().into_iter().flatten();
            if members.filter(|member| member["voter"] == true && member["fit"] == true).count() == self.running.len() {
                return;
            }
            assert!(self.env.clock.monotonic() < deadline, "{status}\n{}", std::fs::read_to_string(&log).unwrap());
            self.env.clock.sleep(POLL_INTERVAL).await;
        }
    }
}
