//! The plugin `http-bridge`: each operator asks a service of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use alloy_sol_types::SolValue;
use eigenshift_env::{Env, Listener, Stream};
use eigenshift_node::Logic;
use eigenshift_node::local::setup;
use eigenshift_plugin::Grants;
use eigenshift_plugin::egress::Policy;
use eigenshift_testing::chain::create_squaring_task;
use eigenshift_testing::cluster::{Cluster, Plan, shared_plugins, until};
use eigenshift_testing::sandbox::shipped;
use eigenshift_types::{Bundle, Bytes, Outcome, U256};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::eigenlayer;

/// A service's reply to a request.
type Work = fn(&Value) -> Value;

/// An operator's service.
struct Service {
    url: String,
    /// While it is down, it closes every connection.
    up: Arc<AtomicBool>,
}

impl Service {
    async fn start(env: &Env, work: Work) -> Self {
        let listener = env.net.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let service = Self { url: format!("http://{}", listener.local_addr()), up: Arc::new(AtomicBool::new(true)) };
        tokio::spawn(serve(listener, Arc::clone(&service.up), work));
        service
    }
}

async fn serve(listener: Box<dyn Listener>, up: Arc<AtomicBool>, work: Work) {
    while let Ok((stream, _)) = listener.accept().await {
        if up.load(Ordering::SeqCst) {
            tokio::spawn(answer(stream, work));
        }
    }
}

async fn answer(mut stream: Box<dyn Stream>, work: Work) {
    let mut request = Vec::new();
    let question: Value = loop {
        assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0, "the request ends early");
        let text = String::from_utf8_lossy(&request);
        if let Some(question) = text.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str(body).ok()) {
            break question;
        }
    };
    let body = work(&question).to_string();
    // Many frameworks reply to a POST with 201.
    let status = if question["task"] == 0 { "201 Created" } else { "200 OK" };
    let response = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await.unwrap();
}

fn square(question: &Value) -> Value {
    let number: u64 = question["request"]["number"].as_str().unwrap().parse().unwrap();
    json!({ "taskIndex": question["task"], "squared": number * number })
}

fn wrong_square(question: &Value) -> Value {
    json!({ "taskIndex": question["task"], "squared": "1" })
}

/// Computes the response to a task of EigenLayer's squaring example. Its numbers are encoded as `bytes`.
fn square_message(question: &Value) -> Value {
    let message: Bytes = question["request"]["message"].as_str().unwrap().parse().unwrap();
    let number = U256::abi_decode(&message).unwrap();
    let squared = Bytes::from((number * number).abi_encode());
    json!({ "referenceTaskIndex": question["task"], "message": squared })
}

/// Runs a plugin at every operator, each with its own service.
async fn run(cluster: &mut Cluster, plugin: &str, services: &[Service]) {
    cluster.plugins = shared_plugins(&cluster.env);
    let urls: Vec<&str> = services.iter().map(|service| service.url.as_str()).collect();
    let plugin = shipped(plugin);
    let manifest = plugin.manifest().replace(r#"["http://127.0.0.1:8700"]"#, &format!("{urls:?}"));
    let bundle = Bundle::new(plugin.component().clone(), manifest);
    for (number, url) in urls.iter().enumerate() {
        let mut grants = Grants::all();
        grants.config.insert("url".to_owned(), (*url).to_owned());
        let mut logic = Logic::plugin(bundle.clone(), grants);
        if let Logic::Plugin(options) = &mut logic {
            options.provided.http.addresses = Policy::this_machine();
        }
        cluster.run(number, logic).await;
    }
    cluster.wait_voters(services.len()).await;
}

/// Waits until a task has the result 49, and returns the operators that signed it.
async fn signers_of_49(cluster: &Cluster, index: u32) -> Vec<usize> {
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!(outcome, Outcome::Done);
    let payload = &task.certificates.values().next().unwrap().payload;
    assert_eq!(payload.as_ref(), (U256::from(index), U256::from(49)).abi_encode());
    cluster.signers(&task)
}

fn seven() -> [u8; 32] {
    U256::from(7).to_be_bytes()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_certify_service_replies_and_retry_an_unavailable_service() {
    let mut cluster = Cluster::prepare(&Plan::of(3)).await;
    let env = cluster.env.clone();
    let services =
        [Service::start(&env, square).await, Service::start(&env, square).await, Service::start(&env, square).await];
    run(&mut cluster, "http-bridge", &services).await;
    let index = cluster.request("all are up", seven()).await;
    assert_eq!(index, 0, "the services reply to this task with the status 201");
    assert_eq!(signers_of_49(&cluster, index).await, [0, 1, 2], "two of three is below 67 percent");

    services[2].up.store(false, Ordering::SeqCst);
    let index = cluster.request("one is down", seven()).await;
    let retries = || cluster.handle(2).counters().get("no-answer", "will-retry");
    until("the operator asks again", || retries() >= 2).await;
    services[2].up.store(true, Ordering::SeqCst);
    assert_eq!(signers_of_49(&cluster, index).await, [0, 1, 2]);
    assert_eq!(cluster.handle(2).counters().get("no-answer", "reported"), 0, "nobody blames the plugin");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_malicious_service_does_not_change_the_result() {
    let plan = Plan { settings: |settings| settings.quorums.thresholds = vec![60], ..Plan::of(3) };
    let mut cluster = Cluster::prepare(&plan).await;
    let env = cluster.env.clone();
    let services = [
        Service::start(&env, square).await,
        Service::start(&env, square).await,
        Service::start(&env, wrong_square).await,
    ];
    run(&mut cluster, "http-bridge", &services).await;
    let index = cluster.request("one is Byzantine", seven()).await;
    assert_eq!(signers_of_49(&cluster, index).await, [0, 1]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_manager_on_eigenlayer_gets_its_results_from_services() {
    let (mut cluster, avs) = eigenlayer::prepared().await;
    cluster.service.service_manager = avs.task_manager;
    let env = cluster.env.clone();
    let mut services = Vec::new();
    for _ in 0..4 {
        services.push(Service::start(&env, square_message).await);
    }
    run(&mut cluster, "http-bridge-eigenlayer", &services).await;
    let owner = setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner);
    owner.send(avs.task_manager, create_squaring_task(5, 60, &[0, 1])).await.unwrap();
    let (_, outcome) = cluster.ended(0).await;
    assert!(matches!(outcome, Outcome::Finalized { .. }), "{outcome:?}");
    assert_eq!(eigenlayer::squares(cluster.chain.as_ref(), avs.task_manager).await, [(5, 25)]);
    cluster.end().await;
}
