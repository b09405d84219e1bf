//! Joins with an authorization that the operator has signed offline: what members reject, and what the node itself does.

use std::sync::Arc;

use eigenshift_chain::ethereum::anvil::{AnvilNode, AnvilOptions};
use eigenshift_chain::signer::sign_join;
use eigenshift_chain::{Elsewhere, EthereumOptions};
use eigenshift_engine::Urls;
use eigenshift_engine::avs::statement::ProvenJoin;
use eigenshift_env::Env;
use eigenshift_node::identity::node_key;
use eigenshift_node::statement::Draft;
use eigenshift_testing::anvil_program;
use eigenshift_testing::cluster::{Cluster, Plan, until, wait, within};
use eigenshift_types::{Address, B256, ClusterId, Join, NodeId, NodeKey, SignedJoin};
use serde_json::json;

use crate::http::post;

type Change = fn(&mut Join);

/// Returns a join authorization that operator 1 signs after `change` is applied. It has the URLs of a running node, because members probe
/// them.
async fn authorization(cluster: &Cluster, urls_of: usize, change: Change) -> SignedJoin {
    let operator = &cluster.operators[1];
    let node = cluster.node(urls_of);
    let draft = Draft {
        data_dir: &operator.directory,
        service: cluster.service.clone(),
        operator: operator.keys.wallet.address(),
        urls: Urls { raft: node.raft_url().to_owned(), http: node.http_url().to_owned() },
        members: Some(&[cluster.http_url(0)]),
    };
    let mut join = draft.message(&cluster.env, cluster.chain.as_ref()).await.unwrap();
    change(&mut join);
    sign_join(&operator.keys.wallet, join).await.unwrap()
}

fn take_key_away(cluster: &mut Cluster, number: usize, statement: Option<SignedJoin>) {
    cluster.operators[number].setup = Box::new(move |setup| {
        setup.options.wallet = Arc::new(Elsewhere(setup.options.wallet.address()));
        setup.statement.clone_from(&statement);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_accept_an_authorization_once_within_a_week_from_its_own_node_for_their_own_cluster() {
    let env = Env::real();
    let anvil = AnvilNode::start(&AnvilOptions::new(anvil_program()), &env).await.unwrap();
    let options = EthereumOptions { poll_interval: std::time::Duration::from_millis(20), ..EthereumOptions::default() };
    let chain = anvil.connect(options, &env).await.unwrap();
    let mut cluster = Cluster::prepare(&Plan { anvil: Some(chain.clone()), ..Plan::of(2) }).await;
    // Only now, so that no transaction of the setup waits for a block.
    chain.raw_request("evm_setIntervalMining", json!([1])).await.unwrap();
    cluster.run(0, cluster.native(0)).await;
    cluster.wait_voters(1).await;
    let pass = async |days: u64| {
        let later = cluster.chain.head().await.unwrap().timestamp + days * 86_400;
        chain.raw_request("evm_increaseTime", json!([days * 86_400])).await.unwrap();
        chain.raw_request("anvil_mine", json!(["0x14"])).await.unwrap();
        within("time passes", cluster.chain.heads().wait_for(|head| head.timestamp > later)).await.unwrap();
    };
    let last_month = authorization(&cluster, 0, |_| {}).await;
    pass(30).await;
    let revoked = authorization(&cluster, 0, |_| {}).await;
    let valid = authorization(&cluster, 0, |_| {}).await;
    pass(6).await;
    let key = node_key(&env, &cluster.operators[1].directory).unwrap();
    let prove = async |statement: &SignedJoin, key: &NodeKey, attempt: u8| {
        let challenge = cluster.handle(0).challenge().challenge;
        let head = cluster.chain.head().await.unwrap();
        ProvenJoin::new(statement.clone(), key, challenge, head.block, B256::repeat_byte(attempt))
    };
    let send = async |proven: ProvenJoin| {
        post(&env, &cluster.http_url(0), &cluster.path("join/statement"), &proven).await.body
    };
    let refused = async |proven: ProvenJoin, words: &str| {
        let said = send(proven).await.to_string();
        assert!(said.contains(words), "{words}: {said}");
    };
    let changes: [(Change, &str); 5] = [
        (|join| join.cluster_id = ClusterId(B256::ZERO), "wrong-cluster"),
        (|join| join.service.chain_id = 1, "wrong-avs"),
        (|join| join.service.service_manager = Address::ZERO, "wrong-avs"),
        (|join| join.block.hash = B256::ZERO, "not on the chain"),
        (|join| join.issuer = NodeId(0), "has left"),
    ];
    for (change, words) in changes {
        refused(prove(&authorization(&cluster, 0, change).await, &key, 1).await, words).await;
    }
    refused(prove(&last_month, &key, 1).await, "older than seven days").await;
    refused(prove(&valid, &NodeKey::from_seed(&[9; 32]), 1).await, "bad-proof").await;
    refused(
        prove(&SignedJoin { signature: revoked.signature.clone(), ..valid.clone() }, &key, 1).await,
        "bad-signature",
    )
    .await;
    let fresh = prove(&valid, &key, 1).await;
    refused(ProvenJoin::new(valid.clone(), &key, B256::ZERO, fresh.block, fresh.attempt), "unknown-challenge").await;
    refused(ProvenJoin::new(valid.clone(), &key, fresh.challenge, last_month.join.block, fresh.attempt), "stale-block")
        .await;
    assert_eq!(cluster.handle(0).read(|state| state.members.len()), 1);

    let joined = send(fresh).await;
    assert!(joined["node"].is_u64(), "{joined}");
    assert_eq!(send(prove(&valid, &key, 1).await).await, joined, "the same attempt gets the same reply");
    refused(prove(&valid, &key, 2).await, "already joined with it").await;
    refused(prove(&revoked, &key, 2).await, "has a newer one").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joining_node_says_why_its_authorization_is_invalid() {
    let mut cluster = Cluster::start(Plan { running: 1, ..Plan::of(2) }).await;
    for (signed, words) in [
        (None, "has no join authorization"),
        (Some(authorization(&cluster, 0, |join| join.service.chain_id = 1).await), "another AVS, chain"),
        (Some(authorization(&cluster, 0, |join| join.node_key = Default::default()).await), "another node"),
        (Some(authorization(&cluster, 0, |_| {}).await), "different URLs"),
    ] {
        take_key_away(&mut cluster, 1, signed);
        let error = cluster.try_run(1, cluster.native(1)).await.err().unwrap();
        assert!(error.code() == "no-statement" && error.to_string().contains(words), "{words}: {error}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_new_urls_keeps_running_and_requests_a_new_authorization() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    cluster.stop(1).await;
    take_key_away(&mut cluster, 1, None);
    let (_, http) = cluster.operators[1].addresses.as_mut().unwrap();
    http.set_port(0);
    cluster.run(1, cluster.native(1)).await;
    until("it asks", || cluster.handle(1).warnings().concat().contains("eigenshift operator authorize")).await;
    let (task, _) = cluster.ended(cluster.request("meanwhile", *b"text").await).await;
    assert_eq!(cluster.signers(&task).len(), 3);

    let signed = authorization(&cluster, 1, |_| {}).await;
    cluster.stop(1).await;
    take_key_away(&mut cluster, 1, Some(signed.clone()));
    cluster.run(1, cluster.native(1)).await;
    wait(cluster.handle(0), "the new URLs", |state| {
        state.members.values().any(|member| member.join == signed).then_some(())
    })
    .await;
    assert!(cluster.handle(1).warnings().is_empty());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bootstrap_node_that_has_lost_all_but_its_key_does_not_bootstrap_the_same_cluster_again() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    // The node's own first join is what its operator would sign in a wallet.
    let signed = cluster.handle(0).read(|state| state.members[&NodeId(1)].join.clone());
    take_key_away(&mut cluster, 0, Some(signed));
    cluster.stop(0).await;
    for folder in ["avs", "raft"] {
        std::fs::remove_dir_all(cluster.operators[0].directory.join(folder)).unwrap();
    }
    let error = cluster.try_run(0, cluster.native(0)).await.err().unwrap();
    assert!(error.to_string().contains("has already bootstrapped a cluster"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newcomer_takes_no_id_that_its_key_has_had() {
    let cluster = Cluster::start(Plan { running: 1, ..Plan::of(2) }).await;
    let id = cluster.handle(0).identity().cluster;
    let folder = cluster.operators[1].directory.join("ids");
    cluster.env.disk.create_dir_all(&folder).unwrap();
    let used: Vec<String> = (2..200).map(|node| format!("{id} {node}")).collect();
    std::fs::write(folder.join(cluster.service.avs.as_str()), used.join("\n")).unwrap();
    assert_eq!(cluster.try_run(1, cluster.native(1)).await.err().unwrap().code(), "untrusted-member");
    cluster.end().await;
}
