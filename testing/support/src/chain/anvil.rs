//! An anvil with Ethereum's finality rule: a block is final when 64 blocks follow it.

use std::time::Duration;

use eigenshift_chain::ethereum::anvil::{AnvilNode, AnvilOptions, Mining};
use eigenshift_chain::{Chain, EthereumChain, EthereumOptions};
use eigenshift_env::Env;
use serde_json::json;

use crate::anvil_program;

/// The time between two blocks.
pub const BLOCK: Duration = Duration::from_secs(1);

/// Starts an anvil that also mines a block for each transaction, until [`keep_time`].
pub async fn anvil(env: &Env) -> (AnvilNode, EthereumChain) {
    start(BLOCK, env).await
}

/// Like [`anvil`], with four blocks per second, for tests that wait for blocks.
pub async fn fast_anvil(env: &Env) -> (AnvilNode, EthereumChain) {
    start(BLOCK / 4, env).await
}

async fn start(block: Duration, env: &Env) -> (AnvilNode, EthereumChain) {
    let options =
        AnvilOptions { mining: Mining::Mixed(block), slots_in_an_epoch: 32, ..AnvilOptions::new(anvil_program()) };
    let node = AnvilNode::start(&options, env).await.unwrap();
    let options = EthereumOptions { poll_interval: BLOCK / 12, ..EthereumOptions::default() };
    let chain = node.connect(options, env).await.unwrap();
    (node, chain)
}

/// From now on there is one block per second.
pub async fn keep_time(chain: &EthereumChain) {
    chain.raw_request("evm_setAutomine", json!([false])).await.unwrap();
    chain.raw_request("evm_setIntervalMining", json!([BLOCK.as_secs()])).await.unwrap();
}

/// Replaces the newest blocks by empty ones.
pub async fn reorganise(chain: &EthereumChain, blocks: u64) {
    chain.raw_request("anvil_reorg", json!([blocks, []])).await.unwrap();
}

/// Replaces block `number`, which must have a transaction, and all later blocks by empty ones.
pub async fn reorganise_from(chain: &EthereumChain, number: u64) {
    let hash = async || {
        let block = chain.raw_request("eth_getBlockByNumber", json!([format!("{number:#x}"), false])).await.unwrap();
        block["hash"].as_str().unwrap().to_owned()
    };
    let old = hash().await;
    // Anvil takes a reorg depth, which turns out too small if it mines another block meanwhile. So retry until the hash has changed.
    while hash().await == old {
        reorganise(chain, chain.head().await.unwrap().block.number + 1 - number).await;
    }
}
