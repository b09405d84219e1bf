//! Measures the gas of the price oracle's answers on EigenLayer's contracts, and the time to read their operators.

use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Chain, EthereumChain};
use eigenshift_env::Env;
use eigenshift_node::Logic;
use eigenshift_node::local::setup;
use eigenshift_plugin::Grants;
use eigenshift_testing::chain::anvil::anvil;
use eigenshift_testing::cluster::{Cluster, Plan, within};
use eigenshift_testing::sandbox::shipped;
use eigenshift_types::{Address, B256, Bytes, Outcome, U256};
use futures::{StreamExt, stream};
use serde_json::{Value, json};

use crate::eigenlayer::{Avs, Kind};
use crate::{LARGE_SET_SIZE, MAX_CONCURRENT_REGISTRATIONS, connect_with_fast_polling, new_operators, print_snapshot};
use eigenshift_devkit::demo::contracts::{self, Deployment};
use eigenshift_devkit::demo::prices::Prices;

/// Number of operators when the gas is measured.
const OPERATORS: usize = 6;

/// Number of operators that do not sign the first answers. Their nodes start later.
const LATE_OPERATORS: usize = 2;

/// Tokens that an operator stakes. A late operator stakes a tenth of this, so that the others reach the stake threshold without it.
const TOKENS: u128 = 1_000_000;

/// One feed with one source, so an answer has one certificate.
const PRICES: &str = "unix_seconds,EUR/USD@ecb\n1767225600,1.17\n";

/// `kind` must have BLS keys.
pub async fn run(env: &Env, kind: Kind) {
    let registry = kind.name();
    let checker = if kind == Kind::Table { "verifier" } else { registry };
    let (node, nodes_chain) = anvil(env).await;
    let chain = connect_with_fast_polling(&node, env).await;
    let plan = Plan {
        // The aggregator waits for the signatures of all operators, but not for ever.
        settings: |settings| settings.window_ms = 3_000,
        anvil: Some(nodes_chain),
        ..Plan::of(OPERATORS)
    };
    let mut cluster = Cluster::prepare(&plan).await;
    let wallet = cluster.owner.clone();
    let owner = setup(&chain, env, &wallet);
    let avs = Avs::deploy(&owner, kind).await;
    for (number, operator) in cluster.operators.iter().enumerate() {
        let tokens = if number < OPERATORS - LATE_OPERATORS { TOKENS } else { TOKENS / 10 };
        avs.enrol(&setup(&chain, env, &operator.keys.wallet), &operator.keys, tokens).await;
    }
    avs.publish(&owner).await;
    cluster.registry = avs.registry();
    cluster.settings.registry = cluster.registry;
    cluster.service.service_manager = deploy_oracle(&owner, &avs).await;
    measure_gas(&mut cluster, &chain, &avs, checker).await;
    cluster.end().await;

    let others = new_operators(&chain, env, kind.scheme(), LARGE_SET_SIZE - OPERATORS).await;
    stream::iter(&others)
        .for_each_concurrent(MAX_CONCURRENT_REGISTRATIONS, async |keys| {
            avs.enrol(&setup(&chain, env, &keys.wallet), keys, TOKENS).await
        })
        .await;
    avs.publish(&owner).await;
    let head = chain.head().await.unwrap().block;
    print_snapshot(registry, async || avs.operators(&chain, head).await).await;
}

/// Deploys the price oracle and its feed, and writes a price.
pub async fn deploy_oracle(owner: &Setup<'_>, avs: &Avs) -> Address {
    let prices = Prices::parse(PRICES).unwrap();
    let oracle = contracts::deploy_oracle(owner, avs.deploy_checker(owner).await).await.unwrap();
    let feeds = contracts::deploy_feeds(owner, oracle, &prices).await.unwrap();
    let deployment = Deployment { registry: avs.registry(), oracle, feeds };
    contracts::write_row(owner.chain, owner.env, owner.wallet, &deployment, &prices.rows[0]).await.unwrap();
    oracle
}

/// Starts the nodes, and prints the gas of an answer before and after the late operators have started.
async fn measure_gas(cluster: &mut Cluster, chain: &EthereumChain, avs: &Avs, checker: &str) {
    for absent in [LATE_OPERATORS, 0] {
        let nodes = OPERATORS - absent;
        for number in cluster.live().count()..nodes {
            cluster.run(number, Logic::plugin(shipped("price-oracle"), Grants::all())).await;
        }
        cluster.wait_voters(nodes).await;
        let first = answer(cluster, absent).await;
        let second = answer(cluster, absent).await;
        if matches!(avs, Avs::Table { .. }) && absent > 0 {
            // EigenLayer's certificate verifier caches an operator's table entry the first time that the operator is a non-signer.
            print_gas(chain, first, avs.verifier(), &format!("{checker}_{absent}_first")).await;
        }
        print_gas(chain, second, avs.verifier(), &format!("{checker}_{absent}")).await;
    }
}

/// Runs a price task through to on-chain submission, and returns the transaction.
async fn answer(cluster: &Cluster, non_signers: usize) -> B256 {
    let leader = cluster.handle(cluster.leader().await);
    let index = leader.read(|state| state.next_index);
    let asked = leader.request_task(format!("price-{index}"), Bytes::from_static(b"EUR/USD"));
    within("a request", asked).await.unwrap();
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!(OPERATORS - cluster.signers(&task).len(), non_signers);
    let Outcome::Finalized { tx, .. } = outcome else { panic!("{outcome:?}") };
    tx
}

/// Prints the gas of a whole transaction, and that of its call of EigenLayer's contract `verifier`.
async fn print_gas(chain: &EthereumChain, tx: B256, verifier: Address, name: &str) {
    let receipt = chain.raw_request("eth_getTransactionReceipt", json!([tx])).await.unwrap();
    let trace = chain.raw_request("debug_traceTransaction", json!([tx, { "tracer": "callTracer" }])).await.unwrap();
    println!("submit_gas_{name} {} gas", gas(&receipt));
    println!("checker_gas_{name} {} gas", gas(first_call(&trace, verifier).expect("a call of the verifier")));
}

pub fn gas(entry: &Value) -> U256 {
    serde_json::from_value(entry["gasUsed"].clone()).unwrap()
}

/// Finds the first call of a contract in a trace.
fn first_call(call: &Value, contract: Address) -> Option<&Value> {
    if serde_json::from_value(call["to"].clone()).is_ok_and(|to: Address| to == contract) {
        return Some(call);
    }
    call["calls"].as_array()?.iter().find_map(|inner| first_call(inner, contract))
}
