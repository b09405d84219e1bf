//! Counts the nodes' JSON-RPC requests per task, for growing numbers of operators in this project's own registry.

use eigenshift_chain::{Chain, EthereumChain, registry};
use eigenshift_engine::Timeouts;
use eigenshift_env::Env;
use eigenshift_ledger::Settings;
use eigenshift_node::Curve;
use eigenshift_node::local::{register_operators, setup};
use eigenshift_testing::chain::anvil::{anvil, keep_time};
use eigenshift_testing::cluster::{Cluster, Plan};
use eigenshift_types::{Outcome, Stake};
use serde_json::json;

use crate::{LARGE_SET_SIZE, connect_with_fast_polling, new_operators, print_snapshot};

/// Number of operators that run a node.
const NODES: usize = 4;

/// Numbers of registered operators.
const SIZES: [usize; 3] = [NODES, 64, LARGE_SET_SIZE];

/// Number of tasks over which the requests are counted.
const TASKS: u32 = 8;

/// Stake of an operator that runs a node. The others have 100.
const STAKE: u128 = 100_000;

pub async fn run(env: &Env) {
    // Once the nodes run, nothing else uses the first connection.
    let (node, nodes_chain) = anvil(env).await;
    let chain = connect_with_fast_polling(&node, env).await;
    let plan = Plan {
        settings: |settings| *settings = Settings::new(settings.registry),
        timeouts: |timeouts| *timeouts = Timeouts::default(),
        submits: true,
        anvil: Some(nodes_chain.clone()),
        ..Plan::of(NODES)
    };
    let cluster = Cluster::start(plan).await;
    let owner = setup(&chain, env, &cluster.owner);
    let contract = cluster.registry.address();
    for operator in &cluster.operators {
        let stake = registry::set_stakes_calldata(operator.keys.wallet.address(), &[(0, Stake::from(STAKE))]);
        owner.send(contract, stake).await.unwrap();
    }
    let mut registered = NODES;
    for size in SIZES {
        // Registrations need not wait for the next second.
        chain.raw_request("evm_setAutomine", json!([true])).await.unwrap();
        let operators = new_operators(&chain, env, Curve::Bn254.into(), size - registered).await;
        register_operators(&owner, contract, &operators).await.unwrap();
        registered = size;
        keep_time(&chain).await;
        let calls = calls_per_task(&cluster, &nodes_chain).await / NODES as f64;
        println!("rpc_calls_per_task_node_{size} {calls:.1} calls");
    }
    let head = chain.head().await.unwrap().block;
    print_snapshot("own", async || {
        registry::operators(&chain, cluster.registry, Curve::Bn254, &[0], head).await.unwrap()
    })
    .await;
    cluster.end().await;
}

/// Returns the number of JSON-RPC requests per task, summed over all nodes.
async fn calls_per_task(cluster: &Cluster, chain: &EthereumChain) -> f64 {
    answer_tasks(cluster, chain, 1).await;
    let before = chain.requests();
    answer_tasks(cluster, chain, TASKS).await;
    (chain.requests() - before) as f64 / f64::from(TASKS)
}

/// Runs tasks through to on-chain submission, and waits until the nodes have checked the receipts.
async fn answer_tasks(cluster: &Cluster, chain: &EthereumChain, count: u32) {
    let first = cluster.handle(0).read(|state| state.next_index);
    for number in first..first + count {
        let index = cluster.request(&format!("task-{number}"), number.to_be_bytes().to_vec()).await;
        let (_, outcome) = cluster.ended(index).await;
        assert!(matches!(outcome, Outcome::Finalized { .. }), "{outcome:?}");
    }
    let next = chain.heads().borrow().block.number + 2;
    chain.heads().wait_for(|head| head.block.number >= next).await.unwrap();
}
