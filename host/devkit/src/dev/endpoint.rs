//! Serves the chains of `eigenshift dev` over JSON-RPC, on localhost only.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use alloy_primitives::U64;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::response::IntoResponse;
use axum::routing::post;
use axum::{Json, Router};
use eigenshift_chain::EmbeddedChain;
use eigenshift_env::Env;
use eigenshift_env::http::serve;
use http::header::{ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_ORIGIN};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::clock::DevClock;
use crate::{Error, note};

/// The port of other development chains, which tools use by default.
pub const PORT: u16 = 8545;

/// A transaction has up to 128 KiB, which is twice that size in hexadecimal.
const MAX_REQUEST_BYTES: usize = 1024 * 1024;

/// The chain refuses a larger batch.
const MAX_BATCH: usize = 100;

/// Any origin is allowed: this chain holds only test funds.
const CORS_HEADERS: [(http::HeaderName, &str); 2] =
    [(ACCESS_CONTROL_ALLOW_ORIGIN, "*"), (ACCESS_CONTROL_ALLOW_HEADERS, "*")];

#[derive(Clone)]
struct Endpoint {
    chain: EmbeddedChain,
    clock: Option<Arc<DevClock>>,
}

#[derive(Deserialize)]
struct Request {
    #[serde(default)]
    id: Value,
    method: String,
    params: Option<Vec<Value>>,
}

impl Endpoint {
    /// Splits a batch, because ethers puts requests that advance the time into one with any others.
    async fn reply(&self, request: &[u8]) -> Value {
        let batch: Vec<Value> = serde_json::from_slice(request).unwrap_or_default();
        if !(1..=MAX_BATCH).contains(&batch.len()) || !batch.iter().all(Value::is_object) {
            return self.reply_whole(request).await;
        }
        let mut replies = Vec::with_capacity(batch.len());
        for request in batch {
            replies.push(self.reply_whole(request.to_string().as_bytes()).await);
        }
        Value::Array(replies)
    }

    async fn reply_whole(&self, request: &[u8]) -> Value {
        match self.advance_time(request).await {
            Some(reply) => reply,
            None => self.chain.answer(request).await,
        }
    }

    /// Serves the two methods with which tools advance the time of anvil and Hardhat. Returns `None` for other requests.
    async fn advance_time(&self, request: &[u8]) -> Option<Value> {
        let clock = self.clock.as_ref()?;
        let Request { id, method, params } = serde_json::from_slice(request).ok()?;
        let params = params.unwrap_or_default();
        let result = match (method.as_str(), params.as_slice()) {
            ("evm_mine", []) => Some(json!("0x0")),
            ("evm_increaseTime", [seconds]) => {
                let quantity = || serde_json::from_value::<U64>(seconds.clone()).ok().map(|number| number.to::<u64>());
                let total =
                    seconds.as_u64().or_else(quantity).and_then(|step| clock.advance(Duration::from_secs(step)));
                let total = total.map(|total| total.as_secs());
                total.inspect(|total| note(&format!("the clock is now {total} s ahead"))).map(Value::from)
            }
            ("evm_mine" | "evm_increaseTime", _) => None,
            _ => return None,
        };
        let Some(result) = result else {
            let message = "give evm_increaseTime a number of seconds, ten years at most in all, and evm_mine nothing";
            return Some(json!({ "jsonrpc": "2.0", "id": id, "error": { "code": -32602, "message": message } }));
        };
        self.chain.mine_now().await.ok()?;
        Some(json!({ "jsonrpc": "2.0", "id": id, "result": result }))
    }
}

async fn answer(State(endpoint): State<Endpoint>, request: Bytes) -> impl IntoResponse {
    (CORS_HEADERS, Json(endpoint.reply(&request).await))
}

/// Listens on `port`, or on a free one if that is taken. Serves until the process exits. Clients can advance `clock`.
pub async fn serve(
    env: &Env,
    chain: EmbeddedChain,
    port: u16,
    clock: Option<Arc<DevClock>>,
) -> Result<SocketAddr, Error> {
    let at = |port| env.net.listen((Ipv4Addr::LOCALHOST, port).into());
    let listener = match at(port).await {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            note(&format!("port {port} is in use"));
            at(0).await
        }
        listener => listener,
    };
    let listener = listener.map_err(Error::Listen)?;
    let address = listener.local_addr();
    let router = Router::new()
        .route("/", post(answer).options(async || CORS_HEADERS))
        .layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES))
        .with_state(Endpoint { chain, clock });
    env.spawn(serve::serve(env.clone(), listener, router, CancellationToken::new()));
    Ok(address)
}

#[cfg(test)]
mod tests {
    use eigenshift_chain::Chain;

    use super::*;
    use crate::cluster::embedded_chain;

    #[tokio::test]
    async fn a_valid_step_advances_the_chains_time_and_an_invalid_one_is_refused() {
        let clock = Arc::new(DevClock::new(Env::real().clock));
        let env = Env { clock: clock.clone(), ..Env::real() };
        let endpoint = Endpoint { chain: embedded_chain(&env, Vec::new()).unwrap(), clock: Some(clock) };
        let start = endpoint.chain.head().await.unwrap().timestamp;
        for (params, total) in [
            (json!([86_400]), Some(86_400)),
            (json!([]), None),
            (json!([-1]), None),
            (json!(["soon"]), None),
            (json!([u64::MAX]), None),
            (json!(["0x10"]), Some(86_416)),
        ] {
            let request = json!({ "id": 1, "method": "evm_increaseTime", "params": params }).to_string();
            let reply = endpoint.advance_time(request.as_bytes()).await.unwrap();
            assert_eq!((reply["result"].as_u64(), reply["error"].is_null()), (total, total.is_some()), "{request}");
        }
        assert!(endpoint.chain.head().await.unwrap().timestamp >= start + 86_416);
    }

    #[tokio::test]
    async fn time_advances_inside_a_batch_and_filters_outlive_the_step() {
        let clock = Arc::new(DevClock::new(Env::real().clock));
        let env = Env { clock: clock.clone(), ..Env::real() };
        let endpoint = Endpoint { chain: embedded_chain(&env, Vec::new()).unwrap(), clock: Some(clock) };
        let filter = endpoint.reply(br#"{"id": 1, "method": "eth_newBlockFilter"}"#).await;
        let batch = json!([
            { "id": 2, "method": "evm_increaseTime", "params": [86_400] },
            { "id": 3, "method": "eth_getFilterChanges", "params": [filter["result"]] },
        ]);
        let replies = endpoint.reply(batch.to_string().as_bytes()).await;
        assert_eq!(replies[0]["result"], 86_400, "{replies}");
        assert!(replies[1]["result"][0].is_string(), "{replies}");
    }
}
