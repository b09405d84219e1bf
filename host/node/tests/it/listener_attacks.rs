//! Unauthenticated clients attack the listeners. Meanwhile tasks take at most twice as long, and an operator joins.

use std::sync::Arc;
use std::time::{Duration, Instant};

use eigenshift_chain::signer::sign_join;
use eigenshift_chain::{Chain, Wallet};
use eigenshift_engine::avs::join::{Challenge, Joined};
use eigenshift_engine::http::HttpClient;
use eigenshift_env::Env;
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader};
use eigenshift_testing::targets::report;
use eigenshift_types::{Join, NodeKey, Outcome};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

/// Trickling connections of one kind to each HTTP listener, which keeps 256.
const TRICKLING: usize = 550;

/// The part of an attack that costs a node CPU time for as long as it lasts.
#[derive(Clone, Copy)]
struct Load {
    /// Silent connections to each Raft listener. It keeps about 130, so the others reconnect every second.
    silent: usize,
    /// Unregistered clients that ask each node to join.
    joining: usize,
}

/// Keeps every listener full, and leaves a slow machine time for the nodes' own work.
const LIGHT: Load = Load { silent: 140, joining: 1 };

const HEAVY: Load = Load { silent: 550, joining: 4 };

/// Tasks whose median time counts.
const TASKS: usize = 15;

/// Most comparisons of the time before and during an attack. Other programs can disturb some, but not all of them.
const ROUNDS: usize = 10;

/// A join takes about a second. Most of the attackers' connections could last for 30.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
enum Attack {
    /// Requests that never end, and replies that are read at one byte per second.
    Trickle,
    /// Connections to the Raft listener that say nothing.
    Silence,
    /// Accounts that are not registered ask for challenges, and then to join.
    Joins,
}

const ATTACKS: [Attack; 3] = [Attack::Trickle, Attack::Silence, Attack::Joins];

/// Sends `request`, then a byte a second, and reads a byte a second, until the node closes the connection.
async fn trickle(mut stream: TcpStream, request: String) {
    let mut sent = stream.write_all(request.as_bytes()).await;
    while sent.is_ok() {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut byte = [0];
        let read = tokio::time::timeout(Duration::from_millis(1), stream.read(&mut byte)).await;
        if matches!(read, Ok(Ok(0) | Err(_))) {
            return;
        }
        sent = stream.write_all(b"a").await;
    }
}

/// Connects from another address than the members'. From theirs, a member's TLS handshake would have to outrun the attackers' reconnects,
/// which depends on the machine's speed.
async fn connect_from_elsewhere(authority: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
    socket.connect(authority.parse().unwrap()).await.unwrap()
}

/// Holds a connection. A second after the node has closed it, connects again.
async fn hold(authority: String, mut stream: TcpStream) {
    loop {
        let _ = stream.read(&mut [0]).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        stream = connect_from_elsewhere(&authority).await;
    }
}

/// Asks to join ten times a second, each time with a new account.
async fn ask_to_join(env: Env, chain: Arc<dyn Chain>, raft_url: String, http_url: String, path: String) {
    let http = HttpClient::new(&env);
    let limit = Duration::from_secs(5);
    loop {
        let challenge = http.post::<Challenge>(&http_url, &format!("{path}/challenge"), &(), limit).await;
        // The other attackers may have closed the connection.
        if let Ok(challenge) = challenge {
            let account = Wallet::random(&env).unwrap();
            let join = Join {
                service: challenge.service,
                cluster_id: challenge.cluster_id,
                operator: account.address(),
                raft_url: raft_url.clone(),
                http_url: http_url.clone(),
                node_key: NodeKey::from_seed(&[9; 32]).public(),
                block: chain.head().await.unwrap().block,
                issuer: challenge.issuer,
                challenge: challenge.challenge,
            };
            let signed = sign_join(&account, join).await.unwrap();
            assert!(http.post::<Joined>(&http_url, &path, &signed, limit).await.is_err());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Attacks all nodes until `attackers` are shut down. Returns when the connections are open.
async fn begin(attack: Attack, load: Load, cluster: &Cluster, attackers: &mut JoinSet<()>) {
    for number in cluster.live() {
        let raft_url = cluster.node(number).raft_url().to_owned();
        let http_url = cluster.http_url(number);
        let authority = |url: &str| url.split_once("://").unwrap().1.to_owned();
        match attack {
            Attack::Trickle => {
                for request in [
                    format!("GET {} HTTP/1.1\r\nhost: ", cluster.path("tasks")),
                    format!("GET {} HTTP/1.1\r\nhost: a\r\n\r\n", cluster.path("status")),
                    format!("POST {} HTTP/1.1\r\nhost: a\r\ncontent-length: 900\r\n\r\n", cluster.path("responses")),
                ] {
                    for _ in 0..TRICKLING {
                        let stream = TcpStream::connect(authority(&http_url)).await.unwrap();
                        attackers.spawn(trickle(stream, request.clone()));
                    }
                }
            }
            Attack::Silence => {
                for _ in 0..load.silent {
                    let stream = connect_from_elsewhere(&authority(&raft_url)).await;
                    attackers.spawn(hold(authority(&raft_url), stream));
                }
            }
            Attack::Joins => {
                for _ in 0..load.joining {
                    let env = cluster.env.clone();
                    let chain = Arc::clone(&cluster.chain);
                    let path = cluster.path("join");
                    attackers.spawn(ask_to_join(env, chain, raft_url.clone(), http_url.clone(), path));
                }
            }
        }
    }
}

/// Returns the median time from a task's request until all nodes know its result.
async fn task_time(cluster: &Cluster, when: &str) -> Duration {
    let mut times = Vec::new();
    for task in 0..TASKS {
        let since = Instant::now();
        let index = cluster.request(&format!("{when} {task}"), *b"task").await;
        assert_eq!(cluster.ended(index).await.1, Outcome::Done);
        times.push(since.elapsed());
    }
    times.sort();
    times[TASKS / 2]
}

/// Starts two of three operators, which are a quorum.
async fn start(timing_factor: u32) -> Cluster {
    let settings = |settings: &mut eigenshift_ledger::Settings| {
        keep_leader(settings);
        settings.quorums.thresholds = vec![60];
    };
    Cluster::start(Plan { running: 2, settings, timing_factor, ..Plan::of(3) }).await
}

/// Lets the third operator join under all attacks at once. Returns how long its start took.
async fn join_under_all_attacks(cluster: &mut Cluster, load: Load) -> Duration {
    let mut attackers = JoinSet::new();
    for attack in ATTACKS {
        begin(attack, load, cluster, &mut attackers).await;
    }
    let since = Instant::now();
    let logic = cluster.native(2);
    cluster.run(2, logic).await;
    let took = since.elapsed();
    cluster.wait_voters(3).await;
    attackers.shutdown().await;
    took
}

/// This opens thousands of connections, which would slow down the tests beside it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_tasks_and_joins_succeed_under_listener_attacks() {
    let mut cluster = start(4).await;
    for attack in ATTACKS {
        let mut attackers = JoinSet::new();
        begin(attack, LIGHT, &cluster, &mut attackers).await;
        task_time(&cluster, &format!("during {attack:?}")).await;
        attackers.shutdown().await;
    }
    join_under_all_attacks(&mut cluster, LIGHT).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "compares times: `cargo xtask bench timing`"]
async fn timing_a_task_takes_at_most_twice_as_long_under_each_attack_and_an_operator_joins_soon_under_all() {
    let mut cluster = start(1).await;
    for attack in ATTACKS {
        // Other programs only make tasks slower. So the quickest round counts.
        let mut before = Duration::MAX;
        let mut during = Duration::MAX;
        for round in 0..ROUNDS {
            before = before.min(task_time(&cluster, &format!("before {attack:?} {round}")).await);
            let mut attackers = JoinSet::new();
            begin(attack, HEAVY, &cluster, &mut attackers).await;
            during = during.min(task_time(&cluster, &format!("during {attack:?} {round}")).await);
            attackers.shutdown().await;
            eprintln!("{attack:?}, round {round}: a task took {before:?} before it, and {during:?} during it");
            if during <= 2 * before {
                break;
            }
        }
        report(&format!("a task during {attack:?}"), during, 2 * before);
    }
    let took = join_under_all_attacks(&mut cluster, HEAVY).await;
    report("a join during all attacks", took, JOIN_TIMEOUT);
    cluster.end().await;
}
