//! Prunes the signing guard as the ledger forgets tasks.

use std::sync::Arc;

use crate::desk::Desk;
use crate::guard::Floor;

pub(crate) async fn run(desk: Arc<Desk>) {
    let mut done = Floor::default();
    loop {
        desk.env.clock.sleep(desk.timeouts.overdue * 2).await;
        let Some(floor) = desk.ledger.read(Floor::of).filter(|floor| *floor != done) else { continue };
        loop {
            let guard = desk.guard.clone();
            match desk.io_pool.run(move || guard.prune(floor)).await {
                Ok(Ok(0)) => done = floor,
                Ok(Ok(_)) => continue,
                Ok(Err(error)) => tracing::warn!("the signing guard is not pruned: {error}"),
                Err(_) => return,
            }
            break;
        }
    }
}
