//! A plugin from the template `mailbox` of release 0.6 answers EigenLayer's own `TaskMailbox`.

use std::sync::Arc;

use alloy_primitives::aliases::U96;
use alloy_primitives::{U256, hex};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{TransactionRequest, Wallet};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier, transport};
use eigenshift_ledger::{Phase, State, Task};
use eigenshift_node::Logic;
use eigenshift_node::local::setup;
use eigenshift_plugin::Grants;
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, shared_plugins, wait, within, within_long};
use eigenshift_testing::releases::V0_6;
use eigenshift_testing::setup::task_mailbox;
use eigenshift_types::{Address, B256, Bundle, Bytes, Outcome, RegistryKind, TableRegistry};

use crate::eigenlayer::register;

sol! {
    struct OperatorSet { address avs; uint32 id; }
    struct Consensus { uint8 kind; bytes value; }
    struct Config {
        address hook; uint96 sla; address feeToken; uint8 curve; address feeCollector; Consensus consensus; bytes metadata;
    }
    struct TaskParams { address refundCollector; OperatorSet set; bytes payload; }

    function initialize(address owner, uint16 feeSplit, address feeSplitCollector);
    function setExecutorOperatorSetTaskConfig(OperatorSet set, Config config);
    function createTask(TaskParams params) returns (bytes32);
    function getTaskStatus(bytes32 taskHash) returns (uint8);
    function getTaskResult(bytes32 taskHash) returns (bytes);
}

const CREATED: u8 = 1;
const EXPIRED: u8 = 3;

/// Curves in `KeyRegistrar`.
const ECDSA: u8 = 1;
const BN254: u8 = 2;

/// Longer than a test takes, and shorter than a table is valid.
const SLA_SECONDS: u64 = 40_000;

/// Creates a task hook that allows everything and charges no fee: it returns a zero word for every call.
const HOOK: [u8; 15] = hex!("600480600b6000396000f360205ff3");

/// A mailbox with one executor operator set.
struct Mailbox<'a> {
    /// The owner of the set.
    owner: &'a Setup<'a>,
    address: Address,
    set: TableRegistry,
    curve: u8,
}

async fn create(owner: &Setup<'_>, code: Vec<u8>) -> Address {
    let request = TransactionRequest { data: code.into(), ..TransactionRequest::default() };
    owner.run(&request).await.unwrap().contract.unwrap()
}

/// Deploys the mailbox behind a proxy.
async fn deploy(deployer: &Deployer<'_>, bn254: Address, ecdsa: Address) -> Address {
    let mut code = hex::decode(std::fs::read_to_string(task_mailbox()).unwrap().trim()).unwrap();
    code.extend((bn254, ecdsa, SLA_SECONDS, "1.8.1".to_owned()).abi_encode_params());
    let implementation = create(deployer.owner, code).await;
    let proxy = deployer.proxy().await.unwrap();
    let owner = deployer.owner.wallet.address();
    let initialize = initializeCall { owner, feeSplit: 0, feeSplitCollector: owner };
    deployer.fill(proxy, implementation, Some(initialize.abi_encode())).await.unwrap();
    proxy
}

impl Mailbox<'_> {
    fn set(&self) -> OperatorSet {
        OperatorSet { avs: self.set.avs, id: self.set.id }
    }

    /// Later tasks have this SLA, and need 67 % of the stake.
    async fn configure(&self, sla_seconds: u64) {
        let config = Config {
            hook: create(self.owner, HOOK.to_vec()).await,
            sla: U96::from(sla_seconds),
            feeToken: Address::ZERO,
            curve: self.curve,
            feeCollector: Address::ZERO,
            consensus: Consensus { kind: 1, value: 6_700_u16.abi_encode().into() },
            metadata: Bytes::new(),
        };
        let call = setExecutorOperatorSetTaskConfigCall { set: self.set(), config };
        self.owner.send(self.address, call.abi_encode()).await.unwrap();
    }

    /// Returns the task's hash.
    async fn create_task(&self, number: u64) -> B256 {
        let params =
            TaskParams { refundCollector: Address::ZERO, set: self.set(), payload: number.abi_encode().into() };
        let receipt = self.owner.send(self.address, createTaskCall { params }.abi_encode()).await.unwrap();
        receipt.logs.last().unwrap().topics[2]
    }

    async fn read<C: SolCall>(&self, call: C) -> C::Return {
        let head = self.owner.chain.head().await.unwrap().block.hash;
        let reply = self.owner.chain.call(self.address, call.abi_encode().into(), head).await.unwrap();
        C::abi_decode_returns_validate(&reply).unwrap()
    }

    /// Waits until the task is verified or has expired, and returns its status.
    async fn ended(&self, hash: B256) -> u8 {
        let mut heads = self.owner.chain.heads();
        let ended = async {
            loop {
                let status = self.read(getTaskStatusCall { taskHash: hash }).await;
                if status != CREATED {
                    return status;
                }
                heads.changed().await.unwrap();
            }
        };
        within("the end of a task in the mailbox", ended).await
    }
}

/// Returns the cluster's task for a task of the mailbox.
fn find(state: &State, hash: B256) -> Option<&Task> {
    state.tasks.values().find(|task| task.spec.request.get(32..64) == Some(hash.as_slice()))
}

/// Creates another AVS with its own verifier, and returns its operator set, which has the same number as the cluster's.
async fn other_avs(cluster: &Cluster, deployer: &Deployer<'_>, is_ecdsa: bool) -> TableRegistry {
    let source = Source::deploy(deployer).await.unwrap();
    let verifier = Verifier::deploy(deployer).await.unwrap();
    let verifier = if is_ecdsa { verifier.for_ecdsa() } else { verifier };
    let set = source.create_set(deployer, verifier, 0, vec![source.core.strategy], 0).await.unwrap();
    transport(cluster.chain.as_ref(), &[set], &[(deployer.owner, verifier)]).await.unwrap();
    set
}

async fn results_are_accepted_across_a_failover(kind: RegistryKind) {
    // A download must not count towards the timeout of a step.
    task_mailbox();
    let mut cluster = Cluster::prepare(&Plan { failover: true, settings: keep_leader, ..Plan::of(4) }).await;
    register(&mut cluster, kind).await;
    let set = cluster.registry.tables().unwrap();
    let chain = Arc::clone(&cluster.chain);
    let env = cluster.env.clone();
    let wallet = cluster.owner.clone();
    let owner = setup(chain.as_ref(), &env, &wallet);

    // The other AVS has the other curve, so that the mailbox gets both verifiers.
    let other_wallet = Wallet::random(&env).unwrap();
    let value = U256::from(10).pow(U256::from(19));
    owner
        .run(&TransactionRequest { value, ..TransactionRequest::call(other_wallet.address(), Bytes::new()) })
        .await
        .unwrap();
    let other_owner = setup(chain.as_ref(), &env, &other_wallet);
    let contracts = eigenshift_testing::chain::eigenlayer();
    let deployer = Deployer::new(&other_owner, &contracts).await.unwrap();
    let other_set = within_long("another AVS", other_avs(&cluster, &deployer, !kind.is_ecdsa())).await;
    let (bn254, ecdsa) = if kind.is_ecdsa() { (other_set, set) } else { (set, other_set) };
    let address = deploy(&deployer, bn254.verifier, ecdsa.verifier).await;
    let [curve, other_curve] = if kind.is_ecdsa() { [ECDSA, BN254] } else { [BN254, ECDSA] };
    let mailbox = Mailbox { owner: &owner, address, set, curve };
    let other = Mailbox { owner: &other_owner, address, set: other_set, curve: other_curve };
    other.configure(SLA_SECONDS).await;
    mailbox.configure(1).await;

    cluster.service.service_manager = address;
    cluster.plugins = shared_plugins(&env);
    let grants = Grants { config: [("avs".to_owned(), set.avs.to_string())].into(), ..Grants::all() };
    let folder = V0_6.frozen().join("plugins/mailbox-avs");
    let manifest = std::fs::read_to_string(folder.join("avs.toml")).unwrap();
    let bundle = Bundle::new(std::fs::read(folder.join("plugin.wasm")).unwrap(), manifest);
    let logic = || Logic::plugin(bundle.clone(), grants.clone());
    // The first node alone has too little stake, so this task expires before it can be certified.
    cluster.run(0, logic()).await;
    cluster.leader().await;
    let late = mailbox.create_task(3).await;
    assert_eq!(mailbox.ended(late).await, EXPIRED);
    for number in 1..4 {
        cluster.run(number, logic()).await;
    }
    cluster.wait_voters(4).await;
    let closed = |state: &State| find(state, late).filter(|task| matches!(task.phase, Phase::Closed(_))).cloned();
    let task = wait(cluster.handle(0), "the end of the expired task", closed).await;
    assert!(matches!(&task.phase, Phase::Closed(Outcome::Failed { reason }) if reason.contains("expired")), "{task:?}");
    assert!(task.intents.is_empty(), "nobody pays for an expired task: {task:?}");

    mailbox.configure(SLA_SECONDS).await;
    let foreign = other.create_task(4).await;
    let leader = cluster.leader().await;
    let before = mailbox.create_task(5).await;
    wait(cluster.handle(leader), "the task", |state: &State| find(state, before).map(drop)).await;
    cluster.kill(leader);
    let after = mailbox.create_task(6).await;
    for (hash, square) in [(before, 25_u64), (after, 36)] {
        mailbox.ended(hash).await;
        assert_eq!(mailbox.read(getTaskResultCall { taskHash: hash }).await.to_vec(), square.abi_encode());
    }

    let survivor = cluster.handle(cluster.leader().await);
    assert!(survivor.read(|state| find(state, foreign).is_none()));
    assert_eq!(mailbox.read(getTaskStatusCall { taskHash: foreign }).await, CREATED);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "downloads the mailbox: `cargo xtask test features`"]
async fn feature_the_mailbox_accepts_bls_results_across_a_failover() {
    Box::pin(results_are_accepted_across_a_failover(RegistryKind::OperatorSet)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "downloads the mailbox: `cargo xtask test features`"]
async fn feature_the_mailbox_accepts_ecdsa_results_across_a_failover() {
    Box::pin(results_are_accepted_across_a_failover(RegistryKind::EcdsaOperatorSet)).await;
}
