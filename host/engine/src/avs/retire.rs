//! What a node finishes before it stops an AVS.

use std::time::Duration;

use super::AvsHandle;

impl AvsHandle {
    /// Hands leadership to another voter, if one is fit, and waits until the tasks that this node aggregates have ended.
    /// Gives up after `limit`, also in the middle of a transfer. The leader then marks this node as down and gives its
    /// tasks, with their transactions, to another member.
    pub async fn retire(&self, limit: Duration) {
        self.health.stop();
        self.desk.env.timeout(limit, self.hand_over_duties()).await;
    }

    /// Has no time limit of its own: each unreachable successor costs several election timeouts.
    async fn hand_over_duties(&self) {
        let desk = &self.desk;
        let mut changes = self.changes();
        loop {
            changes.borrow_and_update();
            // True if no other voter can take over. This node then stops as leader.
            let must_lead = self.leads() && !desk.group.hand_on().await && desk.group.successors().is_empty();
            let node = desk.identity.node;
            let is_busy = self.read(|state| state.live_tasks().any(|task| task.aggregator == node));
            if !is_busy && (must_lead || !self.leads()) {
                return;
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = desk.env.clock.sleep(desk.timeouts.tick) => {}
                () = desk.stop.cancelled() => return,
            }
        }
    }
}
