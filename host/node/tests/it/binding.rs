//! The host answers an `AvsBase` for the template's plugin, and binds each answer to its block as the contract demands.

use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolValue;
use eigenshift_chain::embedded::EmbeddedOptions;
use eigenshift_chain::{Chain, Endpoints, EthereumOptions, LogFilter, RpcUrl, TransactionRequest};
use eigenshift_engine::Callbacks;
use eigenshift_engine::logic::wasm::WasmCallbacks;
use eigenshift_env::Env;
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Phase, Settings, State};
use eigenshift_node::local::setup;
use eigenshift_node::{Deadline, Entrance, Logic, NodeError};
use eigenshift_plugin::{Grants, Host, HostOptions, files};
use eigenshift_testing::chain::anvil::{anvil, keep_time};
use eigenshift_testing::cluster::{Cluster, Plan, shared_plugins, until, wait};
use eigenshift_testing::nodes::Proxy;
use eigenshift_testing::root;
use eigenshift_testing::sandbox::shipped;
use eigenshift_types::logic::Trigger;
use eigenshift_types::{Outcome, U256};
use serde_json::json;

use crate::events::mine;
use crate::fees::calldata;

const SQUARES: &str = include_str!("../../../../plugins/templates/squares/rust/contracts/out/Squares.json");
/// The same contract, as release 0.6 compiled it.
const OLD_SQUARES: &str = include_str!("Squares-0.6.json");
/// It logs its certificates for mirrors.
const LOGGED_SQUARES: &str = include_str!("../../../../testing/support/contracts/out/LoggedSquares.json");
const SCORES: &str = include_str!("../../../../plugins/templates/scores/rust/contracts/out/Scores.json");

/// Not a development chain.
const CHAIN_ID: u64 = 999_999;

fn plugin() -> Logic {
    Logic::plugin(shipped("squares-avs"), Grants::all())
}

async fn prepare(plan: Plan, contract: &str) -> Cluster {
    let settings = |settings: &mut Settings| {
        settings.confirmations = Some(0);
        settings.expiry = Settings::new(settings.registry).expiry;
        settings.max_open_tasks = 16;
        settings.rotation.mode = Mode::Assignment;
    };
    let mut cluster = Cluster::prepare(&Plan { settings, ..plan }).await;
    let owner = setup(&*cluster.chain, &cluster.env, &cluster.owner);
    let deployed = owner.deploy(contract, &cluster.registry.address().abi_encode()).await.unwrap();
    cluster.service.service_manager = deployed;
    cluster.plugins = shared_plugins(&cluster.env);
    cluster
}

async fn start(cluster: &mut Cluster) {
    for number in 0..cluster.operators.len() {
        cluster.run(number, plugin()).await;
    }
    cluster.wait_voters(cluster.operators.len()).await;
}

async fn start_at(cluster: &mut Cluster, start_block: u64) {
    cluster.operators[0].setup = Box::new(move |setup| {
        if let Entrance::Found { start_block: first, .. } = &mut setup.options.entrance {
            *first = start_block;
        }
    });
    start(cluster).await;
}

/// Returns the question's block.
async fn ask(cluster: &Cluster, number: u32) -> u64 {
    let owner = setup(&*cluster.chain, &cluster.env, &cluster.owner);
    let call = calldata("ask(uint256)", &number.abi_encode());
    owner.send(cluster.service.service_manager, call).await.unwrap().block.number
}

/// Waits until a question has its answer, and checks it at the contract. Returns the answer's block.
async fn answered(cluster: &Cluster, index: u32, square: u32) -> u64 {
    let (_, outcome) = cluster.ended(index).await;
    let Outcome::Finalized { block, .. } = outcome else { panic!("question {index}: {outcome:?}") };
    let call = calldata("answers(uint32)", &index.abi_encode());
    let stored = cluster.chain.call(cluster.service.service_manager, call.into(), block.hash).await.unwrap();
    assert_eq!(U256::from_be_slice(&stored), U256::from(square));
    block.number
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_question_costs_each_node_one_plugin_call_with_a_new_or_an_old_contract() {
    for contract in [SQUARES, OLD_SQUARES] {
        let mut cluster = prepare(Plan::of(3), contract).await;
        start(&mut cluster).await;
        let calls = || Vec::from_iter(cluster.live().map(|at| cluster.handle(at).usage().unwrap().totals.calls));
        // With three equal stakes, every operator signs. The first question also loads the plugin's filters.
        ask(&cluster, 2).await;
        answered(&cluster, 0, 4).await;
        let before = calls();
        for index in 1..=3 {
            ask(&cluster, index + 2).await;
            answered(&cluster, index, (index + 2).pow(2)).await;
        }
        assert_eq!(calls(), Vec::from_iter(before.iter().map(|calls| calls + 3)));
        cluster.end().await;
    }
}

/// Blocks are mined only when all answers are pending, and polls for the head do not count, so that the machine's speed hardly matters.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_a_hundred_questions_of_a_block_share_their_reads() {
    const QUESTIONS: u32 = 100;
    let env = Env::real();
    let (anvil_node, chain) = anvil(&env).await;
    let proxy = Proxy::start(anvil_node.url().trim_start_matches("http://"));
    let mut cluster = prepare(Plan { anvil: Some(chain.clone()), ..Plan::of(4) }, SQUARES).await;
    (cluster.settings.max_open_tasks, cluster.settings.retention) = (256, 1024);
    let url: RpcUrl = proxy.url.parse().unwrap();
    for operator in &mut cluster.operators {
        let connection = Endpoints::default().connect(&url, EthereumOptions::default(), &env).await.unwrap();
        operator.chain = Some(Arc::new(connection));
    }
    start(&mut cluster).await;
    ask(&cluster, 2).await;
    answered(&cluster, 0, 4).await;
    chain.raw_request("evm_setAutomine", json!([false])).await.unwrap();
    chain.raw_request("evm_setIntervalMining", json!([0])).await.unwrap();
    let nonce = chain.transaction_count(cluster.owner.address()).await.unwrap();
    for (nonce, number) in (nonce..).zip(1..=QUESTIONS) {
        let call = calldata("ask(uint256)", &number.abi_encode());
        let request = TransactionRequest {
            gas: Some(200_000),
            ..TransactionRequest::call(cluster.service.service_manager, call)
        };
        chain.send(&chain.prepare(&cluster.owner, &request, nonce, 0).await.unwrap()).await.unwrap();
    }

    let calls = || cluster.live().map(|at| cluster.handle(at).usage().unwrap().totals.calls).sum::<u64>();
    let calls_before = calls();
    proxy.take_counts();
    chain.raw_request("evm_mine", json!([])).await.unwrap();
    let is_sent = |state: &State, index| state.tasks.get(&index).is_some_and(|task| !task.intents.is_empty());
    until("all answers are sent", || {
        cluster.handle(0).read(|state| (1..=QUESTIONS).all(|index| is_sent(state, index)))
    })
    .await;
    let mut requests = proxy.take_counts();
    keep_time(&chain).await;
    for index in 1..=QUESTIONS {
        answered(&cluster, index, index * index).await;
    }

    // How many reads of an answer's receipt merge depends on the timing.
    *requests.entry("eth_call".to_owned()).or_default() += proxy.take_counts()["eth_call"];
    requests.remove("eth_getBlockByNumber");
    let (total, calls) = (requests.values().sum::<u32>(), calls() - calls_before);
    println!("{calls} plugin calls, and {total} requests: {requests:?}");
    assert!(total <= 3 * QUESTIONS && calls <= 5 * u64::from(QUESTIONS), "{calls} calls; {requests:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn questions_are_answered_after_the_chain_has_forgotten_their_blocks() {
    let mut cluster = prepare(Plan::of(3), SQUARES).await;
    let start_block = ask(&cluster, 2).await;
    let chain = cluster.embedded.clone().unwrap();
    // The later two share a block, and so a batch.
    chain.set_automine(false).await.unwrap();
    let nonce = cluster.chain.transaction_count(cluster.owner.address()).await.unwrap();
    for (nonce, number) in (nonce..).zip([3_u32, 4]) {
        let call = calldata("ask(uint256)", &number.abi_encode());
        let request = TransactionRequest::call(cluster.service.service_manager, call);
        let signed = cluster.chain.prepare(&cluster.owner, &request, nonce, 0).await.unwrap();
        cluster.chain.send(&signed).await.unwrap();
    }
    for _ in 0..300 {
        chain.mine_now().await.unwrap();
    }
    start_at(&mut cluster, start_block).await;
    for (index, square) in [(0, 4), (1, 9), (2, 16)] {
        assert!(answered(&cluster, index, square).await > start_block + 256);
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_transaction_is_sent_whose_hash_could_expire_while_it_is_pending() {
    const DEPTH: u64 = 300;
    let plan =
        Plan { chain: |options| options.finality_depth = DEPTH, block: Duration::from_secs(3600), ..Plan::of(1) };
    let mut cluster = prepare(plan, SQUARES).await;
    let asked_in = ask(&cluster, 3).await;
    mine(&cluster, 240).await;
    start_at(&mut cluster, asked_in).await;
    let failures = || cluster.handle(0).counters().get("submission", "will-retry");
    until("the aggregator waits", || failures() > 0).await;
    assert!(cluster.handle(0).read(|state| state.tasks[&0].intents.is_empty()));
    mine(&cluster, DEPTH - 240).await;
    while !cluster.handle(0).read(|state| matches!(state.tasks[&0].phase, Phase::Closed(_))) {
        mine(&cluster, 1).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(answered(&cluster, 0, 9).await > asked_in + DEPTH);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_with_its_own_digest_gets_no_question_of_a_contract_that_binds() {
    for (contract, is_refused) in [(SQUARES, true), (OLD_SQUARES, false)] {
        let cluster = prepare(Plan::of(1), contract).await;
        let block = ask(&cluster, 3).await;
        let filter =
            LogFilter { address: cluster.service.service_manager, topics0: Vec::new(), from: block, to: block };
        let asked = cluster.chain.logs(&filter).await.unwrap().remove(0);
        let host = Host::new(HostOptions::default(), &cluster.env).unwrap();
        let plugin = host.load(shipped("task-manager"), &Grants::all()).await.unwrap();
        let logic = WasmCallbacks::new(plugin, cluster.service.clone(), Arc::clone(&cluster.chain) as _);
        let plan = logic.source().unwrap().on_trigger(asked.block, &Trigger::Event(asked)).await;
        assert_eq!(format!("{plan:?}").contains("generated bindings"), is_refused, "{plan:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stored_bundle_of_release_0_6_answers_the_new_base() {
    let mut cluster = prepare(Plan::of(1), SQUARES).await;
    let owner = setup(&*cluster.chain, &cluster.env, &cluster.owner);
    let arguments = (cluster.registry.address(), cluster.owner.address()).abi_encode();
    cluster.service.service_manager = owner.deploy(SCORES, &arguments).await.unwrap();
    let folder = root().join("testing/releases/0.6/plugins/shared-scores");
    let stored = files::bundle(&folder.join("plugin.wasm"), &folder.join("avs.toml")).unwrap();
    cluster.run(0, Logic::plugin(stored, Grants::all())).await;
    // Its timer asks for the first step.
    let (_, outcome) = cluster.ended(0).await;
    assert!(matches!(outcome, Outcome::Finalized { .. }), "{outcome:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_for_mirrors_waits_until_its_question_is_final() {
    const DEPTH: u64 = 12;
    let chain = |options: &mut EmbeddedOptions| {
        options.chain_id = CHAIN_ID;
        options.finality_depth = DEPTH;
    };
    let mut cluster = prepare(Plan { chain, ..Plan::of(3) }, LOGGED_SQUARES).await;
    start(&mut cluster).await;
    let asked_in = ask(&cluster, 3).await;
    wait(cluster.handle(0), "the certificate", |state| state.tasks.get(&0)?.certificates.first_key_value().map(drop))
        .await;
    assert!(cluster.chain.head().await.unwrap().block.number >= asked_in + DEPTH, "the operators have signed early");
    assert!(answered(&cluster, 0, 9).await > asked_in + DEPTH);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_waits_for_finality_unless_its_contract_checks_the_hash() {
    for (contract, expected) in [(SQUARES, Some(2)), (OLD_SQUARES, None), (LOGGED_SQUARES, None)] {
        let mut cluster = prepare(Plan { chain: |options| options.chain_id = CHAIN_ID, ..Plan::of(1) }, contract).await;
        cluster.operators[0].setup = Box::new(|setup| setup.chooses_confirmations = true);
        start(&mut cluster).await;
        let settings = wait(cluster.handle(0), "the settings", |state| state.settings.clone()).await;
        assert_eq!(settings.confirmations, expected);
        ask(&cluster, 5).await;
        answered(&cluster, 0, 25).await;
        cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cluster_starts_whose_questions_would_expire_before_finality() {
    let mut cluster = prepare(Plan { chain: |options| options.chain_id = CHAIN_ID, ..Plan::of(1) }, OLD_SQUARES).await;
    // Two blocks follow the final one, and they take longer than the deadline.
    let chain = cluster.embedded.clone().unwrap();
    chain.set_block_interval(Duration::from_secs(3600)).unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    chain.mine_now().await.unwrap();
    cluster.operators[0].setup = Box::new(|setup| {
        setup.chooses_confirmations = true;
        setup.deadline = Deadline::After(Duration::from_secs(1));
    });
    let Err(error) = cluster.try_run(0, plugin()).await else { panic!("the cluster has started") };
    assert!(matches!(error, NodeError::Settings(why) if why.contains("finality")), "{error}");
}
