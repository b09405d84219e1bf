//! Notices when the chain replaces blocks (a reorganisation), and sends this node's transactions again.
//!
//! Events and receipts count as soon as they are in a block, long before the chain finalizes the block. So a
//! reorganisation can take them back. The parts that depend on them watch a channel, and look again.

use std::sync::Arc;

use eigenshift_types::BlockRef;
use tokio::sync::watch;

use super::Outbox;

/// Number of heads after a reorganisation at which a node sends its transactions again. A single try can fail, and then
/// every later transaction of the account would wait for the missing one.
const SEND_AGAIN: u32 = 8;

struct Memory {
    /// The newest head that was compared.
    last: BlockRef,
    /// Heads at which this node still sends its transactions again.
    again: u32,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Actions {
    tell: bool,
    send_again: bool,
}

/// What to do at a new head. `there` is the block that the chain has now at the height of the last head. None if the endpoint is behind
/// or does not answer: then the next head is compared with the same block.
fn next(memory: &mut Memory, head: BlockRef, there: Option<BlockRef>) -> Actions {
    let Some(there) = there else { return Actions::default() };
    let is_replaced = there != std::mem::replace(&mut memory.last, head);
    let again = if is_replaced { SEND_AGAIN } else { memory.again };
    memory.again = again.saturating_sub(1);
    Actions { tell: is_replaced, send_again: again > 0 }
}

/// Compares each new head with the last one. `replaced` changes with each reorganisation.
pub(crate) async fn run(outbox: Arc<Outbox>, replaced: watch::Sender<()>) {
    let chain = &outbox.ctx.chain;
    let mut heads = chain.heads();
    let mut memory = Memory { last: heads.borrow_and_update().block, again: 0 };
    while heads.changed().await.is_ok() {
        let head = *heads.borrow_and_update();
        let last = memory.last;
        // Another parent means that this node has missed a head, or that the chain has replaced the last one.
        let there = if head.parent == last.hash {
            Some(last)
        } else {
            chain.header_by_number(last.number).await.ok().flatten().map(|header| header.block)
        };
        let actions = next(&mut memory, head.block, there);
        if actions.tell {
            tracing::info!(former = %last, new = %head.block, "the chain has replaced blocks");
            replaced.send_replace(());
        }
        // The endpoint may have forgotten the transactions that no block holds any more.
        if actions.send_again
            && let Ok(mined) = chain.transaction_count(outbox.funds.account).await
        {
            let unmined = outbox.records.lock().unmined(mined);
            for signed in unmined {
                if let Err(error) = chain.send(&signed).await {
                    tracing::debug!(tx = %signed.hash, "transaction not sent again: {error}");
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
    fn transactions_are_sent_again_at_eight_heads_after_the_old_height_has_another_hash() {
        let mut memory = Memory { last: block(10), again: 0 };
        assert_eq!(next(&mut memory, block(12), Some(block(10))), Actions::default(), "a head was only missed");
        assert_eq!((next(&mut memory, block(13), None), memory.last), (Actions::default(), block(12)));
        let other = BlockRef { hash: block(99).hash, ..block(12) };
        assert_eq!(next(&mut memory, block(14), Some(other)), Actions { tell: true, send_again: true });
        for head in 15..30 {
            let expected = Actions { tell: false, send_again: head < 22 };
            assert_eq!(next(&mut memory, block(head), Some(block(head - 1))), expected, "{head}");
        }
    }
}
