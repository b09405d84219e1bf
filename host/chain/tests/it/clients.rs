//! What ethers, viem, web3.py and cast expect of the embedded chain's JSON-RPC.
//!
//! ethers 6.17 has signed the transactions for `wallet(1)`, at 3 gwei per gas. Each runs the init code `PUSH0 PUSH0 LOG0`.

use std::time::Duration;

use alloy_primitives::{Address, B256};
use eigenshift_chain::{EmbeddedChain, EmbeddedOptions};
use eigenshift_env::Env;
use serde_json::{Value, json};

use crate::world::wallet;

/// Nonce 0.
const LEGACY: &str = "0xf8558084b2d05e00830186a08080835f5fa082f4f5a06ed73d9011385e1ce9a18add007234cbe83f3176920e\
    680cee960ba12bb42f7ba030b6a91229a3cf41b37c9d4bcadc7bc7e6068dfdeb4da27a25accad19126d60d";
/// Nonce 1, without a chain id.
const UNPROTECTED: &str = "0xf8530184b2d05e00830186a08080835f5fa01ca00c23af4b8f9692f38de0a77e129efb770a947da677ec0a86\
    5f9a11be780a3d9ea051793572f43532a38b345523a16e24565c281270d1d3309f2b59df202c3b517e";
/// Nonce 2, EIP-2930 with one address.
const ACCESS_LIST: &str = "0x01f86e827a690284b2d05e00830186a08080835f5fa0d7d69409090909090909090909090909090909090909\
    09c001a068b34b20b4b976a558cce07749e68f769c21b624005bf3969692d3a59370339ca0487f8ad8ed2dc189c414597dcca41756627f\
    dab719c98e0c1e9cf3bd0537474f";
/// Nonce 3, for chain 1.
const OTHER_CHAIN: &str = "0xf8530384b2d05e00830186a08080835f5fa025a0fc73a05a8297dd4cd984d339994c346384fde3dc73b7f3a3\
    cb772f82a6dea977a0019389671d1829da7f74e23c41b8719c569ed84f378015814265416ba79ad3bb";
/// Like `LEGACY`, for one more wei per gas.
const UNDERPRICED: &str = "0xf8558084b2d05e01830186a08080835f5fa082f4f6a086165dc8b57362f02e3e9de369fe5851ac5c9f767045\
    5a5b36aa081bb0f02ab0a0797b552be1bda56681e7e39551376ab6b904565df97351a3630d1a9c65397ddf";

struct Client(EmbeddedChain);

impl Client {
    fn start() -> Self {
        let options = EmbeddedOptions {
            block_interval: Duration::from_secs(3600),
            funded: vec![wallet(1).address()],
            history: 256,
            ..EmbeddedOptions::default()
        };
        Self(EmbeddedChain::start(options, &Env::real()).unwrap())
    }

    async fn reply(&self, method: &str, parameter: &Value) -> Value {
        let request = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": [parameter] });
        self.0.answer(request.to_string().as_bytes()).await
    }

    async fn result(&self, method: &str, parameter: &Value) -> Value {
        let reply = self.reply(method, parameter).await;
        assert!(reply["error"].is_null(), "{method}: {reply}");
        reply["result"].clone()
    }

    async fn assert_error(&self, method: &str, parameter: &Value, code: i64, words: &str) {
        let reply = self.reply(method, parameter).await;
        assert_eq!(reply["error"]["code"], code, "{reply}");
        assert!(reply["error"]["message"].as_str().unwrap().contains(words), "{reply}");
    }

    /// Mines a block with this transaction, and returns the receipt.
    async fn mine(&self, raw: &str) -> Value {
        let hash = self.result("eth_sendRawTransaction", &json!(raw)).await;
        self.0.mine_now().await.unwrap();
        self.result("eth_getTransactionReceipt", &hash).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn legacy_and_access_list_transactions_keep_their_type_and_pay_their_price() {
    let client = Client::start();
    let mut gas = Vec::new();
    for (raw, kind) in [(LEGACY, "0x0"), (UNPROTECTED, "0x0"), (ACCESS_LIST, "0x1")] {
        let receipt = client.mine(raw).await;
        assert_eq!(receipt["status"], "0x1", "{receipt}");
        assert_eq!(receipt["type"], kind);
        assert_eq!(receipt["effectiveGasPrice"], "0xb2d05e00");
        let transaction = client.result("eth_getTransactionByHash", &receipt["transactionHash"]).await;
        assert_eq!(transaction["type"], kind);
        assert_eq!(transaction["from"], json!(wallet(1).address()));
        gas.push(u64::from_str_radix(&receipt["gasUsed"].as_str().unwrap()[2..], 16).unwrap());
    }
    assert_eq!(gas[2], gas[0] + 2400, "an address in the access list costs gas");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pending_transaction_is_found_and_refusals_have_geths_words() {
    let client = Client::start();
    let send = "eth_sendRawTransaction";
    let hash = client.result(send, &json!(LEGACY)).await;
    let pending = client.result("eth_getTransactionByHash", &hash).await;
    assert_eq!((&pending["hash"], &pending["blockNumber"]), (&hash, &Value::Null));
    client.assert_error(send, &json!(UNDERPRICED), -32000, "replacement transaction underpriced").await;
    client.0.mine_now().await.unwrap();
    client.assert_error(send, &json!(UNDERPRICED), -32000, "nonce too low").await;
    client.assert_error(send, &json!(OTHER_CHAIN), -32000, "signed for chain 1,").await;
    client.assert_error("eth_subscribe", &json!("logs"), -32601, "the method eth_subscribe does not exist").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_reports_each_new_match_once() {
    let client = Client::start();
    let first = client.mine(LEGACY).await;
    let mut filters = Vec::new();
    for criteria in [
        json!({ "fromBlock": "0x0" }),
        json!({ "address": wallet(1).address().create(2) }),
        json!({ "fromBlock": "0x2", "toBlock": "0x2" }),
        json!({ "topics": [B256::ZERO] }),
    ] {
        filters.push(client.result("eth_newFilter", &criteria).await);
    }
    filters.push(client.result("eth_newBlockFilter", &Value::Null).await);
    let second = client.mine(UNPROTECTED).await;
    let third = client.mine(ACCESS_LIST).await;
    let all = json!([first["logs"][0], second["logs"][0], third["logs"][0]]);
    assert_eq!(client.result("eth_getFilterLogs", &filters[0]).await, all);
    let blocks = json!([second["blockHash"], third["blockHash"]]);
    let expected = [json!([all[1], all[2]]), json!([all[2]]), json!([all[1]]), json!([]), blocks];
    for (filter, changes) in filters.iter().zip(expected) {
        assert_eq!(client.result("eth_getFilterChanges", filter).await, changes);
        assert_eq!(client.result("eth_getFilterChanges", filter).await, json!([]));
        assert_eq!(client.result("eth_uninstallFilter", filter).await, json!(true));
        assert_eq!(client.result("eth_uninstallFilter", filter).await, json!(false));
        client.assert_error("eth_getFilterChanges", filter, -32000, "filter not found").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_are_bounded_and_only_idle_ones_expire() {
    let client = Client::start();
    let addresses: Vec<Address> = (0..1001).map(|nonce| Address::ZERO.create(nonce)).collect();
    client.assert_error("eth_newFilter", &json!({ "address": addresses }), -32602, "at most 1000").await;
    let polled = client.result("eth_newBlockFilter", &Value::Null).await;
    for is_crowded in [true, false] {
        let idle = client.result("eth_newBlockFilter", &Value::Null).await;
        for _ in 0..257 {
            if is_crowded {
                client.result("eth_newBlockFilter", &Value::Null).await;
            } else {
                client.0.mine_now().await.unwrap();
            }
            client.result("eth_getFilterChanges", &polled).await;
        }
        client.assert_error("eth_getFilterChanges", &idle, -32000, "filter not found").await;
    }
}
