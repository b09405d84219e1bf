//! Idle nodes on a chain with 200 ms blocks, each with its own endpoint and the default polling interval.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use eigenshift_chain::{Chain, EmbeddedChain, EthereumChain, EthereumOptions, RpcUrl};
use eigenshift_ledger::Settings;
use eigenshift_testing::chain::endpoint::{Reply, serve};
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, until, within_long};
use eigenshift_types::Outcome;
use serde_json::{Value, json};

use crate::endpoints::ask;

const BLOCK_INTERVAL: Duration = Duration::from_millis(200);
/// Five seconds.
const LAG_BLOCKS: u64 = 25;
/// Spans several polls of a follower, and a check for reorgs.
const REST_TIME: Duration = Duration::from_secs(45);

struct Endpoint {
    connection: EthereumChain,
    requests: Arc<AtomicU64>,
}

/// Replies as an endpoint that lacks the newest `lag_blocks` blocks.
async fn reply(chain: &EmbeddedChain, lag_blocks: u64, method: &str, params: &Value) -> Reply {
    let head = chain.head().await.unwrap().block.number.saturating_sub(lag_blocks);
    let mut params = params.as_array().cloned().unwrap_or_default();
    if method == "eth_getBlockByNumber" && params[0] == "latest" {
        params[0] = json!(format!("{head:#x}"));
    }
    let number = |block: &Value| u64::from_str_radix(block["number"].as_str()?.strip_prefix("0x")?, 16).ok();
    match ask(chain, method, &Value::Array(params)).await {
        Reply::Result(block) if number(&block) > Some(head) => Reply::Result(Value::Null),
        other => other,
    }
}

/// Starts an operator's node with an endpoint of its own.
async fn run(cluster: &mut Cluster, number: usize, lag_blocks: u64) -> Endpoint {
    let chain = cluster.embedded.clone().unwrap();
    let requests = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&requests);
    let answer = move |method: &str, params: &Value| {
        counted.fetch_add(1, Ordering::Relaxed);
        let runtime = tokio::runtime::Handle::current();
        tokio::task::block_in_place(|| runtime.block_on(reply(&chain, lag_blocks, method, params)))
    };
    let url: RpcUrl = format!("http://{}", serve(None, answer).await).parse().unwrap();
    let connection = EthereumChain::connect(&url, EthereumOptions::default(), &cluster.env).await.unwrap();
    // The cluster's own wrapper of a chain ignores demands.
    let own = connection.clone();
    cluster.operators[number].setup = Box::new(move |setup| setup.options.chain = Arc::new(own.clone()));
    let logic = cluster.native(number);
    cluster.run(number, logic).await;
    Endpoint { connection, requests }
}

/// How often each node has found itself unhealthy.
fn health_issues(cluster: &Cluster) -> Vec<(usize, String, u64)> {
    let mut issues = Vec::new();
    for number in cluster.live() {
        for (name, count) in cluster.handle(number).status().counters {
            if name.starts_with("health-issue/") {
                issues.push((number, name, count));
            }
        }
    }
    issues
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_idle_nodes_on_a_fast_chain_send_few_requests_stay_healthy_and_all_sign_the_next_task() {
    let settings = |settings: &mut Settings| {
        keep_leader(settings);
        // The window ends as soon as all have signed.
        settings.window_ms = 40_000;
    };
    let plan = Plan { settings, block: BLOCK_INTERVAL, real_time: true, ..Plan::of(3) };
    let mut cluster = Cluster::prepare(&plan).await;
    let leader = run(&mut cluster, 0, 0).await;
    // Until then, a member tolerates a lag of only 16 blocks.
    until("the pace is measured", || leader.connection.pace().is_some()).await;
    let lagging = run(&mut cluster, 1, LAG_BLOCKS).await;
    cluster.wait_voters(2).await;
    // This join needs the approval of the lagging voter.
    let follower = run(&mut cluster, 2, 0).await;
    cluster.wait_voters(3).await;

    let endpoints = [leader, follower, lagging];
    within_long("all nodes rest", async {
        while !endpoints.iter().all(|endpoint| endpoint.connection.is_resting()) {
            cluster.blocks(1).await;
        }
    })
    .await;
    let issues = health_issues(&cluster);
    let start = Instant::now();
    for endpoint in &endpoints {
        endpoint.requests.store(0, Ordering::Relaxed);
    }
    tokio::time::sleep(REST_TIME).await;
    let requests = endpoints.each_ref().map(|endpoint| endpoint.requests.load(Ordering::Relaxed));
    // A slow machine only adds time. A node that does not rest sends two requests a second: a poll and a check for reorgs.
    let seconds = start.elapsed().as_secs();
    println!("requests a day of the leader and two followers: {:?}", requests.map(|sent| sent * 86_400 / seconds));
    let limits = [seconds * 3 / 2, seconds / 2, seconds / 2];
    assert!(requests.iter().zip(limits).all(|(sent, limit)| *sent <= limit), "{requests:?} in {seconds} s");

    let index = cluster.request("after the rest", *b"x").await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!((outcome, cluster.signers(&task)), (Outcome::Done, vec![0, 1, 2]));
    assert_eq!(health_issues(&cluster), issues);
    cluster.end().await;
}
