//! Joins that are signed by an appointee or by a retired key, on EigenLayer's own `PermissionController`.

use std::sync::Arc;

use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::registry::permissions::{Controller, Permission};
use eigenshift_chain::{Elsewhere, Wallet};
use eigenshift_engine::Urls;
use eigenshift_engine::avs::join::JoinError;
use eigenshift_node::local::setup;
use eigenshift_node::statement::Draft;
use eigenshift_testing::cluster::{Cluster, Plan, until, within};
use eigenshift_types::{Join, NodeId, NodeKey, RegistryKind, SignedJoin};

use crate::eigenlayer::register;

sol! {
    function addPendingAdmin(address account, address admin);
    function acceptAdmin(address account);
}

fn sign(signer: &Wallet, join: Join) -> SignedJoin {
    SignedJoin { signature: signer.sign_hash(join.signing_hash()).unwrap(), join }
}

/// Appoints or revokes a signer of operator 0.
async fn set_appointed(cluster: &Cluster, signer: &Wallet, is_appointed: bool) {
    let chain = cluster.chain.as_ref();
    let wallet = &cluster.operators[0].keys.wallet;
    let head = chain.head().await.unwrap().block.hash;
    let controller = Controller::find(chain, cluster.registry, head).await.unwrap().unwrap();
    let permission = Permission::join(cluster.service.service_manager);
    let request = if is_appointed {
        controller.appoint(wallet.address(), signer.address(), permission)
    } else {
        controller.revoke(wallet.address(), signer.address(), permission)
    };
    setup(chain, &cluster.env, wallet).run(&request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_an_appointee_bootstraps_a_cluster_and_its_node_is_removable_once_it_is_revoked() {
    let mut cluster = Cluster::prepare(&Plan::of(2)).await;
    register(&mut cluster, RegistryKind::OperatorSet).await;
    // The authorization needs the node's ports, which a first run chooses.
    cluster.run(0, cluster.native(0)).await;
    let urls = Urls { raft: cluster.node(0).raft_url().to_owned(), http: cluster.http_url(0) };
    cluster.stop(0).await;
    let data_dir = cluster.operators[0].directory.clone();
    for folder in ["avs", "raft"] {
        std::fs::remove_dir_all(data_dir.join(folder)).unwrap();
    }
    let operator = cluster.operators[0].keys.wallet.address();
    let draft = Draft { data_dir: &data_dir, service: cluster.service.clone(), operator, urls, members: None };
    let join = draft.message(&cluster.env, cluster.chain.as_ref()).await.unwrap();
    let signer = Wallet::from_bytes(&[7; 32]).unwrap();
    let statement = sign(&signer, join.clone());
    cluster.operators[0].setup = Box::new(move |setup| {
        setup.options.wallet = Arc::new(Elsewhere(operator));
        setup.statement = Some(statement.clone());
    });

    let error = cluster.try_run(0, cluster.native(0)).await.err().unwrap();
    assert!(error.to_string().contains("--join-signer"), "{error}");
    set_appointed(&cluster, &signer, true).await;
    cluster.run(0, cluster.native(0)).await;
    cluster.run(1, cluster.native(1)).await;
    cluster.wait_voters(2).await;
    let error = cluster.handle(1).remove_member(NodeId(1)).await.unwrap_err();
    assert!(error.to_string().contains("still registered"), "{error}");

    set_appointed(&cluster, &signer, false).await;
    let challenge = cluster.handle(1).challenge();
    let block = cluster.chain.head().await.unwrap().block;
    let again = sign(&signer, Join { block, issuer: challenge.issuer, challenge: challenge.challenge, ..join });
    let refusal = JoinError::UnauthorizedSigner { signer: signer.address(), operator };
    assert_eq!(cluster.handle(1).join(again).await.err(), Some(refusal));

    // A node checks all delegations when it starts.
    cluster.stop(0).await;
    cluster.run(0, cluster.native(0)).await;
    until("the node is told", || {
        cluster.handle(0).warnings().concat().contains("this node's observations do not count")
    })
    .await;
    let removing = async {
        while cluster.handle(1).read(|state| state.member_of(operator).is_some()) {
            // There may be no leader yet, and the reply is lost if the removed node leads.
            let _ = cluster.handle(1).remove_member(NodeId(1)).await;
            cluster.blocks(1).await;
        }
    };
    within("the node is removed", removing).await;
}

/// Makes the cluster's owner the only admin of an operator.
async fn retire_key(cluster: &Cluster, operator: &Wallet) {
    let chain = cluster.chain.as_ref();
    let account = operator.address();
    let head = chain.head().await.unwrap().block.hash;
    let controller = Controller::find(chain, cluster.registry, head).await.unwrap().unwrap();
    let controller = controller.appoint(account, account, Permission::join(account)).to.unwrap();
    let adding = addPendingAdminCall { account, admin: cluster.owner.address() };
    setup(chain, &cluster.env, operator).send(controller, adding.abi_encode()).await.unwrap();
    setup(chain, &cluster.env, &cluster.owner)
        .send(controller, acceptAdminCall { account }.abi_encode())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_a_retired_key_cannot_evict_its_node_which_stays_and_is_warned() {
    let mut cluster = Cluster::prepare(&Plan::of(2)).await;
    register(&mut cluster, RegistryKind::OperatorSet).await;
    for number in 0..2 {
        cluster.run(number, cluster.native(number)).await;
    }
    cluster.wait_voters(2).await;
    let leaked = cluster.operators[1].keys.wallet.clone();
    let node = cluster.handle(1).identity().node;
    retire_key(&cluster, &leaked).await;

    let current = cluster.handle(0).read(|state| state.members[&node].join.join.clone());
    let challenge = cluster.handle(0).challenge();
    let block = cluster.chain.head().await.unwrap().block;
    let node_key = NodeKey::from_seed(&[6; 32]).public();
    let join = Join { block, node_key, issuer: challenge.issuer, challenge: challenge.challenge, ..current };
    let refusal = cluster.handle(0).join(sign(&leaked, join)).await.err();
    assert_eq!(refusal, Some(JoinError::RetiredKey(leaked.address())));
    let error = cluster.handle(0).remove_member(node).await.unwrap_err();
    assert!(error.to_string().contains("still registered"), "{error}");

    // A node checks its key when it starts.
    cluster.stop(1).await;
    cluster.run(1, cluster.native(1)).await;
    until("the node is warned", || cluster.handle(1).warnings().concat().contains("is retired on EigenLayer")).await;
    assert_eq!(cluster.handle(1).identity().node, node);
    cluster.end().await;
}
