//! A voter's side of a change to the ledger's [queue](eigenshift_ledger::queue). It checks each change against its own
//! endpoint and plugin.

use eigenshift_ledger::queue::{Intake, MAX_CHANGES, QueueChange, QueueUpdate};
use eigenshift_types::{NodeId, NodeSignature};
use futures::{StreamExt, TryStreamExt, stream};

use super::{MAX_CONCURRENT_CHECKS, Queue, checks, cursor, sweep};
use crate::peers::{approvals, messages};
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::{block_time, find_event};

impl Queue {
    /// Signs an update if this node confirms each of its changes.
    pub async fn approve(&self, from: NodeId, update: &QueueUpdate) -> Result<NodeSignature, RequestError> {
        let ctx = &self.ctx;
        if update.changes.len() > MAX_CHANGES {
            return Err(RequestError::not_now("an update of the queue has at most 64 changes"));
        }
        let _check =
            self.approvals.try_acquire().map_err(|_| RequestError::not_now("it is busy checking other updates"))?;
        let checks = stream::iter(update.changes.clone()).map(async |change| {
            match self.confirms(from, update.releases, &change).await {
                Ok(true) => Ok(()),
                Ok(false) => Err(RequestCode::NotApproved.error(format_args!("it does not confirm {change:?}"))),
                Err(why) => Err(RequestCode::NotApproved.error(why)),
            }
        });
        checks.buffer_unordered(MAX_CONCURRENT_CHECKS).try_collect::<()>().await?;
        Ok(approvals::grant::<messages::ApproveQueue>(ctx, update))
    }

    async fn confirms(&self, leader: NodeId, releases: u64, change: &QueueChange) -> Result<bool, StepError> {
        let ctx = &self.ctx;
        match change {
            QueueChange::Defer { id, .. } if ctx.ledger.read(|state| state.intake(id)) == Intake::Deferred => Ok(true),
            // Check that the event exists: fabricated questions would evict real ones from the bounded queue.
            QueueChange::Defer { id, time, .. } => {
                Ok(find_event(ctx, id).await?.is_some() && block_time(ctx, id.block()).await? == *time)
            }
            QueueChange::Sweep { activations, to } => sweep::confirms(self, *activations, *to).await,
            QueueChange::Floor(to) => sweep::confirms_floor(self, *to).await,
            QueueChange::Reopen { task } => Box::pin(checks::needs_reopening(self, *task)).await,
            QueueChange::CloseRetry { task, why } => Ok(checks::trigger_reason(self, *task, true).await? == Some(*why)),
            QueueChange::Decline { activations, id, why, time, .. } => Ok(checks::is_verdict(*why)
                && ctx.ledger.read(|state| state.activations) == *activations
                && block_time(ctx, id.block()).await? == *time
                && checks::holds(ctx, id, *why).await?),
            QueueChange::Close { why, .. } if checks::is_verdict(*why) => Ok(false),
            QueueChange::Close { id, why } => checks::holds(ctx, id, *why).await,
            // The leader may be censoring this node's complaint about a task.
            QueueChange::Advance(_) if self.health.accuses(leader) => Ok(false),
            QueueChange::Advance(to) => cursor::confirms(self, *to, releases).await,
        }
    }
}
