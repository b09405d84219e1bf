//! An endpoint that has not received the newest blocks of its chain.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use alloy_primitives::U64;
use eigenshift_chain::{Error, EthereumChain};
use eigenshift_testing::chain::endpoint::{Reply, serve};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::quantity;

pub struct LaggingEndpoint {
    pub url: String,
    proxy: Arc<Proxy>,
}

struct Proxy {
    chain: EthereumChain,
    blocks_behind: AtomicU64,
    /// The newest block that the endpoint shows. It never decreases.
    head: AtomicU64,
}

impl LaggingEndpoint {
    /// Serves `chain` on loopback until the runtime ends, at first without a delay.
    pub async fn to(chain: EthereumChain) -> Self {
        let proxy = Arc::new(Proxy { chain, blocks_behind: AtomicU64::new(0), head: AtomicU64::new(0) });
        let served = Arc::clone(&proxy);
        let script = move |method: &str, parameters: &Value| match block_in_place(|| {
            Handle::current().block_on(served.reply(method, parameters.clone()))
        }) {
            Ok(result) => Reply::Result(result),
            Err(error) => Reply::Error(json!({ "code": -32000, "message": error.to_string() })),
        };
        Self { url: format!("http://{}", serve(None, script).await), proxy }
    }

    /// The endpoint's head stands still until it is this many blocks behind, and then keeps that distance.
    pub fn fall_behind(&self, blocks: u64) {
        self.proxy.blocks_behind.store(blocks, Ordering::Relaxed);
    }
}

impl Proxy {
    async fn reply(&self, method: &str, parameters: Value) -> Result<Value, Error> {
        let real_head = quantity(&self.chain.raw_request("eth_blockNumber", json!([])).await?).unwrap();
        let delayed = real_head.saturating_sub(self.blocks_behind.load(Ordering::Relaxed));
        let head = self.head.fetch_max(delayed, Ordering::Relaxed).max(delayed);
        if method == "eth_blockNumber" {
            return Ok(json!(U64::from(head)));
        }
        let mut parameters = parameters.as_array().cloned().unwrap_or_default();
        for tag in parameters.iter_mut().filter(|parameter| parameter.as_str() == Some("latest")) {
            *tag = json!(U64::from(head));
        }
        let is_unknown = |item: &Value| quantity(&item["number"]).or(quantity(&item["blockNumber"])) > Some(head);
        Ok(match self.chain.raw_request(method, parameters.into()).await? {
            // Like many real endpoints, it omits the events of blocks that it lacks, without an error.
            Value::Array(items) => items.into_iter().filter(|item| !is_unknown(item)).collect(),
            item if is_unknown(&item) => Value::Null,
            item => item,
        })
    }
}
