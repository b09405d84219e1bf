//! The example `points` on four node processes, with a token that is a contract of its own.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use alloy_primitives::{Address, B256, U256};
use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_chain::registry::set_stakes_calldata;
use eigenshift_chain::{Chain, LogFilter, TransactionRequest, Wallet};
use eigenshift_engine::status::StateProof;
use eigenshift_node::OperatorKeys;
use eigenshift_node::local::{register_operators, setup};
use eigenshift_state::{Checkpoint, Step, sharedStateCall};
use eigenshift_testing::nodes::{Anvil, files};
use eigenshift_testing::process::finish;
use eigenshift_testing::setup::{self, chain_tools};
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_testing::{components, root};
use eigenshift_types::{EventLog, Stake};
use serde_json::json;

use crate::cluster::Cluster;
use crate::nodes::{OPERATORS, Workspace};
use crate::operators::write;

sol! {
    struct Holder { uint256 balance; uint256 points; uint64 lastBlock; }
    struct Question { uint32 index; uint32 createdBlock; uint64 deadline; address consumer; uint32 gas; bytes request; }

    event Asked(uint32 indexed index, Question question);
    event Answered(uint32 indexed index, bytes response);

    function advance();
    function claim(address account, Holder holder, bytes32[] proof);
    function claimed(address account) returns (uint256);
    function setTiming(uint64 interval, uint64 window);
    function resetState(uint64 firstBlock);
    function holder(uint256 number) returns (address);
    function scatter(uint256 seed, uint32 count, uint32 holders);
}

/// The id in the workspace's configurations, whichever plugin they name.
pub const AVS: &str = "price-oracle";

const PUBLISHER_KEY: [u8; 32] = [0x51; 32];
const BLOCK_INTERVAL: Duration = Duration::from_millis(500);
const BLOCK_GAS: u64 = 1_000_000_000;
/// More than a transfer to a new holder takes.
const TRANSFER_GAS: u64 = 60_000;

pub struct Points {
    pub cluster: Cluster,
    pub contract: Address,
    pub token: Address,
    /// How many `scatter` has made on the canonical chain.
    pub transfers: u32,
    holders: u32,
    /// The block of the last of them.
    last_block: u64,
    owner: Wallet,
}

/// Without `events_per_step`, the timer and the size of a step are the example's.
fn write_bundle(folder: &Path, token: Address, version: &str, events_per_step: Option<u32>) {
    let manifest = std::fs::read_to_string(components().join("points.avs.toml")).unwrap();
    let mut manifest: toml::Table = manifest.parse().unwrap();
    manifest["version"] = version.into();
    if let Some(count) = events_per_step {
        manifest["trigger"][0]["every"] = "1s".into();
        manifest["state"]["events-per-step"] = count.into();
    }
    manifest["state"]["events"][0]["address"] = token.to_string().into();
    std::fs::write(folder.join("avs.toml"), manifest.to_string()).unwrap();
    std::fs::copy(components().join("points.wasm"), folder.join("plugin.wasm")).unwrap();
}

impl Points {
    pub const WINDOW_SECONDS: u64 = 60;

    pub async fn workspace_for_start() -> Workspace {
        Self::workspace_with_blocks(BLOCK_INTERVAL).await
    }

    /// The blocks hold thousands of transfers.
    pub async fn workspace_with_blocks(interval: Duration) -> Workspace {
        let workspace = Workspace::with_chain(Anvil::MAINNET_FINALITY, interval).await;
        workspace.chain_node.rpc("evm_setBlockGasLimit", json!([format!("{BLOCK_GAS:#x}")])).unwrap();
        workspace
    }

    pub async fn start(holders: u32, events_per_step: u32) -> Self {
        Self::start_at(Self::workspace_for_start().await, holders, events_per_step).await
    }

    /// Starts a cluster that takes one step after the other.
    pub async fn start_at(workspace: Workspace, holders: u32, events_per_step: u32) -> Self {
        Self::start_paced(workspace, holders, Some(events_per_step)).await
    }

    /// Without `events_per_step`, the cluster has the example's timer and steps.
    pub async fn start_paced(workspace: Workspace, holders: u32, events_per_step: Option<u32>) -> Self {
        let owner = development_wallet().unwrap();
        let deployer = setup(&workspace.chain, &workspace.env, &owner);
        let code = |path: &str| std::fs::read_to_string(root().join(path)).unwrap();
        let token = deployer.deploy(&code("testing/support/contracts/out/ScatterToken.json"), &[]).await.unwrap();
        let arguments = (workspace.registry, owner.address(), 0_u64).abi_encode();
        let contract = deployer.deploy(&code("plugins/points/contracts/out/Points.json"), &arguments).await.unwrap();
        deployer
            .send(contract, setTimingCall { interval: 0, window: Self::WINDOW_SECONDS }.abi_encode())
            .await
            .unwrap();

        let folder = workspace.folder.path().join("first");
        std::fs::create_dir(&folder).unwrap();
        write_bundle(&folder, token, "0.1.0", events_per_step);
        write(workspace.folder.path(), "publisher.key", &hex::encode(PUBLISHER_KEY));
        let publishers = vec![Wallet::from_bytes(&PUBLISHER_KEY).unwrap().address().to_string()];
        for number in 1..=OPERATORS {
            workspace.set(number, "service-manager", contract.to_string());
            workspace.set(number, "component", folder.join("plugin.wasm").to_str().unwrap());
            workspace.set(number, "manifest", folder.join("avs.toml").to_str().unwrap());
            workspace.set(number, "grants", vec!["chain", "log", "state"]);
            workspace.set(number, "secrets", toml::Table::new());
            workspace.set(number, "max-spending-per-day", "1000 ether");
            workspace.set(number, "publishers", publishers.clone());
        }
        let deadline = format!("{}s", Self::WINDOW_SECONDS);
        let settings = [("publishers".to_owned(), publishers.into()), ("deadline".to_owned(), deadline.into())];
        workspace.set(1, "cluster", toml::Table::from_iter(settings));
        let cluster = Cluster::start_at(workspace).await;
        Self { cluster, contract, token, transfers: 0, holders, last_block: 0, owner }
    }

    pub const fn workspace(&self) -> &Workspace {
        &self.cluster.workspace
    }

    pub fn write_bundle(&self, folder: &Path, version: &str, events_per_step: u32) {
        write_bundle(folder, self.token, version, Some(events_per_step));
    }

    pub fn folder(&self, number: usize) -> PathBuf {
        self.workspace().data(number).join(format!("avs/{AVS}/state"))
    }

    /// An operator's versions of the map.
    pub fn files(&self, number: usize) -> Vec<PathBuf> {
        files(&self.folder(number)).into_iter().filter(|path| path.extension().is_none()).collect()
    }

    fn owner(&self) -> Setup<'_> {
        setup(&self.workspace().chain, &self.workspace().env, &self.owner)
    }

    pub async fn read<C: SolCall>(&self, to: Address, call: C) -> C::Return {
        let chain = &self.workspace().chain;
        let read = async || chain.call(to, call.abi_encode().into(), chain.head().await.ok()?.block.hash).await.ok();
        C::abi_decode_returns(&self.workspace().until("the contract replies", read).await).unwrap()
    }

    pub async fn checkpoint(&self) -> Checkpoint {
        self.read(self.contract, sharedStateCall).await.checkpoint
    }

    pub async fn logs<E: SolEvent>(&self) -> Vec<(EventLog, E)> {
        let chain = &self.workspace().chain;
        let to = chain.head().await.unwrap().block.number;
        let filter = LogFilter { address: self.contract, topics0: vec![E::SIGNATURE_HASH], from: 0, to };
        let decode = |log: EventLog| (log.clone(), E::decode_raw_log(log.topics, &log.data).unwrap());
        chain.logs(&filter).await.unwrap().into_iter().map(decode).collect()
    }

    /// All checkpoints that the contract has had.
    pub async fn checkpoints(&self) -> Vec<Checkpoint> {
        self.logs::<Answered>()
            .await
            .iter()
            .map(|(_, event)| Checkpoint::abi_decode(&event.response).unwrap())
            .collect()
    }

    /// Asks for steps in place of the leader, until the latest one is as wanted.
    pub async fn until_asked(&self, is_wanted: impl Fn(Step) -> bool) {
        let probe = async || {
            let _unless_due = self.owner().send(self.contract, advanceCall.abi_encode()).await;
            let (_, asked) = self.logs::<Asked>().await.pop()?;
            is_wanted(Step::abi_decode(&asked.question.request).unwrap()).then_some(())
        };
        self.workspace().until("the step is asked", probe).await;
    }

    pub async fn set_window(&self, window: u64) {
        self.owner().send(self.contract, setTimingCall { interval: 0, window }.abi_encode()).await.unwrap();
    }

    /// Has the operators fold all transfers again, with the example's interval. Returns how many seconds of chain time that takes.
    pub async fn replay(&self) -> u64 {
        let workspace = self.workspace();
        let timing = setTimingCall { interval: 3600, window: Self::WINDOW_SECONDS };
        self.owner().send(self.contract, timing.abi_encode()).await.unwrap();
        let start = workspace.chain.head().await.unwrap().timestamp;
        self.owner().send(self.contract, resetStateCall { firstBlock: 0 }.abi_encode()).await.unwrap();
        let mut known = Checkpoint::default();
        while known.nextBlock <= self.last_block {
            let probe = async || Some(self.checkpoint().await).filter(|checkpoint| *checkpoint != known);
            let next = workspace.until("the next step is answered", probe).await;
            known = next;
        }
        workspace.chain.head().await.unwrap().timestamp - start
    }

    /// Mines one block with a transaction for each number of transfers. Leaves the chain paused.
    pub async fn scatter_and_pause(&mut self, counts: &[u32]) {
        let workspace = &self.cluster.workspace;
        workspace.set_mining(false);
        let nonce = workspace.chain.transaction_count(self.owner.address()).await.unwrap();
        let mut signed = Vec::new();
        for (count, nonce) in counts.iter().copied().zip(nonce..) {
            let call = scatterCall { seed: U256::from(self.transfers), count, holders: self.holders };
            let gas = Some(TRANSFER_GAS * u64::from(count + 1));
            let request = TransactionRequest { gas, ..TransactionRequest::call(self.token, call.abi_encode()) };
            signed.push(workspace.chain.prepare(&self.owner, &request, nonce, 0).await.unwrap());
            self.transfers += count;
        }
        // The first one comes last, so that a block that is being mined cannot take only some of them.
        for transaction in signed.iter().rev() {
            workspace.chain.send(transaction).await.unwrap();
        }
        workspace.chain_node.mine();
        let receipt = workspace
            .until("the transfers are mined", async || workspace.chain.receipt(signed.last()?.hash).await.ok()?)
            .await;
        assert!(receipt.success);
        self.last_block = receipt.block.number;
    }

    pub async fn scatter(&mut self, counts: &[u32]) {
        self.scatter_and_pause(counts).await;
        self.workspace().set_mining(true);
    }

    /// Like [`Self::scatter`], under any gas prices.
    pub async fn scatter_with_estimate(&mut self, count: u32) {
        let call = scatterCall { seed: U256::from(self.transfers), count, holders: self.holders };
        let receipt = self.owner().send(self.token, call.abi_encode()).await.unwrap();
        self.last_block = receipt.block.number;
        self.transfers += count;
    }

    /// Waits until the root includes all transfers. Mines only the blocks that steps need, so that none becomes final.
    pub async fn mine_until_covered(&self) -> Checkpoint {
        let workspace = self.workspace();
        let mut empty_blocks = 0;
        let probe = async || {
            let has_pending = workspace.chain_node.rpc("txpool_status", json!([])).unwrap()["pending"] != "0x0";
            if has_pending || empty_blocks < 1 {
                empty_blocks = if has_pending { 0 } else { empty_blocks + 1 };
                workspace.chain_node.mine();
            }
            Some(self.checkpoint().await).filter(|checkpoint| checkpoint.nextBlock > self.last_block)
        };
        workspace.until("the root includes all transfers", probe).await
    }

    /// Waits until the root includes all transfers, and all nodes know that all have the map. Then replays the logs.
    pub async fn settle(&self) {
        let workspace = self.workspace();
        let probe = async || Some(self.checkpoint().await).filter(|checkpoint| checkpoint.nextBlock > self.last_block);
        let expected = workspace.until("the root includes all transfers", probe).await.root;
        for number in 1..=OPERATORS {
            self.until_held(number, expected, OPERATORS).await;
        }
        let tools = chain_tools::install(&setup::workspace::Workspace::find().unwrap()).unwrap();
        let mut script = Command::new("node");
        script
            .arg(root().join("plugins/points/verify.mjs"))
            .env("NODE_PATH", tools.modules)
            .arg(workspace.chain_node.url());
        script.args([self.contract.to_string(), self.token.to_string(), workspace.url(1), AVS.to_owned()]);
        let printed = finish(&mut script, STEP_TIMEOUT).success();
        print!("{printed}");
        // The constructor's mint is a transfer too.
        assert!(printed.contains(&format!("root {expected} matches: {} transfers", self.transfers + 1)), "{printed}");
    }

    pub async fn until_held(&self, number: usize, root: B256, copies: usize) {
        let workspace = self.workspace();
        let probe = async || {
            let state = workspace.status(number).await?.state?;
            (state.root == root && state.keys.is_some() && state.holders.len() >= copies).then_some(())
        };
        workspace.until(&format!("operator {number} has the map, and knows of {copies} copies"), probe).await;
    }

    /// Returns the points that the contract credits.
    pub async fn claim(&self, account: Address, entry: &StateProof) -> U256 {
        let holder = Holder::abi_decode(&entry.value).unwrap();
        let call = claimCall { account, holder, proof: entry.proof.clone() };
        self.owner().send(self.contract, call.abi_encode()).await.unwrap();
        self.read(self.contract, claimedCall { account }).await
    }

    /// An operator leaves, and loses its stake to one with other keys and an empty disk, whose node is then started.
    pub async fn start_successor(&mut self, number: usize) {
        let workspace = &self.cluster.workspace;
        let old = Wallet::from_hex(&workspace.node(number).read(&format!("{number}.operator-key"))).unwrap();
        workspace.command(number, &["avs", "pause", AVS]).success();
        let removal = workspace.command(number, &["avs", "remove", AVS]);
        assert!(!removal.err.contains("shared map") && !self.files(number).is_empty(), "{removal:#?}");
        removal.success();
        self.cluster.operators.remove(&number).unwrap().stop();
        workspace.lose_disk(number);

        let secret = [number as u8; 32];
        let wallet = Wallet::from_bytes(&secret).unwrap();
        workspace.chain_node.fund(&wallet.address().to_string(), 100);
        let keys = OperatorKeys { wallet, bls: SecretKey::from_bytes(Curve::Bn254, &secret).unwrap().into() };
        self.owner()
            .send(workspace.registry, set_stakes_calldata(old.address(), &[(0, Stake::from(0))]))
            .await
            .unwrap();
        register_operators(&self.owner(), workspace.registry, &[keys]).await.unwrap();
        for key in ["operator-key", "bls-key"] {
            write(workspace.folder.path(), &format!("{number}.{key}"), &B256::from(secret).to_string());
        }
        self.cluster.operators.insert(number, workspace.start(number));
    }

    pub async fn replace_operator(&mut self, number: usize) {
        self.start_successor(number).await;
        let workspace = self.workspace();
        let has_joined = async || (workspace.node(number).voters(AVS).len() == OPERATORS).then_some(());
        workspace.until(&format!("the successor of operator {number} is a voter"), has_joined).await;
    }
}
