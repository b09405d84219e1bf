//! Graceful shutdown of an AVS.

use std::time::Duration;

use eigenshift_ledger::Task;

use super::AvsHandle;

impl AvsHandle {
    /// Transfers leadership to a healthy voter, if there is one, and drains the tasks that this node aggregates. Stops waiting after
    /// `limit`, even in the middle of a transfer. The leader then marks this node as down and reassigns its tasks, with their transactions,
    /// to another member.
    #[eigenshift_env::boxed]
    pub async fn retire(&self, limit: Duration) {
        self.health.stop();
        self.ctx.env.timeout(limit, self.drain()).await;
    }

    /// Has no timeout of its own: each unreachable transfer target costs several election timeouts.
    async fn drain(&self) {
        let ctx = &self.ctx;
        let mut changes = self.changes();
        loop {
            changes.borrow_and_update();
            // True if no other voter can take over. This node then shuts down while it is still the leader.
            let must_lead =
                self.leads() && !ctx.group.transfer_to_successor().await && ctx.group.successors().is_empty();
            let node = ctx.identity.node;
            // A long call may take minutes. The other operators deliver their responses to the next aggregator.
            let may_end_soon =
                |task: &Task| !task.certificates.is_empty() || !ctx.long_calls.is_working_on(&task.trigger, &task.spec);
            let is_busy =
                self.read(|state| state.live_tasks().any(|task| task.aggregator == node && may_end_soon(task)));
            if !is_busy && (must_lead || !self.leads()) {
                return;
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = ctx.env.clock.sleep(ctx.timeouts.tick) => {}
                () = ctx.stop.cancelled() => return,
            }
        }
    }
}
