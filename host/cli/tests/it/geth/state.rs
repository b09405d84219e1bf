//! Shared state under the newest fork, from the nodes' step to a claim with their proof.

use std::time::Duration;

use alloy_primitives::U256;
use eigenshift_chain::ethereum::anvil::DEVELOPMENT_ACCOUNTS;
use eigenshift_engine::status::StateProof;
use eigenshift_testing::nodes::{Geth, Testbed};

use crate::nodes::Workspace;
use crate::shared_state::points::{Points, holderCall};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs geth: `cargo xtask test geth`"]
async fn a_holder_claims_its_points_under_the_newest_fork() {
    let testbed = Testbed::start(const { &Geth::NEWEST_FORK.like_anvil() }).await;
    for account in DEVELOPMENT_ACCOUNTS {
        testbed.chain_node.fund(&account.to_string(), 1000);
    }
    let mut points = Points::start_at(Workspace::on(testbed, Duration::from_secs(1)).await, 1, 100).await;
    points.scatter_with_estimate(20).await;
    points.settle().await;

    let holder = points.read(points.token, holderCall { number: U256::ZERO }).await;
    let printed = points.workspace().command(3, &["state", "get", &holder.to_string(), "--json"]).success();
    let entry: StateProof = serde_json::from_str(&printed).unwrap();
    assert!(!points.claim(holder, &entry).await.is_zero());
}
