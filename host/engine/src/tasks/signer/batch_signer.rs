//! Every member's part in a batch: limits the aggregators' requests, and passes them to the [authority](eigenshift_engine_authority::batch).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_authority::batch::{BatchRefusal, Entry};
use eigenshift_ledger::State;
use eigenshift_ledger::state::MAX_BATCH_SIZE;
use eigenshift_types::{CollectTree, NodeId};
use parking_lot::Mutex;

use crate::context::AvsContext;
use crate::peers::bodies::{BatchEntry, BatchReply};
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::validate::view::ClusterView;

/// Maximum number of digests in a batch. A task has one for each of its certificates.
pub(crate) const MAX_DIGESTS: usize = 256;
/// Minimum time between two requests of one member. Each reads the signing guard on threads that all AVSs share.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
/// A request that would have to wait longer is refused.
const MAX_REQUEST_DELAY: Duration = Duration::from_secs(1);

fn is_within_limits(entries: &[BatchEntry]) -> bool {
    (1..=MAX_BATCH_SIZE as usize).contains(&entries.len())
        && entries.iter().map(|entry| entry.task.0).collect_tree::<BTreeSet<_>>().len() == entries.len()
        && entries.iter().all(|entry| !entry.digests.is_empty())
        && entries.iter().map(|entry| entry.digests.len()).sum::<usize>() <= MAX_DIGESTS
}

pub(crate) struct BatchSigner {
    pub ctx: Arc<AvsContext>,
    /// When the next request may begin (monotonic), by sender and aggregator: a relay that repeats a request must not
    /// use up the aggregator's other routes.
    turns: Mutex<BTreeMap<(NodeId, NodeId), Duration>>,
}

impl BatchSigner {
    pub fn new(ctx: Arc<AvsContext>) -> Self {
        Self { ctx, turns: Mutex::default() }
    }

    /// How long operators have to sign a batch: 2 s by default.
    pub fn timeout(&self) -> Duration {
        self.ctx.timeouts.request / 5
    }

    /// Returns how long a member's request must wait. `None` if too many of its requests wait.
    fn take_turn(&self, sender: NodeId, from: NodeId) -> Option<Duration> {
        let now = self.ctx.now();
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| *turn > now);
        let turn = turns.entry((sender, from)).or_insert(now);
        let delay = Some(turn.saturating_sub(now)).filter(|delay| *delay <= MAX_REQUEST_DELAY)?;
        *turn += REQUEST_INTERVAL;
        Some(delay)
    }

    /// Signs a batch for `from`, which must be the aggregator of its tasks.
    pub(crate) async fn sign(&self, from: NodeId, entries: &[BatchEntry]) -> Result<BatchReply, RequestError> {
        self.sign_via(from, from, entries).await
    }

    /// Like [`BatchSigner::sign`], for a request that `sender` has delivered.
    pub(super) async fn sign_via(
        &self,
        sender: NodeId,
        from: NodeId,
        entries: &[BatchEntry],
    ) -> Result<BatchReply, RequestError> {
        let ctx = &self.ctx;
        if !is_within_limits(entries) {
            return Err(RequestCode::Malformed.error("a batch has 1 to 64 different tasks, and 1 to 256 digests"));
        }
        let delay = self.take_turn(sender, from).ok_or_else(|| RequestError::not_now("too many batches at once"))?;
        ctx.env.clock.sleep(delay).await;
        let find = |state: &State, entry: &BatchEntry| {
            let task = state.unsettled_task(entry.task).filter(|task| task.aggregator == from);
            task.filter(|task| task.batch_size > 1 || entry.final_for.is_some()).cloned()
        };
        let offer = |entry: &BatchEntry| Entry {
            index: entry.task.0,
            candidate: ctx.ledger.read(|state| find(state, entry)).and_then(|task| ctx.candidate(&task).ok()),
            digests: entry.digests.clone(),
            final_for: entry.final_for,
        };
        let entries: Vec<Entry> = entries.iter().map(offer).collect();
        match ctx.authority.sign_batch(&entries, &ClusterView::new(ctx)).await {
            Ok(signature) => Ok(BatchReply::Signed(signature)),
            Err(BatchRefusal::Lacks(tasks)) => Ok(BatchReply::Lacks(tasks)),
            Err(BatchRefusal::Malformed(why)) => Err(RequestCode::Malformed.error(why)),
            Err(BatchRefusal::Later(why)) => Err(RequestError::not_now(why)),
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::B256;

    use super::*;

    #[test]
    fn a_request_is_limited_in_tasks_and_digests() {
        let fits = |(tasks, digests)| {
            let entry = |index| BatchEntry { task: (index, 0), digests: vec![B256::ZERO; digests], final_for: None };
            is_within_limits(&(0..tasks).map(entry).collect::<Vec<_>>())
        };
        assert_eq!([(1, 1), (64, 4), (1, 256)].map(fits), [true; 3]);
        assert_eq!([(0, 1), (1, 0), (65, 1), (64, 5)].map(fits), [false; 4]);
        assert!(
            !is_within_limits(&vec![BatchEntry { task: (0, 0), digests: vec![B256::ZERO], final_for: None }; 2]),
            "one task twice"
        );
    }
}
