//! Detects reorgs.
//!
//! A cluster can be configured to act on events and receipts as soon as they are in a block, long before the block is finalized, so a reorg
//! can roll them back. After a reorg, a channel notifies the components that depend on those events and receipts, so that they check them
//! again.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::{Chain, Header};
use eigenshift_env::Env;
use eigenshift_types::BlockRef;
use tokio::sync::watch;

/// How often an idle node on a fast chain checks. The check covers all of its past work. A reorg that replaces only blocks since the last
/// check goes unnoticed, so the leader's scans must reread more than this time.
const RESTING_INTERVAL: Duration = Duration::from_secs(30);

/// The last head that was compared with its predecessor, and when (monotonic).
struct Checked {
    block: BlockRef,
    at: Duration,
}

impl Checked {
    /// Whether the comparison with `head` would cost a request, and can wait.
    fn may_wait(&self, head: &Header, is_resting: bool, now: Duration) -> bool {
        let has_skipped = head.block.number > self.block.number.saturating_add(1);
        is_resting && has_skipped && now.saturating_sub(self.at) < RESTING_INTERVAL
    }
}

/// Compares new heads with the last checked one, and signals `reorgs` if that has been replaced.
pub async fn run(env: Env, chain: Arc<dyn Chain>, reorgs: watch::Sender<()>) {
    let mut heads = chain.heads();
    let mut last = Checked { block: heads.borrow_and_update().block, at: env.clock.monotonic() };
    while heads.changed().await.is_ok() {
        let head = *heads.borrow_and_update();
        if last.may_wait(&head, chain.is_resting(), env.clock.monotonic()) {
            continue;
        }
        // A different parent means a missed head or a reorg.
        if head.parent != last.block.hash {
            // If the endpoint lags or does not reply, the next head is compared with the same block.
            let Ok(Some(canonical)) = chain.header_by_number(last.block.number).await else { continue };
            if canonical.block != last.block {
                tracing::info!(former = %last.block, new = %head.block, "chain reorg detected");
                reorgs.send_replace(());
            }
        }
        last = Checked { block: head.block, at: env.clock.monotonic() };
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::block;
    use eigenshift_types::B256;

    use super::*;

    #[test]
    fn only_an_idle_node_postpones_a_check_and_only_for_skipped_blocks() {
        let last = Checked { block: block(100), at: Duration::ZERO };
        let may_wait = |(number, is_resting, seconds)| {
            let head = Header { block: block(number), parent: B256::ZERO, timestamp: 0 };
            last.may_wait(&head, is_resting, Duration::from_secs(seconds))
        };
        assert!(may_wait((110, true, 29)));
        assert_eq!([(110, true, 30), (110, false, 1), (101, true, 1), (90, true, 1)].map(may_wait), [false; 4]);
    }
}
