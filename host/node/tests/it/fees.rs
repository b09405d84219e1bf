//! Paid questions, with the contract `Fees` and the template's plugin.

use alloy_sol_types::SolValue;
use eigenshift_chain::TransactionRequest;
use eigenshift_env::Env;
use eigenshift_ledger::queue::Closing;
use eigenshift_ledger::{Settings, State};
use eigenshift_node::Logic;
use eigenshift_node::local::setup;
use eigenshift_plugin::Grants;
use eigenshift_testing::chain::anvil::fast_anvil;
use eigenshift_testing::cluster::{Cluster, Plan, shared_plugins, wait, within};
use eigenshift_testing::sandbox::shipped;
use eigenshift_types::{Address, U256, keccak256};
use serde_json::json;

use crate::earnings::PAID_SQUARES;

const RESPONSE_WINDOW_SECONDS: u64 = 86_400;

pub fn calldata(signature: &str, arguments: &[u8]) -> Vec<u8> {
    [&keccak256(signature).as_slice()[..4], arguments].concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_question_whose_fee_was_reclaimed_closes_as_deadline() {
    let env = Env::real();
    let (_node, chain) = fast_anvil(&env).await;
    // With the default expiry, the cluster's deadline equals the response window.
    let settings = |settings: &mut Settings| settings.expiry = Settings::new(settings.registry).expiry;
    let mut cluster = Cluster::prepare(&Plan { settings, anvil: Some(chain.clone()), ..Plan::of(1) }).await;
    // The checker has no code, so every answer reverts.
    let arguments = (Address::repeat_byte(0xcc), cluster.owner.address()).abi_encode_params();
    let contract = setup(&chain, &env, &cluster.owner).deploy(PAID_SQUARES, &arguments).await.unwrap();
    cluster.service.service_manager = contract;
    cluster.plugins = shared_plugins(&env);
    let plugin = || Logic::plugin(shipped("squares-avs"), Grants::all());
    cluster.run(0, plugin()).await;

    let fee = U256::from(10_u64.pow(18));
    let ask = TransactionRequest::call(contract, calldata("ask(uint256)", &U256::from(7).abi_encode()));
    let asked = setup(&chain, &env, &cluster.owner).run(&TransactionRequest { value: fee, ..ask }).await.unwrap();
    assert_eq!(cluster.chain.balance(contract).await.unwrap(), fee);
    let has_task = |state: &State| state.deadline_ms().filter(|_| !state.tasks.is_empty());
    assert_eq!(wait(cluster.handle(0), "the question's task", has_task).await, RESPONSE_WINDOW_SECONDS * 1000);

    // A running node could close the question before the fee is reclaimed.
    cluster.stop(0).await;
    chain.raw_request("evm_increaseTime", json!([RESPONSE_WINDOW_SECONDS + 600])).await.unwrap();
    chain.raw_request("anvil_mine", json!([1])).await.unwrap();
    // The data of the event `Asked` is the encoded question.
    let reclaim = calldata("reclaim((uint32,uint32,uint64,address,uint32,bytes))", &asked.logs[0].data);
    let reclaimed = setup(&chain, &env, &cluster.owner).send(contract, reclaim).await.unwrap();
    assert_eq!(cluster.chain.balance(contract).await.unwrap(), U256::ZERO);
    let mut heads = cluster.chain.heads();
    within("a confirmation", heads.wait_for(|head| head.block.number > reclaimed.block.number)).await.unwrap();

    cluster.run(0, plugin()).await;
    let closing = |state: &State| state.queue.closed.front().map(|closed| (closed.id.tx, closed.why));
    assert_eq!(wait(cluster.handle(0), "the question closes", closing).await, (asked.tx, Closing::Deadline));
    cluster.end().await;
}
