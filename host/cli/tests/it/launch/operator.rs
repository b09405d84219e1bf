//! An operator's machine, and the wallet or Safe that holds its account.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use alloy_primitives::{Address, B256, U256, keccak256};
use eigenshift_bls::{Curve, Scheme, SecretKey};
use eigenshift_chain::{TransactionRequest, Wallet};
use eigenshift_engine::status::AvsStatus;
use eigenshift_node::local::setup;
use eigenshift_testing::chain::safe::Safe;
use eigenshift_testing::docs::output::assert_shown;
use eigenshift_testing::process::{Running, finish, free_port, of_release, private_folder, share_compiled};
use eigenshift_testing::wait::STEP_TIMEOUT;
use serde_json::Value;

use super::rehearsal::{REWARDS_PAGE, Rehearsal};
use crate::joining::shown;
use crate::machines::wallet;
use crate::operators::write;

const JOIN_PAGE: &str = include_str!("../../../../../docs/operators/join.md");

pub struct Operator {
    pub account: Address,
    pub sender: Wallet,
    pub scheme: Scheme,
    pub signing_key: SecretKey,
    /// The account's key, or the join signer of a Safe.
    wallet: Wallet,
    safe: Option<Safe>,
    program: PathBuf,
    pub folder: PathBuf,
    http_port: u16,
    /// `avs join`, which becomes the node.
    process: Option<Running>,
}

impl Operator {
    /// The second operator is a Safe.
    pub async fn prepare_four(rehearsal: &Rehearsal) -> Vec<Self> {
        let mut operators = Vec::new();
        for number in 1..=4 {
            let folder = rehearsal.folder.path().join(format!("operator-{number}"));
            private_folder(&folder);
            share_compiled(&folder.join("data"));
            let wallet = wallet(number);
            let sender = Wallet::from_bytes(&keccak256(format!("sender {number}")).0).unwrap();
            for account in [&wallet, &sender] {
                rehearsal.chain_node.fund(&account.address().to_string(), 10);
            }
            let scheme = if rehearsal.kind.is_ecdsa() { Scheme::Ecdsa } else { Curve::Bn254.into() };
            let secret = [number; 32];
            write(&folder, "signing.key", &hex::encode(secret));
            write(&folder, "sender.key", &hex::encode(sender.to_bytes().as_slice()));
            let safe = if number == 2 { Some(Safe::deploy(&rehearsal.payer(), "operator").await) } else { None };
            operators.push(Self {
                account: safe.as_ref().map_or(wallet.address(), |safe| safe.address),
                sender,
                scheme,
                signing_key: SecretKey::from_bytes(scheme, &secret).unwrap(),
                wallet,
                safe,
                program: rehearsal.program.clone(),
                folder,
                http_port: free_port(),
                process: None,
            });
        }
        operators
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.http_port)
    }

    pub fn run(&self, line: &str) -> String {
        finish(&mut of_release(&self.program, &self.folder, line.split_whitespace()), STEP_TIMEOUT).success()
    }

    /// Sends a transaction from the operator's account.
    pub async fn send(&self, rehearsal: &Rehearsal, request: TransactionRequest) {
        match &self.safe {
            Some(safe) => safe.execute(&rehearsal.payer(), &[request]).await.unwrap(),
            None => setup(&rehearsal.chain, &rehearsal.env, &self.wallet).run(&request).await.unwrap(),
        };
    }

    /// Runs `avs join` with the team's current descriptor, and plays the wallet or the Safe until the command needs nothing more.
    pub async fn join(&mut self, rehearsal: &Rehearsal, bootstraps: bool) {
        write(&self.folder, "my-avs.toml", &rehearsal.text("my-avs.toml"));
        let mut join = format!(
            "avs join my-avs.toml {} --operator {} --allocate 10 --signing-key signing.key --sender-key sender.key \
             --config node.toml --poll 100ms --channel-every 1s --channel-addresses 127.0.0.1=127.0.0.1 \
             --no-doctor --host 127.0.0.1 --raft 127.0.0.1:{} --http 127.0.0.1:{} --admin 127.0.0.1:{}",
            rehearsal.endpoints(),
            self.account,
            free_port(),
            self.http_port,
            free_port(),
        );
        if bootstraps {
            join += " --bootstrap";
        }
        if self.safe.is_some() {
            join += &format!(" --safe batch.json --join-signer {}", self.wallet.address());
        }
        let terms = self.run(&format!("{join} --check"));
        assert!(
            terms.contains("slash") && terms.contains(&rehearsal.safe.address.to_string()),
            "who can slash? {terms}"
        );
        let powers =
            if rehearsal.kind.has_tables() { "global table root: operator set" } else { "cannot assign stake" };
        assert!(terms.contains(powers) && terms.contains("comes back") && !terms.contains("this release's"), "{terms}");
        join += &format!(" --accept {}", shown(&terms, "digest").unwrap());
        let log = self.folder.join("log");
        let mut process = Running::start(&mut of_release(&self.program, &self.folder, join.split_whitespace()), &log);

        let mut handled = 0;
        let play_wallet = async || {
            let has_ended = process.wait(Duration::ZERO).is_some();
            let said = fs::read_to_string(&log).unwrap();
            assert!(!has_ended, "{said}");
            if let Some(safe) = &self.safe {
                if said.matches("Load batch.json").count() > handled {
                    safe.execute_file(&rehearsal.payer(), &self.folder.join("batch.json")).await.unwrap();
                    handled += 1;
                }
            } else if handled == 0 && said.contains("eigenshift operator sign") {
                self.sign(rehearsal);
                handled += 1;
            }
            said.contains("Waiting for the signature").then_some(said)
        };
        let said = rehearsal.until("the operator is registered", play_wallet).await;
        if self.safe.is_some() {
            let hash: B256 = shown(&said, "signing hash").unwrap_or_else(|| panic!("{said}")).parse().unwrap();
            let signature = self.wallet.sign_hash(hash).unwrap();
            self.run(&format!("operator authorize my-avs.avs/join.json --config node.toml --signature {signature}"));
        }
        self.process = Some(process);
    }

    pub fn share_key(&self) {
        let config = fs::read_to_string(self.folder.join("node.toml")).unwrap();
        write(&self.folder, "node.toml", &config.replace("[[avs]]\n", "[[avs]]\nshare-bls-key = true\n"));
        self.run("avs pause my-avs --config node.toml");
        self.run("avs resume my-avs --config node.toml");
    }

    /// Joins a further AVS on the running node, with the same signing key.
    pub fn join_again(&self, rehearsal: &Rehearsal, id: &str) {
        write(&self.folder, "next.toml", &rehearsal.text(&format!("{id}.toml")));
        let rpc = rehearsal.chain_node.url();
        let mut join = format!(
            "avs join next.toml --bootstrap --rpc {rpc} --operator {} --signing-key signing.key --share-bls-key --config node.toml \
             --poll 100ms --channel-addresses 127.0.0.1=127.0.0.1 --no-doctor",
            self.account
        );
        join += &format!(" --accept {}", shown(&self.run(&format!("{join} --check")), "digest").unwrap());
        let log = self.folder.join("next.log");
        let mut process = Running::start(&mut of_release(&self.program, &self.folder, join.split_whitespace()), &log);
        process.until(&log, "the wallet file", |said| said.contains("Waiting for the signature").then_some(()));
        let said = self.run(&format!("operator sign {id}.avs/wallet.json --rpc {rpc} --key operator.key --yes"));
        assert_eq!(shown(&said, "registration"), Some("done"), "{said}");
        assert_eq!(process.exit_code(), Some(0), "{}", fs::read_to_string(&log).unwrap());
    }

    /// The account with which its node refreshes the stake registry.
    pub fn upkeep(&self) -> Address {
        shown(&self.log(), "upkeep ").unwrap().parse().unwrap()
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.join("log")).unwrap()
    }

    /// Takes the one wallet step, while `avs join` waits.
    fn sign(&self, rehearsal: &Rehearsal) {
        write(&self.folder, "operator.key", &hex::encode(self.wallet.to_bytes().as_slice()));
        let endpoints = rehearsal.endpoints();
        let said = self.run(&format!("operator sign my-avs.avs/wallet.json {endpoints} --key operator.key --yes"));
        assert_shown(JOIN_PAGE, "operator sign", &said);
        assert!(said.contains(&rehearsal.safe.address.to_string()), "who can slash? {said}");
    }

    /// Recomputes the team's plan with nothing but the file. Returns the plan.
    pub fn verify_plan(&self, rehearsal: &Rehearsal) -> Value {
        let plan = rehearsal.text("plan.json");
        write(&self.folder, "plan.json", &plan);
        let said = self.run(&format!("team rewards verify plan.json --rpc {}", rehearsal.chain_node.url()));
        assert_shown(REWARDS_PAGE, "rewards verify", &said);
        serde_json::from_str(&plan).unwrap()
    }

    /// Waits until the AVS's row in the operator's table has this amount at a JSON pointer.
    pub async fn until_table_shows(&self, rehearsal: &Rehearsal, pointer: &str, amount: U256) {
        let probe = async || {
            let table: Value = serde_json::from_str(&self.run("status --all --json --config node.toml")).unwrap();
            (table["avss"][0].pointer(pointer)?.as_str()? == amount.to_string()).then_some(())
        };
        rehearsal.until(&format!("the operator's table has {amount} at {pointer}"), probe).await;
        println!("{}", self.run("status --all --config node.toml"));
    }
}

/// Waits until the public status of each operator's node satisfies `holds`.
pub async fn until_all(rehearsal: &Rehearsal, operators: &[Operator], what: &str, holds: impl Fn(&AvsStatus) -> bool) {
    for operator in operators {
        let probe = async || {
            let reply = rehearsal.http.get(&operator.url(), "/v1/avs/my-avs/status", Duration::from_secs(5)).await;
            reply.ok().filter(|status: &AvsStatus| holds(status))
        };
        rehearsal.until(what, probe).await;
    }
}
