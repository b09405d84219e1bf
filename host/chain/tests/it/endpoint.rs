//! Tests with Ethereum endpoints that give wrong, late or oversized replies, or use TLS.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use eigenshift_chain::{Chain, Endpoints, Error, EthereumChain, EthereumOptions, LogFilter, RpcUrl, SignedTransaction};
use eigenshift_env::{Clock, Env};
use eigenshift_testing::chain::endpoint::{Reply, serve};
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tokio_rustls::{TlsAcceptor, rustls};

use crate::world::{TEST_TIMEOUT, answer_at, price, wallet, within};

/// An access key, which no error may show.
pub const KEY: &str = "0123456789abcdef0123456789abcdef";

pub fn at(url: &str) -> RpcUrl {
    url.parse().unwrap()
}

/// A block in the form of an endpoint's reply.
pub fn block(number: u64, hash: u8) -> Value {
    let zero = B256::ZERO;
    json!({
        "number": format!("{number:#x}"), "hash": B256::repeat_byte(hash), "parentHash": zero, "sha3Uncles": zero,
        "miner": Address::ZERO, "stateRoot": zero, "transactionsRoot": zero, "receiptsRoot": zero,
        "logsBloom": Bytes::from(vec![0; 256]), "difficulty": "0x0", "gasLimit": "0x1c9c380", "gasUsed": "0x0",
        "timestamp": "0x6553f100", "extraData": "0x", "mixHash": zero, "nonce": "0x0000000000000000",
        "baseFeePerGas": "0x3b9aca00", "size": "0x200", "uncles": [], "transactions": [],
    })
}

/// The replies that [`EthereumChain::connect`] expects.
pub fn healthy(method: &str) -> Reply {
    match method {
        "eth_chainId" => Reply::Result(json!("0x7a69")),
        "eth_getBalance" => Reply::Result(json!("0xde0b6b3a7640000")),
        _ => Reply::Result(block(100, 1)),
    }
}

/// Connects to an endpoint that gives the replies of `script`. Where `script` returns none, the endpoint gives the reply of [`healthy`].
pub async fn chain(
    options: EthereumOptions,
    script: impl Fn(&str, &Value) -> Option<Reply> + Send + Sync + 'static,
) -> EthereumChain {
    let address = serve(None, move |method, params| script(method, params).unwrap_or_else(|| healthy(method))).await;
    EthereumChain::connect(&at(&format!("http://{address}")), options, &Env::real()).await.unwrap()
}

pub fn transaction() -> SignedTransaction {
    SignedTransaction {
        hash: keccak256([2]),
        raw: Bytes::from_static(&[2]),
        nonce: 0,
        from: Address::ZERO,
        calldata_hash: B256::ZERO,
        value: U256::ZERO,
        max_fee: U256::ZERO,
    }
}

pub fn idle() -> EthereumOptions {
    EthereumOptions {
        poll_interval: Duration::from_secs(3600),
        request_timeout: TEST_TIMEOUT,
        ..EthereumOptions::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn users_with_equal_options_share_one_connection_while_it_is_in_use() {
    let connected = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&connected);
    let address = serve(None, move |method, _| {
        counted.fetch_add(u64::from(method == "eth_chainId"), Ordering::SeqCst);
        healthy(method)
    })
    .await;
    let url = at(&format!("http://{address}"));
    let env = Env::real();
    let endpoints = Endpoints::default();
    let connect = |options| endpoints.connect(&url, options, &env);
    let times = || connected.load(Ordering::SeqCst);
    let alike: Vec<_> = futures::future::join_all((0..8).map(|_| connect(idle()))).await;
    assert!(alike.iter().all(Result::is_ok));
    assert_eq!(times(), 1);
    let other = EthereumOptions { max_in_flight: 1, ..idle() };
    let otherwise = connect(other).await.unwrap();
    assert_eq!(times(), 2, "other options need another connection");
    drop(alike);
    connect(idle()).await.unwrap();
    assert_eq!(times(), 3, "the first connection was no longer in use");
    assert_eq!(otherwise.head().await.unwrap().block.number, 100);
    let other_chain = EthereumOptions { chain_id: Some(1), ..idle() };
    assert_eq!(connect(other_chain).await.err(), Some(Error::WrongChain { expected: 1, found: 31337 }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollups_receipts_parse_and_their_fee_includes_the_charge_for_data_on_ethereum() {
    let mut receipt = json!({
        "transactionHash": B256::ZERO, "transactionIndex": "0x0", "blockHash": B256::repeat_byte(1),
        "blockNumber": "0x64", "from": Address::ZERO, "to": Address::ZERO, "contractAddress": null, "type": "0x2",
        "status": "0x1", "gasUsed": "0x5208", "cumulativeGasUsed": "0x5208", "effectiveGasPrice": "0x2",
        "logs": [], "logsBloom": Bytes::from(vec![0; 256]),
    });
    // Each field comes on top of those before: data, the operator's fee since Isthmus, and since Jovian.
    for (field, value, fee) in [
        ("type", "0x2", 42_000_u64),
        // A deposit of the OP stack, and Arbitrum's messages from Ethereum.
        ("type", "0x7e", 42_000),
        ("type", "0x64", 42_000),
        ("type", "0x69", 42_000),
        ("l1Fee", "0x3e8", 43_000),
        ("operatorFeeConstant", "0x7", 43_007),
        ("operatorFeeScalar", "0x1e8480", 43_007 + 42_000),
        ("daFootprintGasScalar", "0x190", 43_007 + 21_000 * 2_000_000 * 100),
    ] {
        receipt[field] = json!(value);
        let reply = receipt.clone();
        let is_receipt =
            move |method: &str| (method == "eth_getTransactionReceipt").then(|| Reply::Result(reply.clone()));
        let chain = chain(idle(), move |method, _| is_receipt(method)).await;
        assert_eq!(chain.receipt(B256::ZERO).await.unwrap().unwrap().fee, U256::from(fee), "{field}");
    }
    receipt["blockHash"] = json!(B256::ZERO);
    let preconfirmed =
        move |method: &str, _: &Value| (method == "eth_getTransactionReceipt").then(|| Reply::Result(receipt.clone()));
    assert_eq!(
        chain(idle(), preconfirmed).await.receipt(B256::ZERO).await,
        Ok(None),
        "a preconfirmation is not a block"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_above_the_size_limit_is_refused() {
    let options = EthereumOptions { max_response_bytes: 64 * 1024, ..idle() };
    let chain = chain(options, |method, _| match method {
        "eth_getTransactionCount" => Some(Reply::Endless),
        "eth_getTransactionReceipt" => Some(Reply::Result(json!("x".repeat(600_000)))),
        _ => None,
    })
    .await;
    let too_large = |kib: usize| Error::TooLarge { max: kib * 1024, unit: "bytes" };
    assert_eq!(chain.transaction_count(Address::ZERO).await, Err(too_large(64)));
    // A receipt cannot be requested in parts, so its limit is higher.
    assert_eq!(chain.receipt(B256::ZERO).await, Err(too_large(512)));
    assert_eq!(chain.head().await.unwrap().block.number, 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deeply_nested_result_or_error_is_an_error_of_its_request() {
    for json in eigenshift_testing::nested::json() {
        for member in [format!(r#""result":{json}"#), format!(r#""error":{{"code":3,"message":"","data":{json}}}"#)] {
            let is_connected = Arc::new(AtomicBool::new(false));
            let is_nested = Arc::clone(&is_connected);
            let reply = move || Reply::Status(200, format!(r#"{{"jsonrpc":"2.0","id":0,{member}}}"#));
            let chain = chain(idle(), move |_, _| is_nested.load(Ordering::SeqCst).then(&reply)).await;
            is_connected.store(true, Ordering::SeqCst);
            let errors = [
                chain.raw_request("eth_getBlockByNumber", json!(["latest", false])).await.unwrap_err(),
                chain.call(Address::ZERO, Bytes::new(), B256::repeat_byte(1)).await.unwrap_err(),
                chain.receipt(B256::ZERO).await.unwrap_err(),
                chain.granted_gas(1_000_000).await.remove(0).1.unwrap_err(),
            ];
            for error in errors {
                let is_typed = matches!(error, Error::Malformed(_) | Error::Unavailable(_) | Error::Unusable(_))
                    || matches!(error, Error::Refused { code: 3, .. } | Error::Reverted(_));
                assert!(is_typed && error.to_string().len() < 1_000, "{error:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_of_an_endpoint_that_serves_a_web_page_names_the_remedy() {
    let page = || Reply::Status(200, "<html>".into());
    let chain = chain(idle(), move |method, _| (method == "eth_getTransactionCount").then(page)).await;
    chain.transaction_count(Address::ZERO).await.unwrap_err();
    let trouble = chain.endpoints()[0].trouble().unwrap();
    assert!(trouble.contains("the URL or its access key may be wrong"), "{trouble}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_retryable_errors_are_transient() {
    type Case = (&'static str, fn() -> Reply, fn(&Error) -> bool);
    let cases: [Case; 8] = [
        (
            "429",
            || Reply::Status(429, r#"{"jsonrpc":"2.0","id":1,"error":{"code":-1,"message":"m"}}"#.into()),
            Error::is_transient,
        ),
        ("503", || Reply::Status(503, "<html>".into()), Error::is_transient),
        ("limit", || Reply::Error(json!({"code": -32005, "message": "limit exceeded"})), Error::is_transient),
        ("401", || Reply::Status(401, "key?".into()), |error| matches!(error, Error::Refused { code: 401, .. })),
        ("302", || Reply::Status(302, "elsewhere".into()), |error| matches!(error, Error::Refused { code: 302, .. })),
        ("noise", || Reply::Status(200, "<html>".into()), |error| matches!(error, Error::Malformed(_))),
        ("type", || Reply::Result(json!({"a": 1})), |error| matches!(error, Error::Malformed(_))),
        (
            "params",
            || Reply::Error(json!({"code": -32602, "message": "m"})),
            |error| matches!(error, Error::Refused { code: -32602, .. }),
        ),
    ];
    for (name, reply, expected) in cases {
        let chain = chain(idle(), move |method, _| (method == "eth_getTransactionCount").then(reply)).await;
        let error = chain.transaction_count(Address::ZERO).await.unwrap_err();
        assert!(expected(&error), "{name}: {error:?}");
        assert_eq!(error.is_transient(), matches!(error, Error::Unavailable(_)), "{name}: {error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_never_replies_times_out() {
    let silent = serve(None, |_, _| Reply::Silence).await;
    let options = EthereumOptions { request_timeout: Duration::from_millis(100), ..idle() };
    let outcome = EthereumChain::connect(&at(&format!("http://{silent}/v3/{KEY}")), options, &Env::real()).await;
    let error = outcome.map(drop).unwrap_err();
    assert!(matches!(error, Error::Timeout { .. }) && error.is_transient(), "{error:?}");
}

/// Serves a chain whose endpoint stops answering when the returned flag is set.
async fn mortal(chain_id: &'static str) -> (RpcUrl, Arc<AtomicBool>) {
    let dead = Arc::new(AtomicBool::new(false));
    let is_dead = Arc::clone(&dead);
    let address = serve(None, move |method, _| match method {
        _ if is_dead.load(Ordering::SeqCst) => Reply::Status(503, String::new()),
        "eth_chainId" => Reply::Result(json!(chain_id)),
        method => healthy(method),
    });
    (at(&format!("http://{}", address.await)), dead)
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_fail_over_to_the_next_endpoint_of_the_same_chain() {
    let (first, dead) = mortal("0x7a69").await;
    let (foreign, _) = mortal("0x1").await;
    let (last, last_dead) = mortal("0x7a69").await;
    let options = EthereumOptions {
        poll_interval: Duration::from_millis(10),
        request_timeout: TEST_TIMEOUT,
        fallbacks: vec![foreign, last],
        ..EthereumOptions::default()
    };
    let chain = EthereumChain::connect(&first, options, &Env::real()).await.unwrap();
    dead.store(true, Ordering::SeqCst);
    assert_eq!(chain.head().await.unwrap().block.number, 100);
    until_heard(&chain).await;
    last_dead.store(true, Ordering::SeqCst);
    assert!(matches!(chain.head().await, Err(Error::Unavailable(_))));
    until("the chain is silent", || chain.silent_for() >= Duration::from_millis(50)).await;
    dead.store(false, Ordering::SeqCst);
    until_heard(&chain).await;
}

async fn until_heard(chain: &EthereumChain) {
    until("the chain is heard", || chain.silent_for().is_zero()).await;
}

/// Polls a condition that no channel signals, until it is true.
pub async fn until(what: &str, holds: impl Fn() -> bool) {
    within(what, async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hanging_plugin_reads_block_neither_the_host_nor_other_plugins() {
    let hanging = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&hanging);
    let chain = chain(idle(), move |method, _| match method {
        "eth_call" => {
            counted.fetch_add(1, Ordering::SeqCst);
            Some(Reply::Silence)
        }
        "eth_getTransactionReceipt" => Some(Reply::Result(Value::Null)),
        _ => None,
    })
    .await;
    let slow = chain.for_plugin().unwrap();
    let other = chain.for_plugin().unwrap();
    // Twice as many reads as the endpoint gets at the same time.
    for _ in 0..2 * idle().max_in_flight {
        let slow = Arc::clone(&slow);
        tokio::spawn(async move { slow.call(Address::ZERO, Bytes::new(), B256::ZERO).await });
    }
    // An AVS has a dedicated permit, and gets up to half of those for plugins, which are three quarters of all.
    until("19 reads hang", || hanging.load(Ordering::SeqCst) >= 19).await;
    let hash = B256::repeat_byte(1);
    for _ in 0..20 {
        assert_eq!(other.header_by_hash(hash).await.unwrap().unwrap().block.number, 100);
        assert_eq!(chain.head().await.unwrap().block.number, 100);
        assert_eq!(chain.receipt(B256::ZERO).await, Ok(None));
    }
    assert_eq!(hanging.load(Ordering::SeqCst), 19);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_that_cannot_pay_signs_nothing() {
    let chain = chain(idle(), |method, _| match method {
        "eth_estimateGas" => Some(Reply::Result(json!("0x5208"))),
        "eth_maxPriorityFeePerGas" => Some(Reply::Result(json!("0x1"))),
        "eth_getBalance" => Some(Reply::Result(json!("0x10"))),
        _ => None,
    })
    .await;
    let sender = wallet(1);
    let request = price(Address::repeat_byte(4), 1);
    let error = chain.prepare(&sender, &request, 0, 0).await.unwrap_err();
    assert!(matches!(error, Error::NoFunds { have, .. } if have == U256::from(16)), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_do_not_show_the_access_key() {
    // Nobody listens there, and no other test gets the port.
    let held = tokio::net::TcpSocket::new_v4().unwrap();
    held.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let closed = held.local_addr().unwrap();
    let url = at(&format!("http://{closed}/v3/{KEY}"));
    let error = EthereumChain::connect(&url, idle(), &Env::real()).await.map(drop).unwrap_err();
    assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
    let options = EthereumOptions { fallbacks: vec![url], ..idle() };
    assert!(!format!("{error} {error:?} {options:?}").contains(KEY));

    // Some providers repeat the key that they refuse.
    for reply in [
        || Reply::Error(json!({"code": -32600, "message": format!("no project {KEY}"), "data": KEY})),
        || Reply::Result(json!(format!("/v3/{KEY}"))),
    ] {
        let address = serve(None, move |_, _| reply()).await;
        let url = at(&format!("http://{address}/v3/{KEY}"));
        let error = EthereumChain::connect(&url, idle(), &Env::real()).await.map(drop).unwrap_err();
        assert!(!error.is_transient() && !format!("{error} {error:?}").contains(KEY), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replies_that_do_not_match_the_request_are_refused() {
    let feed = Address::repeat_byte(6);
    let chain = chain(idle(), move |method, _| {
        let log = |address: Address, number: u64| {
            json!([{"address": address, "topics": [B256::repeat_byte(8)], "data": "0x", "blockHash": B256::ZERO,
                "blockNumber": format!("{number:#x}"), "transactionHash": B256::ZERO, "transactionIndex": "0x0",
                "logIndex": "0x0", "removed": false}])
        };
        match method {
            "eth_getBlockByNumber" | "eth_getBlockByHash" => Some(Reply::Result(block(100, 1))),
            "eth_getLogs" => Some(Reply::Result(log(feed, 50))),
            "eth_sendRawTransaction" => Some(Reply::Result(json!(B256::repeat_byte(9)))),
            _ => None,
        }
    })
    .await;
    let malformed = |error: Error| assert!(matches!(error, Error::Malformed(_)), "{error:?}");
    malformed(chain.header_by_number(99).await.unwrap_err());
    malformed(chain.header_by_hash(B256::repeat_byte(2)).await.unwrap_err());
    let filter = LogFilter { address: feed, topics0: vec![], from: 40, to: 60 };
    assert_eq!(chain.logs(&filter).await.unwrap().len(), 1);
    malformed(chain.logs(&LogFilter { address: Address::ZERO, ..filter.clone() }).await.unwrap_err());
    malformed(chain.logs(&LogFilter { topics0: vec![B256::ZERO], ..filter.clone() }).await.unwrap_err());
    malformed(chain.logs(&LogFilter { from: 51, ..filter }).await.unwrap_err());
    malformed(chain.send(&transaction()).await.unwrap_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_range_of_logs_is_requested_in_parts_and_limited() {
    let asked = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&asked);
    let options = EthereumOptions { max_log_range: 10, max_logs: 10, ..idle() };
    let chain = chain(options, move |method, params| {
        let number = |field: &str| u64::from_str_radix(params[0][field].as_str()?.strip_prefix("0x")?, 16).ok();
        if method != "eth_getLogs" {
            return None;
        }
        counter.fetch_add(1, Ordering::SeqCst);
        let from = number("fromBlock")?;
        let to = number("toBlock")?;
        assert!(to - from < 10);
        let log = json!({"address": Address::ZERO, "topics": [], "data": "0x", "blockHash": B256::ZERO,
            "blockNumber": format!("{from:#x}"), "transactionHash": B256::ZERO, "transactionIndex": "0x0",
            "logIndex": "0x0"});
        Some(Reply::Result(json!([log])))
    })
    .await;
    let filter = |from, to| LogFilter { address: Address::ZERO, topics0: vec![], from, to };
    let logs = chain.logs(&filter(11, u64::MAX)).await.unwrap();
    assert_eq!(logs.iter().map(|log| log.block.number).collect::<Vec<_>>(), [11, 21, 31, 41, 51, 61, 71, 81, 91]);
    assert_eq!(asked.load(Ordering::SeqCst), 9, "no request beyond the newest block");
    assert_eq!(chain.logs(&filter(0, 100)).await, Err(Error::TooLarge { max: 10, unit: "logs" }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_read_at_a_known_block_is_not_reported_as_an_unknown_block() {
    let chain = chain(idle(), |method, _| {
        (method == "eth_call").then(|| Reply::Error(json!({"code": -32000, "message": "out of gas"})))
    })
    .await;
    let known = B256::repeat_byte(1);
    let error = chain.call(Address::ZERO, Bytes::new(), known).await.unwrap_err();
    assert!(matches!(error, Error::Refused { code: -32000, .. }), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_urls_and_certificates_are_refused() {
    let env = Env::real();
    for url in ["", "localhost:8545", "ftp://127.0.0.1", "ws://127.0.0.1:1", "http://"] {
        let outcome = url.parse::<RpcUrl>();
        assert!(matches!(outcome, Err(Error::InvalidInput(_))), "{url:?}: {outcome:?}");
    }
    let pem = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n".to_owned();
    let options = EthereumOptions { extra_roots_pem: Some(pem), ..idle() };
    let outcome = EthereumChain::connect(&at("https://127.0.0.1:1"), options, &env).await.map(drop);
    assert!(matches!(outcome, Err(Error::InvalidInput(_))), "{outcome:?}");
}

/// Makes a certificate authority (PEM), and a TLS server for 127.0.0.1 and rpc.invalid with a certificate of that authority.
pub fn local_authority(protocol: &str) -> (String, TlsAcceptor) {
    let mut authority = rcgen::CertificateParams::new(Vec::new()).unwrap();
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority_key = rcgen::KeyPair::generate().unwrap();
    let authority_certificate = authority.self_signed(&authority_key).unwrap();
    let issuer = rcgen::Issuer::new(authority, authority_key);
    let key = rcgen::KeyPair::generate().unwrap();
    let names = vec!["127.0.0.1".to_owned(), "rpc.invalid".to_owned()];
    let leaf = rcgen::CertificateParams::new(names).unwrap().signed_by(&key, &issuer).unwrap();
    (authority_certificate.pem(), tls_acceptor(&leaf, &key, protocol))
}

fn tls_acceptor(leaf: &rcgen::Certificate, key: &rcgen::KeyPair, protocol: &str) -> TlsAcceptor {
    let key = rustls::pki_types::PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, but it is the only provider in this build")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![leaf.der().clone()], key)
        .unwrap();
    config.alpn_protocols = vec![protocol.into()];
    TlsAcceptor::from(Arc::new(config))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_for_a_self_signed_certificate_leads_to_a_connection() {
    for (is_ca, advice) in
        [(rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained), Some("CA:FALSE")), (rcgen::IsCa::ExplicitNoCa, None)]
    {
        let mut parameters = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        parameters.is_ca = is_ca;
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = parameters.self_signed(&key).unwrap();
        let address = serve(Some(tls_acceptor(&certificate, &key, "http/1.1")), |method, _| healthy(method)).await;
        let trusting = EthereumOptions { extra_roots_pem: Some(certificate.pem()), ..idle() };
        let outcome = EthereumChain::connect(&at(&format!("https://{address}")), trusting, &Env::real()).await;
        match advice {
            Some(advice) => assert!(outcome.map(drop).unwrap_err().to_string().contains(advice)),
            None => outcome.map(drop).unwrap(),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn https_needs_a_trusted_authority() {
    let env = Env::real();
    let (authority, tls) = local_authority("http/1.1");
    let address = serve(Some(tls), |method, _| healthy(method)).await;
    let url = at(&format!("https://{address}"));
    let trusting = EthereumOptions { extra_roots_pem: Some(authority), ..idle() };
    let chain = EthereumChain::connect(&url, trusting, &env).await.unwrap();
    assert_eq!(chain.head().await.unwrap().block.number, 100);
    let (elsewhere, _) = local_authority("http/1.1");
    let distrusting = EthereumOptions { extra_roots_pem: Some(elsewhere), ..idle() };
    let error = EthereumChain::connect(&url, distrusting, &env).await.map(drop).unwrap_err();
    let text = error.to_string();
    assert!(!error.is_transient() && text.contains("SSL_CERT_FILE") && !text.contains("try again"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_offers_more_also_after_the_base_fee_fell() {
    let base_fee = Arc::new(AtomicU64::new(100_000_000_000));
    let current = Arc::clone(&base_fee);
    let chain = chain(idle(), move |method, _| match method {
        "eth_getBlockByNumber" => {
            let mut block = block(100, 1);
            block["baseFeePerGas"] = json!(format!("{:#x}", current.load(Ordering::SeqCst)));
            Some(Reply::Result(block))
        }
        "eth_estimateGas" => Some(Reply::Result(json!("0x5208"))),
        "eth_maxPriorityFeePerGas" => Some(Reply::Error(json!({"code": -32601, "message": "no such method"}))),
        _ => None,
    })
    .await;
    let sender = wallet(1);
    let request = price(Address::repeat_byte(4), 1);
    let mut last = max_fee(&chain.prepare(&sender, &request, 0, 0).await.unwrap());
    base_fee.store(1_000_000_000, Ordering::SeqCst);
    for bump in 1..4 {
        let fee = max_fee(&chain.prepare(&sender, &request, 0, bump).await.unwrap());
        assert!(fee * 8 >= last * 9, "bump {bump}: {fee} after {last}");
        last = fee;
    }
    let fresh = max_fee(&chain.prepare(&sender, &request, 1, 0).await.unwrap());
    assert_eq!(fresh, 3_000_000_000, "another nonce starts at today's fee");
}

fn max_fee(transaction: &SignedTransaction) -> u128 {
    use alloy::consensus::{Transaction, TxEnvelope};
    use alloy::eips::eip2718::Decodable2718;
    TxEnvelope::decode_2718_exact(&transaction.raw).unwrap().max_fee_per_gas()
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_name_their_block_by_hash_and_require_it_to_be_canonical() {
    let seen = Arc::new(parking_lot::Mutex::new(Value::Null));
    let record = Arc::clone(&seen);
    let chain = chain(idle(), move |method, params| {
        (method == "eth_call").then(|| {
            *record.lock() = params[1].clone();
            Reply::Error(json!({"code": 3, "message": "", "data": "0x1234"}))
        })
    })
    .await;
    let at = B256::repeat_byte(0x42);
    let reverted = Error::Reverted(Bytes::from_static(&[0x12, 0x34]));
    assert_eq!(answer_at(&chain, Address::ZERO, at).await, Err(reverted));
    assert_eq!(*seen.lock(), json!({"blockHash": at, "requireCanonical": true}));
}

/// What the first of two endpoints does with everything that it is asked.
type Fault = fn(&str) -> Reply;

/// A clock that stands still, so a failed endpoint is not retried. If its flag is set, the first attempt times
/// out early. A short timeout for all attempts would also hit the healthy endpoint on a slow machine.
struct FirstAttemptExpires(AtomicBool);

impl Clock for FirstAttemptExpires {
    fn unix_ms(&self) -> u64 {
        eigenshift_env::sim::WALL_START_MS
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        // Each of several endpoints gets a part of the request's timeout.
        let expires = duration < TEST_TIMEOUT && self.0.swap(false, Ordering::SeqCst);
        Box::pin(tokio::time::sleep(if expires { Duration::from_millis(100) } else { duration }))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_fallback_replies_however_the_first_endpoint_fails() {
    let faults: [(&str, Fault); 14] = [
        ("its quota is used up, as JSON", |_| {
            Reply::Error(json!({"code": -32005, "message": "daily request count exceeded"}))
        }),
        ("its quota is used up, as JSON with status 200", |_| Reply::Error(json!({"code": 429, "message": "m"}))),
        ("payment required", |_| Reply::Status(402, "pay".into())),
        ("forbidden", |_| Reply::Status(403, "{\"error\":\"no\"}".into())),
        ("unauthorised", |_| Reply::Status(401, String::new())),
        ("not found", |_| Reply::Status(404, "404 page not found".into())),
        ("too many requests", |_| Reply::Status(429, String::new())),
        ("a server error", |_| Reply::Status(502, String::new())),
        ("a web page", |_| Reply::Status(200, "<html>maintenance</html>".into())),
        ("it never ends its reply", |_| Reply::Endless),
        ("it never replies", |_| Reply::Silence),
        ("it lacks blocks", |_| Reply::Result(Value::Null)),
        ("its state is pruned (Nethermind)", |_| {
            Reply::Error(json!({"code": -32002, "message": "No state available"}))
        }),
        ("its state is pruned (reth)", |_| Reply::Error(json!({"code": -32603, "message": "state not found"}))),
    ];
    for (name, fault) in faults {
        let first = serve(None, move |method, _| fault(method)).await;
        let second = serve(None, |method, _| match method {
            "eth_call" => Reply::Result(json!("0x07")),
            method => healthy(method),
        });
        let options = EthereumOptions {
            max_response_bytes: 64 * 1024,
            fallbacks: vec![at(&format!("http://{}", second.await))],
            ..idle()
        };
        let is_silent = matches!(fault("eth_chainId"), Reply::Silence);
        let env = Env { clock: Arc::new(FirstAttemptExpires(AtomicBool::new(is_silent))), ..Env::real() };
        let chain = EthereumChain::connect(&at(&format!("http://{first}")), options, &env).await;
        let chain = chain.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(chain.head().await.unwrap().block.number, 100, "{name}");
        let read = chain.call(Address::ZERO, Bytes::new(), B256::repeat_byte(1)).await;
        assert_eq!(read.unwrap(), Bytes::from_static(&[7]), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_whose_blocks_are_old_is_used_last() {
    let asked = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&asked);
    let stuck = serve(None, move |method, _| {
        counter.fetch_add(1, Ordering::SeqCst);
        healthy(method)
    });
    let newer = serve(None, |method, _| {
        let mut block = block(200, 2);
        block["timestamp"] = json!("0x6553f200");
        if method == "eth_chainId" { healthy(method) } else { Reply::Result(block) }
    });
    let options = EthereumOptions { fallbacks: vec![at(&format!("http://{}", newer.await))], ..idle() };
    let chain = EthereumChain::connect(&at(&format!("http://{}", stuck.await)), options, &Env::real()).await.unwrap();
    within("the newer endpoint", async {
        while chain.head().await.unwrap().block.number != 200 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    let before = asked.load(Ordering::SeqCst);
    chain.head().await.unwrap();
    assert_eq!(asked.load(Ordering::SeqCst), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_are_read_in_the_spans_that_the_endpoint_takes() {
    for max in [1, 5, 10, 1_000] {
        let chain = chain(idle(), move |method, params| {
            let number = |field: &str| u64::from_str_radix(params[0][field].as_str()?.strip_prefix("0x")?, 16).ok();
            (method == "eth_getLogs").then(|| {
                let blocks = number("toBlock").unwrap() - number("fromBlock").unwrap() + 1;
                let refusal = json!({"code": -32600, "message": format!("up to a {max} block range")});
                if blocks > max { Reply::Error(refusal) } else { Reply::Result(json!([])) }
            })
        })
        .await;
        let filter = LogFilter { address: Address::ZERO, topics0: vec![], from: 1, to: 100 };
        assert_eq!(chain.logs(&filter).await, Ok(Vec::new()), "{max} blocks");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_block_is_read_once_while_the_range_limit_shrinks_and_grows_again() {
    let read = Arc::new(std::sync::Mutex::new(Vec::new()));
    let served = Arc::clone(&read);
    let chain = chain(idle(), move |method, params| {
        let number = |field: &str| u64::from_str_radix(params[0][field].as_str()?.strip_prefix("0x")?, 16).ok();
        (method == "eth_getLogs").then(|| {
            let mut served = served.lock().unwrap();
            let max = [40, 3, 1, 25, 1_000][served.len() / 70 % 5];
            let blocks = number("fromBlock").unwrap()..=number("toBlock").unwrap();
            if blocks.clone().count() > max {
                return Reply::Error(json!({"code": -32600, "message": format!("up to a {max} block range")}));
            }
            served.extend(blocks);
            Reply::Result(json!([]))
        })
    })
    .await;
    let filter = LogFilter { address: Address::ZERO, topics0: vec![], from: 1, to: 100 };
    for _ in 0..7 {
        assert_eq!(chain.logs(&filter).await, Ok(Vec::new()));
    }
    assert_eq!(*read.lock().unwrap(), Vec::from_iter(1..=100).repeat(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_estimated_without_a_pending_state() {
    let reverting = Address::repeat_byte(5);
    let chain = chain(idle(), move |method, params| match method {
        "eth_estimateGas" if params[1] == "pending" => Some(Reply::Error(json!({"code": -32000, "message": "m"}))),
        "eth_estimateGas" if params[0]["to"] == json!(reverting) => {
            Some(Reply::Error(json!({"code": 3, "message": "execution reverted", "data": "0x"})))
        }
        "eth_estimateGas" => Some(Reply::Result(json!("0x5208"))),
        "eth_maxPriorityFeePerGas" => Some(Reply::Result(json!("0x1"))),
        _ => None,
    })
    .await;
    chain.prepare(&wallet(1), &price(Address::repeat_byte(4), 1), 0, 0).await.unwrap();
    let prepared = chain.prepare(&wallet(1), &price(reverting, 1), 0, 0).await;
    assert!(matches!(prepared, Err(Error::Reverted(_))), "{prepared:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_needs_the_next_block_is_estimated_with_its_number_if_the_endpoint_allows() {
    for accepts_overrides in [true, false] {
        // The endpoint's head is block 100, and it takes `pending` for `latest`.
        let chain = chain(idle(), move |method, params| match (method, params[3]["number"].as_str()) {
            ("eth_estimateGas", Some("0x65")) if accepts_overrides => Some(Reply::Result(json!("0x5208"))),
            ("eth_estimateGas", Some(_)) => {
                Some(Reply::Error(json!({"code": -32602, "message": "too many arguments"})))
            }
            ("eth_estimateGas", None) => Some(Reply::Error(json!({"code": 3, "message": "m", "data": "0x01"}))),
            ("eth_maxPriorityFeePerGas", _) => Some(Reply::Result(json!("0x1"))),
            _ => None,
        })
        .await;
        let prepared = chain.prepare(&wallet(1), &price(Address::repeat_byte(4), 1), 0, 0).await.map(drop);
        assert_eq!(prepared, if accepts_overrides { Ok(()) } else { Err(Error::Reverted(Bytes::from_static(&[1]))) });
        assert!(chain.endpoints()[0].refuses.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn contracts_that_see_other_block_numbers_are_noticed() {
    for (seen, is_same) in [(100, true), (21_000_000, false)] {
        let chain = chain(idle(), move |method, _| {
            (method == "eth_call").then(|| Reply::Result(json!(B256::from(U256::from(seen)))))
        })
        .await;
        let (block, seen) = chain.number_in_contracts().await.unwrap();
        assert_eq!(seen == U256::from(block), is_same);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_transactions_known_to_the_endpoint_count_towards_the_nonce() {
    for (knows, first) in [(true, 7), (false, 5)] {
        let chain = chain(idle(), move |method, params| match (method, params[1].as_str()) {
            ("eth_getTransactionCount", Some("pending")) if knows => Some(Reply::Result(json!("0x7"))),
            ("eth_getTransactionCount", Some("pending")) => Some(Reply::Error(json!({"code": -32602, "message": "m"}))),
            ("eth_getTransactionCount", _) => Some(Reply::Result(json!("0x5"))),
            _ => None,
        })
        .await;
        assert_eq!(chain.pending_count(Address::ZERO).await.unwrap(), first);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_switches_chains_is_no_longer_used() {
    let changed = Arc::new(AtomicBool::new(false));
    let has_changed = Arc::clone(&changed);
    let options = EthereumOptions { poll_interval: Duration::from_millis(10), ..idle() };
    let chain = chain(options, move |method, _| match method {
        "eth_chainId" if has_changed.load(Ordering::SeqCst) => Some(Reply::Result(json!("0x1"))),
        "eth_getBlockByNumber" if has_changed.load(Ordering::SeqCst) => Some(Reply::Result(block(3, 9))),
        _ => None,
    })
    .await;
    assert_eq!(chain.head().await.unwrap().block.number, 100);
    changed.store(true, Ordering::SeqCst);
    within("the node notices it", async {
        while chain.head().await.is_ok() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert!(chain.endpoints()[0].trouble().unwrap().contains("another chain"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_finalized_block_is_an_outage_once_the_endpoint_has_had_one() {
    for missing in [|| Reply::Result(Value::Null), || Reply::Error(json!({"code": -32000, "message": "m"}))] {
        let has_it = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&has_it);
        let script =
            move |_: &str, params: &Value| (params[0] == "finalized" && !flag.load(Ordering::SeqCst)).then(missing);
        let chain = chain(idle(), script).await;
        assert!(matches!(chain.finalized().await, Err(Error::NotFinalized | Error::Refused { .. })));
        has_it.store(true, Ordering::SeqCst);
        chain.raw_request("evm_mine", json!([])).await.unwrap();
        chain.finalized().await.unwrap();
        has_it.store(false, Ordering::SeqCst);
        chain.raw_request("evm_mine", json!([])).await.unwrap();
        assert!(matches!(chain.finalized().await, Err(Error::Unavailable(_))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_finalized_block_is_always_an_outage_on_a_chain_that_finalizes() {
    for missing in [|| Reply::Result(Value::Null), || Reply::Error(json!({"code": -32000, "message": "m"}))] {
        let script = move |method: &str, params: &Value| match method {
            // Base.
            "eth_chainId" => Some(Reply::Result(json!("0x2105"))),
            _ => (params[0] == "finalized").then(missing),
        };
        let error = chain(idle(), script).await.finalized().await.unwrap_err();
        assert!(matches!(error, Error::Unavailable(_)), "{error}");
        assert!(error.to_string().contains("`finalized`") && error.to_string().contains("another endpoint"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_of_logs_is_narrowed_whatever_status_its_refusal_has() {
    for (status, code) in [(400, -32602), (500, -32000), (503, -32005)] {
        let chain = chain(idle(), move |method, params| {
            let number = |field: &str| u64::from_str_radix(params[0][field].as_str()?.strip_prefix("0x")?, 16).ok();
            let is_wide = method == "eth_getLogs" && number("toBlock")? - number("fromBlock")? >= 10;
            let refusal = json!({"jsonrpc": "2.0", "id": 1, "error": {"code": code, "message": "too many logs"}});
            let reply = if is_wide { Reply::Status(status, refusal.to_string()) } else { Reply::Result(json!([])) };
            (method == "eth_getLogs").then_some(reply)
        })
        .await;
        let filter = LogFilter { address: Address::ZERO, topics0: vec![], from: 50, to: 100 };
        assert_eq!(chain.logs(&filter).await, Ok(vec![]), "{status}");
    }
}
