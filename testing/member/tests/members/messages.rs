//! Record what the nodes of a release say to each other.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use alloy_primitives::hex;
use bytes::Bytes;
use eigenshift_ledger::settings::Expiry;
use eigenshift_testing::releases::Release;
use eigenshift_types::frame;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2 as client;
use hyper::server::conn::http2 as server;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};

use crate::cluster::{Cluster, old_release};
use crate::operators::Operators;

/// The parts of a request that name it.
#[derive(Deserialize)]
struct Request {
    call: Call,
}

#[derive(Debug, Deserialize)]
enum Call {
    Append(IgnoredAny),
    Vote(IgnoredAny),
    PreVote(IgnoredAny),
    Transfer(IgnoredAny),
    Snapshot(IgnoredAny),
    Propose(IgnoredAny),
    Ask { kind: String },
    Probe,
    Goodbye,
    LastVote,
    Approved,
}

impl Call {
    fn name(&self) -> String {
        match self {
            Self::Ask { kind } => format!("Ask-{kind}"),
            other => format!("{other:?}").split('(').next().unwrap_or_default().to_owned(),
        }
    }
}

/// A request and its reply.
type Exchange = (Bytes, Bytes);

/// The first and the longest exchange, by name and by whether the reply is a refusal. The longest has the most optional fields.
type Seen = Arc<Mutex<BTreeMap<(String, bool), [Exchange; 2]>>>;

fn remember(seen: &Seen, question: Bytes, answer: Bytes) {
    let name = match frame::decode::<Request>(1, &question, usize::MAX) {
        Ok(request) => request.call.name(),
        Err(_) => "heartbeats".to_owned(),
    };
    let is_refusal = matches!(frame::decode::<Result<IgnoredAny, IgnoredAny>>(1, &answer, usize::MAX), Ok(Err(_)));
    let exchange = (question, answer);
    let length = |exchange: &Exchange| exchange.0.len() + exchange.1.len();
    let mut seen = seen.lock().unwrap();
    let [_, longest] = seen.entry((name, is_refusal)).or_insert_with(|| [exchange.clone(), exchange.clone()]);
    if length(&exchange) > length(longest) {
        *longest = exchange;
    }
}

/// Returns a line for each exchange: name, request and reply. Each of `expected` must have had a reply that is no refusal.
fn lines(seen: &Seen, expected: &[&str]) -> BTreeSet<String> {
    let seen = seen.lock().unwrap();
    for name in expected {
        assert!(seen.contains_key(&((*name).to_owned(), false)), "no {name} among {:?}", seen.keys());
    }
    let mut lines = BTreeSet::new();
    for ((name, _), exchanges) in seen.iter() {
        for (question, answer) in exchanges {
            lines.insert(format!("{name} {} {}\n", hex::encode(question), hex::encode(answer)));
        }
    }
    lines
}

/// Starts a proxy that records the messages to a node's Raft port. Returns its URL.
fn recording_proxy(node: u16, seen: &Seen) -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(record(TcpListener::from_std(listener).unwrap(), node, Arc::clone(seen)));
    url
}

/// Passes messages on to a node, and remembers them.
async fn record(listener: TcpListener, node: u16, seen: Seen) {
    while let Ok((stream, _)) = listener.accept().await {
        let seen = Arc::clone(&seen);
        tokio::spawn(async move {
            // The caller tries again if the node does not listen yet.
            let Ok(to) = TcpStream::connect(("127.0.0.1", node)).await else { return };
            let Ok((sender, connection)) = client::handshake(TokioExecutor::new(), TokioIo::new(to)).await else {
                return;
            };
            let service = service_fn(move |request: hyper::Request<Incoming>| {
                let mut sender = sender.clone();
                let seen = Arc::clone(&seen);
                async move {
                    let (head, body) = request.into_parts();
                    let question = body.collect().await?.to_bytes();
                    let response =
                        sender.send_request(hyper::Request::from_parts(head, Full::new(question.clone()))).await?;
                    let (head, body) = response.into_parts();
                    let answer = body.collect().await?.to_bytes();
                    remember(&seen, question, answer.clone());
                    Ok::<_, hyper::Error>(hyper::Response::from_parts(head, Full::new(answer)))
                }
            });
            let serving = server::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service);
            // When one of the two closes its connection, the other one loses its own.
            tokio::select! {
                _ = connection => {}
                _ = serving => {}
            }
        });
    }
}

/// The messages of Raft, and those of nodes with native logic.
async fn of_members() -> BTreeSet<String> {
    let seen = Seen::default();
    let recorded = Arc::clone(&seen);
    let proxies = Mutex::new(BTreeMap::<u8, String>::new());
    let ledger_version = Release::selected().ledger_version;
    // Each node is reached only through its proxy.
    let through = move |operator: u8, ports: [u16; 3]| {
        let mut proxies = proxies.lock().unwrap();
        let url = proxies.entry(operator).or_insert_with(|| recording_proxy(ports[0], &recorded)).clone();
        json!({ "plain": true, "raft_url": url, "snapshot_every": 16, "ledger_version": ledger_version })
    };
    let program = old_release();
    let mut cluster = Cluster::new(4, through).await;
    for operator in 1..=4 {
        cluster.start(operator, &program);
        cluster.until_voters(usize::from(operator)).await;
        if operator == 3 {
            // The bootstrap node asks another leader to admit operator 4.
            cluster.answer().await;
            cluster.until("leadership moves", async || (cluster.leader().await != 1).then_some(())).await;
        }
    }
    // Operator 2 misses so much that it gets a snapshot.
    cluster.kill(2);
    for _ in 0..16 {
        cluster.answer().await;
    }
    cluster.start(2, &program);
    cluster.until_voters(4).await;
    let leader = cluster.leader().await;
    // A follower sends its commands to the leader.
    let follower = if leader == 1 { 3 } else { 1 };
    cluster.change_settings(follower, |settings| settings.expiry = Expiry::Ms(30_000)).await;
    cluster.rotate(leader).await;
    cluster.answer().await;
    let leader = cluster.leader().await;
    cluster.kill(leader);
    cluster.answer().await;
    lines(
        &seen,
        &["Append", "Vote", "PreVote", "Transfer", "Snapshot", "Propose", "Ask-join", "Probe", "LastVote", "Approved"],
    )
}

/// The messages about join authorizations, observations and settings. These need the `eigenshift` program.
async fn of_operators() -> BTreeSet<String> {
    let seen = Seen::default();
    let mut operators = Operators::new(|port| recording_proxy(port, &seen)).await;
    operators.start(1, &["--bootstrap", "price-oracle"]).await;
    operators.start(2, &[]).await;
    // Operator 2 forwards the join authorization to the leader, which needs the approval of operator 2.
    operators.sign_statement(3);
    operators.start(3, &[]).await;

    operators.command(2, &["task", "send", "EUR/USD", "--wait"]);
    operators.get(1, "/v1/avs/price-oracle/tasks/0/answers").await.unwrap();
    operators.command(1, &["cluster", "set", "expiry=5m"]);
    lines(
        &seen,
        &["Ask-join-statement", "Ask-approve-statement", "Ask-observe", "Ask-stance", "Ask-time", "Ask-answer"],
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "`cargo xtask freeze` runs this with the programs of a release"]
async fn leaves_the_messages_between_nodes() {
    let mut all = of_members().await;
    all.extend(of_operators().await);
    let lines: String = all.into_iter().collect();
    let file = std::fs::File::create(Release::selected().frozen().join("messages.gz")).unwrap();
    let mut gzip = Command::new("gzip").args(["-9", "-n"]).stdin(Stdio::piped()).stdout(file).spawn().unwrap();
    gzip.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    assert!(gzip.wait().unwrap().success());
}
