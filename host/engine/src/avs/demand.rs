//! Tells the chain how soon this AVS needs new blocks, so that an idle node polls less often.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Demand;
use eigenshift_engine_outbox::Outbox;

use crate::context::AvsContext;
use crate::health::Health;
use crate::questions::backlog::Backlog;

/// An AVS is idle once it has had no work for this long. More work often follows, and most reorgs come soon.
const IDLE_DELAY: Duration = Duration::from_secs(20);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the AVS stops, unless the chain does not poll.
pub(super) async fn run(ctx: Arc<AvsContext>, outbox: Arc<Outbox>, backlog: Arc<Backlog>, health: Arc<Health>) {
    let mut declared = Arc::new(Demand::Work);
    if !ctx.chain.declare_demand(&declared) {
        return;
    }
    let mut changes = ctx.ledger.changes();
    let mut leadership = ctx.group.leadership();
    let mut last_activity = None;
    let mut idle_at = Duration::ZERO;
    loop {
        changes.mark_unchanged();
        let leader = leadership.borrow_and_update().leader;
        let unrepeated_scans = health.activity.unrepeated_scans();
        let (activity, has_work) = ctx.ledger.read(|state| {
            let activity = (state.ends, state.activations, state.members.len(), unrepeated_scans);
            (activity, !state.plans.is_empty() || !state.unsettled.is_empty() || backlog.open(state) > 0)
        });
        let has_changed = last_activity.replace(activity) != Some(activity);
        if has_changed || has_work || outbox.has_pending() {
            idle_at = ctx.now() + IDLE_DELAY;
        }
        let demand = if ctx.now() < idle_at || leader.is_none() {
            Demand::Work
        } else if leader == Some(ctx.identity.node) {
            Demand::Events
        } else {
            Demand::Background
        };
        if demand != *declared {
            health.activity.set_idle(demand != Demand::Work);
            declared = Arc::new(demand);
            ctx.chain.declare_demand(&declared);
        }
        // Under load, the ledger changes far more often than the demand can.
        tokio::select! {
            biased;
            Ok(()) = changes.changed(), if demand != Demand::Work => {}
            Ok(()) = leadership.changed() => {}
            () = ctx.env.clock.sleep(CHECK_INTERVAL) => {}
        }
    }
}
