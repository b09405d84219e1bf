//! The team's machine, its Safe, and a chain on which `eigenshift team rehearse` plays EigenLayer.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::ops::Deref;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use alloy_primitives::{Address, keccak256};
use eigenshift_chain::Wallet;
use eigenshift_chain::deploy::Setup;
use eigenshift_node::local::setup;
use eigenshift_testing::chain::safe::Safe;
use eigenshift_testing::docs::markdown;
use eigenshift_testing::nodes::{Anvil, Client, Miner, files};
use eigenshift_testing::process::{Finished, Running, finish, of_release, private_folder};
use eigenshift_testing::registry::Server;
use eigenshift_testing::setup::chain_tools;
use eigenshift_testing::setup::workspace::Workspace;
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_testing::{components, eigenlayer_contracts, root};
use eigenshift_types::RegistryKind;
use serde_json::json;

use super::operator::Operator;
use crate::machines::AvsTestbed;
use crate::operators::write;
use crate::program::{PROGRAM, eigenshift};

pub const PAGE: &str = include_str!("../../../../../docs/teams/launch.md");
pub const REWARDS_PAGE: &str = include_str!("../../../../../docs/teams/rewards.md");

pub struct Rehearsal {
    testbed: AvsTestbed,
    /// The plugin's project.
    pub team: PathBuf,
    /// Runs the team's commands.
    pub program: PathBuf,
    pub safe: Safe,
    /// Anybody may mint it.
    pub token: Address,
    pub kind: RegistryKind,
    /// The section `[eigenlayer]` that the rehearsal has printed.
    section: String,
    /// The values of the page's shell variables.
    variables: BTreeMap<&'static str, String>,
    _registry: Server,
    _eigenlayer: Running,
    _miner: Miner,
}

impl Deref for Rehearsal {
    type Target = AvsTestbed;

    fn deref(&self) -> &AvsTestbed {
        &self.testbed
    }
}

fn publisher(number: usize) -> Wallet {
    Wallet::from_bytes(&keccak256(format!("publisher {number}")).0).unwrap()
}

/// Formats a number of days since 1970.
pub fn date(day: u64) -> String {
    let output = Command::new("date").args(["-u", "+%F", "-d", &format!("@{}", day * 86_400)]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

impl Rehearsal {
    pub async fn start(kind: RegistryKind) -> Self {
        Self::on(Anvil::FAST_FINALITY, kind).await
    }

    pub async fn on(client: &'static dyn Client, kind: RegistryKind) -> Self {
        let testbed = AvsTestbed::on(client, "my-avs").await;
        let team = testbed.folder.path().join("team");
        private_folder(&team.join("out/MyAvs.sol"));
        fs::copy(root().join("testing/support/contracts/out/PaidSquares.json"), team.join("out/MyAvs.sol/MyAvs.json"))
            .unwrap();
        fs::copy(components().join("squares-avs.wasm"), team.join("plugin.wasm")).unwrap();
        fs::copy(components().join("squares-avs.avs.toml"), team.join("avs.toml")).unwrap();

        let rpc = testbed.chain_node.url().to_owned();
        let log = testbed.folder.path().join("rehearse.log");
        let mut rehearse = eigenshift(&team, ["team", "rehearse", "--rpc", &rpc]);
        rehearse.args(kind.is_ecdsa().then_some("--ecdsa")).env("EIGENSHIFT_EIGENLAYER", eigenlayer_contracts());
        let mut eigenlayer = Running::start(&mut rehearse, &log);
        let parse = |said: &str| {
            let (section, rest) = said.split_once("\n#")?;
            let token = rest.split_once("on the token ")?.1.split_once('\n')?.0;
            Some((section.to_owned(), token.parse().unwrap()))
        };
        let (section, token) = eigenlayer.until(&log, "EigenLayer is deployed", parse);

        let safe = Safe::deploy(&setup(&testbed.chain, &testbed.env, &testbed.owner), "team").await;
        let registry = Server::registry();
        let variables = BTreeMap::from([
            ("rpc", rpc.clone()),
            ("source_rpc", rpc),
            ("chain_id", "31337".to_owned()),
            ("channel", registry.oci("team/my-avs:stable")),
        ]);
        let miner = testbed.mine();
        Self {
            testbed,
            team,
            program: PROGRAM.into(),
            safe,
            token,
            kind,
            section,
            variables,
            _registry: registry,
            _eigenlayer: eigenlayer,
            _miner: miner,
        }
    }

    /// Sends from an account without any role in the AVS.
    pub fn payer(&self) -> Setup<'_> {
        setup(&self.chain, &self.env, &self.owner)
    }

    pub fn set(&mut self, variable: &'static str, value: impl Display) {
        self.variables.insert(variable, value.to_string());
    }

    pub fn text(&self, name: &str) -> String {
        fs::read_to_string(self.team.join(name)).unwrap()
    }

    pub fn folder_listing(&self) -> Vec<PathBuf> {
        files(&self.team)
    }

    /// Returns an address from the lock file.
    pub fn locked(&self, key: &str) -> Address {
        let lock: toml::Table = self.text("launch.lock").parse().unwrap();
        lock[key].as_str().unwrap().parse().unwrap()
    }

    /// Returns an address from the section `[eigenlayer]`.
    pub fn eigenlayer(&self, key: &str) -> Address {
        let file: toml::Table = self.section.parse().unwrap();
        file["eigenlayer"][key].as_str().unwrap().parse().unwrap()
    }

    /// Writes the page's launch file with this chain's accounts and contracts.
    pub fn write_launch_file(&self, operators: &[Operator]) {
        let example = markdown::blocks(PAGE).into_iter().find(|block| block.info == "toml").unwrap().lines.join("\n");
        let mut text = example.split("[eigenlayer]").next().unwrap().replace("8453", "31337");
        text = text.replace("\"operator-set\"", &json!(self.kind).to_string());
        text = text.replace("oci://registry.example.org/team/my-avs:stable", &self.variables["channel"]);
        text = text.replace(&Address::repeat_byte(0x11).to_string(), &self.safe.address.to_string());
        for (number, byte) in [0x22, 0x33, 0x44].into_iter().enumerate() {
            text = text.replace(&Address::repeat_byte(byte).to_string(), &publisher(number).address().to_string());
        }
        text += &self.section;
        for operator in operators {
            text += &format!(
                "\n[[operators]]\naddress = \"{}\"\nsender = \"{}\"\n",
                operator.account,
                operator.sender.address()
            );
        }
        write(&self.team, "launch.toml", &text);
    }

    /// Runs a command that stands on one of the two pages.
    pub fn follow(&self, line: &str) -> Finished {
        assert!(PAGE.lines().chain(REWARDS_PAGE.lines()).any(|on_page| on_page == line), "the pages lack `{line}`");
        let expand = |word| str::strip_prefix(word, '$').map_or(word, |variable| self.variables[variable].as_str());
        let mut command = of_release(&self.program, &self.team, line.split(' ').skip(1).map(expand));
        // Keeps the user's own credentials out of the test.
        finish(command.env("DOCKER_CONFIG", &self.team), STEP_TIMEOUT)
    }

    pub fn has_batch(&self) -> bool {
        self.team.join("batch.json").exists()
    }

    /// Runs a command that writes a batch, and has two of the Safe's three owners execute it. Returns the output of all rounds.
    pub async fn follow_with_safe(&self, line: &str) -> String {
        let mut output = String::new();
        loop {
            let said = self.follow(line).success();
            println!("{said}");
            output.push_str(&said);
            let batch = self.team.join("batch.json");
            self.safe.execute_file(&self.payer(), &batch).await.unwrap();
            fs::remove_file(batch).unwrap();
            if !said.contains("delivers the others") {
                return output;
            }
        }
    }

    /// Has a publisher sign the typed data with Foundry's `cast`, and adds the signature to the release.
    pub fn sign_release(&mut self, number: usize) {
        let mut cast = Command::new(chain_tools::install(&Workspace::find().unwrap()).unwrap().cast);
        cast.args(["wallet", "sign", "--data", "--from-file", "release.eip712.json", "--private-key"]);
        cast.arg(hex::encode(publisher(number).to_bytes().as_slice())).current_dir(&self.team);
        self.set("signature", finish(&mut cast, STEP_TIMEOUT).success().trim());
        self.follow("eigenshift plugin sign release.wasm --signature $signature").success();
    }

    /// Advances the chain's clock, and mines until the new time is finalized.
    pub async fn advance_clock(&self, time: Duration) {
        self.chain.raw_request("evm_increaseTime", json!([time.as_secs()])).await.unwrap();
        self.chain.raw_request("anvil_mine", json!([3])).await.unwrap();
    }
}
