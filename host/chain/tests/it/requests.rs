//! What a connection saves on requests, and which replies of a full node it does not take at face value.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U64};
use eigenshift_chain::{Chain, Demand, Endpoints, Error, EthereumChain, EthereumOptions, LogFilter};
use eigenshift_env::{Clock, Env};
use eigenshift_testing::chain::endpoint::{Reply, serve};
use futures::future::{BoxFuture, join_all};
use serde_json::{Value, json};

use crate::endpoint::{at, block, chain, healthy, idle, transaction};
use crate::world::within;

fn number(value: &Value) -> Option<u8> {
    serde_json::from_value::<U64>(value.clone()).ok().map(|number| number.to())
}

fn log(contract: u8, number: u8) -> Value {
    json!({
        "address": Address::repeat_byte(contract), "topics": [], "data": "0x", "blockHash": B256::repeat_byte(number),
        "blockNumber": U64::from(number), "transactionHash": B256::ZERO, "transactionIndex": "0x0", "logIndex": "0x0",
    })
}

fn filter(contract: u8, from: u64, to: u64) -> LogFilter {
    LogFilter { address: Address::repeat_byte(contract), topics0: vec![], from, to }
}

fn refusal(message: &str) -> Option<Reply> {
    Some(Reply::Error(json!({ "code": -32000, "message": message })))
}

/// A clock that stands still, so that no shared result expires on a slow machine.
struct Stopped;

impl Clock for Stopped {
    fn unix_ms(&self) -> u64 {
        eigenshift_env::sim::WALL_START_MS
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

/// A chain whose height the test sets. Contract 3 has an event in block 100, which is omitted until block 102.
async fn growing() -> (EthereumChain, Arc<AtomicU8>) {
    let height = Arc::new(AtomicU8::new(100));
    let current = Arc::clone(&height);
    let script = move |method: &str, params: &Value| {
        let head = current.load(Ordering::SeqCst);
        Some(Reply::Result(match method {
            "eth_getBlockByNumber" => {
                let number = number(&params[0]).unwrap_or(head);
                let mut block = block(number.into(), number);
                block["parentHash"] = json!(B256::repeat_byte(number.wrapping_sub(1)));
                block
            }
            "eth_getLogs" if head >= 102 => json!([log(3, 100)]),
            "eth_getLogs" => json!([]),
            "eth_maxPriorityFeePerGas" => json!("0x1"),
            "eth_call" => return refusal("missing trie node"),
            _ => return None,
        }))
    };
    let address = serve(None, move |method, params| script(method, params).unwrap_or_else(|| healthy(method))).await;
    let env = Env { clock: Arc::new(Stopped), ..Env::real() };
    (EthereumChain::connect(&at(&format!("http://{address}")), idle(), &env).await.unwrap(), height)
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_avss_share_the_reads_of_a_block_and_still_find_a_log_that_was_omitted() {
    let (chain, height) = growing().await;
    for number in 100..104 {
        height.store(number, Ordering::SeqCst);
        let head = chain.head().await.unwrap().block;
        assert_eq!((chain.base_fee(), chain.heads().borrow().block), (Some(1_000_000_000), head));
        let before = chain.requests();
        for contract in 0..10 {
            let logs = chain.logs(&filter(contract, head.number - 64, head.number)).await.unwrap();
            assert_eq!(logs.len(), usize::from(contract == 3 && number >= 102));
            chain.gas_price().await.unwrap();
            chain.finalized().await.unwrap();
            chain.header_by_number(100).await.unwrap();
        }
        assert!(number == 100 || chain.requests() - before == 3, "{} requests", chain.requests() - before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_for_a_reorg_is_free_unless_logs_were_read_since_the_last_head() {
    let (chain, _) = growing().await;
    let head = chain.head().await.unwrap().block;
    chain.logs(&filter(1, 90, 100)).await.unwrap();
    let before = chain.requests();
    for _ in 0..3 {
        assert_eq!(chain.is_canonical(head).await, Ok(true));
        assert_eq!(chain.requests(), before + 1);
    }
    assert_eq!(chain.for_plugin().unwrap().is_canonical(head).await, Ok(true));
    assert_eq!(chain.requests(), before + 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_finds_a_newer_block_updates_the_heads() {
    let (chain, height) = growing().await;
    height.store(105, Ordering::SeqCst);
    chain.header_by_number(103).await.unwrap();
    let mut heads = chain.heads();
    within("the new head", async { heads.wait_for(|head| head.block.number == 105).await.map(drop).unwrap() }).await;
}

/// A clock in seconds that the test sets. No sleep ends, so every poll has a cause.
struct Paused(AtomicU64);

impl Clock for Paused {
    fn unix_ms(&self) -> u64 {
        eigenshift_env::sim::WALL_START_MS
    }

    fn monotonic(&self) -> Duration {
        Duration::from_secs(self.0.load(Ordering::SeqCst))
    }

    fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending::<()>())
    }
}

// On one thread, the test sees only polls that have ended.
#[tokio::test]
async fn an_idle_connection_to_a_fast_chain_polls_on_request_and_resumes_for_work() {
    let clock = Arc::new(Paused(AtomicU64::new(0)));
    let polls = Arc::new(AtomicU64::new(0));
    let seconds = Arc::clone(&clock);
    let counted = Arc::clone(&polls);
    let address = serve(None, move |method, params| {
        if method != "eth_getBlockByNumber" {
            return healthy(method);
        }
        counted.fetch_add(u64::from(params[0] == "latest"), Ordering::SeqCst);
        let head = u8::try_from(5 * seconds.0.load(Ordering::SeqCst)).unwrap();
        let number = number(&params[0]).unwrap_or(head);
        Reply::Result(block(number.into(), number))
    })
    .await;
    let env = Env { clock: clock.clone(), ..Env::real() };
    let url = at(&format!("http://{address}"));
    let chain = EthereumChain::connect(&url, EthereumOptions::default(), &env).await.unwrap();
    let follower = Arc::new(Demand::Background);
    assert!(chain.declare_demand(&follower));
    let mut heads = chain.heads();
    for second in [1, 20] {
        clock.0.store(second, Ordering::SeqCst);
        chain.header_by_number(5 * second).await.unwrap();
        within("a poll", async { heads.changed().await.unwrap() }).await;
    }
    assert!(chain.is_resting());

    clock.0.store(30, Ordering::SeqCst);
    assert_eq!(chain.silent_for(), Duration::ZERO);
    let before = polls.load(Ordering::SeqCst);
    for _ in 0..3 {
        within("the refresh", chain.refresh_head()).await;
        assert_eq!((heads.borrow_and_update().block.number, polls.load(Ordering::SeqCst)), (150, before + 1));
    }

    clock.0.store(31, Ordering::SeqCst);
    let task = Arc::new(Demand::Work);
    chain.declare_demand(&task);
    within("a poll", async { heads.changed().await.unwrap() }).await;
    assert!(!chain.is_resting());
}

// On one thread, the endpoint cannot reply before all calls have begun.
#[tokio::test]
async fn concurrent_calls_at_pruned_state_are_sent_once_and_not_retried() {
    let (chain, _) = growing().await;
    let old = chain.header_by_number(5).await.unwrap().unwrap().block.hash;
    let before = chain.requests();
    let replies = join_all((0..8).map(|_| chain.call(Address::ZERO, Bytes::new(), old))).await;
    assert!(replies.iter().all(|reply| matches!(reply, Err(Error::Refused { .. }))), "{replies:?}");
    assert_eq!(chain.requests() - before, 2, "the call, and the check that its block is canonical");
}

#[tokio::test(flavor = "multi_thread")]
async fn avss_with_different_fee_limits_share_a_connection() {
    let url = at(&format!("http://{}", serve(None, |method, _| healthy(method)).await));
    let env = Env::real();
    let endpoints = Endpoints::default();
    let connect = |max_fee_per_gas| endpoints.connect(&url, EthereumOptions { max_fee_per_gas, ..idle() }, &env);
    let low = connect(5).await.unwrap();
    let high = connect(9).await.unwrap();
    assert_eq!((low.max_fee_per_gas(), high.max_fee_per_gas()), (Some(5), Some(9)));
    assert!(low.heads().same_channel(&high.heads()));
}

#[tokio::test(flavor = "multi_thread")]
async fn silently_pruned_logs_come_from_another_endpoint_or_fail_with_the_fix() {
    let pruned = |method: &str, params: &Value| match method {
        "eth_getBlockByNumber" => {
            let mut block = block(number(&params[0])?.into(), 2);
            block["logsBloom"] = json!(Bytes::from(vec![1; 256]));
            block["transactions"] = json!([B256::ZERO]);
            Some(Reply::Result(block))
        }
        "eth_getLogs" => Some(Reply::Result(json!([]))),
        "eth_getTransactionReceipt" | "eth_getBlockReceipts" => Some(Reply::Result(Value::Null)),
        _ => None,
    };
    let alone = chain(idle(), pruned).await;
    let error = alone.logs(&filter(3, 10, 100)).await.unwrap_err();
    assert!(error.is_pruned_logs() && error.to_string().contains("add an endpoint"), "{error}");
    let before = alone.requests();
    assert_eq!(alone.logs(&filter(3, 40, 100)).await, Ok(Vec::new()));
    assert_eq!(alone.requests(), before + 1, "the refusal has not shortened the range");

    let archive = serve(None, |method, _| match method {
        "eth_getLogs" => Reply::Result(json!([log(3, 20)])),
        method => healthy(method),
    });
    let fallbacks = vec![at(&format!("http://{}", archive.await))];
    let both = chain(EthereumOptions { fallbacks, ..idle() }, pruned).await;
    assert_eq!(both.logs(&filter(3, 10, 100)).await.unwrap().len(), 1);

    let busy = serve(None, |method, _| match method {
        "eth_getLogs" => Reply::Error(json!({ "code": -32603, "message": "internal error" })),
        method => healthy(method),
    });
    let fallbacks = vec![at(&format!("http://{}", busy.await))];
    let both = chain(EthereumOptions { fallbacks, ..idle() }, pruned).await;
    assert!(!both.logs(&filter(3, 10, 100)).await.unwrap_err().is_pruned_logs(), "the fallback may have the logs");
}

#[tokio::test(flavor = "multi_thread")]
async fn while_geth_indexes_a_refused_transaction_is_judged_by_its_nonce_and_the_pool() {
    const INDEXING: &str = "transaction indexing is in progress";
    for (count, is_pooled, expected) in [
        ("0x0", true, Ok(())),
        ("0x0", false, Err(Error::Refused { code: -32000, message: "no".to_owned() })),
        ("0x1", false, Err(Error::Unavailable(INDEXING.to_owned()))),
    ] {
        let script = move |method: &str, _: &Value| match method {
            "eth_sendRawTransaction" => refusal("no"),
            "eth_getTransactionCount" => Some(Reply::Result(json!(count))),
            "eth_getTransactionByHash" if is_pooled => Some(Reply::Result(json!({}))),
            "eth_getTransactionByHash" | "eth_getTransactionReceipt" => refusal(INDEXING),
            _ => None,
        };
        assert_eq!(chain(idle(), script).await.send(&transaction()).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_request_is_counted_once_for_its_avs_or_as_shared() {
    let received = Arc::new(AtomicU8::new(0));
    let counter = Arc::clone(&received);
    let script = move |method: &str, _: &Value| {
        counter.fetch_add(1, Ordering::SeqCst);
        healthy(method)
    };
    let url = at(&format!("http://{}", serve(None, script).await));
    let env = Env::real();
    let endpoints = Endpoints::default();
    let busy = endpoints.connect(&url, idle(), &env).await.unwrap();
    let quiet = endpoints.connect(&url, idle(), &env).await.unwrap();
    busy.balance(Address::repeat_byte(1)).await.unwrap();
    busy.for_plugin().unwrap().balance(Address::repeat_byte(2)).await.unwrap();

    let [first, second] = [&quiet, &busy].map(|chain| chain.take_requests());
    assert_eq!((first.own, second.own, second.shared), (0, 2, 0));
    assert_eq!(first.shared + second.own, u64::from(received.load(Ordering::SeqCst)));
    assert_eq!(busy.take_requests().own, 0);
}
