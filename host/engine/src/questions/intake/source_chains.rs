//! The leader's loops over the events of source chains. Each chain has its own, so a chain that halts delays no other task.

use std::time::Duration;

use eigenshift_ledger::queue::Position;

use super::TriggerSources;
use super::concurrent::ConcurrentCreator;
use super::events::Events;
use crate::health::{ChainRead, Health};
use crate::tasks::create::TaskCreator;
use crate::tasks::errors::StepError;
use crate::tasks::sources::feeds::{for_each_source, source_chain};

/// Interval of scans, and of comparisons with the other voters, while this node cannot read a source chain up to the newest block.
const WAITING_INTERVAL: Duration = Duration::from_secs(1);

/// While this node leads, creates tasks from the events of all source chains, and watches whether it can read those chains.
pub(crate) async fn run(sources: TriggerSources) {
    for_each_source(&sources.ctx, |chain_id| scan(&sources, chain_id)).await;
}

/// Tells the creator which of a chain's events waits for capacity, until it is dropped.
struct CapacityClaim<'a> {
    creator: &'a TaskCreator,
    chain_id: u64,
}

impl CapacityClaim<'_> {
    fn set(&self, position: Option<Position>) {
        self.creator.update_demand(|demand| demand.set_event(Some(self.chain_id), position));
    }
}

impl Drop for CapacityClaim<'_> {
    fn drop(&mut self) {
        self.set(None);
    }
}

async fn scan(sources: &TriggerSources, chain_id: u64) {
    let TriggerSources { ctx, health, backlog, queue, creator, reorgs, .. } = sources;
    let claim = CapacityClaim { creator, chain_id };
    let creator = ConcurrentCreator::new(creator.clone());
    let mut heads = ctx.chain.heads();
    let mut reorgs = reorgs.subscribe();
    let mut events = Events::new(queue.clone(), Some(chain_id), ctx.timeouts.backoff());
    let mut next_comparison = Duration::ZERO;
    loop {
        let Some(term) = ctx.wait_to_lead().await else { return };
        events.lead(health, backlog, term);
        if reorgs.has_changed().unwrap_or_default() {
            reorgs.mark_unchanged();
            events.on_reorg();
        }
        let time = heads.borrow_and_update().timestamp;
        let scanned = events.scan(ctx, &creator).await;
        claim.set(events.waiting_for_capacity);
        let trouble = match &scanned {
            Err(StepError::Chain(error)) => Some(error.to_string()),
            _ => source_chain(ctx, chain_id).and_then(|source| source.status(time).waiting),
        };
        match &trouble {
            Some(_) if ctx.now() < next_comparison => {}
            Some(why) => {
                next_comparison = ctx.now() + WAITING_INTERVAL;
                report(health, chain_id, time, why).await;
            }
            None => health.record_read(ChainRead::Source(chain_id), None),
        }
        let next_scan = events.record_scan_result(ctx, scanned);
        let delay = next_scan.into_iter().chain(trouble.map(|_| WAITING_INTERVAL)).min();
        tokio::select! {
            changed = heads.changed() => if changed.is_err() { return },
            Ok(()) = reorgs.changed() => events.on_reorg(),
            () = ctx.env.clock.sleep(delay.unwrap_or_default()), if delay.is_some() => {}
        }
    }
}

/// Counts the trouble against this node only if most voters do not have it. If the chain itself has halted, every node would otherwise
/// become unhealthy, and the AVS's other tasks would stop too.
async fn report(health: &Health, chain_id: u64, time: u64, why: &str) {
    let is_own_fault = health.majority_reads_source(chain_id, time).await;
    health.record_read(ChainRead::Source(chain_id), Some(why).filter(|_| is_own_fault));
}
