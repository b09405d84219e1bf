//! An AVS with one operator, an ECDSA key, and a plugin in a release file. Its contract asks the questions.

use std::path::Path;

use alloy_primitives::{Address, Bytes, U256, address};
use alloy_sol_types::{SolCall, SolEvent, sol};
use eigenshift_chain::Wallet;
use eigenshift_chain::ethereum::anvil::DEVELOPMENT_ACCOUNTS;
use eigenshift_chain::registry::permissions::Permission;
use eigenshift_testing::nodes::example;
use eigenshift_testing::releases::Release;
use serde_json::{Value, json};

use super::chain::Chain;
use super::node::Member;

const ID: &str = "frozen";
const CHAIN_ID: u64 = 31337;
const SOURCE_CHAIN_ID: u64 = 31338;

/// The files for the keys of the development accounts 1 to 4.
const KEY_FILES: [&str; 4] = ["operator.key", "signing.key", "publisher.key", "second.key"];
const OPERATOR: Address = DEVELOPMENT_ACCOUNTS[1];
/// The second publisher of [`Plugin::SlowSquares`], and its node's sender.
const SECOND: Address = DEVELOPMENT_ACCOUNTS[4];
/// The secret key of the account that signs the join for the operator.
const JOIN_SIGNER: [u8; 32] = [7; 32];

// These follow from the order of the deployments on each chain.
const REGISTRY: Address = address!("0x5FbDB2315678afecb367f032d93F642f64180aa3");
const SERVICE_MANAGER: Address = address!("0x9fE46736679d2D9a65F0992F2272dE9f3c7fa6e0");
const OUTBOX: Address = REGISTRY;

/// Each block adds a copy of the state to a frozen chain, so there are few.
const POLLS_PER_BLOCK: u32 = 5;

sol! {
    struct Message {
        uint64 sourceChain;
        address outbox;
        uint64 sourceBlock;
        bytes32 transactionHash;
        uint32 logIndex;
        address sender;
        bytes data;
    }

    event Answered(uint32 indexed index, uint256 numberSquared);
    event MessageAttested(bytes32 indexed id, Message message);

    function ask(uint256 number);
    function award(address account, uint128 points);
    function advance();
    function send(bytes message);
    function updateStakeThreshold(uint256 weight);

    function setOperator(address operator, address key, uint64 weight);
    function publish(uint32 time, uint32 staleness);
    function setAppointee(address account, address appointee, address target, bytes4 id);
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Plugin {
    /// `onchain-squares`, without its timer.
    Squares,
    /// The same, with two answers in each transaction.
    BatchedSquares,
    /// `message-attestor`, whose questions come from a source chain.
    Attestor,
    /// `onchain-squares` as a slow bundle that two publishers sign. The registry is an operator set, and an appointee signs the join.
    SlowSquares,
    /// `shared-scores`, without its timer: each question is a step of the shared map.
    Scores,
}

impl Plugin {
    /// All of them must sign a release.
    pub fn publishers(self) -> &'static [Address] {
        if self == Self::SlowSquares { &DEVELOPMENT_ACCOUNTS[3..5] } else { &DEVELOPMENT_ACCOUNTS[3..4] }
    }
}

pub struct Avs {
    pub member: Member,
    pub chain: Chain,
    source: Option<Chain>,
    plugin: Plugin,
}

impl Avs {
    /// Starts empty chains, and writes the keys and the configuration. The plugin is expected in `release.wasm`.
    pub fn new(program: &Path, folder: &Path, plugin: Plugin) -> Self {
        let source = (plugin == Plugin::Attestor).then(|| Chain::in_the_past(SOURCE_CHAIN_ID));
        let chain = Chain::in_the_past(CHAIN_ID);
        for (number, file) in (1..).zip(KEY_FILES) {
            std::fs::copy(example::keys().join(format!("operator-{number}.key")), folder.join(file)).unwrap();
        }
        let section = |source: &Chain| format!("[[avs.chain]]\nid = {SOURCE_CHAIN_ID}\nrpc = {:?}", source.url());
        let (accounts, threshold) = if plugin == Plugin::SlowSquares {
            let accounts = format!(
                r#"registry-kind = "ecdsa-operator-set"
                verifier = "{REGISTRY}"
                eigenlayer-avs = "{REGISTRY}"
                operator = "{OPERATOR}"
                operator-join = "join.json"
                sender-key = "second.key""#
            );
            (accounts, "publisher-threshold = 2")
        } else {
            ("registry-kind = 'ecdsa-stake-registry'\nregistry-block = 1\noperator-key = 'operator.key'".to_owned(), "")
        };
        let member = Member::new(program, folder, ID);
        member.node.configure(&format!(
            r#"
            heartbeat = "100ms"
            election = "500ms"

            [[avs]]
            id = "{ID}"
            rpc = "{rpc}"
            chain-id = {CHAIN_ID}
            poll = "100ms"
            service-manager = "{SERVICE_MANAGER}"
            registry = "{REGISTRY}"
            {accounts}
            component = "release.wasm"
            grants = ["chain", "chains", "log", "state"]
            events-only = true
            signing-key = "signing.key"

            [avs.cluster]
            publishers = {publishers}
            {threshold}

            {source_section}
            "#,
            rpc = chain.url(),
            publishers = json!(plugin.publishers()),
            source_section = source.as_ref().map(section).unwrap_or_default(),
        ));
        Self { member, chain, source, plugin }
    }

    /// Signs a version of the selected release's plugin with `eigenshift plugin release`, and writes it to `file`.
    pub fn release(&self, version: &str, file: &str, flags: &[&str]) {
        let name = match self.plugin {
            Plugin::Attestor => "message-attestor",
            Plugin::Scores => "shared-scores",
            Plugin::Squares | Plugin::BatchedSquares | Plugin::SlowSquares => "onchain-squares",
        };
        let frozen = Release::selected().frozen().join("plugins").join(name);
        let mut manifest: toml::Table = std::fs::read_to_string(frozen.join("avs.toml")).unwrap().parse().unwrap();
        manifest["version"] = version.into();
        if self.plugin == Plugin::Attestor {
            manifest["chain"][0]["lag"] = "1s".into();
        } else {
            manifest.remove("trigger");
        }
        if self.plugin == Plugin::SlowSquares {
            manifest["limits"].as_table_mut().unwrap().insert("time".to_owned(), "20s".into());
        }
        let batch = if self.plugin == Plugin::BatchedSquares { "\n[batch]\nsize = 2\nwait = \"10s\"\n" } else { "" };
        let folder = &self.member.node.folder;
        std::fs::write(folder.join("avs.toml"), format!("{manifest}{batch}")).unwrap();
        std::fs::copy(frozen.join("plugin.wasm"), folder.join("plugin.wasm")).unwrap();
        let signer = if self.plugin == Plugin::SlowSquares { "--unsigned" } else { "--publisher-key publisher.key" };
        let line = format!(
            "plugin release plugin.wasm --id {ID} --chain-id {CHAIN_ID} --service-manager {SERVICE_MANAGER} \
             --sequence 0 --out {file} {signer}"
        );
        let words: Vec<&str> = line.split(' ').chain(flags.iter().copied()).collect();
        self.member.command(&words).success();
        if self.plugin == Plugin::SlowSquares {
            for key in &KEY_FILES[2..] {
                self.member.command(&["plugin", "sign", file, "--publisher-key", key]).success();
            }
        }
    }

    /// Deploys the contracts, and starts a new cluster.
    pub fn bootstrap(&mut self) {
        let checker = if self.plugin == Plugin::SlowSquares {
            assert_eq!(self.chain.deploy("host/sim/contracts/out/OperatorTables.json", &[]), REGISTRY);
            self.chain.deploy("contracts/out/EcdsaTableChecker.json", &[REGISTRY, REGISTRY, Address::ZERO])
        } else {
            let mock = "testing/support/contracts/out/MockStakeRegistry.json";
            assert_eq!(self.chain.deploy(mock, &DEVELOPMENT_ACCOUNTS[1..3]), REGISTRY);
            self.chain.deploy("contracts/out/EcdsaStakeChecker.json", &[REGISTRY])
        };
        let mut arguments = vec![checker];
        let contract = if let Some(source) = &self.source {
            assert_eq!(source.deploy("plugins/message-attestor/contracts/out/Outbox.json", &[]), OUTBOX);
            "plugins/message-attestor/contracts/out/Inbox.json"
        } else if self.plugin == Plugin::Scores {
            arguments.push(DEVELOPMENT_ACCOUNTS[0]);
            "plugins/templates/scores/rust/contracts/out/Scores.json"
        } else {
            "plugins/onchain-squares/contracts/out/Squares.json"
        };
        assert_eq!(self.chain.deploy(contract, &arguments), SERVICE_MANAGER);
        if self.plugin == Plugin::SlowSquares {
            self.register_with_a_join_signer();
        }
        self.start(&["--bootstrap", ID]);
    }

    fn register_with_a_join_signer(&self) {
        let signer = Wallet::from_bytes(&JOIN_SIGNER).unwrap();
        let Permission { target, selector: id } = Permission::join(SERVICE_MANAGER);
        for call in [
            setOperatorCall { operator: OPERATOR, key: DEVELOPMENT_ACCOUNTS[2], weight: 1 }.abi_encode(),
            publishCall { time: self.chain.time().try_into().unwrap(), staleness: 0 }.abi_encode(),
            setAppointeeCall { account: OPERATOR, appointee: signer.address(), target, id }.abi_encode(),
        ] {
            self.chain.send(REGISTRY, &call);
        }
        self.member.authorize_join(&signer);
    }

    /// Starts the node, and waits until it leads. Mines no block.
    pub fn start(&mut self, arguments: &[&str]) {
        self.member.node.start(arguments);
        self.member.until("it leads", || self.member.leads() && self.member.status()["settings"].is_object());
    }

    /// Each chain, with the name of the file for its state.
    pub fn chains(&self) -> Vec<(&Chain, &'static str)> {
        let source = self.source.iter().map(|source| (source, "source-chain.json"));
        source.chain([(&self.chain, "chain.json")]).collect()
    }

    pub fn ask(&self, questions: usize) {
        for _ in 0..questions {
            match &self.source {
                Some(source) => source.send(OUTBOX, &sendCall { message: Bytes::from_static(b"hello") }.abi_encode()),
                None => self.chain.send(SERVICE_MANAGER, &askCall { number: U256::from(12) }.abi_encode()),
            }
        }
    }

    /// Awards points in [`Plugin::Scores`], and asks for the step that adds them.
    pub fn award(&self, account: Address, points: u128) {
        self.chain.send(SERVICE_MANAGER, &awardCall { account, points }.abi_encode());
        self.chain.send(SERVICE_MANAGER, &advanceCall {}.abi_encode());
    }

    /// Keeps answers off the chain, or lets them through. Either the contract demands more than the operator's weight of 1, or the
    /// sender has no ether: an operator set has no threshold of its own.
    pub fn block_answers(&self, is_blocked: bool) {
        if self.plugin == Plugin::SlowSquares {
            let balance = if is_blocked { 0 } else { 10_u128.pow(20) };
            self.chain.rpc("anvil_setBalance", json!([SECOND, U256::from(balance)]));
            self.chain.mine();
        } else {
            let weight = U256::from(1 + u8::from(is_blocked));
            self.chain.send(REGISTRY, &updateStakeThresholdCall { weight }.abi_encode());
        }
    }

    /// The transaction hash of each answer that the contract has accepted.
    pub fn answers(&self) -> Vec<Value> {
        let topic = if self.source.is_some() { MessageAttested::SIGNATURE_HASH } else { Answered::SIGNATURE_HASH };
        let filter = json!([{ "address": SERVICE_MANAGER, "topics": [topic], "fromBlock": "0x0" }]);
        let logs = self.chain.rpc("eth_getLogs", filter);
        logs.as_array().unwrap().iter().map(|log| log["transactionHash"].clone()).collect()
    }

    /// Waits until the contract has `count` answers, and the node has no open question.
    pub fn until_answered(&self, count: usize) {
        let is_done = || self.answers().len() == count && self.member.status()["questions"]["open"] == 0;
        self.until(&format!("{count} questions are answered"), is_done);
    }

    /// Mines blocks on each chain until a condition holds.
    pub fn until(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let mut polls = 0_u32;
        self.member.until(what, || {
            if polls.is_multiple_of(POLLS_PER_BLOCK) {
                self.chains().iter().for_each(|(chain, _)| chain.mine());
            }
            polls += 1;
            holds()
        });
    }
}
