//! Detects reorgs, and rebroadcasts this node's dropped transactions.
//!
//! A cluster can be configured to act on events and receipts as soon as they are in a block, long before the block is finalized, so a reorg
//! can roll them back. After a reorg, a channel notifies the components that depend on those events and receipts, so that they check them
//! again.

use std::sync::Arc;

use eigenshift_types::BlockRef;
use tokio::sync::watch;

use super::Outbox;

/// After a reorg, a node rebroadcasts its unmined transactions at every new block, for this many blocks. A single attempt can fail, and the
/// missing transaction would block all later nonces.
const REBROADCAST_HEADS: u32 = 8;

struct ReorgState {
    /// The head with which the next head is compared.
    last: BlockRef,
    /// Number of further heads at which to rebroadcast.
    heads_left: u32,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Actions {
    notify: bool,
    rebroadcast: bool,
}

/// Decides what to do at a new head. `canonical` is the block now at the height of the previous head. It is none if the endpoint lags or
/// does not reply; the next head is then compared with the same block.
fn next(state: &mut ReorgState, head: BlockRef, canonical: Option<BlockRef>) -> Actions {
    let Some(canonical) = canonical else { return Actions::default() };
    let is_replaced = canonical != std::mem::replace(&mut state.last, head);
    let heads_left = if is_replaced { REBROADCAST_HEADS } else { state.heads_left };
    state.heads_left = heads_left.saturating_sub(1);
    Actions { notify: is_replaced, rebroadcast: heads_left > 0 }
}

/// Compares each new head with the previous one, and signals `reorgs` on every reorg.
pub(crate) async fn run(outbox: Arc<Outbox>, reorgs: watch::Sender<()>) {
    let chain = &outbox.ctx.chain;
    let mut heads = chain.heads();
    let mut state = ReorgState { last: heads.borrow_and_update().block, heads_left: 0 };
    while heads.changed().await.is_ok() {
        let head = *heads.borrow_and_update();
        let last = state.last;
        // A different parent means a missed head or a reorg.
        let canonical = if head.parent == last.hash {
            Some(last)
        } else {
            chain.header_by_number(last.number).await.ok().flatten().map(|header| header.block)
        };
        let actions = next(&mut state, head.block, canonical);
        if actions.notify {
            tracing::info!(former = %last, new = %head.block, "chain reorg detected");
            reorgs.send_replace(());
        }
        // The endpoint may have discarded the transactions of the replaced blocks.
        if actions.rebroadcast
            && let Ok(mined) = chain.transaction_count(outbox.funds.account).await
        {
            let unmined = outbox.records.lock().unmined(mined);
            for signed in unmined {
                if let Err(error) = chain.send(&signed).await {
                    tracing::debug!(tx = %signed.hash, "failed to rebroadcast transaction: {error}");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use eigenshift_testing::ledger::block;

    #[test]
    fn transactions_are_rebroadcast_at_eight_heads_after_a_reorg() {
        let mut state = ReorgState { last: block(10), heads_left: 0 };
        assert_eq!(next(&mut state, block(12), Some(block(10))), Actions::default(), "a head was only missed");
        assert_eq!((next(&mut state, block(13), None), state.last), (Actions::default(), block(12)));
        let other = BlockRef { hash: block(99).hash, ..block(12) };
        assert_eq!(next(&mut state, block(14), Some(other)), Actions { notify: true, rebroadcast: true });
        for head in 15..30 {
            let expected = Actions { notify: false, rebroadcast: head < 22 };
            assert_eq!(next(&mut state, block(head), Some(block(head - 1))), expected, "{head}");
        }
    }
}
