//! The engine's part in the [recovery](eigenshift_consensus::Group::recovery) from an old copy of the data directory.

use std::sync::Arc;

use eigenshift_consensus::{Recovery, RecoveryStage};

use super::AvsHandle;
use crate::context::AvsContext;

/// How long the status warns of a recovery. The alert lasts as long.
const WARNING_SECONDS: u64 = 24 * 3600;

/// Runs until the AVS stops.
pub(super) async fn run(ctx: Arc<AvsContext>) {
    let mut recoveries = ctx.group.recovery();
    let mut stage = None;
    loop {
        let recovery = *recoveries.borrow_and_update();
        // A guard that cannot be written stops the node.
        if let Err(error) = ctx.authority.record_recovery().await {
            tracing::error!("cannot record the recovery: {error}");
            return;
        }
        let before = std::mem::replace(&mut stage, recovery.map(|recovery| recovery.stage));
        if let Some(why) = problem(&ctx).filter(|_| stage != before) {
            tracing::warn!("this node is not ready: {why}");
        }
        if stage == Some(RecoveryStage::Done) {
            if let Ok(claims) = ctx.claims() {
                // The next task repeats this if it fails.
                ctx.authority.follow(&claims).await.ok();
            }
            ctx.authority.pins().end_recovery();
        }
        if recoveries.changed().await.is_err() {
            return;
        }
    }
}

/// Returns once the node has watched for a running copy of itself, whose URLs it must not take over.
pub(super) async fn until_no_copy_is_seen(ctx: &AvsContext) {
    let is_waiting = |recovery: Recovery| recovery.stage == RecoveryStage::Waiting;
    let mut recoveries = ctx.group.recovery();
    drop(recoveries.wait_for(|recovery| !recovery.is_some_and(is_waiting)).await);
}

/// Why the node does not work yet.
pub(super) fn problem(ctx: &AvsContext) -> Option<String> {
    let avs = &ctx.service.avs;
    let recovery = *ctx.group.recovery().borrow();
    let state = match recovery?.stage {
        RecoveryStage::Done => return None,
        RecoveryStage::Waiting | RecoveryStage::CatchingUp => "it is recovering, and does not vote or sign yet",
        RecoveryStage::NoMajority => {
            "it waits for a majority of intact voters: start the others. If they were restored or lost too, see `eigenshift cluster \
             recover --help`"
        }
    };
    Some(format!(
        "its data directory is an old copy, and {state}. If this lasts for minutes while the cluster works, rejoin with `eigenshift avs \
         pause {avs}`, `eigenshift avs remove {avs} --force` and `eigenshift avs add {avs}`"
    ))
}

pub(super) fn warning(ctx: &AvsContext) -> Option<String> {
    describe_cutoff(ctx.service.avs.as_str(), ctx.authority.guard().cutoff(), ctx.env.clock.unix_ms() / 1000)
}

fn describe_cutoff(avs: &str, cutoff: u64, now: u64) -> Option<String> {
    let is_recent = cutoff > 0 && now < cutoff.saturating_add(WARNING_SECONDS);
    is_recent.then(|| {
        format!(
            "this node was started on an old copy of its data, so it signs no questions from before Unix time {cutoff}: make sure that \
             no second copy runs, and compare `eigenshift cluster settings` with the other operators. If that time is far in the future, \
             a clock or an endpoint was wrong: correct it, and rejoin with `eigenshift avs pause {avs}`, `eigenshift avs remove {avs} \
             --force` and `eigenshift avs add {avs}`"
        )
    })
}

impl AvsHandle {
    /// When this node last began to recover from an old copy of its data, in Unix seconds. Zero if it never has.
    #[must_use]
    pub fn reverted_at(&self) -> u64 {
        self.ctx.authority.guard().cutoff()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cutoff_in_the_future_is_named_with_its_remedy() {
        let warning = describe_cutoff("x", 9_000_000, 1_000).unwrap();
        assert!(warning.contains("9000000") && warning.contains("avs remove x --force"), "{warning}");
        assert_eq!(describe_cutoff("x", 0, 1_000), None);
        assert_eq!(describe_cutoff("x", 1_000, 1_000 + WARNING_SECONDS), None);
    }
}
