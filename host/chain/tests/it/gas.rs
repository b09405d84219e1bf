//! A call runs with the gas that it names, or not at all.

use std::sync::atomic::{AtomicUsize, Ordering};

use alloy_primitives::{Address, B256, Bytes, U64, U256};
use eigenshift_chain::{Chain, Error, EthereumChain, EthereumOptions, MAX_CALL_GAS, RpcUrl};
use eigenshift_env::Env;
use eigenshift_testing::chain::endpoint::{Reply, serve};
use serde_json::json;

use crate::endpoint::{at, healthy, idle};

/// Balances calls over servers with these caps. A call returns its gas, and a probe what `overhead` leaves of it.
async fn capped(caps: &'static [u64], overhead: u64, deploys: bool) -> RpcUrl {
    let turn = AtomicUsize::new(0);
    let address = serve(None, move |method, params| {
        if method != "eth_call" {
            return healthy(method);
        }
        let is_deployment = params[0]["to"].is_null();
        if is_deployment && !deploys {
            return Reply::Error(json!({ "code": -32000, "message": "execution reverted" }));
        }
        let cap = caps[turn.fetch_add(1, Ordering::SeqCst) % caps.len()];
        let gas = serde_json::from_value::<U64>(params[0]["gas"].clone()).map_or(cap, |gas| cap.min(gas.to()));
        let spent = if params[1] == "latest" { overhead } else { 0 };
        Reply::Result(json!(B256::from(U256::from(gas - spent))))
    });
    at(&format!("http://{}", address.await))
}

async fn connect(first: &RpcUrl, fallbacks: Vec<RpcUrl>) -> EthereumChain {
    EthereumChain::connect(first, EthereumOptions { fallbacks, ..idle() }, &Env::real()).await.unwrap()
}

async fn gas_of_call(chain: &EthereumChain, gas: u64) -> Result<u64, Error> {
    let plugin = chain.for_plugin().unwrap();
    let output = plugin.call_with_gas(Address::ZERO, Bytes::new(), B256::repeat_byte(1), gas).await?;
    Ok(U256::from_be_slice(&output).to())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_grants_less_gas_is_unavailable_only_for_calls_that_need_more() {
    for caps in [&[5_000_000][..], &[u64::MAX, u64::MAX, u64::MAX, 5_000_000]] {
        let url = capped(caps, 53_200, true).await;
        let alone = connect(&url, Vec::new()).await;
        let error = gas_of_call(&alone, MAX_CALL_GAS).await.unwrap_err();
        let text = error.to_string();
        assert!(
            !error.is_deterministic() && text.contains(&format!("{url} ")) && text.contains("5000000 gas;"),
            "{text}"
        );
        assert_eq!(gas_of_call(&alone, 5_000_000).await, Ok(5_000_000));
        assert_eq!(alone.endpoints()[0].out, None);

        let both = connect(&url, vec![capped(&[MAX_CALL_GAS], 53_200, true).await]).await;
        assert_eq!(gas_of_call(&both, MAX_CALL_GAS).await, Ok(MAX_CALL_GAS));
        let granted = both.granted_gas(MAX_CALL_GAS).await.into_iter().map(|(_, granted)| granted.unwrap());
        assert_eq!(granted.collect::<Vec<_>>(), [5_000_000, MAX_CALL_GAS]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_probe_works_where_deployments_cost_more_or_are_refused() {
    for (overhead, deploys) in [(240_000, true), (21_000, false)] {
        let chain = connect(&capped(&[MAX_CALL_GAS], overhead, deploys).await, Vec::new()).await;
        assert_eq!(gas_of_call(&chain, MAX_CALL_GAS).await, Ok(MAX_CALL_GAS), "{overhead}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_grants_exactly_the_cap_of_a_transaction_runs_new_plugins_and_names_its_limit_to_older_ones() {
    for overhead in [53_200, 240_000] {
        let chain = connect(&capped(&[1 << 24], overhead, true).await, Vec::new()).await;
        for gas in [16_000_000, 1 << 24] {
            assert_eq!(gas_of_call(&chain, gas).await, Ok(gas));
        }
        let text = gas_of_call(&chain, MAX_CALL_GAS).await.unwrap_err().to_string();
        assert!(text.contains("grants 16777216 gas") && text.contains("call-gas = 16000000"), "{text}");
    }
}
