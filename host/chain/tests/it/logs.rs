//! The reader returns a complete range or an error, whatever an endpoint's index of logs does.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use alloy_primitives::{Address, B256, Bloom, BloomInput, Bytes, U64, U256};
use eigenshift_chain::{Chain, Error, EthereumChain, EthereumOptions, LogQuery, Payer};
use eigenshift_env::Env;
use eigenshift_testing::chain::endpoint::{Reply, serve};
use eigenshift_types::BlockRef;
use eigenshift_types::logic::EventFilter;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::endpoint::{at, block, healthy, idle};

const TOKEN: Address = Address::repeat_byte(7);
const TOPIC: B256 = B256::repeat_byte(8);
const HEAD: u64 = 10_000;

/// Changes the reply to a range query.
type Fault = fn(Vec<Value>) -> Result<Vec<Value>, Value>;

/// An endpoint of a chain on which each event has its own transaction.
#[derive(Clone)]
struct Server {
    /// Blocks, and their numbers of events.
    events: Vec<(u64, u64)>,
    topics: Vec<B256>,
    data_bytes: usize,
    head: u64,
    fault: Fault,
    /// It also applies the fault to a query by hash.
    is_thorough: bool,
    /// Changes the reply to `eth_getBlockReceipts`.
    receipts_fault: Fault,
    /// A proxy replies to that method with this HTTP status.
    receipts_status: Option<u16>,
    /// Blocks whose bloom matches without an event.
    false_positives: Vec<u64>,
    methods: Arc<Mutex<Vec<String>>>,
}

fn word(number: u64) -> B256 {
    U256::from(number).into()
}

fn number(value: &Value) -> u64 {
    serde_json::from_value::<U256>(value.clone()).unwrap().to()
}

impl Server {
    fn new(events: &[(u64, u64)], fault: Fault) -> Self {
        Self {
            events: events.to_vec(),
            topics: Vec::new(),
            data_bytes: 0,
            head: HEAD,
            fault,
            is_thorough: false,
            receipts_fault: Ok,
            receipts_status: None,
            false_positives: Vec::new(),
            methods: Arc::default(),
        }
    }

    fn logs(&self, from: u64, to: u64) -> Vec<Value> {
        let blocks = self.events.iter().filter(|(block, _)| (from..=to.min(self.head)).contains(block));
        let log = |(block, index): (u64, u64)| {
            json!({
                "address": TOKEN, "topics": self.topics, "data": Bytes::from(vec![1; self.data_bytes]), "blockHash": word(block),
                "blockNumber": U64::from(block), "transactionHash": word(block << 16 | index),
                "transactionIndex": U64::from(index), "logIndex": U64::from(index),
            })
        };
        blocks.flat_map(|(block, count)| (0..*count).map(|index| (*block, index))).map(log).collect()
    }

    fn header(&self, number: u64) -> Value {
        let count = self.events.iter().find(|(block, _)| *block == number).map_or(0, |(_, count)| *count);
        let mut bloom = Bloom::ZERO;
        if count > 0 || self.false_positives.contains(&number) {
            bloom.accrue(BloomInput::Raw(TOKEN.as_slice()));
            for topic in &self.topics {
                bloom.accrue(BloomInput::Raw(topic.as_slice()));
            }
        }
        let mut header = block(number, 0);
        header["hash"] = json!(word(number));
        header["parentHash"] = json!(word(number.saturating_sub(1)));
        header["logsBloom"] = json!(bloom);
        header["transactions"] = (0..count).map(|index| json!(word(number << 16 | index))).collect();
        if number <= self.head { header } else { Value::Null }
    }

    fn receipts(&self, block: u64) -> Vec<Value> {
        self.logs(block, block).into_iter().map(|log| json!({ "logs": [log] })).collect()
    }

    fn reply(&self, method: &str, params: &Value) -> Reply {
        self.methods.lock().push(method.to_owned());
        if let Some(status) = self.receipts_status.filter(|_| method == "eth_getBlockReceipts") {
            return Reply::Status(status, "<html>".to_owned());
        }
        let first = &params[0];
        let outcome = match method {
            "eth_getBlockByNumber" if first == "latest" => Ok(self.header(self.head)),
            "eth_getBlockByNumber" | "eth_getBlockByHash" => Ok(self.header(number(first))),
            // The probe for pruned logs.
            "eth_getLogs" if first["address"].is_null() && first["topics"][0].is_null() => Ok(json!([{}])),
            "eth_getLogs" if first["blockHash"].is_string() => {
                let logs = self.logs(number(&first["blockHash"]), number(&first["blockHash"]));
                if self.is_thorough { (self.fault)(logs).map(Value::from) } else { Ok(logs.into()) }
            }
            "eth_getLogs" => {
                (self.fault)(self.logs(number(&first["fromBlock"]), number(&first["toBlock"]))).map(Value::from)
            }
            "eth_getBlockReceipts" => (self.receipts_fault)(self.receipts(number(first))).map(Value::from),
            "eth_getTransactionReceipt" => {
                Ok(self.receipts(number(first) >> 16).swap_remove(number(first) as usize & 0xffff))
            }
            _ => return healthy(method),
        };
        outcome.map_or_else(Reply::Error, Reply::Result)
    }

    fn count(&self, method: &str) -> usize {
        self.methods.lock().iter().filter(|seen| *seen == method).count()
    }

    fn positions(&self) -> Vec<(u64, u32)> {
        self.events.iter().flat_map(|(block, count)| (0..*count as u32).map(|index| (*block, index))).collect()
    }
}

async fn connect(servers: &[&Server]) -> EthereumChain {
    let mut urls = Vec::new();
    for server in servers {
        let server = Server::clone(server);
        urls.push(at(&format!("http://{}", serve(None, move |method, params| server.reply(method, params)).await)));
    }
    let first = urls.remove(0);
    EthereumChain::connect(&first, EthereumOptions { fallbacks: urls, ..idle() }, &Env::real()).await.unwrap()
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reader {
    Scan,
    Plugin,
    Step,
}

fn query(reader: Reader, from: u64, to: u64) -> LogQuery {
    let mut query = LogQuery::new(vec![EventFilter { address: TOKEN, topics0: Vec::new() }], from, to);
    query.bound = (reader != Reader::Scan).then_some(BlockRef { number: to, hash: word(to) });
    query.is_permanent = reader == Reader::Step;
    query
}

async fn read(chain: &dyn Chain, reader: Reader, from: u64, to: u64) -> Result<Vec<(u64, u32)>, Error> {
    let logs = chain.read_logs(&query(reader, from, to)).await?;
    Ok(logs.iter().map(|log| (log.block.number, log.index)).collect())
}

const UNSUPPORTED: Fault = |_| Err(json!({ "code": -32601, "message": "no such method" }));

fn refuse_above_20(logs: Vec<Value>) -> Result<Vec<Value>, Value> {
    if logs.len() > 20 { Err(json!({ "code": -32005, "message": "more than 20 results" })) } else { Ok(logs) }
}

fn change_last(mut logs: Vec<Value>, field: &str, value: Value) -> Result<Vec<Value>, Value> {
    if let Some(last) = logs.last_mut() {
        last[field] = value;
    }
    Ok(logs)
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_reordered_cut_and_refused_replies_give_the_complete_range() {
    let faults: [(&str, Fault); 4] = [
        ("repeated and reversed", |logs| Ok(logs.iter().chain(&logs).rev().cloned().collect())),
        ("cut", |logs| Ok(logs.into_iter().take(20).collect())),
        ("reversed, then cut", |logs| Ok(logs.into_iter().rev().take(20).collect())),
        ("refused", refuse_above_20),
    ];
    for (name, fault) in faults {
        for (reader, receipts_fault) in [
            (Reader::Scan, Ok as Fault),
            (Reader::Plugin, UNSUPPORTED),
            (Reader::Step, Ok),
            (Reader::Step, UNSUPPORTED),
        ] {
            let events = [(9_950, 15), (9_960, 15), (9_970, 45), (9_971, 1), (HEAD, 23)];
            let server = Server { receipts_fault, is_thorough: true, ..Server::new(&events, fault) };
            let chain = connect(&[&server]).await;
            // The second read uses what the first has confirmed.
            for _ in 0..2 {
                assert_eq!(read(&chain, reader, 9_940, HEAD).await, Ok(server.positions()), "{name}, {reader:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn events_of_any_contract_are_checked_like_those_of_one() {
    let faults: [(&str, Fault); 4] = [
        ("cut", |logs| Ok(logs.into_iter().take(20).collect())),
        ("refused", refuse_above_20),
        ("empty", |_| Ok(Vec::new())),
        ("another topic", |logs| change_last(logs, "topics", json!([B256::ZERO]))),
    ];
    let events = [(9_950, 3), (9_970, 45), (HEAD, 1)];
    let honest = Server { topics: vec![TOPIC], ..Server::new(&events, Ok) };
    for (name, fault) in faults {
        let wrong = Server { fault, is_thorough: true, ..honest.clone() };
        let chain = connect(&[&wrong, &honest]).await;
        let mut query = query(Reader::Step, 9_940, HEAD);
        query.open_topics = vec![TOPIC];
        // The second read selects each event twice.
        for filters in [Vec::new(), query.filters.clone()] {
            query.filters = filters;
            let logs = chain.read_logs(&query).await.unwrap();
            let positions: Vec<_> = logs.iter().map(|log| (log.block.number, log.index)).collect();
            assert_eq!(positions, honest.positions(), "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signed_read_notices_a_cap_that_is_no_round_number() {
    let server = Server::new(&[(9_000, 9), (9_001, 30), (9_002, 2)], |logs| Ok(logs.into_iter().take(13).collect()));
    assert_eq!(read(&connect(&[&server]).await, Reader::Plugin, 9_000, HEAD).await, Ok(server.positions()));
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_logs_come_from_another_endpoint_or_fail_with_the_endpoints_name() {
    let lags: Fault = |logs| Ok(logs.into_iter().filter(|log| number(&log["blockNumber"]) <= HEAD - 20).collect());
    let forks: Fault = |logs| {
        let fork = |mut log: Value| {
            log["blockHash"] = json!(B256::repeat_byte(0xab));
            log
        };
        Ok(logs.into_iter().map(fork).collect())
    };
    let cases: [(&str, Fault, Reader, u64); 8] = [
        ("a lagging server behind the URL", lags, Reader::Plugin, 9_990),
        ("a lagging server behind the URL", lags, Reader::Step, 9_990),
        ("another fork", forks, Reader::Plugin, 9_990),
        ("another fork, long ago", forks, Reader::Step, 9_100),
        ("two logs at one position", |logs| change_last(logs, "logIndex", json!("0x0")), Reader::Scan, 9_990),
        ("two hashes", |logs| change_last(logs, "blockHash", json!(B256::ZERO)), Reader::Scan, 9_990),
        ("another order", |logs| change_last(logs, "transactionIndex", json!("0x0")), Reader::Scan, 9_990),
        ("one of a block's logs is missing", |logs| Ok(logs.into_iter().skip(1).collect()), Reader::Step, 9_990),
    ];
    for (name, fault, reader, block) in cases {
        let wrong = Server::new(&[(block, 3)], fault);
        let alone = connect(&[&wrong]).await;
        let error = read(&alone, reader, 9_050, HEAD).await.unwrap_err();
        let status = &alone.endpoints()[0];
        assert!(error.to_string().contains(&status.url) && !error.is_deterministic(), "{name}: {error}");
        assert!(status.trouble().unwrap().contains("cannot be trusted"), "{name}");

        let both = connect(&[&wrong, &Server::new(&wrong.events, Ok)]).await;
        assert_eq!(read(&both, reader, 9_050, HEAD).await, Ok(wrong.positions()), "{name}, {reader:?}");
        assert_eq!(both.endpoints()[1].trouble(), None, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_read_names_its_endpoint() {
    let server = Server::new(&[(9_990, 1)], |_| Err(json!({ "code": -32602, "message": "no such filter" })));
    let chain = connect(&[&server]).await;
    let error = read(&chain, Reader::Step, 9_980, HEAD).await.unwrap_err();
    assert!(matches!(error, Error::Refused { .. }) && error.to_string().contains(&chain.endpoints()[0].url), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_does_not_believe_an_empty_reply_even_after_the_block_has_become_old() {
    let server = Server { is_thorough: true, ..Server::new(&[(9_500, 1)], |_| Ok(Vec::new())) };
    let chain = connect(&[&server]).await;
    let omitted = |error: Error| assert!(error.to_string().contains("omitted"), "{error}");
    let mut first = query(Reader::Step, 9_400, 9_510);
    omitted(chain.read_logs(&first).await.unwrap_err());
    first.bound = query(Reader::Step, 0, HEAD).bound;
    omitted(chain.read_logs(&first).await.unwrap_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn receipts_that_are_throttled_or_incomplete_confirm_nothing() {
    let throttled: Fault = |_| Err(json!({ "code": -32005, "message": "slow down" }));
    for receipts_fault in [throttled, |_| Ok(Vec::new())] {
        let wrong = Server { receipts_fault, is_thorough: true, ..Server::new(&[(9_990, 1)], |_| Ok(Vec::new())) };
        read(&connect(&[&wrong]).await, Reader::Step, 9_980, HEAD).await.unwrap_err();
        let both = connect(&[&wrong, &Server::new(&wrong.events, Ok)]).await;
        assert_eq!(read(&both, Reader::Step, 9_980, HEAD).await, Ok(wrong.positions()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_fails_only_block_receipts_stops_no_read() {
    for (status, count) in [(403, 1), (403, 10), (504, 1), (504, 10)] {
        let server = Server { receipts_status: Some(status), ..Server::new(&[(9_990, count)], Ok) };
        for reader in [Reader::Scan, Reader::Plugin, Reader::Step] {
            let logs = read(&connect(&[&server]).await, reader, 9_980, HEAD).await;
            assert_eq!(logs, Ok(server.positions()), "status {status}, {reader:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_continuation_of_a_cut_reply_is_not_believed() {
    let cut: Fault = |logs| Ok(if logs.len() < 30 { Vec::new() } else { logs.into_iter().take(20).collect() });
    let chain = connect(&[&Server::new(&[(9_000, 15), (9_001, 10), (9_002, 5)], cut)]).await;
    for reader in [Reader::Scan, Reader::Plugin] {
        read(&chain, reader, 9_000, HEAD).await.unwrap_err();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bloom_match_without_events_is_no_error_and_is_checked_once() {
    let server = Server { false_positives: vec![9_990], ..Server::new(&[], Ok) };
    let chain = connect(&[&server]).await;
    for requests in [2, 3] {
        assert_eq!(read(&chain, Reader::Plugin, 9_980, HEAD).await, Ok(Vec::new()));
        assert_eq!(server.count("eth_getLogs"), requests);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_fallback_serves_no_range_beyond_its_head() {
    let events = [(9_950, 3), (9_990, 2)];
    let refusing = Server::new(&events, |_| Err(json!({ "code": -32000, "message": "not in your plan" })));
    let lagging = Server { head: 9_960, ..Server::new(&events, Ok) };
    let chain = connect(&[&refusing, &lagging]).await;
    for reader in [Reader::Scan, Reader::Plugin] {
        read(&chain, reader, 9_940, HEAD).await.unwrap_err();
        assert_eq!(read(&chain, reader, 9_940, 9_960).await.unwrap().len(), 3);
    }
    let beyond = read(&connect(&[&lagging]).await, Reader::Scan, 9_940, HEAD).await;
    assert!(matches!(beyond, Err(Error::Unavailable(_))), "{beyond:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_requests_of_a_steps_check_follow_the_events_and_not_the_blocks() {
    let requests = async |events: &[(u64, u64)], from: u64| {
        let server = Server::new(events, Ok);
        let chain = connect(&[&server]).await;
        // Caches the recent headers, as polls do, and the verdict on pruning.
        read(&chain, Reader::Plugin, from, HEAD).await.unwrap();
        server.methods.lock().clear();
        assert_eq!(read(&chain, Reader::Step, from, HEAD).await, Ok(server.positions()));
        server.methods.lock().iter().filter(|method| *method != "eth_getLogs").count()
    };
    // Without events, only the check that the bound is canonical remains.
    assert_eq!([requests(&[], 9_990).await, requests(&[], 1).await], [1, 1]);
    assert_eq!(requests(&[(100, 2), (5_000, 2), (9_990, 2)], 1).await, 4);
}

#[derive(Default)]
struct Bill {
    requests: [AtomicU64; 2],
    held: AtomicU64,
}

impl Payer for Bill {
    fn charge(&self, requests: u64, may_wait: bool) {
        self.requests[usize::from(may_wait)].fetch_add(requests, Ordering::SeqCst);
    }

    fn hold(&self, bytes: u64) -> Box<dyn Send + Sync> {
        self.held.fetch_add(bytes, Ordering::SeqCst);
        Box::new(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_stops_at_its_limit_in_bytes_and_its_avs_pays_for_each_request() {
    let events: Vec<(u64, u64)> = (9_961..=HEAD).map(|block| (block, 1)).collect();
    let one_at_a_time: Fault =
        |logs| if logs.len() > 1 { Err(json!({ "code": -32602, "message": "too large" })) } else { Ok(logs) };
    let server = Server { data_bytes: 1_000, ..Server::new(&events, one_at_a_time) };
    let chain = connect(&[&server]).await;
    let bill = Arc::new(Bill::default());
    assert!(chain.set_payer(Arc::clone(&bill) as _));
    let mut limited = query(Reader::Scan, 9_961, HEAD);
    limited.max_bytes = 5_000;
    let error = chain.for_plugin().unwrap().read_logs(&limited).await.unwrap_err();
    assert!(matches!(error, Error::TooLarge { max: 5_000, .. }), "{error}");
    assert_eq!(bill.held.load(Ordering::SeqCst), 5 * 1_128);
    let sent = server.count("eth_getLogs") as u64;

    let mut single = query(Reader::Scan, HEAD, HEAD);
    single.max_bytes = 1;
    assert_eq!(chain.read_logs(&single).await.unwrap().len(), 1, "no caller can split a block");
    assert_eq!(bill.requests.each_ref().map(|requests| requests.load(Ordering::SeqCst)), [1, sent]);
}
