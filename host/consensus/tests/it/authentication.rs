//! Unknown hosts and false claims are refused.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use eigenshift_consensus::{AskError, Error, Peer, PeerBook, Security, Transport, TransportOptions};
use eigenshift_env::Env;
use eigenshift_types::{B256, ClusterId, Epoch, NodeId};
use futures::FutureExt;
use http_body_util::Full;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tempfile::TempDir;

use crate::cluster::{Cluster, ClusterOptions, Node, key_of, loopback, soon};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Makes a node reply to every request, and counts them.
fn count_requests(node: &Node) -> Arc<AtomicUsize> {
    let asked = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&asked);
    node.group.on_ask(Arc::new(move |_, _, _| {
        counter.fetch_add(1, Ordering::SeqCst);
        async { Ok(Bytes::new()) }.boxed()
    }));
    asked
}

/// Starts a node that knows the address of `target`. The test chooses its id, its key and its cluster.
async fn outsider(options: &ClusterOptions, id: u64, seed: u8, target: &Node, directory: &TempDir) -> Node {
    let book = PeerBook::default();
    book.set(0, vec![target.peer()]);
    let path = directory.path().join(format!("{id}-{seed}-{}-{}", options.cluster, options.epoch));
    Node::start(options, id, seed, loopback(), &path, book).await
}

fn code(result: Result<Bytes, AskError>) -> String {
    match result {
        Err(AskError::Refused { code, .. }) => code,
        Err(AskError::Unreachable { why, .. }) => format!("unreachable: {why}"),
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_key_fails_the_tls_handshake() {
    let cluster = Cluster::new(ClusterOptions::default());
    let first = cluster.first().await;
    let _second = cluster.learner(2, &first).await;
    let asked = count_requests(&first);
    // The intruder claims the id of a member.
    let intruder = outsider(&cluster.options, 2, 99, &first, &cluster.directory).await;
    let answer = intruder.group.ask(NodeId(1), "hello", Bytes::new(), TIMEOUT).await;
    assert!(matches!(answer, Err(AskError::Unreachable { .. } | AskError::NoAnswer { .. })), "{answer:?}");
    assert_eq!(asked.load(Ordering::SeqCst), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_sends_nothing_to_a_host_with_another_key() {
    let cluster = Cluster::new(ClusterOptions::default());
    let first = cluster.first().await;
    let second = cluster.learner(2, &first).await;
    let asked = count_requests(&second);
    let impostor = Peer { key: key_of(99).public(), ..second.peer() };
    let lost =
        Node::start(&cluster.options, 3, 3, loopback(), &cluster.directory.path().join("3"), PeerBook::default()).await;
    lost.group.peers().set(0, vec![impostor]);
    let answer = lost.group.ask(NodeId(2), "hello", Bytes::new(), TIMEOUT).await;
    assert!(matches!(answer, Err(AskError::Unreachable { .. })), "{answer:?}");
    assert_eq!(asked.load(Ordering::SeqCst), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_members_key_is_valid_only_for_its_own_node_cluster_epoch_and_group() {
    let cluster = Cluster::new(ClusterOptions::default());
    let first = cluster.first().await;
    let second = cluster.learner(2, &first).await;
    let _third = cluster.learner(3, &first).await;
    let asked = count_requests(&first);
    assert_eq!(second.group.ask(NodeId(1), "hello", Bytes::new(), TIMEOUT).await.unwrap(), "");
    assert_eq!(asked.load(Ordering::SeqCst), 1);

    let directory = TempDir::new().unwrap();
    let options = &cluster.options;
    let other = |options: ClusterOptions, id| {
        let first = &first;
        let directory = &directory;
        async move {
            let node = outsider(&options, id, 2, first, directory).await;
            code(node.group.ask(NodeId(1), "hello", Bytes::new(), TIMEOUT).await)
        }
    };
    assert_eq!(other(options.clone(), 3).await, "wrong-sender");
    assert_eq!(other(options.clone(), 9).await, "stranger");
    assert_eq!(
        other(ClusterOptions { cluster: ClusterId(B256::repeat_byte(2)), ..options.clone() }, 2).await,
        "wrong-cluster"
    );
    assert_eq!(other(ClusterOptions { epoch: Epoch(1), ..options.clone() }, 2).await, "wrong-epoch");
    let another = ClusterOptions { avs: "another".parse().unwrap(), ..options.clone() };
    assert_eq!(other(another, 2).await, "unreachable: this host does not run the group");

    // The request names another receiver.
    let node = outsider(options, 2, 2, &first, &TempDir::new().unwrap()).await;
    node.group.peers().set(1, vec![Peer { node: NodeId(8), ..first.peer() }]);
    assert_eq!(code(node.group.ask(NodeId(8), "hello", Bytes::new(), TIMEOUT).await), "wrong-receiver");
    assert_eq!(asked.load(Ordering::SeqCst), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_text_works_only_on_loopback() {
    let options = TransportOptions { listen: "0.0.0.0:0".parse().unwrap(), security: Security::InsecureLoopback };
    assert!(matches!(Transport::start(options, &Env::real()).await.map(drop), Err(Error::PlainTextOffLoopback(_))));

    let cluster = Cluster::new(ClusterOptions { secure: false, ..ClusterOptions::default() });
    let first = cluster.first().await;
    let second = cluster.voter(2, &first).await;
    let last = second.propose("in the clear").await;
    first.applied(last).await;
    assert_eq!(first.commands(), ["in the clear"]);
    first.group.peers().set(
        1_000,
        vec![
            first.peer(),
            second.peer(),
            Peer { node: NodeId(5), raft_url: "http://192.0.2.1:1".into(), key: key_of(5).public() },
        ],
    );
    let answer = first.group.ask(NodeId(5), "hello", Bytes::new(), TIMEOUT).await;
    assert!(matches!(&answer, Err(AskError::Unreachable { why, .. }) if why.contains("loopback")), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_and_invalid_bodies_are_refused() {
    let cluster = Cluster::new(ClusterOptions { secure: false, ..ClusterOptions::default() });
    let first = cluster.first().await;
    let stream = tokio::net::TcpStream::connect(first.url().strip_prefix("http://").unwrap()).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    for (path, body, expected) in [
        ("/raft/1", vec![0; (8 << 20) + 1], 413),
        ("/raft/1", b"what?".to_vec(), 400),
        ("/raft/1", Vec::new(), 400),
        ("/raft/1/heartbeats", vec![0; (8 << 20) + 1], 413),
        ("/raft/1/heartbeats", b"what?".to_vec(), 400),
        ("/", Vec::new(), 404),
    ] {
        let request =
            hyper::Request::post(format!("{}{path}", first.url())).body(Full::new(Bytes::from(body))).unwrap();
        let response = soon("a response", sender.send_request(request)).await.unwrap();
        assert_eq!(response.status().as_u16(), expected, "{path}");
    }
    first.propose("unharmed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_that_connect_and_say_nothing_keep_no_member_out() {
    let cluster = Cluster::new(ClusterOptions::default());
    let first = cluster.first().await;
    let _second = cluster.learner(2, &first).await;
    let mut silent = Vec::new();
    for _ in 0..600 {
        silent.push(tokio::net::TcpStream::connect(first.url().strip_prefix("https://").unwrap()).await.unwrap());
    }
    // The member connects for the first time from here.
    let member = outsider(&cluster.options, 2, 2, &first, &cluster.directory).await;
    count_requests(&first);
    assert_eq!(member.group.ask(NodeId(1), "hello", Bytes::new(), TIMEOUT).await.unwrap(), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_of_a_large_group_may_be_in_their_handshakes_at_once() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let cluster = Cluster::new(ClusterOptions::default());
    let first = cluster.first().await;
    let others = (2..=200).map(|id| Peer { node: NodeId(id), key: key_of(2).public(), ..first.peer() });
    first.group.peers().set(1_000, others.chain([first.peer()]).collect());
    let address = first.url().strip_prefix("https://").unwrap().to_owned();
    let connecting = (2..=200).map(|_| tokio::net::TcpStream::connect(&address));
    let mut streams = futures::future::try_join_all(connecting).await.unwrap();
    // The newest comes first: its reply shows that the listener has accepted all, and the oldest would be evicted.
    for mut stream in [streams.pop().unwrap(), streams.swap_remove(0)] {
        const TLS_ALERT: u8 = 21;
        stream.write_all(b"hello").await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), TLS_ALERT);
    }
}
