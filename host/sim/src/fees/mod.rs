//! What a production chain adds: moving fees, spending limits, foreign transactions and pruned history.

pub mod faults;

use eigenshift_chain::{Bid, Chain, Error, Fees, TransactionRequest};
use eigenshift_types::{Amount, Bytes};

use crate::cluster::limits::{GWEI, WITHIN_LIMITS};
use crate::cluster::{Cluster, Operator};
use crate::report::{fail, required};

/// Checks the fees in the receipts. A run is shorter than a day.
pub async fn check_daily_limits(cluster: &Cluster) {
    for endpoint in cluster.endpoints() {
        let paid = Amount(endpoint.bill().await.paid);
        let limit = endpoint.limits.daily_amount();
        if paid > limit {
            fail(WITHIN_LIMITS, format_args!("one has paid {paid}, and its daily limit is {limit}"));
        }
    }
}

/// Takes effect with the next block.
pub async fn set_base_fee(cluster: &Cluster, gwei: u64) {
    tracing::info!("the base fee becomes {gwei} gwei");
    cluster.world.note(("base fee", gwei));
    required(cluster.chain.set_base_fee(gwei * GWEI).await);
}

/// A bid below every base fee of a run.
pub fn cheap_bid() -> Bid {
    let mut bid = Bid::default();
    bid.floor = Some(Fees { max: 1_000, tip: 1_000 });
    bid.max_fee_per_gas = Some(1_000);
    bid.is_cancellation = true;
    bid
}

/// Sends a transaction from an operator's account, as another program would.
pub async fn send_foreign(cluster: &Cluster, operator: &Operator, nonce: u64, bid: Bid) -> Result<(), Error> {
    let request = TransactionRequest::call(cluster.owner.address(), Bytes::new());
    let signed = cluster.chain.prepare_bid(&operator.keys.wallet, &request, nonce, bid).await?;
    cluster.chain.send(&signed).await
}
