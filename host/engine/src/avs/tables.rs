//! Follows the operator tables, and stores each one even if no task needs it yet.
//!
//! A BN254 table's operators are read on EigenLayer's chain, where a full node keeps a block's state for 25 minutes. On
//! the AVS's chain, only events and the head's state are read.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::registry::table::{self, Table};
use eigenshift_chain::registry::transport;
use eigenshift_chain::{Error, Header};
use eigenshift_env::Backoff;
use eigenshift_types::TableRegistry;

use super::AvsHandle;
use crate::context::AvsContext;

/// A poll takes two requests, so 2,880 a day. Events are searched only when the newest table has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// A table that cannot be read may stay the newest for a week.
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(600);
/// How far a node looks back after a restart or an outage. An endpoint that still has the state of an older table keeps
/// far more than 128 states, so that table is read when a task needs it.
const LOOKBACK_SECONDS: u64 = 3600;

impl AvsHandle {
    /// The reference timestamp of the newest operator table that this node has seen, in Unix seconds.
    #[must_use]
    pub fn table_time(&self) -> Option<u32> {
        self.ctx.reads.operator_sets.schedule.lock().newest
    }

    /// The seconds between EigenLayer's scheduled operator tables, if this node knows of a schedule.
    #[must_use]
    pub fn table_cadence(&self) -> Option<u32> {
        self.ctx.reads.operator_sets.schedule.lock().cadence
    }
}

/// Follows the registry of the operator's own configuration, so that the ledger has no say in what is stored.
pub(super) async fn watch(ctx: Arc<AvsContext>) {
    let Some(set) = ctx.authority.registry().tables() else { return };
    let backoff = Backoff::new(POLL_INTERVAL, MAX_RETRY_INTERVAL);
    let mut follower = Follower { set, seen: 0, stored: 0, retry_at: None, backoff };
    loop {
        if let Err(error) = follower.poll(&ctx).await {
            tracing::debug!("cannot follow the operator tables: {error}");
        }
        ctx.env.clock.sleep(POLL_INTERVAL).await;
    }
}

struct Follower {
    set: TableRegistry,
    /// Reference timestamp of the newest table at the last poll.
    seen: u32,
    /// The tables up to this reference timestamp need no further attempt.
    stored: u32,
    /// When the work for `seen` is due, in monotonic time. `None` once it is done.
    retry_at: Option<Duration>,
    backoff: Backoff,
}

impl Follower {
    async fn poll(&mut self, ctx: &AvsContext) -> Result<(), Error> {
        // The state of an idle node's last polled head may already be pruned on a fast chain.
        let head = ctx.chain.head().await?;
        let Some(newest) = table::newest(ctx.chain.as_ref(), &self.set, head.block.hash).await? else { return Ok(()) };
        ctx.reads.operator_sets.schedule.lock().newest = Some(newest.time);
        if newest.time != self.seen {
            self.seen = newest.time;
            self.retry_at = Some(Duration::ZERO);
            self.backoff.reset();
        }
        if self.retry_at.is_none_or(|due| ctx.now() < due) {
            return Ok(());
        }
        self.retry_at = Some(ctx.now() + self.backoff.next_delay());
        let stored = self.store(ctx, &newest, &head).await;
        ctx.reads.operator_sets.read_cadence(&self.set).await?;
        stored?;
        self.retry_at = None;
        Ok(())
    }

    /// Stores the new tables, oldest first because its state is pruned first. One failure does not stop the others.
    async fn store(&mut self, ctx: &AvsContext, newest: &Table, head: &Header) -> Result<(), Error> {
        // The verifier itself keeps the rows of ECDSA tables.
        if newest.ecdsa.is_some() || newest.time == self.stored {
            return Ok(());
        }
        let after = head.timestamp.saturating_sub(LOOKBACK_SECONDS).max(u64::from(self.stored));
        let mut outcome = Ok(());
        let mut tables = Vec::new();
        match transport::tables_between(ctx.chain.as_ref(), &self.set, after, newest.time, head).await {
            Ok(earlier) => tables = earlier,
            Err(error) => outcome = Err(error),
        }
        tables.push(newest.clone());
        for table in &tables {
            if let Err(error) = ctx.reads.operator_sets.keep(&self.set, table).await {
                outcome = Err(error);
            }
        }
        if outcome.is_ok() {
            self.stored = newest.time;
        }
        outcome
    }
}
