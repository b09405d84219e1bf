//! Applications request tasks and receive results through the application listener.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use eigenshift_engine::logic::signer::Signer;
use eigenshift_engine::logic::{Callbacks, TaskSource};
use eigenshift_engine::results::{ResultState, TaskResult};
use eigenshift_engine::{Timer, Triggered};
use eigenshift_ledger::Settings;
use eigenshift_ledger::settings::Mode;
use eigenshift_node::Logic;
use eigenshift_node::applications::{Client, Clients, Tls, TlsError};
use eigenshift_testing::cluster::logic::{self, Probe};
use eigenshift_testing::cluster::{AVS, Cluster, Plan, keep_leader, within};
use eigenshift_types::logic::{
    AggregateKey, ApplicationSettings, CallError, PeerResponse, ProcessError, Signable, Task,
};
use eigenshift_types::{B256, Bytes, TaskIndex, sha256};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};

use crate::http::{Answer, ask};

/// The echo logic, with an `[applications]` table if it has a rate.
struct Echo {
    probe: Probe,
    tasks_per_minute: Option<u32>,
}

#[async_trait]
impl Callbacks for Echo {
    fn bundle_digest(&self) -> B256 {
        self.probe.bundle_digest()
    }

    fn max_keys(&self) -> usize {
        1
    }

    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        self.probe.on_task_request(task).await
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        signer: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        self.probe.on_submit_task_to_leader(task, responses, signer).await
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        self.probe.on_leader_process_task_response(task, response).await
    }

    fn source(&self) -> Option<&dyn TaskSource> {
        self.probe.source()
    }

    fn applications(&self) -> Option<ApplicationSettings> {
        self.tasks_per_minute.map(|tasks_per_minute| ApplicationSettings { tasks_per_minute })
    }
}

/// The names of two clients. Each name is also the client's API key.
const SHOP: &str = "shop";
const BANK: &str = "bank";

/// A rate that no test reaches.
const UNLIMITED: u32 = 60_000;

fn client(name: &str, requests_per_minute: u32) -> Client {
    let avs = BTreeSet::from([AVS.to_owned()]);
    Client { name: name.to_owned(), key_sha256: sha256(name.as_bytes()), avs, requests_per_minute }
}

fn any_port() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

/// A cluster whose nodes all serve the same clients.
struct Stage {
    cluster: Cluster,
    clients: Clients,
    listeners: Vec<SocketAddr>,
}

impl Stage {
    async fn start(plan: Plan, tasks_per_minute: Option<u32>) -> Self {
        let mut cluster = Cluster::prepare(&plan).await;
        let clients = Clients::new(vec![client(SHOP, UNLIMITED), client(BANK, UNLIMITED)]);
        let mut listeners = Vec::new();
        for number in 0..plan.running {
            let echo = Echo { probe: cluster.operators[number].probe.clone(), tasks_per_minute };
            cluster.run(number, Logic::Native(Arc::new(echo))).await;
            listeners.push(cluster.node(number).serve_applications(any_port(), None, clients.clone()).await.unwrap());
        }
        cluster.wait_voters(plan.running).await;
        Self { cluster, clients, listeners }
    }

    async fn send(&self, at: usize, key: &str, method: &str, rest: &str, idempotency_key: &str, body: &str) -> Answer {
        let bearer = format!("Bearer {key}");
        let headers = [("authorization", bearer.as_str()), ("idempotency-key", idempotency_key)];
        let base = format!("http://{}", self.listeners[at]);
        ask(&self.cluster.env, &base, method, &self.cluster.path(rest), &headers, body.as_bytes()).await
    }

    async fn get(&self, at: usize, key: &str, rest: &str) -> Answer {
        self.send(at, key, "GET", rest, "", "").await
    }

    async fn request_once(&self, at: usize, key: &str, idempotency_key: &str, wait: u64) -> Answer {
        let body = json!({ "payload": "0x2a" }).to_string();
        self.send(at, key, "POST", &format!("tasks?wait={wait}"), idempotency_key, &body).await
    }

    /// Requests a task, and retries as a client should while the cluster has no capacity.
    async fn request(&self, at: usize, key: &str, idempotency_key: &str, wait: u64) -> Answer {
        within("a reply other than 503", async {
            loop {
                let reply = self.request_once(at, key, idempotency_key, wait).await;
                if reply.status != 503 {
                    return reply;
                }
                self.cluster.blocks(1).await;
            }
        })
        .await
    }

    /// Connects, and asks for the stream of results. Reads nothing.
    async fn connect(&self, at: usize, key: &str, last_event_id: &str) -> Connection {
        let mut stream = TcpStream::connect(self.listeners[at]).await.unwrap();
        let path = self.cluster.path("results");
        let head = format!(
            "GET {path} HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {key}\r\nlast-event-id: {last_event_id}\r\n\r\n"
        );
        // A full listener may have closed the connection already.
        let _ = stream.write_all(head.as_bytes()).await;
        Connection { lines: BufReader::new(stream), last_event_id: String::new() }
    }

    async fn follow(&self, at: usize, key: &str, last_event_id: &str) -> Connection {
        let mut connection = self.connect(at, key, last_event_id).await;
        let head = connection.head().await;
        assert!(head.starts_with("HTTP/1.1 200") && head.contains("text/event-stream"), "{head}");
        assert!(head.contains("x-accel-buffering: no"), "{head}");
        assert_eq!(connection.event().await.unwrap().0, "start");
        connection
    }

    /// Runs an administrator's task to its end.
    async fn finish_task(&self, key: &str) -> TaskIndex {
        let index = self.cluster.request(key, vec![7_u8]).await;
        self.cluster.ended(index).await;
        index
    }
}

struct Connection {
    lines: BufReader<TcpStream>,
    last_event_id: String,
}

impl Connection {
    /// None once the connection is closed.
    async fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        let bytes = within("a line", self.lines.read_line(&mut line)).await.ok()?;
        (bytes > 0).then(|| line.trim_end().to_owned())
    }

    /// The status line and the headers.
    async fn head(&mut self) -> String {
        let mut lines = Vec::new();
        while let Some(line) = self.line().await.filter(|line| !line.is_empty()) {
            lines.push(line);
        }
        lines.join("\n")
    }

    /// The name and data of the next event. Each event is one HTTP chunk, so the chunks' sizes are just lines to skip.
    async fn event(&mut self) -> Option<(String, Value)> {
        let mut name = String::new();
        loop {
            let line = self.line().await?;
            match line.split_once(": ") {
                Some(("id", id)) => id.clone_into(&mut self.last_event_id),
                Some(("event", event)) => event.clone_into(&mut name),
                Some(("data", data)) => return Some((name, serde_json::from_str(data).unwrap())),
                _ => {}
            }
        }
    }

    async fn result(&mut self) -> TaskResult {
        let (name, data) = self.event().await.unwrap();
        assert_eq!(name, "result", "{data}");
        serde_json::from_value(data).unwrap()
    }
}

fn result(reply: Answer, status: u16) -> TaskResult {
    assert_eq!(reply.status, status, "{reply:?}");
    serde_json::from_value(reply.body).unwrap()
}

fn refusal(status: u16, code: &str) -> (u16, String) {
    (status, code.to_owned())
}

fn steady(operators: usize) -> Plan {
    Plan { settings: keep_leader, ..Plan::of(operators) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_call_to_any_member_returns_the_result_with_its_proof() {
    let stage = Stage::start(steady(2), Some(UNLIMITED)).await;
    let follower = 1 - stage.cluster.leader().await;
    let first = result(stage.request(follower, SHOP, "order", 40).await, 200);
    assert_eq!(first.state, ResultState::Certified);
    let certificate = &first.certificates[0];
    assert_eq!(certificate.payload, logic::payload(first.index, 0, &[0x2a]));
    assert_eq!(certificate.message, logic::digest(&certificate.payload));
    assert!(!certificate.proof.is_empty());

    for at in [0, 1, 0, 1] {
        assert_eq!(result(stage.get(at, BANK, &format!("results/{}?wait=40", first.index)).await, 200), first);
    }
    assert_eq!([0, 1].map(|at| stage.cluster.handle(at).counters().get("proof", "built")), [1, 1]);

    assert_eq!(result(stage.request(follower, SHOP, "order", 40).await, 200), first);
    let of_other_client = result(stage.request(follower, BANK, "order", 40).await, 200);
    let of_administrator = stage.finish_task("order").await;
    assert_eq!(BTreeSet::from([first.index, of_other_client.index, of_administrator]).len(), 3);

    for at in [0, 1] {
        let early = result(
            stage.send(at, SHOP, "POST", "tasks?wait=40&early=true", "early", r#"{"payload":"0x2a"}"#).await,
            200,
        );
        assert_eq!(result(stage.get(at, SHOP, &format!("results/{}?wait=40", early.index)).await, 200), early);
    }
    stage.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_with_another_payload_is_refused_under_every_leader() {
    // Leadership moves after each task.
    let stage = Stage::start(Plan::of(2), Some(UNLIMITED)).await;
    for at in [0, 1] {
        let first = result(stage.request(at, SHOP, "order", 40).await, 200);
        stage.cluster.ended(first.index).await;
        let changed = stage.send(at, SHOP, "POST", "tasks?wait=40", "order", r#"{"payload":"0x2b"}"#).await;
        assert_eq!(changed.refusal(), refusal(422, "idempotency-key-reused"));
        assert_eq!(result(stage.request(at, SHOP, "order", 40).await, 200), first);
    }
    assert_eq!(stage.cluster.handle(0).read(|state| state.tasks.len()), 2);
    stage.cluster.end().await;
}

/// `Cluster::request` leaves no payload in a member's memory, like a restart or a node of an earlier release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_never_saw_the_first_payload_compares_with_the_task() {
    let cluster = Cluster::start(steady(2)).await;
    cluster.request("order", *b"first").await;
    for at in [0, 1] {
        let check = |payload| cluster.handle(at).check_key("order".to_owned(), payload, Triggered::Used);
        assert_eq!(check(Bytes::from_static(b"other")).await.unwrap_err().code(), "idempotency-key-reused");
        check(Bytes::from_static(b"first")).await.unwrap();
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applications_leave_half_of_the_capacity_to_others() {
    let settings: fn(&mut Settings) = |settings| {
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 2;
    };
    let stage = Stage::start(Plan { settings, ..Plan::of(1) }, Some(UNLIMITED)).await;
    stage.cluster.hold_answers();
    let open = result(stage.request(0, SHOP, "first", 0).await, 202);
    assert!(open.state == ResultState::Open && open.certificates.is_empty(), "{open:?}");
    assert_eq!(stage.request_once(0, BANK, "second", 0).await.refusal(), refusal(503, "no-room"));
    stage.cluster.request("administrator", vec![7_u8]).await;
    stage.cluster.release_answers();
    let certified = result(stage.get(0, SHOP, &format!("results/{}?wait=40", open.index)).await, 200);
    assert_eq!(certified.certificates.len(), 1);
    stage.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applications_never_take_the_only_open_task_from_a_timer() {
    let timers = vec![Timer { name: "hourly".to_owned(), every: Duration::from_secs(3_600) }];
    let settings: fn(&mut Settings) = |settings| settings.max_open_tasks = 1;
    let stage = Stage::start(Plan { settings, timers, ..Plan::of(1) }, Some(UNLIMITED)).await;
    assert_eq!(stage.request(0, SHOP, "a", 0).await.refusal(), refusal(403, "no-spare-capacity"));
    stage.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_bad_request_is_refused_with_its_code() {
    let stage = Stage::start(steady(1), None).await;
    assert_eq!(stage.request(0, SHOP, "a", 0).await.refusal(), refusal(403, "applications-not-allowed"));
    for key in ["", "wrong"] {
        assert_eq!(stage.request(0, key, "a", 0).await.refusal(), refusal(401, "invalid-api-key"));
    }
    let too_large = json!({ "payload": format!("0x{}", "00".repeat(64 * 1024 + 1)) }).to_string();
    let posted = stage.send(0, SHOP, "POST", "tasks", "a", r#"{"payload": "0x2"}"#).await;
    assert_eq!(posted.refusal(), refusal(400, "malformed"));
    assert_eq!(stage.send(0, SHOP, "POST", "tasks", "a", &too_large).await.refusal(), refusal(413, "too-large"));
    assert_eq!(stage.get(0, SHOP, "results/7").await.refusal(), refusal(404, "unknown-task"));
    assert_eq!(stage.get(0, SHOP, "results/7?wait=soon").await.refusal(), refusal(400, "malformed"));
    assert!(stage.connect(0, SHOP, "7").await.head().await.starts_with("HTTP/1.1 400"));
    stage.clients.replace(vec![Client { avs: BTreeSet::new(), ..client(SHOP, UNLIMITED) }]);
    assert_eq!(stage.get(0, SHOP, "results/7").await.refusal(), refusal(403, "avs-not-allowed"));
    assert!(stage.cluster.handle(0).read(|state| state.tasks.is_empty()));
    stage.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_key_is_refused_and_its_streams_end() {
    let stage = Stage::start(steady(1), Some(UNLIMITED)).await;
    let mut revoked = stage.follow(0, SHOP, "").await;
    let mut kept = stage.follow(0, BANK, "").await;
    stage.clients.replace(vec![client(BANK, UNLIMITED)]);
    let (name, data) = revoked.event().await.unwrap();
    assert_eq!((name.as_str(), data["code"].as_str()), ("end", Some("invalid-api-key")));
    assert_eq!(revoked.event().await, None);
    assert_eq!(stage.request(0, SHOP, "a", 0).await.refusal(), refusal(401, "invalid-api-key"));
    let index = stage.finish_task("after").await;
    assert_eq!(kept.result().await.index, index);
    stage.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_above_its_rate_learns_when_to_retry() {
    let stage = Stage::start(steady(1), Some(UNLIMITED)).await;
    stage.clients.replace(vec![client(SHOP, 1), client(BANK, 1)]);
    assert_eq!(stage.get(0, SHOP, "results/0").await.status, 404);
    assert_eq!(stage.request(0, SHOP, "a", 0).await.refusal(), refusal(429, "rate-limit"));
    let head = stage.connect(0, SHOP, "").await.head().await;
    assert!(head.starts_with("HTTP/1.1 429") && head.contains("retry-after: "), "{head}");
    assert_eq!(stage.get(0, BANK, "results/0").await.status, 404);
    stage.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_the_request_quota_only_a_repeated_key_is_accepted() {
    let settings: fn(&mut Settings) = |settings| {
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 64;
        settings.retention = 16;
        // With the default expiry, the cluster has a deadline.
        settings.expiry = Settings::new(settings.registry).expiry;
    };
    let stage = Stage::start(Plan { settings, ..Plan::of(1) }, Some(UNLIMITED)).await;
    stage.cluster.hold_answers();
    for key in 0..16 {
        let open = result(stage.request(0, SHOP, &key.to_string(), 0).await, 202);
        stage.cluster.expire(open.index).await;
    }
    assert_eq!(stage.request(0, BANK, "new", 0).await.refusal(), refusal(429, "request-quota-full"));
    assert_eq!(result(stage.request(0, SHOP, "0", 0).await, 202).index, 0);
    stage.cluster.release_answers();
    stage.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_clusters_rate_holds_across_members_and_leaders() {
    // Leadership moves after each task.
    let stage = Stage::start(Plan::of(2), Some(2)).await;
    let started = Instant::now();
    let first = result(stage.request(0, SHOP, "first", 40).await, 200);
    result(stage.request(1, BANK, "second", 40).await, 200);
    for at in [0, 1] {
        let reply = stage.request(at, SHOP, "third", 0).await;
        // On a stalled machine, the first task no longer counts.
        if started.elapsed() < Duration::from_secs(60) {
            assert_eq!(reply.refusal(), refusal(429, "cluster-rate-limit"));
        }
    }
    assert_eq!(result(stage.request(0, SHOP, "first", 40).await, 200), first, "a repeated request is free");
    stage.finish_task("administrator").await;
    stage.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_resumes_at_another_member_and_reports_what_is_no_longer_retained() {
    let settings: fn(&mut Settings) = |settings| {
        keep_leader(settings);
        settings.retention = 2;
    };
    let stage = Stage::start(Plan { settings, ..Plan::of(2) }, Some(UNLIMITED)).await;
    let mut stream = stage.follow(0, SHOP, "").await;
    let before_all = stream.last_event_id.clone();
    let first = stage.finish_task("first").await;
    assert_eq!(stream.result().await.index, first);
    let after_first = stream.last_event_id.clone();
    drop(stream);

    let missed = [stage.finish_task("second").await, stage.finish_task("third").await];
    let mut resumed = stage.follow(1, SHOP, &after_first).await;
    assert_eq!([resumed.result().await.index, resumed.result().await.index], missed);

    let mut late = stage.follow(1, SHOP, &before_all).await;
    let (name, data) = late.event().await.unwrap();
    assert_eq!((name.as_str(), data["code"].as_str()), ("gap", Some("results-lost")));
    assert_eq!([late.result().await.index, late.result().await.index], missed);
    stage.cluster.end().await;
}

/// `Env::real` has raised the limit on file descriptors, and the listener keeps at most 256 connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_readers_that_never_read_keep_nobody_out() {
    let stage = Stage::start(steady(1), Some(UNLIMITED)).await;
    let mut earlier = stage.follow(0, BANK, "").await;
    let mut idle = Vec::new();
    for _ in 0..1_000 {
        idle.push(stage.connect(0, SHOP, "").await);
    }
    let mut later = stage.follow(0, BANK, "").await;
    let certified = result(stage.request(0, BANK, "during", 40).await, 200);
    assert_eq!(earlier.result().await, certified);
    assert_eq!(later.result().await, certified);
    let mut streams = 0;
    for connection in &mut idle {
        let head = connection.head().await;
        let is_stream = head.starts_with("HTTP/1.1 200");
        assert!(is_stream || head.starts_with("HTTP/1.1 429") || head.is_empty(), "{head}");
        streams += usize::from(is_stream);
    }
    assert_eq!(streams, 8);
    assert_eq!(stage.cluster.handle(0).counters().get("proof", "built"), 1);
    stage.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_certificate_the_listener_speaks_only_tls() {
    let generate = || rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let own = generate();
    let certificate = own.cert.pem();
    let load = |key: &str| Tls::from_pem(certificate.as_bytes(), key.as_bytes());
    assert!(matches!(Tls::from_pem(b"", b""), Err(TlsError::Certificate)));
    assert!(matches!(load("no key"), Err(TlsError::Key)));
    assert!(matches!(load(&generate().signing_key.serialize_pem()), Err(TlsError::Unusable(_))));
    let tls = load(&own.signing_key.serialize_pem()).unwrap();

    let stage = Stage::start(steady(1), Some(UNLIMITED)).await;
    let address = stage.cluster.node(0).serve_applications(any_port(), Some(tls), stage.clients.clone()).await.unwrap();
    let request = b"GET /openapi.json HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    let mut plain = TcpStream::connect(address).await.unwrap();
    plain.write_all(request).await.unwrap();
    let mut reply = Vec::new();
    let _ = within("the end of a plain connection", plain.read_to_end(&mut reply)).await;
    assert!(!reply.starts_with(b"HTTP"));

    let mut roots = RootCertStore::empty();
    roots.add(own.cert.der().clone()).unwrap();
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, but it is the only provider in this build")]
    let provider = Arc::new(crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let connector = TlsConnector::from(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()));
    let name = ServerName::try_from("localhost").unwrap();
    let handshake = connector.connect(name, TcpStream::connect(address).await.unwrap());
    let mut secure = within("a handshake", handshake).await.unwrap();
    secure.write_all(request).await.unwrap();
    secure.flush().await.unwrap();
    let mut reply = Vec::new();
    let _ = within("a reply", secure.read_to_end(&mut reply)).await;
    let reply = String::from_utf8_lossy(&reply);
    assert!(reply.starts_with("HTTP/1.1 200") && reply.contains("requestTask"), "{reply}");
    stage.cluster.end().await;
}
