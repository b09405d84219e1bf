//! Prunes the signing guard as the ledger forgets tasks.

use std::sync::Arc;

use crate::context::AvsContext;
use crate::signing::guard::Floor;

pub(crate) async fn run(ctx: Arc<AvsContext>) {
    let mut done = Floor::default();
    loop {
        ctx.env.clock.sleep(ctx.timeouts.overdue * 2).await;
        let Some(floor) = ctx.ledger.read(Floor::of).filter(|floor| *floor != done) else { continue };
        loop {
            let guard = ctx.guard.clone();
            match ctx.io_pool.run(move || guard.prune(floor)).await {
                Ok(Ok(0)) => done = floor,
                Ok(Ok(_)) => continue,
                Ok(Err(error)) => tracing::warn!("failed to prune the signing guard: {error}"),
                Err(_) => return,
            }
            break;
        }
    }
}
