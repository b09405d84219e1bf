//! What an AVS costs its operator, compared with what the chain and a metered endpoint saw.

use std::sync::Arc;
use std::time::{Duration, Instant};

use eigenshift_api::admin::Overview;
use eigenshift_chain::{Endpoints, EthereumOptions, RpcUrl};
use eigenshift_env::Env;
use eigenshift_node::{Phase, identity};
use eigenshift_testing::chain::anvil::anvil;
use eigenshift_testing::cluster::{AVS, Cluster, Plan, within, within_long};
use eigenshift_testing::nodes::Proxy;
use eigenshift_testing::targets::report;
use eigenshift_types::{Address, AvsId, Outcome};

use crate::hosting::found;
use crate::http::{exchange, text};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub async fn admin_get(cluster: &Cluster, path: &str) -> String {
    let admin = format!("http://{}", cluster.node(0).admin_addr().unwrap());
    let token = identity::admin_token(&cluster.env, &cluster.operators[0].directory).unwrap().to_string();
    let bearer = format!("Bearer {token}");
    let (status, body) = exchange(&cluster.env, &admin, "GET", path, &[("authorization", bearer.as_str())], b"").await;
    assert_eq!(status, 200, "{body}");
    body
}

pub async fn overview(cluster: &Cluster) -> Overview {
    serde_json::from_str(&admin_get(cluster, "/v1/overview").await).unwrap()
}

pub async fn overview_when(cluster: &Cluster, what: &str, mut holds: impl FnMut(&Overview) -> bool) -> Overview {
    let polling = async {
        loop {
            let current = overview(cluster).await;
            if holds(&current) {
                return current;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    within(what, polling).await
}

pub async fn answer(cluster: &Cluster, key: &str) {
    let index = cluster.request(key, key.as_bytes().to_vec()).await;
    let (_, outcome) = cluster.ended(index).await;
    assert!(matches!(outcome, Outcome::Finalized { .. }), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gas_paid_equals_the_change_in_balance_and_totals_survive_a_restart() {
    let mut cluster = Cluster::start(Plan { admin: true, submits: true, ..Plan::of(1) }).await;
    let account = cluster.operators[0].keys.wallet.address();
    let initial = cluster.chain.balance(account).await.unwrap();
    let since_ms = overview(&cluster).await.avss[0].since_ms;
    for tasks in 1..=2_u64 {
        answer(&cluster, &format!("task-{tasks}")).await;
        let paid = (initial - cluster.chain.balance(account).await.unwrap()).to_string();
        assert_ne!(paid, "0");
        let is_counted = |overview: &Overview| overview.avss[0].gas_paid_wei == paid && overview.avss[0].tasks >= tasks;
        overview_when(&cluster, "the task and its gas are counted", is_counted).await;

        cluster.stop(0).await;
        cluster.run(0, cluster.native(0)).await;
        let row = overview(&cluster).await.avss.remove(0);
        assert_eq!((row.gas_paid_wei, row.tasks, row.tasks_signed, row.since_ms), (paid, tasks, tasks, since_ms));
    }

    let avs: AvsId = AVS.parse().unwrap();
    within("a pause", cluster.node(0).pause(&avs)).await.unwrap();
    let paused = overview_when(&cluster, "the files are measured", |overview| overview.avss[0].disk_bytes > 0).await;
    assert_eq!((paused.avss[0].phase, paused.avss[0].tasks), (Phase::Paused, 2));
    assert!(paused.shared.disk_bytes > 0 && paused.shared.memory_bytes > 0 && paused.shared.cpu_ms > 0, "{paused:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_file_of_totals_does_not_stop_a_node_and_only_the_admin_listener_shows_them() {
    let mut cluster = Cluster::start(Plan { admin: true, ..Plan::of(1) }).await;
    cluster.stop(0).await;
    let file = cluster.operators[0].directory.join("totals.json");
    assert!(file.exists());
    std::fs::write(file, "{\"version\":").unwrap();
    cluster.run(0, cluster.native(0)).await;
    assert_eq!(overview(&cluster).await.avss[0].gas_paid_wei, "0");

    let admin = admin_get(&cluster, "/metrics").await;
    let url = cluster.http_url(0);
    let metrics = text(&cluster.env, &url, "/metrics").await;
    let status = text(&cluster.env, &url, &cluster.path("status")).await;
    for name in ["gas_paid", "avs_rpc_requests", "avs_cpu_seconds", "avs_disk_bytes", "shared_rpc_requests"] {
        assert!(admin.contains(name), "{name}: {admin}");
        assert!(!metrics.contains(name) && !status.contains(name), "{name}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rpc_requests_of_two_avss_and_the_shared_ones_add_up_to_a_proxys_count() {
    let env = Env::real();
    let (chain_node, chain) = anvil(&env).await;
    let proxy = Proxy::start(chain_node.url().trim_start_matches("http://"));
    let mut cluster = Cluster::prepare(&Plan { admin: true, anvil: Some(chain), ..Plan::of(1) }).await;
    let url: RpcUrl = proxy.url.parse().unwrap();
    let endpoints = Endpoints::default();
    let options = EthereumOptions { poll_interval: Duration::from_millis(200), ..EthereumOptions::default() };
    cluster.operators[0].setup = Box::new(|setup| setup.options.share_bls_key = true);
    cluster.operators[0].chain = Some(Arc::new(endpoints.connect(&url, options.clone(), &env).await.unwrap()));
    cluster.run(0, cluster.native(0)).await;
    cluster.operators[0].chain = Some(Arc::new(endpoints.connect(&url, options, &env).await.unwrap()));
    within("the second AVS", cluster.node(0).add(found(&cluster, 0).await)).await.unwrap();
    cluster.blocks(2).await;

    // The counts differ while a request is on its way.
    let mut received = 0;
    let is_equal = |overview: &Overview| {
        received += u64::from(proxy.take_counts().values().sum::<u32>());
        overview.avss.iter().map(|row| row.rpc_requests).sum::<u64>() + overview.shared.rpc_requests == received
    };
    let equal = overview_when(&cluster, "the node and the proxy agree", is_equal).await;
    assert!(equal.shared.rpc_requests > 0 && equal.avss.iter().all(|row| row.rpc_requests > 0), "{equal:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "compares times: `cargo xtask bench timing`"]
async fn timing_the_overview_of_100_avss_takes_less_than_a_second() {
    let mut cluster = Cluster::prepare(&Plan { admin: true, ..Plan::of(1) }).await;
    cluster.operators[0].setup = Box::new(|setup| setup.options.share_bls_key = true);
    cluster.run(0, cluster.native(0)).await;
    for number in 1..100_u8 {
        let mut options = found(&cluster, 0).await;
        options.service.avs = format!("avs-{number}").parse().unwrap();
        options.service.service_manager = Address::repeat_byte(100 + number);
        within_long("another AVS", cluster.node(0).add(options)).await.unwrap();
    }
    for round in ["first", "cached"] {
        let start = Instant::now();
        let page = overview(&cluster).await;
        report(&format!("the {round} /v1/overview with 100 AVSs"), start.elapsed(), Duration::from_secs(1));
        assert_eq!((page.avss.len(), page.next), (100, None));
    }
    cluster.end().await;
}
