//! A node with native callbacks, started through `TaskConsensusManager`.

use std::sync::Arc;

use eigenshift_node::native::{
    ManagerError, NativeAvs, ObserveCallbacks, OperatorRaftConfig, Rejection, SignedTaskResponse,
    TaskConsensusCallbacks, TaskConsensusManager, median, new_avs_consensus_engine,
};
use eigenshift_node::{NodeError, NodeOptions};
use eigenshift_testing::cluster::logic::key;
use eigenshift_testing::cluster::{Cluster, Plan, until_free, within};
use eigenshift_types::keccak256;
use futures::{FutureExt, StreamExt};

/// Callbacks of an AVS that has no tasks.
fn callbacks() -> TaskConsensusCallbacks<u32, u32, SignedTaskResponse<u32>> {
    TaskConsensusCallbacks {
        version: "idle 1".into(),
        max_keys: 1,
        on_task_request: Box::new(|_| async { Ok(Vec::new()) }.boxed()),
        on_submit_task_to_leader: Box::new(|_, _, _| async { Ok(()) }.boxed()),
        on_leader_process_task_response: Box::new(|_, _, _| {
            Err(Rejection { code: "no-tasks".into(), message: "this AVS has no tasks".into() })
        }),
        is_registered_operator: Box::new(|_, _| async { Ok(true) }.boxed()),
        fetch_operator_url: Box::new(|_, _| async { Ok(None) }.boxed()),
        reports_submissions: false,
    }
}

fn manager(
    cluster: &Cluster,
    number: usize,
    options: NodeOptions,
    callbacks: TaskConsensusCallbacks<u32, u32>,
) -> TaskConsensusManager<u32, u32, SignedTaskResponse<u32>> {
    let config = OperatorRaftConfig {
        raft: options.raft,
        http: options.http,
        storage: options.data_dir,
        timing: options.timing,
        timeouts: options.timeouts,
    };
    let avs = NativeAvs { service: cluster.service.clone(), settings: cluster.settings.clone() };
    new_avs_consensus_engine(
        cluster.env.clone(),
        callbacks,
        config,
        avs,
        cluster.operators[number].keys.clone(),
        Arc::clone(&cluster.chain) as Arc<dyn eigenshift_chain::Chain>,
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_without_a_member_to_ask_does_not_start_and_can_bootstrap_a_cluster_afterwards() {
    let cluster = Cluster::prepare(&Plan::of(1)).await;
    let operator = &cluster.operators[0];
    let mut options = cluster.node_options(0, &operator.directory);
    // The second start must get the same port. The operator has its own IP address, and the system assigns no port this low.
    options.http.set_port(17_321);
    let manager = manager(&cluster, 0, options.clone(), callbacks());
    let account = operator.keys.wallet.address();
    let refused = within("the refusal", manager.initialize_raft_rpc_server(false, account)).await;
    assert!(matches!(refused, Err(ManagerError::Order(_))), "{refused:?}");
    until_free(options.http).await;
    within("the bootstrap", manager.initialize_raft_rpc_server(true, account)).await.unwrap();
    within("the node's end", manager.shutdown()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn native_callbacks_certify_the_median_of_what_their_operators_observe() {
    let cluster = Cluster::prepare(&Plan::of(3)).await;
    let managers = [(0, 30), (1, 1_000_000), (2, 10)].map(|(number, error): (usize, u32)| {
        let signing = TaskConsensusCallbacks {
            on_submit_task_to_leader: Box::new(|_, answers: Vec<u32>, signer| {
                let response = answers[0];
                async move {
                    signer
                        .sign(key(), &SignedTaskResponse { response }, keccak256(response.to_be_bytes()))
                        .await
                        .map(drop)
                }
                .boxed()
            }),
            on_leader_process_task_response: Box::new(|task, _, signed: &SignedTaskResponse<u32>| {
                Ok((task.index, key(), keccak256(signed.response.to_be_bytes())))
            }),
            ..callbacks()
        };
        let options = cluster.node_options(number, &cluster.operators[number].directory);
        manager(&cluster, number, options, signing).with_observe_callbacks::<u32>(ObserveCallbacks {
            settings: Default::default(),
            observe: Box::new(move |request, _| async move { Ok(request + error) }.boxed()),
            combine: Box::new(|_, seen| Ok(median(seen, |value| *value).into_iter().collect())),
        })
    });
    let answering = async {
        managers[0].initialize_raft_rpc_server(true, cluster.operators[0].keys.wallet.address()).await.unwrap();
        for other in &managers[1..] {
            other
                .join_existing_operator_cluster(&managers[0].http_binding_url().await.unwrap(), Default::default())
                .await
                .unwrap();
        }
        managers[0].leader_send_task_request_to_followers("one", &500).await.unwrap();
        managers[2].certificates().await.unwrap().boxed().next().await.unwrap().response
    };
    assert_eq!(within("the result", answering).await, Some(530));
    futures::future::join_all(managers.iter().map(TaskConsensusManager::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_native_node_advertises_its_hostname_and_refuses_an_invalid_url() {
    let cluster = Cluster::prepare(&Plan::of(1)).await;
    let operator = &cluster.operators[0];
    let account = operator.keys.wallet.address();
    // These stand in for forwarded ports. A sole member needs no reply from them.
    let forwarded = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let [raft, http] = forwarded.each_ref().map(|listener| listener.local_addr().unwrap().port());
    let raft = format!("https://localhost:{raft}");
    let http = format!("http://localhost:{http}");
    let manager = manager(&cluster, 0, cluster.node_options(0, &operator.directory), callbacks());

    let manager = manager.with_urls(&raft, format!("{http}/path"));
    let refused = within("the refusal", manager.initialize_raft_rpc_server(true, account)).await;
    assert!(matches!(refused, Err(ManagerError::Node(NodeError::Configuration(_)))), "{refused:?}");

    let manager = manager.with_urls(&raft, &http);
    within("the bootstrap", manager.initialize_raft_rpc_server(true, account)).await.unwrap();
    let join = manager.avs().await.unwrap().read(|state| state.members.values().next().unwrap().join.join.clone());
    assert_eq!((join.raft_url, join.http_url), (raft, http));
    within("the node's end", manager.shutdown()).await;
}
