//! `team mirror` and `relay run` between two anvils. The operators sign without nodes. Both chains mine only for a transaction, so the
//! test decides what is finalized: a block with two successors.

mod copies;
mod followers;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_aggregation::table::BN254Certificate;
use eigenshift_aggregation::{Operators, contract_parts};
use eigenshift_chain::batch::Statement;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::ethereum::anvil::{AnvilNode, AnvilOptions, fund};
use eigenshift_chain::registry::{self, ProofForm, table};
use eigenshift_chain::{Chain, EthereumChain, EthereumOptions, Wallet};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::network::Network;
use eigenshift_eigenlayer::tables::{Verifier, transport};
use eigenshift_env::Env;
use eigenshift_node::{Curve, OperatorKeys};
use eigenshift_team::{Delivery, Team, launch};
use eigenshift_testing::chain::anvil::reorganise_from;
use eigenshift_testing::chain::safe::read;
use eigenshift_testing::process::{Finished, Running, finish, free_port};
use eigenshift_testing::wait::{STEP_TIMEOUT, Wait};
use eigenshift_testing::{anvil_program, root};
use eigenshift_types::avs_base::{Asked, FINAL_BLOCK, Question, answerCall, bind};
use eigenshift_types::{
    Bitmap, BlockRef, Certificate, Quorums, Registry, RegistryKind, ResponseKey, SigningDomain, StakeSet,
};
use serde_json::json;
use tempfile::TempDir;

use crate::program::eigenshift;

const ETHER: u128 = 10_u128.pow(18);
const DAY_SECONDS: u64 = 86_400;

sol! {
    function ask(uint256 number);
    function runs(uint32 index) returns (uint256);
    function setFailing(bool isFailing);
    function checkCertificate(bytes32 digest, bytes quorums, uint32 referenceBlock, bytes proof);
}

fn wallet(name: &str) -> Wallet {
    Wallet::from_bytes(&keccak256(name).0).unwrap()
}

fn artifact(name: &str) -> String {
    let folder = if name.ends_with("0.6") { "host/cli/tests/it/mirrors" } else { "testing/support/contracts/out" };
    root().join(format!("{folder}/{name}.json")).display().to_string()
}

/// A chain with a funded owner.
struct Side {
    env: Env,
    node: AnvilNode,
    chain: EthereumChain,
    owner: Wallet,
}

impl Side {
    async fn start(chain_id: u64) -> Self {
        let env = Env::real();
        let node =
            AnvilNode::start(&AnvilOptions { chain_id, ..AnvilOptions::new(anvil_program()) }, &env).await.unwrap();
        let options = EthereumOptions { poll_interval: Duration::from_millis(20), ..EthereumOptions::default() };
        let chain = node.connect(options, &env).await.unwrap();
        let side = Self { env, node, chain, owner: wallet("owner") };
        side.fund(&side.owner).await;
        side
    }

    async fn fund(&self, account: &Wallet) {
        fund(&self.chain, &[account.address()], U256::from(1_000 * ETHER)).await.unwrap();
    }

    fn by<'a>(&'a self, wallet: &'a Wallet) -> Setup<'a> {
        Setup { chain: &self.chain, env: &self.env, wallet, timeout: STEP_TIMEOUT }
    }

    fn setup(&self) -> Setup<'_> {
        self.by(&self.owner)
    }

    async fn finalize(&self) {
        self.chain.raw_request("anvil_mine", json!([3])).await.unwrap();
    }

    async fn advance_clock(&self, seconds: u64) {
        self.chain.raw_request("evm_increaseTime", json!([seconds])).await.unwrap();
        self.finalize().await;
    }

    async fn deploy_eigenlayer(&self) -> Network {
        let owner = wallet("EigenLayer");
        self.fund(&owner).await;
        let contracts = eigenshift_testing::chain::eigenlayer();
        Network::deploy(&Deployer::new(&self.by(&owner), &contracts).await.unwrap()).await.unwrap()
    }

    async fn sent_by(&self, name: &str) -> u64 {
        self.chain.transaction_count(wallet(name).address()).await.unwrap()
    }
}

struct World {
    home: Side,
    away: Side,
    folder: TempDir,
    team: Team,
    contract: Address,
    registry: Registry,
    keys: Vec<OperatorKeys>,
    /// The position in `keys` of the operator that signs nothing.
    absent: usize,
    /// Whether the contract is of release 0.6, whose digest is signed as it is.
    is_former: bool,
}

impl World {
    /// Launches an AVS with four operators of equal stake: an operator set on `network`, or else an `operator-registry`.
    async fn launch(home: Side, contract: &str, network: Option<(&Network, RegistryKind)>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let keys: Vec<OperatorKeys> = (0..4).map(|_| OperatorKeys::random(&home.env, Curve::Bn254).unwrap()).collect();
        let owner = home.owner.address();
        let kind = network.map_or(RegistryKind::OperatorRegistry, |(_, kind)| kind).name();
        let section = |(network, kind): (&Network, RegistryKind)| match kind.has_tables() {
            true => network.launch_section(31337, false),
            false => network.stake_section(31337),
        };
        let mut text = format!(
            "id = \"squares\"\nchain-id = 31337\nowner = \"{owner}\"\nregistry-kind = \"{kind}\"\npublishers = [\"{owner}\"]\n\
             [contract]\nartifact = {}\n{}",
            json!(artifact(contract)),
            network.map(section).unwrap_or_default()
        );
        for keys in &keys {
            text += &format!("[[operators]]\naddress = \"{}\"\n", keys.wallet.address());
        }
        let path = folder.path().join("launch.toml");
        std::fs::write(&path, text).unwrap();
        let url = home.node.url().parse().unwrap();
        let team = Team::connect(&home.env, &path, &url, None, |text| println!("{text}")).await.unwrap();
        launch::run(&team, &Delivery::Key(Arc::new(home.owner.clone()))).await.unwrap();
        let launched = launch::launched(&team).await.unwrap();
        let plugin = format!("oci://127.0.0.1:1/squares@sha256:{}", "ab".repeat(32)).parse().unwrap();
        launched.write_descriptor(&team, &plugin).unwrap();

        let checker = team.lock().unwrap().checker.unwrap();
        let registry = match (team.operator_set(), network) {
            (Some(set), _) => Registry::OperatorSet(set),
            (None, Some(_)) => {
                Registry::StakeRegistry(StakeSet { registry: checker, follower: None, avs: owner, id: 0 })
            }
            (None, None) => Registry::OperatorRegistry(checker),
        };
        let is_former = contract.ends_with("0.6");
        let contract = launched.service.service_manager;
        let away = Side::start(31_338).await;
        let world = Self { home, away, folder, team, contract, registry, keys, absent: 3, is_former };
        for (position, keys) in world.keys.iter().enumerate() {
            world.home.fund(&keys.wallet).await;
            match network.zip(registry.operator_set()) {
                Some(((network, _), set)) => {
                    network.source.enrol(set, &world.home.by(&keys.wallet), &keys.bls, 1_000 * ETHER).await.unwrap();
                }
                None => world.register(position).await,
            }
        }
        world.write_key("owner");
        world
    }

    /// With an `operator-registry`.
    async fn register(&self, position: usize) {
        let OperatorKeys { wallet, bls } = &self.keys[position];
        let chain = &self.home.chain;
        let address = self.registry.address();
        let head = chain.head().await.unwrap().block.hash;
        let digest = registry::pubkey_registration_digest(chain, address, wallet.address(), head).await.unwrap();
        let data = registry::register_calldata(&bls.sign(digest), &bls.contract_key(), &bls.public_key());
        self.home.by(wallet).send(address, data.unwrap()).await.unwrap();
    }

    fn checker(&self) -> Address {
        self.team.lock().unwrap().registry_copies["31338"]
    }

    /// Runs `team COMMAND`, in which `$away` is the destination's endpoint.
    fn run(&self, line: &str) -> Finished {
        let line = line.replace("$away", self.away.node.url());
        let (name, flags) = line.split_once(' ').unwrap_or((&line, ""));
        let mut command = eigenshift(self.folder.path(), ["team", name, "launch.toml", "--rpc", self.home.node.url()]);
        finish(command.args(flags.split_whitespace()), STEP_TIMEOUT)
    }

    /// Returns the line of `team status` about mirrors.
    fn status(&self, flags: &str) -> String {
        let status = self.run(&format!("status {flags}"));
        status.out.lines().find(|line| line.contains(" mirrors: ")).unwrap_or_else(|| panic!("{status:#?}")).to_owned()
    }

    fn eject(&self, position: usize, flags: &str) -> String {
        self.run(&format!("eject {} --key owner.key {flags}", self.keys[position].wallet.address())).success()
    }

    fn write_key(&self, name: &str) {
        let path = self.folder.path().join(format!("{name}.key"));
        std::fs::write(&path, hex::encode(keccak256(name))).unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    }

    fn team_mirror(&self, artifact: &str, flags: &[&str]) -> Finished {
        let mut command = eigenshift(self.folder.path(), ["team", "mirror", "launch.toml", "--key", "owner.key"]);
        command.args(["--rpc", self.home.node.url(), "--to", self.away.node.url()]);
        finish(command.arg("--artifact").arg(artifact).args(flags), STEP_TIMEOUT)
    }

    fn deploy_mirror(&self, flags: &[&str]) -> Address {
        let said = self.team_mirror(&artifact("CountingMirror"), flags).success();
        said.lines().find_map(|line| line.strip_prefix("mirror  ")).unwrap().parse().unwrap()
    }

    /// Starts a relay whose account and files have this name.
    fn relay(&self, name: &str, mirror: Address) -> Running {
        self.write_key(name);
        let config = format!("{name}.toml");
        let text = format!(
            "descriptor = \"squares.toml\"\nrpc = [\"{}\"]\ndata-dir = \"{name}\"\nmetrics = \"127.0.0.1:{}\"\nfrom-block = 0\n\
             [[mirror]]\nname = \"away\"\nrpc = [\"{}\"]\naddress = \"{mirror}\"\nkey = \"{name}.key\"\n",
            self.home.node.url(),
            free_port(),
            self.away.node.url()
        );
        let folder = self.folder.path();
        std::fs::write(folder.join(&config), text).unwrap();
        let mut command = eigenshift(folder, ["relay", "run", "--config", config.as_str()]);
        Running::start(&mut command, &folder.join(format!("{name}.log")))
    }

    /// Keeps finalizing the destination, because a refusal counts only then.
    async fn until_status(&self, name: &str, expected: &str) {
        let config = format!("{name}.toml");
        let status = || {
            let mut command = eigenshift(self.folder.path(), ["relay", "status", "--config", config.as_str()]);
            let Finished { out, err, .. } = finish(&mut command, STEP_TIMEOUT);
            out + &err
        };
        let shown = async || {
            self.away.finalize().await;
            status().contains(expected).then_some(())
        };
        let waited = Wait { interval: Duration::from_millis(250), ..Wait::STEP }.until_async(expected, shown).await;
        waited.unwrap_or_else(|error| panic!("{error}\n{}", status()));
    }

    async fn runs(&self, mirror: Address, index: u32) -> U256 {
        read(&self.away.setup(), mirror, &runsCall { index }).await
    }

    async fn until_delivered(&self, mirror: Address, index: u32) {
        let delivered = async || (!self.runs(mirror, index).await.is_zero()).then_some(());
        Wait::STEP.until_async(&format!("answer {index} is delivered"), delivered).await.unwrap();
    }

    async fn ask(&self) -> (Question, BlockRef) {
        let receipt =
            self.home.setup().send(self.contract, askCall { number: U256::from(3) }.abi_encode()).await.unwrap();
        let log = receipt.logs.iter().find(|log| log.topics[0] == Asked::SIGNATURE_HASH).unwrap();
        // A reference block must be in the past.
        self.home.finalize().await;
        (Asked::decode_raw_log(log.topics.iter().copied(), &log.data).unwrap().question, receipt.block)
    }

    async fn digest(&self, question: &Question) -> B256 {
        let selector = keccak256("digest((uint32,uint32,uint64,address,uint32,bytes),bytes)");
        let data = [selector[..4].to_vec(), (question.clone(), response()).abi_encode_params()].concat();
        let head = self.home.chain.head().await.unwrap().block.hash;
        let digest = B256::from_slice(&self.home.chain.call(self.contract, data.into(), head).await.unwrap());
        if self.is_former { digest } else { bind(digest, FINAL_BLOCK) }
    }

    /// Certifies a message with the operators of the block `at`.
    async fn proof(&self, message: B256, at: BlockRef) -> Bytes {
        let chain = &self.home.chain;
        let (set, time) = match self.team.operator_set() {
            Some(set) => {
                let table = table::newest(chain, &set, at.hash).await.unwrap().unwrap();
                (table::operators(chain, &set, &table).await.unwrap(), Some(table.time))
            }
            None => (registry::operators(chain, self.registry, Curve::Bn254, &[0], at).await.unwrap(), None),
        };
        let operators = Operators::from_set(&set).unwrap();
        let digest = SigningDomain::of(&self.registry, time).signed_digest(message);
        let key_of = |address: Address| self.keys.iter().find(|keys| keys.wallet.address() == address).unwrap();
        let signs = |address: Address| address != self.keys[self.absent].wallet.address();
        let signers = set.operators.iter().filter(|operator| signs(operator.address));
        let signatures = signers.map(|signer| (key_of(signer.address).bls.sign(digest), 1));
        let certificate = Certificate {
            task: 0,
            key: ResponseKey::new(b"test".to_vec()).unwrap(),
            payload: Bytes::new(),
            digest,
            signers: Bitmap::from_fn(set.operators.len(), |position| signs(set.operators[position].address)),
            signature: operators.scheme().combine(signatures),
        };
        let parts =
            contract_parts(&operators, &Quorums { numbers: vec![0], thresholds: vec![67] }, &certificate).unwrap();
        let form = match time {
            Some(time) => ProofForm::Table { time, message },
            None => ProofForm::read(chain, self.registry, Curve::Bn254, &parts, at).await.unwrap(),
        };
        form.encode(&parts).unwrap()
    }

    async fn submit(&self, data: Vec<u8>) {
        self.home.setup().send(self.contract, data).await.unwrap();
        self.home.finalize().await;
    }

    async fn answer(&self, (question, block): (Question, BlockRef)) -> u32 {
        let index = question.index;
        let proof = self.proof(self.digest(&question).await, block).await;
        self.submit(answerCall { question, response: response(), proof }.abi_encode()).await;
        index
    }

    async fn single(&self) -> u32 {
        self.answer(self.ask().await).await
    }

    async fn single_with_blank_witness(&self) -> u32 {
        let (question, block) = self.ask().await;
        let index = question.index;
        let digest = self.digest(&question).await;
        let proof = self.proof(digest, block).await;
        let mut certificate = <BN254Certificate as SolValue>::abi_decode(&proof).unwrap();
        let check =
            checkCertificateCall { digest, quorums: vec![0_u8].into(), referenceBlock: question.createdBlock, proof };
        self.home.setup().send(self.team.lock().unwrap().checker.unwrap(), check.abi_encode()).await.unwrap();
        certificate.nonSignerWitnesses[0].operatorInfoProof = Bytes::new();
        certificate.nonSignerWitnesses[0].operatorInfo.weights.clear();
        self.submit(answerCall { question, response: response(), proof: certificate.abi_encode().into() }.abi_encode())
            .await;
        index
    }

    /// Answers three questions in one batch. Returns the last index.
    async fn batch(&self) -> u32 {
        let asked = [self.ask().await, self.ask().await, self.ask().await];
        let mut digests = Vec::new();
        let mut calls: Vec<Bytes> = Vec::new();
        for (question, _) in &asked {
            digests.push(self.digest(question).await);
            let call = answerCall { question: question.clone(), response: response(), proof: Bytes::new() };
            calls.push(call.abi_encode().into());
        }
        let (last, block) = &asked[2];
        let statement =
            Statement { chain_id: 31_337, service_manager: self.contract, reference_block: last.createdBlock, digests };
        let proof = self.proof(statement.digest(), *block).await;
        self.submit(statement.calldata(&[0], proof, calls).to_vec()).await;
        last.index
    }
}

fn response() -> Bytes {
    U256::from(9).abi_encode().into()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_eigenlayers_verifier_accepts_single_and_batched_answers_on_another_chain() {
    let contracts = eigenshift_testing::chain::eigenlayer();
    let home = Side::start(31_337).await;
    let network = home.deploy_eigenlayer().await;
    let world = World::launch(home, "LoggedSquares", Some((&network, RegistryKind::OperatorSet))).await;
    let World { home, away, .. } = &world;
    let verifier = Verifier::deploy(&Deployer::new(&away.setup(), &contracts).await.unwrap()).await.unwrap();
    let sets = [world.team.operator_set().unwrap()];
    let at_home = home.setup();
    let at_away = away.setup();
    let both = [(&at_home, network.verifier), (&at_away, verifier)];
    transport(&home.chain, &sets, &both).await.unwrap();

    let address = verifier.verifier.to_string();
    let other_curve = verifier.for_ecdsa().verifier.to_string();
    for (contract, flags, code) in [
        ("CountingMirror", vec![], "mirror-verifier"),
        ("CountingMirror", vec!["--verifier", other_curve.as_str()], "mirror-verifier"),
        ("LoggedSquares", vec!["--verifier", address.as_str()], "mirror-constructor"),
        ("CountingMirror", vec!["--verifier", address.as_str()], "not-confirmed"),
    ] {
        let refused = world.team_mirror(&artifact(contract), &flags);
        assert!(refused.code == Some(1) && refused.err.contains(code), "{refused:?}");
    }
    let flags = ["--verifier", address.as_str(), "--grace-blocks", "1", "--yes"];
    let mirror = world.deploy_mirror(&flags);

    // A relay without ether says so, and loses nothing. Its first answer lacks a witness that only the home verifier has cached.
    let first = world.single_with_blank_witness().await;
    let one = world.relay("one", mirror);
    world.until_status("one", "send ether").await;
    away.fund(&wallet("one")).await;
    world.until_delivered(mirror, first).await;
    away.finalize().await;

    // A batch is one transaction, and the next answer does not wait for its finality. A reorg then drops both.
    let height = away.chain.head().await.unwrap().block.number;
    world.until_delivered(mirror, world.batch().await).await;
    let last = world.single().await;
    world.until_delivered(mirror, last).await;
    assert_eq!(away.sent_by("one").await, 3);
    reorganise_from(&away.chain, height + 1).await;
    world.until_delivered(mirror, last).await;

    at_away.send(mirror, setFailingCall { isFailing: true }.abi_encode()).await.unwrap();
    let failed = world.single().await;
    world.until_status("one", "hook reverted").await;

    // The answer's table is superseded, and its grace period ends, before the answer exists.
    let late = world.ask().await;
    transport(&home.chain, &sets, &both).await.unwrap();
    assert_eq!(world.deploy_mirror(&flags), mirror);
    assert!(world.status("--mirror-rpc $away").contains("matches the registry"));
    away.finalize().await;
    let expired = world.answer(late).await;
    world.until_status("one", "TableSuperseded").await;
    at_away.send(mirror, setFailingCall { isFailing: false }.abi_encode()).await.unwrap();

    // Two relays race, and the second can carry on alone.
    away.fund(&wallet("two")).await;
    let _two = world.relay("two", mirror);
    world.single().await;
    world.until_delivered(mirror, world.batch().await).await;
    drop(one);
    let last = world.single().await;
    world.until_delivered(mirror, last).await;
    for index in 0..=last {
        let expected = u8::from(index != failed && index != expired);
        assert_eq!(world.runs(mirror, index).await, U256::from(expected), "answer {index}");
    }
}
