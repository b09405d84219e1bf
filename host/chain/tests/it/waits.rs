//! EigenLayer's waiting periods, according to endpoints that treat block overrides differently.

use alloy_primitives::{Address, Bytes, U256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::registry::waits::{Allocations, Wait};
use eigenshift_chain::{EthereumChain, EthereumOptions, RpcUrl};
use eigenshift_env::Env;
use eigenshift_testing::chain::endpoint::{Reply, serve};
use serde_json::{Value, json};

use crate::endpoint::block;
use crate::world::TEST_TIMEOUT;

sol! {
    function getAllocationDelay(address operator) external view returns (bool isSet, uint32 delay);
}

const HEAD: u64 = 100;
const MANAGER: Address = Address::repeat_byte(7);
/// Blocks until a new allocation delay is in force.
const CONFIGURATION_DELAY: u32 = 50;

/// What a call returns in block `number`. Any other contract than the manager returns that number.
fn output(call: &Value, number: u64, in_force_from: u64) -> Vec<u8> {
    if serde_json::from_value::<Address>(call["to"].clone()).unwrap() != MANAGER {
        return U256::from(number).abi_encode();
    }
    let data: Bytes = serde_json::from_value(call.get("input").unwrap_or(&call["data"]).clone()).unwrap();
    if data.starts_with(&getAllocationDelayCall::SELECTOR) {
        (number >= in_force_from, 0_u32).abi_encode_params()
    } else {
        CONFIGURATION_DELAY.abi_encode()
    }
}

/// The wait of an operator whose allocation delay is in force from this block on.
async fn wait(in_force_from: u64, honours_overrides: bool) -> Wait {
    let address = serve(None, move |method, params| match method {
        "eth_chainId" => Reply::Result(json!("0x7a69")),
        "eth_call" => {
            let asked = serde_json::from_value::<U256>(params[3]["number"].clone()).ok();
            let number = asked.filter(|_| honours_overrides).map_or(HEAD, |number| number.to::<u64>());
            Reply::Result(json!(Bytes::from(output(&params[0], number, in_force_from))))
        }
        _ => Reply::Result(block(HEAD, 1)),
    })
    .await;
    let url: RpcUrl = format!("http://{address}").parse().unwrap();
    let options = EthereumOptions { request_timeout: TEST_TIMEOUT, ..EthereumOptions::default() };
    let source = EthereumChain::connect(&url, options, &Env::real()).await.unwrap();
    let allocations = Allocations { source: &source, manager: MANAGER, operator: Address::repeat_byte(8) };
    allocations.until_allocating().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_counts_as_endless_only_if_the_endpoint_honours_block_overrides() {
    for (in_force_from, honoured, ignored) in
        [(HEAD, Wait::No, Wait::No), (130, Wait::Until(130), Wait::Unknown), (u64::MAX, Wait::Forever, Wait::Unknown)]
    {
        assert_eq!(wait(in_force_from, true).await, honoured, "{in_force_from}");
        assert_eq!(wait(in_force_from, false).await, ignored, "{in_force_from}");
    }
}
