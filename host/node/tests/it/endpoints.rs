//! One operator's chain endpoint behaves as those of free plans, public servers and rollups do.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use eigenshift_chain::deploy::send_and_wait;
use eigenshift_chain::{
    Chain, EmbeddedChain, EmbeddedOptions, EthereumChain, EthereumOptions, RpcUrl, TransactionRequest,
};
use eigenshift_engine::Timer;
use eigenshift_env::Env;
use eigenshift_ledger::{Phase, State};
use eigenshift_node::local::setup;
use eigenshift_testing::chain::endpoint::{Reply, serve};
use eigenshift_testing::cluster::{Cluster, LONG_LIMIT, Plan, keep_leader, until, wait, within_long};
use eigenshift_testing::targets::report;
use eigenshift_types::{Address, B256, Bytes, Outcome};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::events::EMITTER;

/// How much longer a task may take while a healthy endpoint is in the list.
const LATER: Duration = Duration::from_secs(5);
/// How long a task may take while the only endpoint is bad. Another operator must take over.
const ALONE: Duration = Duration::from_secs(30);

/// What an endpoint does with a request. With `None`, it replies normally.
type Fault = fn(method: &str, params: &Value) -> Option<Reply>;

/// The fault that one endpoint has now. Unlike a [`Fault`], it can have state.
type Active = Arc<Mutex<Option<Box<dyn Fn(&str, &Value) -> Option<Reply> + Send>>>>;

fn refuse(code: i64, message: &str) -> Option<Reply> {
    Some(Reply::Error(json!({ "code": code, "message": message })))
}

/// The number of blocks of an `eth_getLogs`.
fn span(method: &str, params: &Value) -> u64 {
    let number = |field: &str| u64::from_str_radix(params[0][field].as_str()?.strip_prefix("0x")?, 16).ok();
    let span = || Some(number("toBlock")? - number("fromBlock")? + 1);
    if method == "eth_getLogs" { span().unwrap_or(1) } else { 0 }
}

/// The behaviour, and what the operator reads about it. None: nothing is wrong with such an endpoint.
const FAULTS: [(&str, Fault, Option<&str>); 18] = [
    (
        "10 blocks for each eth_getLogs (Alchemy's free plan)",
        |method, params| (span(method, params) > 10).then(|| refuse(-32600, "up to a 10 block range")).flatten(),
        None,
    ),
    (
        "too many results (Infura)",
        |method, params| {
            (span(method, params) > 40).then(|| refuse(-32005, "query returned more than 10000 results")).flatten()
        },
        None,
    ),
    (
        "no events at all",
        |method, _| if method == "eth_getLogs" { refuse(-32601, "not in your plan") } else { None },
        Some("not in your plan"),
    ),
    ("used-up quota as JSON (Infura)", |_, _| refuse(-32005, "daily request count exceeded"), Some("daily request")),
    ("used-up quota (QuickNode)", |_, _| Some(Reply::Status(402, "payment required".into())), Some("402")),
    ("a wrong access key (Ankr)", |_, _| Some(Reply::Status(403, "{\"error\":\"key\"}".into())), Some("403")),
    ("too many requests (Alchemy)", |_, _| Some(Reply::Status(429, String::new())), Some("429")),
    ("a gateway without a server", |_, _| Some(Reply::Status(502, "<html>".into())), Some("502")),
    ("a web page", |_, _| Some(Reply::Status(200, "<html>maintenance</html>".into())), Some("invalid reply")),
    ("no reply", |_, _| Some(Reply::Silence), Some("took too long")),
    ("an endless reply", |_, _| Some(Reply::Endless), Some("more than")),
    (
        "no pending block (rollups)",
        |_, params| if params.to_string().contains("pending") { refuse(-32602, "no pending block") } else { None },
        None,
    ),
    (
        "no estimates",
        |method, _| if method == "eth_estimateGas" { refuse(-32601, "no eth_estimateGas") } else { None },
        Some("no eth_estimateGas"),
    ),
    (
        "no transactions (read-only plans)",
        |method, _| if method == "eth_sendRawTransaction" { refuse(-32601, "read only") } else { None },
        Some("read only"),
    ),
    (
        "no state (Nethermind)",
        |method, _| if method == "eth_call" { refuse(-32002, "No state available") } else { None },
        Some("No state available"),
    ),
    (
        "no state (reth)",
        |method, _| if method == "eth_call" { refuse(-32603, "state not found") } else { None },
        Some("state not found"),
    ),
    (
        ALTERNATING,
        |method, _| if method == "eth_call" { refuse(-32000, "header for hash not found") } else { None },
        None,
    ),
    (
        STILL,
        |method, params| {
            (method == "eth_getBlockByNumber" && params[0] == "latest").then_some(Reply::Result(Value::Null))
        },
        Some("newest block"),
    ),
];

/// This fault hits every second request to which it applies.
const ALTERNATING: &str = "several servers, one of which lacks blocks";

/// This fault replies with the block that was the newest when it began.
const STILL: &str = "no new blocks";

struct Rig {
    cluster: Cluster,
    fault: Active,
    emitter: Address,
}

pub async fn ask(chain: &EmbeddedChain, method: &str, params: &Value) -> Reply {
    let request = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
    let mut answer = chain.answer(request.to_string().as_bytes()).await;
    match answer.get_mut("error") {
        Some(error) => Reply::Error(error.take()),
        None => Reply::Result(answer["result"].take()),
    }
}

impl Rig {
    /// Starts four operators. The first one leads, and its endpoint will have a fault. With `beside`, it has a healthy one, too.
    async fn start(beside: bool) -> Self {
        // Timers and blocks do not slow down with the machine. At higher rates, they alone saturate a loaded one.
        let timers = vec![Timer { name: "slot".to_owned(), every: Duration::from_secs(3) }];
        let block = Duration::from_millis(250);
        let plan = Plan { submits: true, timers, settings: keep_leader, block, timing_factor: 2, ..Plan::of(4) };
        let mut cluster = Cluster::prepare(&plan).await;
        let chain = cluster.embedded.clone().unwrap();
        let by_owner = setup(&chain, &cluster.env, &cluster.owner);
        let creation = TransactionRequest { data: Bytes::from_static(&EMITTER), ..TransactionRequest::default() };
        let emitter = by_owner.run(&creation).await.unwrap().contract.unwrap();
        cluster.operators.iter().for_each(|operator| operator.probe.hear(emitter));
        let fault: Active = Arc::default();
        let url = async |fault: Active| -> RpcUrl {
            let chain = chain.clone();
            let answer = move |method: &str, params: &Value| {
                let reply = fault.lock().as_ref().and_then(|fault| fault(method, params));
                let runtime = tokio::runtime::Handle::current();
                let real = || tokio::task::block_in_place(|| runtime.block_on(ask(&chain, method, params)));
                reply.unwrap_or_else(real)
            };
            format!("http://{}", serve(None, answer).await).parse().unwrap()
        };
        let options = EthereumOptions {
            fallbacks: if beside { vec![url(Arc::default()).await] } else { Vec::new() },
            request_timeout: Duration::from_secs(2),
            poll_interval: block,
            max_response_bytes: 256 * 1024,
            ..EthereumOptions::default()
        };
        let own = EthereumChain::connect(&url(Arc::clone(&fault)).await, options, &Env::real()).await.unwrap();
        cluster.operators[0].chain = Some(Arc::new(own));
        for number in 0..4 {
            let logic = cluster.native(number);
            cluster.run(number, logic).await;
        }
        cluster.wait_voters(4).await;
        Self { cluster, fault, emitter }
    }

    async fn break_endpoint(&self, name: &str, fault: Fault) {
        if name == STILL {
            let chain = self.cluster.embedded.as_ref().unwrap();
            let head = ask(chain, "eth_getBlockByNumber", &json!(["latest", false])).await;
            let Reply::Result(head) = head else { panic!("the chain has no newest block") };
            let still = move |method: &str, params: &Value| fault(method, params).map(|_| Reply::Result(head.clone()));
            *self.fault.lock() = Some(Box::new(still));
        } else if name == ALTERNATING {
            let asked = AtomicU64::new(0);
            let alternating = move |method: &str, params: &Value| {
                fault(method, params).filter(|_| asked.fetch_add(1, Ordering::Relaxed).is_multiple_of(2))
            };
            *self.fault.lock() = Some(Box::new(alternating));
        } else {
            *self.fault.lock() = Some(Box::new(fault));
        }
    }

    /// Repairs the first operator's endpoint, and waits until its node uses it again.
    async fn repair(&self, name: &str) {
        *self.fault.lock() = None;
        let endpoint = || self.cluster.handle(0).status().endpoints.swap_remove(0);
        // The longer a fault has lasted, the later the node tries the endpoint again.
        within_long(name, async {
            while endpoint().out.is_some() || endpoint().behind_seconds.is_some() {
                self.cluster.blocks(1).await;
            }
        })
        .await;
    }

    /// Emits an event whose task must wait.
    async fn emit_held(&self) -> B256 {
        let chain = self.cluster.embedded.as_ref().unwrap();
        let owner = &self.cluster.owner;
        let nonce = chain.transaction_count(owner.address()).await.unwrap();
        let call = TransactionRequest::call(self.emitter, Bytes::new());
        let signed = chain.prepare(owner, &call, nonce, 0).await.unwrap();
        self.cluster.operators.iter().for_each(|operator| operator.probe.hold_event(Some(signed.hash)));
        send_and_wait(chain, &self.cluster.env, &signed, LONG_LIMIT).await.unwrap();
        signed.hash
    }

    async fn emit(&self) -> B256 {
        let chain = self.cluster.embedded.as_ref().unwrap();
        let by_owner = setup(chain, &self.cluster.env, &self.cluster.owner);
        by_owner.run(&TransactionRequest::call(self.emitter, Bytes::new())).await.unwrap().tx
    }

    /// Emits an event, and waits until the results of its task and of a later timer slot's task are on chain. Returns how long that took.
    async fn tasks(&self, limit: Duration) -> Result<Duration, String> {
        let start = Instant::now();
        let event = self.emit().await;
        let seen = self.cluster.handle(1);
        let first = seen.read(|state| state.next_index);
        let are_answered = |state: &State| {
            let is_answered = |phase: &Phase| matches!(phase, Phase::Closed(Outcome::Finalized { .. }));
            let mut tasks = state.tasks.values();
            let heard = tasks.any(|task| task.spec.request.as_ref() == event.as_slice() && is_answered(&task.phase));
            heard && state.tasks.range(first..).any(|(_, task)| is_answered(&task.phase))
        };
        let mut changes = seen.changes();
        while !seen.read(are_answered) {
            if tokio::time::timeout(limit.saturating_sub(start.elapsed()), changes.changed()).await.is_err() {
                let tasks = seen.read(|state| {
                    let tasks = state.tasks.values().rev().take(4);
                    tasks.map(|task| (task.spec.index, task.aggregator, task.phase.clone())).collect::<Vec<_>>()
                });
                return Err(format!("{tasks:?}\n{:?}", self.words().await));
            }
        }
        Ok(start.elapsed())
    }

    /// All that the first operator can read about its node.
    async fn words(&self) -> String {
        let node = self.cluster.handle(0);
        format!("{:?} {:?} {:?}", node.problems().await, node.warnings(), node.status().spending.unpaid)
    }
}

/// Gives the first of two endpoints each fault. `limit` is the target for the tasks' time, given their time without a fault.
async fn each_fault_beside_a_good_endpoint(limit: fn(Duration) -> Duration) {
    // An endpoint is used again some seconds after a fault. So several clusters share the faults.
    let parts = FAULTS.chunks(FAULTS.len().div_ceil(3)).map(async |faults| {
        let rig = Rig::start(true).await;
        let usual = rig.tasks(LONG_LIMIT).await.unwrap();
        for (at, (name, fault, _)) in faults.iter().enumerate() {
            if at > 0 {
                rig.repair(name).await;
            }
            rig.break_endpoint(name, *fault).await;
            let took = rig.tasks(LONG_LIMIT).await.unwrap_or_else(|why| panic!("{name}: {why}"));
            report(name, took, limit(usual));
        }
        rig.cluster.end().await;
    });
    join_all(parts).await;
}

/// Gives the leader's only endpoint each fault. The node must say what is wrong. `limit` is the target for the tasks' time.
async fn each_fault_of_the_only_endpoint(limit: Duration) {
    let one = async |(name, fault, words): (&str, Fault, Option<&str>)| {
        let rig = Rig::start(false).await;
        rig.break_endpoint(name, fault).await;
        let took = rig.tasks(LONG_LIMIT).await.unwrap_or_else(|why| panic!("{name}: {why}"));
        report(name, took, limit);
        if let Some(words) = words {
            within_long(name, async {
                while !rig.words().await.contains(words) {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            })
            .await;
        }
        rig.cluster.end().await;
    };
    stream::iter(FAULTS).for_each_concurrent(2, one).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_complete_while_one_of_two_endpoints_is_down() {
    let rig = Rig::start(true).await;
    rig.break_endpoint("down", |_, _| Some(Reply::Status(502, "<html>".into()))).await;
    rig.tasks(LONG_LIMIT).await.unwrap();
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_tasks_complete_under_every_fault_of_one_of_two_endpoints() {
    each_fault_beside_a_good_endpoint(|_| LONG_LIMIT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "compares times: `cargo xtask bench timing`"]
async fn timing_one_faulty_endpoint_of_two_does_not_delay_tasks() {
    each_fault_beside_a_good_endpoint(|usual| usual + LATER).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_tasks_complete_and_the_leader_reports_that_its_only_endpoint_is_faulty() {
    each_fault_of_the_only_endpoint(LONG_LIMIT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "compares times: `cargo xtask bench timing`"]
async fn timing_tasks_complete_within_30_seconds_despite_a_faulty_leader_endpoint() {
    each_fault_of_the_only_endpoint(ALONE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_node_polls_the_head_and_fetches_its_parent_at_most_once() {
    let mut cluster = Cluster::prepare(&Plan { settings: keep_leader, ..Plan::of(3) }).await;
    let chain = cluster.embedded.clone().unwrap();
    let asked: Arc<Mutex<Vec<String>>> = Arc::default();
    let counted = Arc::clone(&asked);
    let answer = move |method: &str, params: &Value| {
        counted.lock().push(format!("{method} {params}"));
        let runtime = tokio::runtime::Handle::current();
        tokio::task::block_in_place(|| runtime.block_on(ask(&chain, method, params)))
    };
    let url: RpcUrl = format!("http://{}", serve(None, answer).await).parse().unwrap();
    let options = EthereumOptions { poll_interval: Duration::from_millis(500), ..EthereumOptions::default() };
    cluster.operators[2].chain = Some(Arc::new(EthereumChain::connect(&url, options, &Env::real()).await.unwrap()));
    for number in 0..3 {
        let logic = cluster.native(number);
        cluster.run(number, logic).await;
    }
    cluster.wait_voters(3).await;
    let index = cluster.request("before", *b"x").await;
    cluster.ended(index).await;
    // What belongs to the start and to the task ends within some polls.
    let polls = async |count: usize| {
        asked.lock().clear();
        until("polls", || asked.lock().len() >= count).await;
    };
    polls(10).await;
    polls(20).await;
    // Blocks come faster than this node polls. So it looks whether the last one that it knows is still on the chain.
    let asked = std::mem::take(&mut *asked.lock());
    assert!(asked.iter().all(|request| request.starts_with("eth_getBlockByNumber")), "{asked:?}");
    let polls = asked.iter().filter(|request| request.contains("latest")).count();
    assert!(asked.len() <= polls * 2 + 1, "{asked:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_that_must_wait_holds_up_no_other_one() {
    let rig = Rig::start(false).await;
    let hold = |tx| rig.cluster.operators.iter().for_each(|operator| operator.probe.hold_event(tx));
    let first = rig.emit_held().await;
    rig.tasks(LONG_LIMIT).await.unwrap();
    let has_task = |state: &State| state.tasks.values().any(|task| task.spec.request.as_ref() == first.as_slice());
    assert!(!rig.cluster.handle(0).read(has_task));
    hold(None);
    wait(rig.cluster.handle(0), "the first event has its task", |state| has_task(state).then_some(())).await;
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_notices_that_its_chain_was_reset() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    cluster.stop(2).await;
    let reset =
        EmbeddedChain::start(EmbeddedOptions { start_time: 1_700_000_000, ..EmbeddedOptions::default() }, &Env::real());
    cluster.operators[2].chain = Some(Arc::new(reset.unwrap()));
    let logic = cluster.native(2);
    let Err(refused) = cluster.try_run(2, logic).await else { panic!("it starts") };
    assert_eq!(refused.code(), "other-chain");
    cluster.operators[2].chain = None;
    let logic = cluster.native(2);
    cluster.run(2, logic).await;
    cluster.end().await;
}
