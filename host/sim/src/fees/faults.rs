//! The random faults of `--fees`. They run beside the other faults of a seed.

use std::time::Duration;

use eigenshift_chain::{Bid, Chain, Error};
use tokio::time::{Instant, sleep};

use super::{cheap_bid, send_foreign, set_base_fee};
use crate::cluster::{Cluster, Operator};
use crate::draw::{any, seconds};

/// New faults begin for this long.
const PERIOD_SECONDS: u64 = 60;
/// Long enough for a transaction to count as stuck, and for an account to count as blocked.
const MAX_HOLD_SECONDS: u64 = 30;
const MAX_PAUSE_SECONDS: u64 = 10;
/// At this base fee, even an empty transaction exceeds every daily limit.
const SPIKE_GWEI: u64 = 100_000;

/// For how long the faults of one call to [`during`] can hold up answers.
pub fn max_delay(cluster: &Cluster) -> Duration {
    Duration::from_secs(if cluster.fees.has_faults { PERIOD_SECONDS + MAX_PAUSE_SECONDS + MAX_HOLD_SECONDS } else { 0 })
}

/// Runs `work`, with faults if the run has `--fees`. When it returns, only pruned state remains of them.
pub async fn during<T>(cluster: &Cluster, work: impl Future<Output = T>) -> T {
    if !cluster.fees.has_faults {
        return work.await;
    }
    for operator in &cluster.operators {
        operator.endpoint.missing.lock().old_state |= !cluster.fee_dice.once_in(4);
    }
    let end = Instant::now() + Duration::from_secs(PERIOD_SECONDS);
    futures::future::join3(work, move_fees(cluster, end), disturb_operators(cluster, end)).await.0
}

async fn move_fees(cluster: &Cluster, end: Instant) {
    let dice = &cluster.fee_dice;
    while Instant::now() < end {
        sleep(seconds(dice, MAX_PAUSE_SECONDS)).await;
        let gwei = match dice.below(4) {
            0 => SPIKE_GWEI,
            // Above the limits of some operators.
            1 => 7 + dice.below(14),
            _ => 3 + dice.below(4),
        };
        // Rise just after an operator has sent a transaction, so that it is left pending.
        let start = Instant::now();
        while Instant::now() < end && cluster.endpoints().all(|endpoint| endpoint.sent_after(start).is_none()) {
            sleep(Duration::from_millis(100)).await;
        }
        set_base_fee(cluster, gwei).await;
        sleep(seconds(dice, MAX_HOLD_SECONDS)).await;
        set_base_fee(cluster, 1).await;
    }
}

async fn disturb_operators(cluster: &Cluster, end: Instant) {
    let dice = &cluster.fee_dice;
    while Instant::now() < end {
        sleep(seconds(dice, MAX_PAUSE_SECONDS)).await;
        let Some(victim) = any(cluster, dice) else { return };
        // The node may take a nonce before the other program does.
        if let Err(error) = disturb(cluster, victim).await {
            tracing::info!("no foreign transaction: {error}");
        }
    }
}

#[derive(Clone, Copy, Debug, Hash)]
enum Fault {
    ForeignTransaction,
    BlockedAccount,
    Eviction,
    Indexing,
    PrunedLogs,
}

const FAULTS: [Fault; 5] =
    [Fault::ForeignTransaction, Fault::BlockedAccount, Fault::Eviction, Fault::Indexing, Fault::PrunedLogs];

/// Injects one fault into an operator's account or endpoint, waits, and repairs it.
async fn disturb(cluster: &Cluster, victim: &Operator) -> Result<(), Error> {
    let Cluster { chain, fee_dice: dice, .. } = cluster;
    let Some(fault) = FAULTS.get(dice.below(FAULTS.len() as u64) as usize).copied() else { return Ok(()) };
    let account = victim.keys.wallet.address();
    let hold = seconds(dice, MAX_HOLD_SECONDS);
    let nonce = chain.pending_count(account).await?;
    tracing::info!("{fault:?} at operator {}, whose next nonce is {nonce}", victim.number);
    cluster.world.note((victim.number, fault));
    match fault {
        Fault::ForeignTransaction => send_foreign(cluster, victim, nonce, Bid::default()).await?,
        Fault::BlockedAccount => {
            send_foreign(cluster, victim, nonce, cheap_bid()).await?;
            sleep(hold).await;
            if dice.once_in(2) {
                chain.evict(account).await?;
            } else {
                send_foreign(cluster, victim, nonce, Bid::default()).await?;
            }
        }
        Fault::Eviction | Fault::Indexing => {
            victim.endpoint.missing.lock().index = matches!(fault, Fault::Indexing);
            for _ in 0..10 {
                sleep(hold / 20).await;
                chain.evict(account).await?;
            }
            victim.endpoint.missing.lock().index = false;
        }
        Fault::PrunedLogs => {
            let head = cluster.head().number;
            victim.endpoint.missing.lock().logs_before = head.saturating_sub(dice.below(8));
            sleep(hold).await;
            victim.endpoint.missing.lock().logs_before = 0;
        }
    }
    Ok(())
}
