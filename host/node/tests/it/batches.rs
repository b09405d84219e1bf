//! Answers that share a transaction, judged by the contract's events.
//!
//! Answers wait longer than any test runs, so a batch leaves only when it is full. Questions are asked in one block, so `maxSpan` never
//! splits a batch. Every operator has signed its responses before a batch's round begins, so the round's timeout has to cover only one
//! request and one signature.

mod logic;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Fork, LogFilter, TransactionRequest, Wallet, Web3Signer};
use eigenshift_engine::Timeouts;
use eigenshift_engine::answers::Answer;
use eigenshift_ledger::Settings;
use eigenshift_ledger::settings::Mode;
use eigenshift_node::local::setup;
use eigenshift_node::{BlsKey, Logic};
use eigenshift_plugin::Grants;
use eigenshift_testing::chain::questions::{BATCHED, PLAIN, SLOT_GAS, abi};
use eigenshift_testing::chain::web3signer;
use eigenshift_testing::cluster::forgetful::Refuses;
use eigenshift_testing::cluster::{Cluster, EXPIRY, Plan, shared_plugins, wait};
use eigenshift_testing::sandbox::shipped;
use eigenshift_types::logic::BatchSettings;
use eigenshift_types::{Address, B256, Bundle, EventLog, NodeId, Outcome, RegistryKind, TaskIndex, U256};
use tokio::sync::watch;

use self::logic::Answerer;
use crate::eigenlayer::{deploy_oracle, name, register};

sol! {
    // The price oracle.
    function createTask(bytes32 feed);
    event TaskAnswered(uint32 indexed index, bytes32 indexed feed, int256 price, uint32 sources);
}

/// The longest wait that a manifest allows.
const WAIT: Duration = Duration::from_secs(300);

/// An operator, and the task for which it signs another value than the others.
type Dissent = (usize, TaskIndex);

/// Returns the index in an event of a task.
fn task_index(log: &EventLog) -> TaskIndex {
    U256::from_be_bytes(log.topics[1].0).to()
}

fn owner(cluster: &Cluster) -> Setup<'_> {
    setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner)
}

/// Returns a cluster whose nodes do not run yet, and the contract that checks its certificates.
async fn prepare(registry: RegistryKind, operators: usize) -> (Cluster, Address) {
    let settings = |settings: &mut Settings| {
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 64;
    };
    // A reassignment would split a batch.
    let timeouts = |timeouts: &mut Timeouts| {
        timeouts.idle_after = EXPIRY;
        // Operators get a fifth of this to sign a batch.
        timeouts.request = Duration::from_secs(30);
    };
    let mut cluster = Cluster::prepare(&Plan { settings, timeouts, ..Plan::of(operators) }).await;
    let checker = register(&mut cluster, registry).await;
    (cluster, checker)
}

/// Moves an operator's ECDSA key into a web3signer.
async fn use_web3signer(cluster: &mut Cluster, operator: usize) {
    let key = Wallet::from_bytes(&cluster.operators[operator].keys.bls.to_bytes()).unwrap();
    let address = key.address();
    let server = web3signer::serve(move |request, body| web3signer::reply(&key, request, body)).await;
    let signer = Web3Signer::new(format!("http://{server}").parse().unwrap(), address, &cluster.env).unwrap();
    let key = BlsKey::remote_ecdsa(Arc::new(signer));
    cluster.operators[operator].setup = Box::new(move |setup| setup.options.bls = key.clone());
}

/// Waits until the tasks are finalized, each with the transaction that emitted its `event`. Returns the tasks of each such transaction, the
/// largest transaction first.
async fn transactions(cluster: &Cluster, event: B256, tasks: Range<TaskIndex>) -> Vec<Vec<TaskIndex>> {
    let mut reported = BTreeMap::new();
    for index in tasks {
        let (_, outcome) = cluster.ended(index).await;
        let Outcome::Finalized { tx, .. } = outcome else { panic!("task {index}: {outcome:?}") };
        reported.insert(index, tx);
    }
    let to = cluster.chain.head().await.unwrap().block.number;
    let filter = LogFilter { address: cluster.service.service_manager, topics0: vec![event], from: 0, to };
    let mut by_hash: BTreeMap<B256, Vec<TaskIndex>> = BTreeMap::new();
    for log in cluster.chain.logs(&filter).await.unwrap() {
        let index = task_index(&log);
        if let Some(tx) = reported.get(&index) {
            assert_eq!(*tx, log.tx, "task {index} is finalized with a transaction that did not answer it");
            by_hash.entry(log.tx).or_default().push(index);
        }
    }
    let mut transactions: Vec<Vec<TaskIndex>> = by_hash.into_values().collect();
    transactions.sort_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
    transactions
}

fn warnings(cluster: &Cluster) -> String {
    cluster.live().flat_map(|number| cluster.handle(number).warnings()).collect::<Vec<_>>().join("\n")
}

/// A running cluster that answers a contract of `Questions.sol`.
struct Avs {
    cluster: Cluster,
    size: u32,
    /// The number of questions whose answers may be submitted.
    released: watch::Sender<TaskIndex>,
    is_pruned: watch::Sender<bool>,
    min_gas: watch::Sender<u64>,
}

impl Avs {
    async fn start(mut cluster: Cluster, compiled: &str, checker: Address, size: u32, dissents: &[Dissent]) -> Self {
        let contract = owner(&cluster).deploy(compiled, &checker.abi_encode()).await.unwrap();
        cluster.service.service_manager = contract;
        let released = watch::Sender::new(0);
        let is_pruned = watch::Sender::new(false);
        let min_gas = watch::Sender::new(0);
        let operators = cluster.operators.len();
        for number in 0..operators {
            let logic = Answerer {
                chain: Arc::clone(&cluster.chain),
                contract,
                batch: BatchSettings { size, wait: WAIT },
                dissents_on: dissents.iter().filter(|(who, _)| *who == number).map(|(_, task)| *task).collect(),
                released: released.subscribe(),
                is_pruned: is_pruned.subscribe(),
                min_gas: min_gas.subscribe(),
            };
            cluster.run(number, Logic::Native(Arc::new(logic))).await;
        }
        cluster.wait_voters(operators).await;
        Self { cluster, size, released, is_pruned, min_gas }
    }

    /// Starts a cluster on this project's own registry, with batches of four.
    async fn small(compiled: &str, operators: usize, dissents: &[Dissent]) -> Self {
        let (cluster, checker) = prepare(RegistryKind::OperatorRegistry, operators).await;
        Self::start(cluster, compiled, checker, 4, dissents).await
    }

    async fn send(&self, call: impl SolCall) {
        owner(&self.cluster).send(self.cluster.service.service_manager, call.abi_encode()).await.unwrap();
    }

    /// Asks as many questions as fill a batch. Each answer needs about `extra_gas` more than usual. Returns their [`transactions`].
    async fn ask(&self, extra_gas: u32) -> Vec<Vec<TaskIndex>> {
        let first = *self.released.borrow();
        let tasks = first..first + self.size;
        self.send(abi::askCall { number: self.size, slots: extra_gas / SLOT_GAS }).await;
        let all_signed =
            |answers: &BTreeMap<NodeId, Answer>| answers.values().all(|answer| matches!(answer, Answer::Signed { .. }));
        for index in tasks.clone() {
            self.cluster.answers_when("every operator has signed", index, all_signed).await;
        }
        self.released.send_replace(tasks.end);
        transactions(&self.cluster, abi::Answered::SIGNATURE_HASH, tasks).await
    }

    fn assert_warns(&self, words: &str) {
        let warnings = warnings(&self.cluster);
        assert!(warnings.contains(words), "no warning has {words:?}: {warnings}");
    }
}

/// With ECDSA, one key is in a web3signer. The second batch needs its signature, because another operator dissents.
async fn sixteen_answers_share_a_transaction(registry: RegistryKind) {
    const DISSENT: Dissent = (3, 19);
    const REVERTING: TaskIndex = 23;
    let (mut cluster, checker) = prepare(registry, 4).await;
    if registry.is_ecdsa() {
        use_web3signer(&mut cluster, 1).await;
    }
    let avs = Avs::start(cluster, BATCHED, checker, 16, &[DISSENT]).await;
    let all: Vec<TaskIndex> = (0..16).collect();
    assert_eq!(avs.ask(0).await, [all], "{registry:?}: {}", warnings(&avs.cluster));

    avs.send(abi::revertInBatchCall { index: REVERTING }).await;
    let others: Vec<TaskIndex> = (16..32).filter(|index| *index != REVERTING).collect();
    assert_eq!(avs.ask(0).await, [others, vec![REVERTING]], "{registry:?}: {}", warnings(&avs.cluster));
    avs.assert_warns("a call reverted inside a batch");
    avs.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixteen_answers_share_a_transaction_despite_a_dissenter_and_a_reverting_call() {
    sixteen_answers_share_a_transaction(RegistryKind::OperatorSet).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_sixteen_answers_share_a_transaction_with_the_middleware_and_with_ecdsa() {
    for registry in [RegistryKind::Middleware, RegistryKind::EcdsaOperatorSet, RegistryKind::EcdsaStakeRegistry] {
        sixteen_answers_share_a_transaction(registry).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_an_unchanged_plugin_answers_in_batches_if_its_manifest_says_so() {
    let unchanged = shipped("price-oracle");
    let manifest = format!("{}\n[batch]\nwait = \"{}s\"\n", unchanged.manifest(), WAIT.as_secs());
    let bundle = Bundle::new(unchanged.component().clone(), manifest);
    for registry in [RegistryKind::OperatorSet, RegistryKind::EcdsaStakeRegistry] {
        let (mut cluster, checker) = prepare(registry, 4).await;
        // A certificate then shows that every operator has signed.
        cluster.settings.quorums.thresholds = vec![100];
        let oracle = deploy_oracle(&owner(&cluster), checker, &[0]).await;
        cluster.service.service_manager = oracle;
        cluster.plugins = shared_plugins(&cluster.env);
        for number in 0..4 {
            cluster.run(number, Logic::plugin(bundle.clone(), Grants::all())).await;
        }
        cluster.wait_voters(4).await;

        let request = TransactionRequest::call(oracle, createTaskCall { feed: name("EUR/USD") }.abi_encode());
        let first = cluster.chain.transaction_count(cluster.owner.address()).await.unwrap();
        // None of them can be mined before the lowest nonce arrives, so they all go into one block.
        for nonce in (first..first + 16).rev() {
            let signed = cluster.chain.prepare(&cluster.owner, &request, nonce, 0).await.unwrap();
            cluster.chain.send(&signed).await.unwrap();
        }
        let all: Vec<TaskIndex> = (0..16).collect();
        let sent = transactions(&cluster, TaskAnswered::SIGNATURE_HASH, 0..16).await;
        assert_eq!(sent, [all], "{registry:?}: {}", warnings(&cluster));
        cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_drops_one_answer_if_two_operators_dissent_on_different_tasks() {
    let avs = Avs::small(BATCHED, 4, &[(2, 1), (3, 2)]).await;
    let sent = avs.ask(0).await;
    let expected: [Vec<Vec<TaskIndex>>; 2] = [vec![vec![0, 1, 3], vec![2]], vec![vec![0, 2, 3], vec![1]]];
    assert!(expected.contains(&sent), "{sent:?}: {}", warnings(&avs.cluster));
    avs.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_reverted_in_a_batch_is_finalized_with_its_own_transaction_on_a_pruned_endpoint() {
    let avs = Avs::small(BATCHED, 1, &[]).await;
    avs.is_pruned.send_replace(true);
    avs.send(abi::revertInBatchCall { index: 2 }).await;
    assert_eq!(avs.ask(0).await, [vec![0, 1, 3], vec![2]]);
    avs.cluster.end().await;
}

fn each_alone(tasks: Range<TaskIndex>) -> Vec<Vec<TaskIndex>> {
    tasks.map(|index| vec![index]).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_with_a_gas_floor_go_alone_with_a_warning() {
    let avs = Avs::small(BATCHED, 1, &[]).await;
    avs.min_gas.send_replace(2_000_000);
    assert_eq!(avs.ask(0).await, each_alone(0..4));
    avs.assert_warns("min-gas");
    avs.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_that_reverts_on_chain_is_not_followed_by_another() {
    let avs = Avs::small(BATCHED, 1, &[]).await;
    avs.send(abi::revertMinedBatchesCall {}).await;
    assert_eq!(avs.ask(0).await, each_alone(0..4));
    avs.assert_warns("batches are suspended");
    let sender = avs.cluster.operators[0].keys.wallet.address();
    let before = avs.cluster.chain.transaction_count(sender).await.unwrap();
    assert_eq!(avs.ask(0).await, each_alone(4..8));
    assert_eq!(avs.cluster.chain.transaction_count(sender).await.unwrap(), before + 4);
    avs.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_a_batch_that_needs_too_much_gas_is_halved_until_its_answers_go_alone() {
    let avs = Avs::small(BATCHED, 1, &[]).await;
    assert_eq!(avs.ask(5_000_000).await, [[0, 1], [2, 3]]);
    // This batch exceeds a block, so it cannot be estimated. Its halves still exceed the limit of a transaction.
    assert_eq!(avs.ask(9_000_000).await, each_alone(4..8));
    avs.assert_warns("more than a transaction may use");
    assert_eq!(avs.ask(0).await.len(), 1);
    assert!(!warnings(&avs.cluster).contains("batch"), "a batch that is sent ends the warning");
    avs.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_go_alone_with_a_warning_if_the_contract_has_no_batch_function() {
    let avs = Avs::small(PLAIN, 1, &[]).await;
    assert_eq!(avs.ask(0).await, each_alone(0..4));
    avs.assert_warns("it must inherit Batches.sol");
    avs.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_that_a_fork_starves_of_gas_is_estimated_and_sent_again() {
    // A replacement would have a new estimate before the first transaction is mined.
    let timeouts = |timeouts: &mut Timeouts| timeouts.stuck_after = EXPIRY;
    let mut cluster = Cluster::prepare(&Plan { timeouts, ..Plan::of(1) }).await;
    let checker = register(&mut cluster, RegistryKind::OperatorRegistry).await;
    let avs = Avs::start(cluster, PLAIN, checker, 1, &[]).await;
    let cluster = &avs.cluster;
    cluster.operators[0].sight.refuse(Some(Refuses::Transactions));
    avs.released.send_replace(1);
    avs.send(abi::askCall { number: 1, slots: 10 }).await;
    let starved =
        wait(cluster.handle(0), "an intent", |state| state.tasks.get(&0)?.intents.first().map(|intent| intent.tx))
            .await;

    cluster.embedded.as_ref().unwrap().set_fork(Fork::Amsterdam).await.unwrap();
    cluster.operators[0].sight.refuse(None);
    assert_eq!(transactions(cluster, abi::Answered::SIGNATURE_HASH, 0..1).await, each_alone(0..1));
    assert!(!cluster.chain.receipt(starved).await.unwrap().unwrap().success);
    avs.cluster.end().await;
}
