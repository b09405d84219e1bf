//! The team's machine, its Safe, and a chain on which `eigenshift team rehearse` plays EigenLayer.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::ops::Deref;
use std::path::PathBuf;
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use alloy_primitives::{Address, keccak256};
use eigenshift_chain::Wallet;
use eigenshift_chain::deploy::Setup;
use eigenshift_eigenlayer::bridge::Rollup;
use eigenshift_node::local::setup;
use eigenshift_testing::chain::optimism::deploy_bridge;
use eigenshift_testing::chain::safe::Safe;
use eigenshift_testing::nodes::{Anvil, Client, Miner, Testbed, files};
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
    pub section: String,
    /// The values of the page's shell variables.
    variables: BTreeMap<&'static str, String>,
    _registry: Server,
    _eigenlayer: Running,
    _miner: Miner,
    /// The chain where operators register, if the AVS is on a rollup.
    pub source: Option<(Rc<AvsTestbed>, Miner)>,
}

impl Deref for Rehearsal {
    type Target = AvsTestbed;

    fn deref(&self) -> &AvsTestbed {
        &self.testbed
    }
}

pub fn publisher(number: usize) -> Wallet {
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
        Self::with(AvsTestbed::on(client, "my-avs").await, None, kind).await
    }

    /// The AVS's chain has blocks of 200 ms, and gets the deposits of the genuine portal.
    pub async fn on_rollup() -> Self {
        let testbed = AvsTestbed::new("my-avs").await;
        let source = AvsTestbed::of(Testbed::start_with(Anvil::FAST_FINALITY, &["--chain-id", "1337"]).await, "my-avs");
        let builder = Wallet::from_bytes(&[2; 32]).unwrap();
        let [first, second] = [&source, &testbed].map(|side| {
            side.chain_node.fund(&builder.address().to_string(), 10);
            setup(&side.chain, &side.env, &builder)
        });
        deploy_bridge(&first, &second, &Rollup::Anvil(testbed.chain.clone())).await;
        // The same transactions give the same address on both chains.
        Safe::deploy(&setup(&source.chain, &source.env, &source.owner), "team").await;
        Self::with(testbed, Some(source), RegistryKind::StakeRegistry).await
    }

    async fn with(testbed: AvsTestbed, source: Option<AvsTestbed>, kind: RegistryKind) -> Self {
        let team = testbed.folder.path().join("team");
        private_folder(&team.join("out/MyAvs.sol"));
        fs::copy(root().join("testing/support/contracts/out/PaidSquares.json"), team.join("out/MyAvs.sol/MyAvs.json"))
            .unwrap();
        fs::copy(components().join("squares-avs.wasm"), team.join("plugin.wasm")).unwrap();
        fs::copy(components().join("squares-avs.avs.toml"), team.join("avs.toml")).unwrap();

        let rpc = testbed.chain_node.url().to_owned();
        let source_rpc = source.as_ref().unwrap_or(&testbed).chain_node.url().to_owned();
        let log = testbed.folder.path().join("rehearse.log");
        let mut rehearse = eigenshift(&team, ["team", "rehearse", "--rpc", &source_rpc]);
        rehearse.args(source.iter().flat_map(|_| ["--rollup-rpc", &rpc]));
        rehearse.args(kind.has_tables().then_some(if kind.is_ecdsa() { "--ecdsa" } else { "--tables" }));
        rehearse.env("EIGENSHIFT_EIGENLAYER", eigenlayer_contracts());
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
            ("source_rpc", source_rpc),
            ("channel", registry.oci("team/my-avs:stable")),
        ]);
        let miner =
            if source.is_some() { testbed.chain_node.mine_every(Duration::from_millis(200)) } else { testbed.mine() };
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
            source: source.map(|source| {
                let miner = source.mine();
                (Rc::new(source), miner)
            }),
        }
    }

    /// Sends from an account without any role in the AVS.
    pub fn payer(&self) -> Setup<'_> {
        setup(&self.chain, &self.env, &self.owner)
    }

    /// Returns the flags that name the chains' endpoints.
    pub fn endpoints(&self) -> String {
        let source = self.source.iter().map(|(source, _)| format!(" --source-rpc {}", source.chain_node.url()));
        format!("--rpc {}{}", self.chain_node.url(), String::from_iter(source))
    }

    pub fn set(&mut self, variable: &'static str, value: impl Display) {
        self.variables.insert(variable, value.to_string());
    }

    pub fn variable(&self, name: &str) -> &str {
        &self.variables[name]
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

    /// Writes a launch file by hand, for a release without `team init`.
    pub fn write_launch_file(&self, operators: &[Operator]) {
        let mut text = format!(
            "id = 'my-avs'\nchain-id = 31337\nowner = '{}'\nregistry-kind = {}\npublishers = ['{}']\n\
             contract.artifact = 'out/MyAvs.sol/MyAvs.json'\n",
            self.safe.address,
            json!(self.kind),
            publisher(0).address(),
        );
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
        self.run(line)
    }

    pub fn run(&self, line: &str) -> Finished {
        finish(&mut self.command(line), STEP_TIMEOUT)
    }

    /// Expands the line's variables.
    pub fn command(&self, line: &str) -> Command {
        let expand = |word| str::strip_prefix(word, '$').map_or(word, |variable| self.variables[variable].as_str());
        let mut command = of_release(&self.program, &self.team, line.split(' ').skip(1).map(expand));
        // Keeps the user's own credentials out of the test.
        command.env("DOCKER_CONFIG", &self.team);
        command
    }

    pub fn has_batch(&self) -> bool {
        self.team.join("batch.json").exists()
    }

    /// Has two of the Safe's three owners execute the batch, and deletes it.
    pub async fn execute_batch(&self) {
        let batch = self.team.join("batch.json");
        self.safe.execute_file(&self.payer(), &batch).await.unwrap();
        fs::remove_file(batch).unwrap();
    }

    /// Runs a command that writes a batch, and has the Safe execute it. Returns the output of all rounds.
    pub async fn follow_with_safe(&self, line: &str) -> String {
        let mut output = String::new();
        loop {
            let said = self.run(line).success();
            println!("{said}");
            output.push_str(&said);
            self.execute_batch().await;
            if !said.contains("delivers the others") {
                return output;
            }
        }
    }

    /// Has a publisher sign the typed data with Foundry's `cast`.
    pub fn signature(&self, number: usize) -> String {
        let mut cast = Command::new(chain_tools::install(&Workspace::find().unwrap()).unwrap().cast);
        cast.args(["wallet", "sign", "--data", "--from-file", "release.eip712.json", "--private-key"]);
        cast.arg(hex::encode(publisher(number).to_bytes().as_slice())).current_dir(&self.team);
        finish(&mut cast, STEP_TIMEOUT).success().trim().to_owned()
    }

    pub fn sign_release(&mut self, number: usize) {
        let signature = self.signature(number);
        self.set("signature", signature);
        self.follow("eigenshift plugin sign release.wasm --signature $signature").success();
    }

    /// Advances the chain's clock, and mines until the new time is finalized.
    pub async fn advance_clock(&self, time: Duration) {
        self.chain.raw_request("evm_increaseTime", json!([time.as_secs()])).await.unwrap();
        self.chain.raw_request("anvil_mine", json!([3])).await.unwrap();
    }
}
