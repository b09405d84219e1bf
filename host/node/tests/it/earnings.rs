//! The refunds and rewards in the operator's overview. Small contracts emit the events.

use alloy_sol_types::SolEvent;
use eigenshift_api::costs::TokenReward;
use eigenshift_chain::TransactionRequest;
use eigenshift_chain::refunds::Refunded;
use eigenshift_chain::rewards::abi;
use eigenshift_node::local::setup;
use eigenshift_testing::cluster::{Cluster, Plan, within};
use eigenshift_types::{Address, B256, RegistryKind, U256};

use crate::costs::{admin_get, answer, overview, overview_when};
use crate::eigenlayer::register;

pub const PAID_SQUARES: &str = include_str!("../../../../testing/support/contracts/out/PaidSquares.json");

/// Emits its calldata: three topics, and then the data.
const ECHO: &str = "365f5f376040516020515f51606036036060a3";
/// Returns 6 from every function.
const TOKEN: &str = "60065f5260205ff3";

/// Deploys code that is given in hexadecimal.
async fn deploy(cluster: &Cluster, code: &str) -> Address {
    let data = format!("60{:02x}8060095f395ff3{code}", code.len() / 2).parse().unwrap();
    let creation = TransactionRequest { data, ..TransactionRequest::default() };
    setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner).run(&creation).await.unwrap().contract.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refunds_are_summed_from_receipts_and_survive_a_restart() {
    let topic = hex::encode(Refunded::SIGNATURE_HASH);
    assert!(PAID_SQUARES.contains(&topic), "`Fees` emits another event");
    let mut cluster = Cluster::prepare(&Plan { admin: true, ..Plan::of(1) }).await;
    // Emits `Refunded(0, msg.sender, 7)`.
    let contract = deploy(&cluster, &format!("60075f52335f7f{topic}60205fa3")).await;
    cluster.operators[0].probe = cluster.operators[0].probe.clone().submitting_to(contract);
    cluster.run(0, cluster.native(0)).await;
    for (key, refunded) in [("first", "7"), ("second", "14")] {
        cluster.leader().await;
        answer(&cluster, key).await;
        overview_when(&cluster, "the refund is counted", |overview| overview.avss[0].gas_refunded_wei == refunded)
            .await;
        cluster.stop(0).await;
        cluster.run(0, cluster.native(0)).await;
        assert_eq!(overview(&cluster).await.avss[0].gas_refunded_wei, refunded);
    }
    // The contract has paid nothing.
    answer(&cluster, "third").await;
    let is_counted = async {
        while cluster.handle(0).status().counters.get("loss/not-received") < Some(&1) {
            cluster.env.clock.sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    within("the false refund counts as a loss", is_counted).await;
    cluster.end().await;
}

/// Has `emitter` announce a submission, and returns its block.
async fn submit(cluster: &Cluster, emitter: Address, set: abi::OperatorSet, token: Address, amount: u64) -> u64 {
    let own = cluster.operators[0].keys.wallet.address();
    let rewards = [(Address::with_last_byte(1), 1000), (own, amount)]
        .map(|(operator, amount)| abi::OperatorReward { operator, amount: U256::from(amount) });
    let event = abi::OperatorDirectedOperatorSetRewardsSubmissionCreated {
        caller: set.avs,
        submissionHash: B256::ZERO,
        operatorSet: set,
        submissionNonce: U256::ZERO,
        submission: abi::OperatorDirectedRewardsSubmission {
            strategiesAndMultipliers: Vec::new(),
            token,
            operatorRewards: rewards.to_vec(),
            startTimestamp: 0,
            duration: 0,
            description: String::new(),
        },
    };
    let (topics, data) = event.encode_log_data().split();
    let calldata: Vec<u8> = topics.iter().flat_map(|topic| topic.0).chain(data.iter().copied()).collect();
    let owner = setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner);
    owner.send(emitter, calldata).await.unwrap().block.number
}

/// Mines until the node has scanned `block`, and knows the decimals of its tokens.
async fn rewards_until(cluster: &Cluster, block: u64) -> Vec<TokenReward> {
    let mining = async {
        loop {
            let rewards = overview(cluster).await.avss.remove(0).rewards_submitted.unwrap();
            if rewards.until_block >= block && rewards.tokens.iter().all(|token| token.decimals.is_some()) {
                return rewards.tokens;
            }
            for _ in 0..10 {
                cluster.embedded.as_ref().unwrap().mine_now().await.unwrap();
            }
        }
    };
    within("the rewards are scanned", mining).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_reward_for_this_operator_and_set_counts_once_even_across_a_restart() {
    let mut cluster = Cluster::prepare(&Plan { admin: true, ..Plan::of(1) }).await;
    register(&mut cluster, RegistryKind::OperatorSet).await;
    let tables = cluster.registry.tables().unwrap();
    let set = |id: u32| abi::OperatorSet { avs: tables.avs, id };
    let coordinator = deploy(&cluster, ECHO).await;
    let impostor = deploy(&cluster, ECHO).await;
    let token = deploy(&cluster, TOKEN).await;
    cluster.operators[0].setup = Box::new(move |setup| setup.rewards_coordinator = Some(coordinator));
    cluster.run(0, cluster.native(0)).await;
    overview_when(&cluster, "the first scan", |overview| overview.avss[0].rewards_submitted.is_some()).await;

    submit(&cluster, impostor, set(tables.id), token, 100).await;
    submit(&cluster, coordinator, set(tables.id + 1), token, 100).await;
    submit(&cluster, coordinator, abi::OperatorSet { avs: impostor, id: tables.id }, token, 100).await;
    let block = submit(&cluster, coordinator, set(tables.id), token, 5).await;
    let total = |amount: &str| [TokenReward { token, amount: amount.to_owned(), decimals: Some(6) }];
    assert_eq!(rewards_until(&cluster, block).await, total("5"));

    cluster.stop(0).await;
    let block = submit(&cluster, coordinator, set(tables.id), token, 2).await;
    cluster.run(0, cluster.native(0)).await;
    assert_eq!(rewards_until(&cluster, block).await, total("7"));
    let metrics = admin_get(&cluster, "/metrics").await;
    assert!(metrics.contains(&format!("token=\"{token}\"}} 7")), "{metrics}");
    cluster.end().await;
}
