//! A fallback endpoint never makes things worse, and never sees a transaction that the first one has judged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, keccak256};
use eigenshift_chain::{Chain, Error, EthereumChain, EthereumOptions, RpcUrl};
use eigenshift_env::{Clock, Env};
use eigenshift_testing::chain::endpoint::{Reply, serve};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::endpoint::{at, chain, healthy, idle, transaction, until};
use crate::world::within;

const HOUR: Duration = Duration::from_secs(3600);

type Methods = Arc<Mutex<Vec<String>>>;

fn error(code: i64, message: &str) -> Option<Reply> {
    Some(Reply::Error(json!({ "code": code, "message": message })))
}

/// Serves `script`, or else a healthy endpoint's replies. Records the methods.
async fn recorded(script: impl Fn(&str) -> Option<Reply> + Send + Sync + 'static) -> (RpcUrl, Methods) {
    let methods = Methods::default();
    let record = Arc::clone(&methods);
    let address = serve(None, move |method, _| {
        record.lock().push(method.to_owned());
        script(method).unwrap_or_else(|| healthy(method))
    });
    (at(&format!("http://{}", address.await)), methods)
}

fn count(methods: &Methods, method: &str) -> usize {
    methods.lock().iter().filter(|seen| *seen == method).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_reaches_the_public_endpoint_only_if_the_private_one_cannot_take_any() {
    for (code, message, has_it, is_passed_on) in [
        (-32000, "already known", true, false),
        (-32003, "transaction already imported", true, false),
        (-32603, "already known", true, false),
        (-32000, "replacement transaction underpriced", false, false),
        (-32603, "internal error", false, true),
        (-32005, "limit exceeded", false, true),
        (-32601, "read only", false, true),
    ] {
        let accepts = |method: &str| (method == "eth_sendRawTransaction").then(|| Reply::Result(json!(keccak256([2]))));
        let (public, methods) = recorded(accepts).await;
        let private = move |method: &str, _: &Value| match method {
            "eth_sendRawTransaction" => error(code, message),
            "eth_getTransactionCount" => Some(Reply::Result(json!("0x0"))),
            "eth_getTransactionReceipt" => Some(Reply::Result(Value::Null)),
            "eth_getTransactionByHash" => Some(Reply::Result(if has_it { json!({}) } else { Value::Null })),
            _ => None,
        };
        let chain = chain(EthereumOptions { fallbacks: vec![public], ..idle() }, private).await;
        assert_eq!(chain.send(&transaction()).await.is_ok(), has_it || is_passed_on, "{code} {message}");
        assert_eq!(count(&methods, "eth_sendRawTransaction") > 0, is_passed_on, "{code} {message}");
        assert!(is_passed_on || chain.endpoints()[0].trouble().is_none(), "{code} {message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn polling_goes_on_while_a_spare_endpoint_hangs() {
    let (first, methods) = recorded(|_| None).await;
    let (spare, asked) = recorded(|_| Some(Reply::Silence)).await;
    let poll_interval = Duration::from_millis(5);
    let options = EthereumOptions { fallbacks: vec![spare], poll_interval, request_timeout: HOUR, ..idle() };
    let _chain = EthereumChain::connect(&first, options, &Env::real()).await.unwrap();
    until("the spare is asked", || !asked.lock().is_empty()).await;
    until("the first one is polled", || count(&methods, "eth_getBlockByNumber") > 10).await;
}

/// A clock that only the test moves.
#[derive(Default)]
struct ManualClock {
    now: Mutex<Duration>,
    /// While this is set, a sleep of some minutes ends at once.
    hurries: AtomicBool,
}

impl Clock for ManualClock {
    fn unix_ms(&self) -> u64 {
        eigenshift_env::sim::WALL_START_MS
    }

    fn monotonic(&self) -> Duration {
        *self.now.lock()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if (HOUR / 8..HOUR).contains(&duration) && self.hurries.load(Ordering::SeqCst) {
            return Box::pin(std::future::ready(()));
        }
        Box::pin(tokio::time::sleep(duration))
    }
}

/// Connects to two endpoints. While the clock hurries, the first one is not awaited before the spare is asked.
async fn hurried(first: &RpcUrl, spare: RpcUrl) -> (EthereumChain, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::default());
    let options = EthereumOptions { fallbacks: vec![spare], request_timeout: HOUR, ..idle() };
    let env = Env { clock: Arc::clone(&clock) as _, ..Env::real() };
    (EthereumChain::connect(first, options, &env).await.unwrap(), clock)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_endpoint_keeps_its_whole_timeout_beside_a_spare() {
    let (first, _) = recorded(|_| None).await;
    let (spare, _) = recorded(|_| Some(Reply::Status(502, String::new()))).await;
    let (chain, clock) = hurried(&first, spare).await;
    clock.hurries.store(true, Ordering::SeqCst);
    assert_eq!(chain.head().await.unwrap().block.number, 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_endpoint_whose_reads_fail_still_gets_the_transactions() {
    let accepts = |method: &str| (method == "eth_sendRawTransaction").then(|| Reply::Result(json!(keccak256([2]))));
    let (public, methods) = recorded(accepts).await;
    let (private, _) = recorded(move |method| match method {
        "eth_getBlockByNumber" => Some(Reply::Status(502, String::new())),
        _ => accepts(method),
    })
    .await;
    let (chain, _clock) = hurried(&private, public).await;
    assert!(chain.endpoints()[0].out.is_some());
    chain.send(&transaction()).await.unwrap();
    assert_eq!(count(&methods, "eth_sendRawTransaction"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misconfigured_spare_does_not_make_an_outage_look_permanent() {
    let (first, _) = recorded(|_| Some(Reply::Status(502, String::new()))).await;
    let (spare, _) = recorded(|_| Some(Reply::Status(401, String::new()))).await;
    let options = EthereumOptions { fallbacks: vec![spare], ..idle() };
    let error = EthereumChain::connect(&first, options, &Env::real()).await.map(drop).unwrap_err();
    assert!(error.is_transient() && error.to_string().contains("502"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_request_does_not_wait_for_a_spare_that_is_known_to_hang() {
    let hangs = Arc::new(AtomicBool::new(false));
    let is_hanging = Arc::clone(&hangs);
    let (hanging, asked) = recorded(move |_| is_hanging.load(Ordering::SeqCst).then_some(Reply::Silence)).await;
    let (working, _) = recorded(|method| if method == "eth_getBalance" { error(-32000, "no") } else { None }).await;
    let (chain, clock) = hurried(&hanging, working).await;
    until("the first comparison", || count(&asked, "eth_getBlockByNumber") == 2).await;
    hangs.store(true, Ordering::SeqCst);
    clock.hurries.store(true, Ordering::SeqCst);
    // The end of the first comparison may clear the mark once.
    within("the endpoint is out", async {
        for _ in 0..20 {
            chain.head().await.unwrap();
        }
    })
    .await;
    clock.hurries.store(false, Ordering::SeqCst);
    let refused = within("the refusal", chain.balance(Address::ZERO)).await;
    assert!(matches!(refused, Err(Error::Refused { .. })), "{refused:?}");
    assert_eq!(count(&asked, "eth_getBalance"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_endpoint_is_used_again_once_a_probe_succeeds() {
    let fails = Arc::new(AtomicBool::new(true));
    let is_failing = Arc::clone(&fails);
    let (first, _) =
        recorded(move |_| is_failing.load(Ordering::SeqCst).then(|| Reply::Status(502, String::new()))).await;
    let (spare, _) = recorded(|_| None).await;
    let clock = Arc::new(ManualClock::default());
    let options = EthereumOptions { fallbacks: vec![spare], poll_interval: Duration::from_millis(5), ..idle() };
    let env = Env { clock: Arc::clone(&clock) as _, ..Env::real() };
    let chain = EthereumChain::connect(&first, options, &env).await.unwrap();
    assert!(chain.endpoints()[0].out.is_some());
    fails.store(false, Ordering::SeqCst);
    until("the endpoint is back", || {
        *clock.now.lock() += Duration::from_secs(1);
        chain.endpoints()[0].out.is_none()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_old_state_is_a_refusal_and_leaves_the_full_node_in_use() {
    for code in [-32002, -32603] {
        let full_node = move |method: &str, params: &Value| match method {
            "eth_call" if params[1] == "latest" => Some(Reply::Result(json!("0x"))),
            "eth_call" => error(code, "state not found"),
            _ => None,
        };
        let read = async |chain: &EthereumChain| chain.call(Address::ZERO, Bytes::new(), B256::repeat_byte(1)).await;
        let refused = read(&chain(idle(), full_node).await).await;
        assert!(matches!(refused, Err(Error::Refused { .. })), "{code}: {refused:?}");

        let (archive, _) = recorded(|method| (method == "eth_call").then(|| Reply::Result(json!("0x07")))).await;
        let both = chain(EthereumOptions { fallbacks: vec![archive], ..idle() }, full_node).await;
        assert_eq!(read(&both).await, Ok(Bytes::from_static(&[7])));
        assert_eq!(both.endpoints()[0].out, None);
    }
}
