//! Prunes the signing guard (this node's record of its signed responses) as the ledger drops old tasks.

use std::sync::Arc;
use std::time::Duration;

use crate::context::AvsContext;
use crate::signing::guard::Floor;

/// Each pruning is a write to disk.
const PRUNE_INTERVAL: Duration = Duration::from_secs(120);

pub(crate) async fn run(ctx: Arc<AvsContext>) {
    let mut pruned_to = Floor::default();
    loop {
        ctx.env.clock.sleep(PRUNE_INTERVAL).await;
        ctx.ledger.read(|state| ctx.guard.blocked.forget_ended(state));
        let floor = ctx.ledger.read(Floor::of);
        if floor == pruned_to {
            continue;
        }
        loop {
            let guard = ctx.guard.clone();
            match ctx.io_pool.run(move || guard.prune(floor)).await {
                Ok(Ok(0)) => pruned_to = floor,
                Ok(Ok(_)) => continue,
                Ok(Err(error)) => tracing::warn!("failed to prune the signing guard: {error}"),
                Err(_) => return,
            }
            break;
        }
    }
}
