//! Waits until this node has applied what the leader has.

use super::{ask_within, messages};
use crate::context::AvsContext;

impl AvsContext {
    /// Asks the leader for its last applied index, and waits until this node has applied that entry too. Returns
    /// false if this takes longer than [`Timeouts::down_after`](crate::context::Timeouts::down_after).
    ///
    /// Without this, a node that was offline would respond to tasks that ended long ago.
    pub async fn catch_up(&self) -> bool {
        let catching_up = async {
            let Some(leader_index) = self.index_at_leader().await else { return true };
            // An error means that this node has stopped applying entries.
            self.ledger.changes().wait_for(|applied| *applied >= leader_index).await.is_ok()
        };
        self.env.timeout(self.timeouts.down_after, catching_up).await.unwrap_or(false)
    }

    /// Index of the last entry that the leader has applied. None when this node leads, or when the Raft group stops.
    async fn index_at_leader(&self) -> Option<u64> {
        let mut backoff = self.timeouts.backoff();
        let mut leadership = self.group.leadership();
        loop {
            let current_leader = leadership.borrow_and_update().leader;
            let Some(leader) = current_leader else {
                leadership.changed().await.ok()?;
                continue;
            };
            if leader == self.identity.node {
                return None;
            }
            if let Ok(applied) = ask_within::<messages::Applied>(&self.group, leader, &(), self.timeouts.request).await
            {
                return Some(applied);
            }
            self.env.clock.sleep(backoff.next_delay()).await;
        }
    }
}
