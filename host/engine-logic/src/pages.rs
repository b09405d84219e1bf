//! Reads a fact about many consecutive questions of an `AvsBase` in one request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use alloy_sol_types::SolCall;
use eigenshift_chain::calls::{Call, read_all};
use eigenshift_chain::{Chain, Error};
use eigenshift_engine_reads::bulk::Bulk;
use eigenshift_types::{Address, B256, BlockRef, Bytes};

const PAGE_QUESTIONS: u32 = 64;
/// Enough for the default of `max-open-tasks`, with two functions at three blocks.
const MAX_PAGES: usize = 32;
/// After an endpoint has refused a page, as one without state overrides does, this many are not requested.
const SKIPPED_PAGES: u32 = 256;

#[derive(Hash, PartialEq, Eq)]
struct Page {
    contract: Address,
    selector: [u8; 4],
    first: u32,
    at: B256,
    /// A reorg may orphan `at`, which only a new request shows.
    head: B256,
}

pub(crate) struct Pages {
    chain: Arc<dyn Chain>,
    replies: Bulk<Page, u32, Vec<Bytes>, MAX_PAGES>,
    skips: AtomicU32,
}

impl Pages {
    pub fn new(chain: Arc<dyn Chain>) -> Self {
        Self { chain, replies: Bulk::default(), skips: AtomicU32::new(0) }
    }

    /// Returns the reply to `call(index)` after the block `at`. With `None`, the caller makes that call alone, which also shows why
    /// it fails.
    pub async fn reply<C: SolCall>(
        &self,
        (contract, index): (Address, u32),
        call: fn(u32) -> C,
        at: BlockRef,
    ) -> Option<Bytes> {
        let first = index - index % PAGE_QUESTIONS;
        let head = self.chain.heads().borrow().block.hash;
        let page = Page { contract, selector: C::SELECTOR, first, at: at.hash, head };
        let read = async {
            if self.skips.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok() {
                return None;
            }
            let calls = (0..PAGE_QUESTIONS).map(|offset| Call::of(contract, &call(first + offset))).collect();
            let replies = read_all(&*self.chain, calls, at.hash).await;
            // An older block's state may be pruned.
            if at.hash == head
                && matches!(replies, Err(Error::Refused { .. } | Error::Malformed(_) | Error::TooLarge { .. }))
            {
                self.skips.store(SKIPPED_PAGES, Ordering::Relaxed);
            }
            replies.ok()
        };
        let replies = self.replies.get(page, index, read).await?;
        replies.get((index - first) as usize).filter(|reply| !reply.is_empty()).cloned()
    }
}
