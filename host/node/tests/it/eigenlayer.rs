//! Two AVSs on EigenLayer's own contracts: the price oracle, and a third-party task manager made for a central
//! aggregator.

use std::sync::Arc;

use alloy_primitives::U256;
use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_bls::{Scheme, SecretKey};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Chain, EthereumChain, LogFilter};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier, transport};
use eigenshift_eigenlayer::{Core, Middleware, Quorum};
use eigenshift_env::Env;
use eigenshift_ledger::{Phase, State};
use eigenshift_node::Logic;
use eigenshift_node::local::setup;
use eigenshift_plugin::Grants;
use eigenshift_testing::chain::anvil::{anvil, reorganise_from};
use eigenshift_testing::chain::create_squaring_task;
use eigenshift_testing::chain::stake::StakeAvs;
use eigenshift_testing::cluster::{Cluster, Plan, shared_plugins, wait, within, within_long};
use eigenshift_testing::sandbox::shipped;
use eigenshift_types::{Address, B256, Bytes, Outcome, Quorums, Registry, RegistryKind};

sol! {
    function setAggregator(address aggregator);
    event SquaringTaskCompleted(uint256 number, uint256 result);
}

mod oracle {
    use super::sol;

    sol! {
        function update(int256 answer, uint256 updatedAt);
        function nameSubmitter(address submitter, bool allowed);
        function addFeed(bytes32 feed, uint32 minSources, uint64 maxAge, bytes32[] names, address[] aggregators);
        function fetchLatestAggregatedPrice(bytes32 feed) returns (int256 price, uint64 answeredAt, uint32 taskIndex);
    }
}

const CHECKER: &str = include_str!("../../../../contracts/out/MiddlewareChecker.json");
const TABLE_CHECKER: &str = include_str!("../../../../contracts/out/TableChecker.json");
const ECDSA_TABLE_CHECKER: &str = include_str!("../../../../contracts/out/EcdsaTableChecker.json");
const ECDSA_STAKE_CHECKER: &str = include_str!("../../../../contracts/out/EcdsaStakeChecker.json");
const ORACLE: &str = include_str!("../../../../examples/price-oracle/contracts/out/PriceOracle.json");
const FEED: &str = include_str!("../../../../examples/price-oracle/contracts/out/PriceFeed.json");
const FORWARDER: &str = include_str!("../../../../contracts/out/AggregatorForwarder.json");

/// The price of the feed `EUR/USD`.
const PRICE: &str = "115610000";

const MAX_TABLE_AGE_SECONDS: u32 = 86_400;

/// Moves a cluster whose nodes do not run yet to a registry of this kind. All operators get the same stake in quorum 0. Returns the
/// contract that checks their certificates.
pub async fn register(cluster: &mut Cluster, kind: RegistryKind) -> Address {
    if let (RegistryKind::OperatorRegistry, Registry::OperatorRegistry(address)) = (kind, cluster.registry) {
        return address;
    }
    if kind.is_ecdsa() {
        for (operator, seed) in cluster.operators.iter_mut().zip(1_u8..) {
            operator.keys.bls = Arc::new(SecretKey::from_bytes(Scheme::Ecdsa, &[seed; 32]).unwrap());
        }
    }
    let (registry, checker) = within_long("the contracts", deploy_registry(cluster, kind)).await;
    cluster.registry = registry;
    cluster.settings.registry = registry;
    checker
}

/// Returns the registry and its checker.
async fn deploy_registry(cluster: &Cluster, kind: RegistryKind) -> (Registry, Address) {
    let chain = cluster.chain.as_ref();
    let owner = setup(chain, &cluster.env, &cluster.owner);
    let contracts = eigenshift_testing::chain::eigenlayer();
    let deployer = Deployer::new(&owner, &contracts).await.unwrap();
    let mut operators = Vec::new();
    for operator in &cluster.operators {
        operators.push((setup(chain, &cluster.env, &operator.keys.wallet), &operator.keys.bls));
    }
    let (registry, checker, arguments) = match kind {
        RegistryKind::Middleware => {
            let core = Core::deploy(&deployer).await.unwrap();
            let quorum = Quorum { multiplier: 10_u128.pow(18), minimum_stake: 1 };
            let avs = Middleware::deploy(&deployer, &core, &[quorum]).await.unwrap();
            for (own, key) in &operators {
                avs.enrol(&core, own, key, 1_000, &[0]).await.unwrap();
            }
            let arguments = (avs.coordinator, avs.task_manager).abi_encode_params();
            (Registry::Middleware { address: avs.coordinator }, CHECKER, arguments)
        }
        RegistryKind::EcdsaStakeRegistry => {
            let core = Core::deploy(&deployer).await.unwrap();
            // The registry's own threshold is low, so that the service manager's decides.
            let avs = StakeAvs::deploy(&deployer, &core, 1).await;
            for (own, key) in &operators {
                avs.enrol(&core, own, key.contract_key().address().unwrap(), 1_000).await;
            }
            (Registry::EcdsaStakeRegistry(avs.registry), ECDSA_STAKE_CHECKER, avs.registry.address.abi_encode())
        }
        _ => {
            let source = Source::deploy(&deployer).await.unwrap();
            let verifier = Verifier::deploy(&deployer).await.unwrap();
            let verifier = if kind.is_ecdsa() { verifier.for_ecdsa() } else { verifier };
            let set = source
                .create_set(&deployer, verifier, 0, vec![source.core.strategy], MAX_TABLE_AGE_SECONDS)
                .await
                .unwrap();
            for (own, key) in &operators {
                source.enrol(set, own, key, 1_000_000).await.unwrap();
            }
            transport(chain, &[set], &[(&owner, verifier)]).await.unwrap();
            let arguments = (set.verifier, set.avs, set.id).abi_encode_params();
            if kind.is_ecdsa() {
                (Registry::EcdsaOperatorSet(set), ECDSA_TABLE_CHECKER, arguments)
            } else {
                (Registry::OperatorSet(set), TABLE_CHECKER, arguments)
            }
        }
    };
    let checker = owner.deploy(checker, &arguments).await.unwrap();
    (registry, checker)
}

/// Deploys EigenLayer's contracts and registers the cluster's operators. The last operator is only in quorum 0.
async fn deploy(cluster: &Cluster) -> Middleware {
    let contracts = eigenshift_testing::chain::eigenlayer();
    let owner = setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner);
    let deployer = Deployer::new(&owner, &contracts).await.unwrap();
    let core = Core::deploy(&deployer).await.unwrap();
    let quorum = Quorum { multiplier: 10_u128.pow(18), minimum_stake: 1 };
    let avs = Middleware::deploy(&deployer, &core, &[quorum, quorum]).await.unwrap();

    // The task manager accepts results from one account. The forwarder is that account, and lets every operator submit.
    let arguments = (avs.coordinator, avs.task_manager).abi_encode_params();
    let aggregator = owner.deploy(FORWARDER, &arguments).await.unwrap();
    owner.send(avs.task_manager, setAggregatorCall { aggregator }.abi_encode()).await.unwrap();

    for (number, operator) in cluster.operators.iter().enumerate() {
        let own = setup(cluster.chain.as_ref(), &cluster.env, &operator.keys.wallet);
        let quorums: &[u8] = if number + 1 == cluster.operators.len() { &[0] } else { &[0, 1] };
        avs.enrol(&core, &own, &operator.keys.bls, 1_000, quorums).await.unwrap();
    }
    avs
}

pub async fn squares(chain: &dyn Chain, contract: Address) -> Vec<(u64, u64)> {
    let to = chain.head().await.unwrap().block.number;
    let filter = LogFilter { address: contract, topics0: vec![SquaringTaskCompleted::SIGNATURE_HASH], from: 0, to };
    let square = |log: &eigenshift_types::EventLog| {
        let event = SquaringTaskCompleted::decode_raw_log_validate(log.topics.iter().copied(), &log.data).unwrap();
        (event.number.to(), event.result.to())
    };
    chain.logs(&filter).await.unwrap().iter().map(square).collect()
}

/// A cluster of four operators on EigenLayer's contracts. Its nodes do not run yet.
pub async fn prepared() -> (Cluster, Middleware) {
    prepared_on(None).await
}

async fn prepared_on(anvil: Option<EthereumChain>) -> (Cluster, Middleware) {
    let quorums = |settings: &mut eigenshift_ledger::Settings| {
        settings.quorums = Quorums { numbers: vec![0, 1], thresholds: vec![67, 60] };
    };
    let mut cluster = Cluster::prepare(&Plan { settings: quorums, anvil, ..Plan::of(4) }).await;
    let avs = within_long("the contracts", deploy(&cluster)).await;
    cluster.registry = Registry::Middleware { address: avs.coordinator };
    cluster.settings.registry = cluster.registry;
    (cluster, avs)
}

async fn run(cluster: &mut Cluster, plugin: &str) {
    cluster.plugins = shared_plugins(&cluster.env);
    for number in 0..4 {
        cluster.run(number, Logic::plugin(shipped(plugin), Grants::all())).await;
    }
    cluster.wait_voters(4).await;
}

/// Encodes the name of a feed or a source.
pub fn name(text: &str) -> B256 {
    B256::right_padding_from(text.as_bytes())
}

/// Deploys a price oracle with the feed `EUR/USD`, which has one source.
pub async fn deploy_oracle(owner: &Setup<'_>, checker: Address, quorums: &'static [u8]) -> Address {
    let arguments = (checker, Bytes::from_static(quorums), U256::from(60), U256::from(10_000)).abi_encode_params();
    let contract = owner.deploy(ORACLE, &arguments).await.unwrap();
    let feed = owner.deploy(FEED, &("EUR/USD".to_owned(),).abi_encode_params()).await.unwrap();
    let update = oracle::updateCall { answer: PRICE.parse().unwrap(), updatedAt: U256::from(1_700_000_000) };
    owner.send(feed, update.abi_encode()).await.unwrap();
    let add = oracle::addFeedCall {
        feed: name("EUR/USD"),
        minSources: 1,
        maxAge: 86_400,
        names: vec![name("ecb")],
        aggregators: vec![feed],
    };
    owner.send(contract, add.abi_encode()).await.unwrap();
    contract
}

/// Deploys a price oracle whose certificates `checker` checks, and has a cluster complete some of its tasks. The operators
/// name their accounts for transactions, if they have any. Then their own accounts send nothing else.
pub async fn answer_prices(mut cluster: Cluster, checker: Address, quorums: &'static [u8]) {
    let chain = Arc::clone(&cluster.chain);
    let env = cluster.env.clone();
    let wallet = cluster.owner.clone();
    let owner = setup(chain.as_ref(), &env, &wallet);
    let contract = deploy_oracle(&owner, checker, quorums).await;

    let mut silent = Vec::new();
    for operator in &cluster.operators {
        let Some(sender) = &operator.transactions.sender else { continue };
        let account = operator.keys.wallet.address();
        let submitter = sender.address();
        let naming = oracle::nameSubmitterCall { submitter, allowed: true }.abi_encode();
        setup(chain.as_ref(), &env, &operator.keys.wallet).send(contract, naming).await.unwrap();
        silent.push((account, chain.transaction_count(account).await.unwrap(), submitter));
    }

    cluster.service.service_manager = contract;
    run(&mut cluster, "price-oracle").await;
    for index in 0..3_u32 {
        let leader = cluster.leader().await;
        let asked = cluster.handle(leader).request_task(format!("price-{index}"), Bytes::from_static(b"EUR/USD"));
        within("a request", asked).await.unwrap();
        let (_, outcome) = cluster.ended(index).await;
        assert!(matches!(outcome, Outcome::Finalized { .. }), "{outcome:?}");
    }
    let head = chain.head().await.unwrap().block.hash;
    let question = oracle::fetchLatestAggregatedPriceCall { feed: name("EUR/USD") };
    let read = chain.call(contract, question.abi_encode().into(), head).await.unwrap();
    let read = oracle::fetchLatestAggregatedPriceCall::abi_decode_returns_validate(&read).unwrap();
    assert_eq!((read.price.to_string(), read.taskIndex), (PRICE.to_owned(), 2));
    let mut sent = 0;
    for (account, count, sender) in &silent {
        assert_eq!(chain.transaction_count(*account).await.unwrap(), *count);
        sent += chain.transaction_count(*sender).await.unwrap();
    }
    assert!(silent.is_empty() || sent >= 6, "each task has two transactions: {sent}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_the_price_oracle_has_its_prices_checked_by_eigenlayer() {
    let (cluster, avs) = prepared().await;
    let owner = setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner);
    let checker = owner.deploy(CHECKER, &(avs.coordinator, avs.task_manager).abi_encode_params()).await.unwrap();
    answer_prices(cluster, checker, &[0, 1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_the_price_oracle_has_its_prices_checked_with_eigenlayers_operator_tables() {
    let mut cluster = Cluster::prepare(&Plan::of(4)).await;
    let checker = register(&mut cluster, RegistryKind::OperatorSet).await;
    answer_prices(cluster, checker, &[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_manager_on_eigenlayer_gets_results_without_its_central_aggregator() {
    let (mut cluster, avs) = prepared().await;
    cluster.service.service_manager = avs.task_manager;
    run(&mut cluster, "task-manager").await;

    let owner = setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner);
    for number in 0..4_u32 {
        let task = create_squaring_task(u64::from(number) + 5, 60, &[0, 1]);
        owner.send(avs.task_manager, task).await.unwrap();
        let (_, outcome) = cluster.ended(number).await;
        assert!(matches!(outcome, Outcome::Finalized { .. }), "{outcome:?}");
    }
    assert_eq!(squares(cluster.chain.as_ref(), avs.task_manager).await, [(5, 25), (6, 36), (7, 49), (8, 64)]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_task_replaced_by_a_reorg_gets_a_new_result() {
    let (_node, chain) = anvil(&Env::real()).await;
    let (mut cluster, avs) = prepared_on(Some(chain.clone())).await;
    cluster.service.service_manager = avs.task_manager;
    run(&mut cluster, "task-manager").await;

    let owner = setup(&chain, &cluster.env, &cluster.owner);
    let created = owner.send(avs.task_manager, create_squaring_task(5, 60, &[0, 1])).await.unwrap();
    cluster.ended(0).await;
    assert_eq!(squares(&chain, avs.task_manager).await, [(5, 25)]);

    // The contract forgets the task, and gives its number to the next one.
    reorganise_from(&chain, created.block.number).await;
    assert_eq!(squares(&chain, avs.task_manager).await, []);
    owner.send(avs.task_manager, create_squaring_task(9, 60, &[0, 1])).await.unwrap();
    for number in cluster.live() {
        let again = |state: &State| {
            let task = state.tasks.get(&0)?;
            let answered = matches!(task.phase, Phase::Closed(Outcome::Finalized { .. }));
            (answered && !task.disputed && task.assignment_epoch > 0 && !task.certificates.is_empty()).then_some(())
        };
        wait(cluster.handle(number), "the new task has a result", again).await;
    }
    assert_eq!(squares(&chain, avs.task_manager).await, [(9, 81)]);
    cluster.end().await;
}
