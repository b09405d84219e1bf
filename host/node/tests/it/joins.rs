//! Bad join requests over HTTP. The node refuses each with its own code, counts it, and changes nothing.

use eigenshift_chain::Wallet;
use eigenshift_chain::signer::sign_join;
use eigenshift_engine::avs::join::Challenge;
use eigenshift_ledger::settings::LEDGER_VERSION;
use eigenshift_node::{Node, NodeOptions};
use eigenshift_testing::cluster::{Cluster, Plan, within};
use eigenshift_testing::registry::Server;
use eigenshift_types::{Address, B256, BlockRef, ClusterId, Join, NodeId, NodeKey, Outcome, SignedJoin};
use serde_json::Value;

use crate::http::{Answer, ask, post};

/// How often a join is tried again because its block became too old on the way.
const TRIES: usize = 20;

/// Lets operator 1 ask to join a cluster in which operator 0 is alone.
struct Door {
    cluster: Cluster,
    url: String,
}

impl Door {
    async fn open() -> Self {
        let cluster = Cluster::start(Plan { running: 1, ..Plan::of(2) }).await;
        let url = cluster.http_url(0);
        Self { cluster, url }
    }

    async fn challenge(&self) -> Challenge {
        let path = self.cluster.path("join/challenge");
        let answer = post(&self.cluster.env, &self.url, &path, &serde_json::json!({ "ledger": LEDGER_VERSION })).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        serde_json::from_value(answer.body).unwrap()
    }

    /// A valid join request of operator 1, before it is signed.
    async fn message(&self) -> Join {
        let challenge = self.challenge().await;
        Join {
            service: challenge.service,
            cluster_id: challenge.cluster_id,
            operator: self.wallet().address(),
            // The node tries the URLs, so somebody must listen there.
            raft_url: self.cluster.node(0).raft_url().to_owned(),
            http_url: self.url.clone(),
            node_key: NodeKey::from_seed(&[9; 32]).public(),
            block: self.cluster.chain.head().await.unwrap().block,
            issuer: challenge.issuer,
            challenge: challenge.challenge,
        }
    }

    fn wallet(&self) -> &Wallet {
        &self.cluster.operators[1].keys.wallet
    }

    async fn send(&self, signed: &SignedJoin) -> Answer {
        post(&self.cluster.env, &self.url, &self.cluster.path("join"), signed).await
    }

    /// Sends joins of operator 1 until it is a member. Returns the join that counted.
    async fn joins(&self) -> SignedJoin {
        for _ in 0..TRIES {
            let signed = sign_join(self.wallet(), self.message().await).await.unwrap();
            let answer = self.send(&signed).await;
            if answer.status == 409 && answer.body["code"] == "stale-block" {
                continue;
            }
            assert_eq!(answer.status, 200, "{answer:?}");
            assert_eq!(self.members(), 2);
            return signed;
        }
        panic!("the block was too old {TRIES} times");
    }

    fn members(&self) -> usize {
        self.cluster.handle(0).read(|state| state.members.len())
    }

    fn count(&self, code: &str) -> u64 {
        self.cluster.handle(0).counters().get("join-refused", code)
    }

    /// Changes a valid join, signs it with `wallet` and sends it. The node must refuse it with `expected`: HTTP status,
    /// code.
    async fn refused(&self, what: &str, wallet: &Wallet, change: impl Fn(&mut Join), expected: (u16, &str)) {
        for _ in 0..TRIES {
            let mut join = self.message().await;
            change(&mut join);
            let before = self.count(expected.1);
            let answer = self.send(&sign_join(wallet, join).await.unwrap()).await;
            let found = answer.refusal();
            // On a busy machine, two blocks may pass before the join arrives.
            if found.1 == "stale-block" && expected.1 != "stale-block" {
                continue;
            }
            assert_eq!(found, (expected.0, expected.1.to_owned()), "{what}: {answer:?}");
            assert_eq!(self.count(expected.1), before + 1, "{what}: counted");
            assert_eq!(self.members(), 1, "{what}: nobody joined");
            return;
        }
        panic!("{what}: the block was too old {TRIES} times");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_bad_join_has_its_code_and_lets_nobody_in() {
    let door = Door::open().await;
    let own = door.wallet().clone();
    let outsider = Wallet::random(&door.cluster.env).unwrap();
    let env = door.cluster.env.clone();
    let path = door.cluster.path("join");

    for (what, body, status, code) in [
        ("no JSON", b"{\"join\":".to_vec(), 400, "malformed"),
        ("no join", b"{}".to_vec(), 400, "malformed"),
        ("not even text", vec![0xff, 0xfe, 0], 400, "malformed"),
        ("nothing", Vec::new(), 400, "malformed"),
        ("too large", vec![b' '; 17 * 1024], 413, "too-large"),
    ] {
        let before = door.count(code);
        let answer = ask(&env, &door.url, "POST", &path, &[], &body).await;
        assert_eq!(answer.refusal(), (status, code.to_owned()), "{what}: {answer:?}");
        assert_eq!(door.count(code), before + 1, "{what}");
    }
    let mut extra = serde_json::to_value(sign_join(&own, door.message().await).await.unwrap()).unwrap();
    extra["trust-me"] = Value::Bool(true);
    let answer = post(&env, &door.url, &path, &extra).await;
    assert_eq!(answer.refusal(), (400, "malformed".to_owned()), "an unknown field");

    // The first look-ups are free for everybody.
    let unregistered = |join: &mut Join| join.operator = outsider.address();
    door.refused("unregistered", &outsider, unregistered, (403, "not-registered")).await;

    for _ in 0..20 {
        door.cluster.embedded.as_ref().unwrap().mine_now().await.unwrap();
    }
    let old = door.cluster.chain.header_by_number(1).await.unwrap().unwrap().block;
    door.refused("unknown challenge", &own, |join| join.challenge = B256::repeat_byte(1), (403, "unknown-challenge"))
        .await;
    door.refused("another issuer's", &own, |join| join.issuer = NodeId(77), (403, "unknown-challenge")).await;
    door.refused("stale block", &own, |join| join.block = old, (409, "stale-block")).await;
    let made_up = |join: &mut Join| join.block = BlockRef { hash: B256::repeat_byte(2), ..join.block };
    door.refused("made-up block", &own, made_up, (409, "stale-block")).await;
    let far = |join: &mut Join| join.block.number += 1_000_000;
    door.refused("future block", &own, far, (409, "stale-block")).await;
    let other_avs = |join: &mut Join| join.service.avs = "other".parse().unwrap();
    door.refused("another AVS", &own, other_avs, (409, "wrong-avs")).await;
    door.refused("another chain", &own, |join| join.service.chain_id += 1, (409, "wrong-avs")).await;
    let other_manager = |join: &mut Join| join.service.service_manager = Address::repeat_byte(8);
    door.refused("another service manager", &own, other_manager, (409, "wrong-avs")).await;
    let other_cluster = |join: &mut Join| join.cluster_id = ClusterId(B256::repeat_byte(3));
    door.refused("another cluster", &own, other_cluster, (409, "wrong-cluster")).await;
    let closed = |join: &mut Join| join.http_url = "http://127.0.0.1:9".to_owned();
    door.refused("nobody listens for responses", &own, closed, (422, "unreachable-url")).await;
    let closed = |join: &mut Join| join.raft_url = "https://127.0.0.1:9".to_owned();
    door.refused("nobody listens for Raft", &own, closed, (422, "unreachable-url")).await;
    for url in ["http://127.0.0.1:80/path", "http://127.0.0.1:80?query", "http://me@127.0.0.1:80"] {
        door.refused(url, &own, |join| join.http_url = url.to_owned(), (422, "bad-url")).await;
    }
    for url in ["", "ftp://127.0.0.1:1", "http://127.0.0.1", "127.0.0.1:80", "http://:80", "not a url"] {
        door.refused(url, &own, |join| join.http_url = url.to_owned(), (422, "bad-url")).await;
        door.refused(url, &own, |join| join.raft_url = url.to_owned(), (422, "bad-url")).await;
    }
    let tls = |join: &mut Join| join.http_url = join.http_url.replacen("http", "https", 1);
    door.refused("responses over TLS, which nobody could post", &own, tls, (422, "bad-url")).await;
    let long = format!("http://{}.example:80", "a".repeat(300));
    door.refused("long URL", &own, |join| join.http_url.clone_from(&long), (422, "bad-url")).await;
    door.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deeply_nested_reply_of_the_joining_node_only_refuses_its_join() {
    let door = Door::open().await;
    let server = Server::registry();
    let [_, through_strings] = eigenshift_testing::nested::json();
    server.put("/eigen/node", through_strings);
    door.refused("nested", door.wallet(), |join| join.http_url = server.url(""), (422, "unreachable-url")).await;
    door.joins().await;
    door.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_that_its_operator_did_not_sign_is_refused() {
    let door = Door::open().await;
    let own = door.wallet().clone();
    let outsider = Wallet::random(&door.cluster.env).unwrap();
    // Signed by another account. `sign_join` refuses to do that, so the test puts the signature together.
    let join = door.message().await;
    let signature = outsider.sign_hash(join.signing_hash()).unwrap();
    let forged = SignedJoin { join, signature };
    // Changed after it was signed.
    let mut changed = sign_join(&own, door.message().await).await.unwrap();
    changed.join.http_url = "http://127.0.0.1:10".to_owned();
    let cut = SignedJoin { signature: vec![1; 64].into(), ..sign_join(&own, door.message().await).await.unwrap() };
    for (what, signed) in [("forged", forged), ("changed", changed), ("cut", cut)] {
        let answer = door.send(&signed).await;
        assert_eq!(answer.refusal(), (403, "bad-signature".to_owned()), "{what}");
    }
    assert_eq!((door.count("bad-signature"), door.members()), (3, 1));
    door.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_counts_once() {
    let door = Door::open().await;
    let signed = door.joins().await;
    let members = || door.cluster.handle(0).read(|state| state.members.keys().copied().collect::<Vec<_>>());
    let applied = members();
    let again = door.send(&signed).await;
    assert_eq!(again.refusal(), (403, "unknown-challenge".to_owned()));
    assert_eq!((members(), door.count("unknown-challenge")), (applied, 1));
    door.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_joins_after_outsiders_took_many_challenges() {
    let door = Door::open().await;
    for _ in 0..1_100 {
        door.challenge().await;
    }
    door.joins().await;
    door.cluster.end().await;
}

/// A look-up takes several requests to the chain's endpoint, and an account costs nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accounts_that_are_not_registered_cause_few_look_ups_and_an_operator_joins_meanwhile() {
    const OUTSIDERS: u64 = 40;
    let door = Door::open().await;
    for _ in 0..OUTSIDERS {
        let outsider = Wallet::random(&door.cluster.env).unwrap();
        let join = Join { operator: outsider.address(), ..door.message().await };
        door.send(&sign_join(&outsider, join).await.unwrap()).await;
    }
    let looked_up = door.count("not-registered");
    let refused = door.count("too-many-joins");
    assert!(looked_up < OUTSIDERS / 2 && refused > 0, "{looked_up} accounts were looked up, {refused} were not");
    door.joins().await;
    door.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_without_tls_reach_each_other_at_localhost() {
    let mut cluster = Cluster::prepare(&Plan::of(2)).await;
    for number in 0..2 {
        let raft = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let options = NodeOptions {
            raft,
            raft_url: Some(format!("http://localhost:{}", raft.port())),
            insecure_dev: true,
            ..cluster.node_options(number, &cluster.operators[number].directory)
        };
        let node = Node::start(cluster.env.clone(), options).await.unwrap();
        let avs = cluster.avs_options(number, cluster.native(number)).await;
        let handle = within("a node's start", node.add(avs)).await.unwrap();
        cluster.operators[number].running = Some((node, handle));
    }
    cluster.wait_voters(2).await;
    let index = cluster.request("both sign", vec![1]).await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    for number in 0..2 {
        cluster.node(number).clone().shutdown().await;
    }
}
