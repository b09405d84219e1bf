//! Decides which blocks of the AVS's chain count as newest, confirmed or final.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use eigenshift_chain::pace::{Pace, Tolerance};
use eigenshift_chain::{Chain, Error, Header};
use eigenshift_engine_reads::confirmed::{self, MAX_ENDPOINT_LAG_BLOCKS, MAX_ENDPOINT_LAG_TIME};
use eigenshift_engine_reads::pace::blocks_in;
use eigenshift_types::BlockRef;

use crate::context::AvsContext;

/// The interval between checks of final blocks while a cluster is idle. 32 blocks are an epoch of Ethereum.
const IDLE_CHECK_INTERVAL: Tolerance = Tolerance::new(32, Duration::from_secs(120));

/// Whether an idle node repeats a check of final blocks, which it last ran when its head was `checked_at`.
pub(crate) fn is_idle_check_due(checked_at: Option<u64>, head: u64, pace: Option<Pace>) -> bool {
    checked_at.is_none_or(|checked_at| head.abs_diff(checked_at) >= IDLE_CHECK_INTERVAL.blocks(pace))
}

/// Whether the block `number` is further ahead of `head` than the lag of this node's endpoint can explain.
pub(crate) async fn is_far_ahead(chain: &dyn Chain, head: Header, number: u64) -> Result<bool, Error> {
    let distance = number.saturating_sub(head.block.number);
    Ok(distance > MAX_ENDPOINT_LAG_BLOCKS && distance > blocks_in(chain, head, MAX_ENDPOINT_LAG_TIME).await?)
}

/// Whether a block has enough confirmations and is still canonical.
pub(crate) async fn is_confirmed(ctx: &AvsContext, block: BlockRef) -> Result<bool, Error> {
    let is_deep_enough =
        polled_confirmed_number(ctx).await? >= Some(block.number) || confirmed_number(ctx).await? >= Some(block.number);
    Ok(is_deep_enough && ctx.chain.is_canonical(block).await?)
}

/// [`confirmed::number`] with the cluster's setting.
pub(crate) async fn confirmed_number(ctx: &AvsContext) -> Result<Option<u64>, Error> {
    confirmed::number(&*ctx.chain, ctx.setting(|settings| settings.confirmations)).await
}

/// [`confirmed::polled_number`] with the cluster's setting.
pub(crate) async fn polled_confirmed_number(ctx: &AvsContext) -> Result<Option<u64>, Error> {
    confirmed::polled_number(&*ctx.chain, ctx.setting(|settings| settings.confirmations)).await
}

/// Reads the newest block for concurrent callers with one request. A caller never gets the reply to a request that began before its call.
#[derive(Default)]
pub(crate) struct FreshHead {
    /// The number of requests that have begun.
    requests: AtomicU64,
    /// The reply to the last request.
    last: tokio::sync::Mutex<Option<Result<Header, Error>>>,
}

impl FreshHead {
    pub async fn read(&self, ctx: &AvsContext) -> Result<Header, Error> {
        let requests_before = self.requests.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some(reply) = last.as_ref().filter(|_| self.requests.load(Ordering::SeqCst) > requests_before) {
            return reply.clone();
        }
        // If this call is cancelled, the next one must not take the old reply for the new one.
        *last = None;
        self.requests.fetch_add(1, Ordering::SeqCst);
        last.insert(ctx.chain.head().await).clone()
    }
}

/// The polled head if it has reached `block`. Otherwise asks the endpoint, whose head may still be lower.
pub(crate) async fn head_from(ctx: &AvsContext, block: BlockRef) -> Result<BlockRef, Error> {
    let polled = ctx.chain.heads().borrow().block;
    if polled == block || polled.number > block.number { Ok(polled) } else { Ok(ctx.chain.head().await?.block) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_check_runs_225_times_a_day_with_12_second_blocks() {
        let mut checked_at = None;
        let mut checks = 0;
        for head in 0..7_200 {
            if is_idle_check_due(checked_at, head, None) {
                checked_at = Some(head);
                checks += 1;
            }
        }
        assert_eq!(checks, 225);
        assert!(is_idle_check_due(checked_at, 7_000, None), "a reorg has shortened the chain");
    }
}
