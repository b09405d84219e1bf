//! The leader's loop over timers and contract events. It passes each trigger to [`create`](crate::tasks::create).
//!
//! # Layout
//! - this file: the loop.
//! - `timers`: timers and schedules.
//! - `events`: scans one chain for events, and does what its pure `next` decides. [`source_chains`]: a further loop for each source chain.
//! - `concurrent`: creates tasks in the background while their observations are gathered.

mod concurrent;
mod events;
pub(crate) mod source_chains;
mod timers;

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_logic::Timer;
use eigenshift_env::Backoff;
use eigenshift_ledger::State;
use eigenshift_types::logic::CallError;
use tokio::sync::watch;

use crate::context::AvsContext;
use crate::health::{ChainRead, Health};
use crate::questions::Queue;
use crate::questions::backlog::Backlog;
use crate::questions::intake::concurrent::ConcurrentCreator;
use crate::questions::intake::events::Events;
use crate::questions::intake::timers::Timers;
use crate::replication::ledger::LedgerClient;
use crate::tasks::create::{TaskCreator, TriggerError};

/// Maximum delay between two attempts for a trigger.
pub(crate) const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct TriggerSources {
    pub ctx: Arc<AvsContext>,
    pub health: Arc<Health>,
    pub backlog: Arc<Backlog>,
    pub queue: Arc<Queue>,
    pub creator: TaskCreator,
    /// Timers from the node's own configuration.
    pub timers: Vec<Timer>,
    /// Signalled on every reorg.
    pub reorgs: watch::Sender<()>,
}

/// Creates tasks from timers and events while this node leads.
pub(crate) async fn run(sources: TriggerSources) {
    let TriggerSources { ctx, health, backlog, queue, creator, timers, reorgs } = sources;
    let ctx = &ctx;
    let health = &health;
    let request_creator = creator.clone();
    let creator = ConcurrentCreator::new(creator);
    let mut heads = ctx.chain.heads();
    let mut changes = ctx.ledger.changes();
    let mut reorgs = reorgs.subscribe();
    let mut events = Events::new(queue, None, ctx.timeouts.backoff());
    let mut timers = Timers::new(timers, &ctx.timeouts);
    let mut last_term = None;
    loop {
        let Some(term) = ctx.wait_to_lead().await else { return };
        if last_term.replace(term) != Some(term) {
            // An idle follower's head may be too old for a timer's task.
            ctx.refresh_head().await;
        }
        events.lead(health, &backlog, term);
        if reorgs.has_changed().unwrap_or_default() {
            reorgs.mark_unchanged();
            events.on_reorg();
        }
        heads.mark_unchanged();
        let known = ctx.ledger.read(TriggerInputs::of);
        health.compare_clocks().await;
        let scanned = events.scan(ctx, &creator).await;
        // A node whose scans fail for several seconds steps down as leader.
        health.record_read(ChainRead::Events, scanned.as_ref().err().map(ToString::to_string).as_deref());
        let next_scan = events.record_scan_result(ctx, scanned);
        request_creator.update_demand(|demand| demand.set_event(None, events.waiting_for_capacity));
        let next_timer = timers.fire_all(ctx, &creator, health).await;
        let delay = next_scan.into_iter().chain(next_timer).min();
        let is_waiting = events.waiting_for_capacity.is_some() || timers.is_waiting_for_capacity();
        request_creator.update_demand(|demand| demand.idle_term = Some(term).filter(|_| !is_waiting));
        tokio::select! {
            changed = heads.changed(), if events.wants_blocks() || timers.wants_blocks() => if changed.is_err() { return },
            Ok(()) = reorgs.changed() => events.on_reorg(),
            changed = known.changed(&ctx.ledger, &mut changes) => {
                if changed.is_none() {
                    return;
                }
                timers.retry_now();
            }
            () = ctx.env.clock.sleep(delay.unwrap_or_default()), if delay.is_some() => {}
        }
    }
}

/// The ledger state that triggers depend on. After the active plugin bundle or the membership changes, a trigger that created no task may
/// succeed.
#[derive(Clone, Copy, PartialEq, Eq)]
struct TriggerInputs {
    activations: u64,
    members: usize,
}

impl TriggerInputs {
    fn of(state: &State) -> Self {
        Self { activations: state.activations, members: state.members.len() }
    }

    /// Waits until these values change. Returns none when this node stops applying entries.
    async fn changed(self, ledger: &LedgerClient, changes: &mut watch::Receiver<u64>) -> Option<()> {
        while ledger.read(Self::of) == self {
            changes.changed().await.ok()?;
        }
        Some(())
    }
}

/// The delay before retrying a trigger that created no task. None if the error is permanent.
pub(crate) fn retry_delay(error: &TriggerError, tick: Duration, backoff: &mut Backoff) -> Option<Duration> {
    match error {
        TriggerError::Plugin(CallError::RetryAfter(delay)) => Some((*delay).clamp(tick, MAX_RETRY_DELAY)),
        TriggerError::Invalid(_) => None,
        TriggerError::Transaction(error) if !error.is_operator_policy() => None,
        TriggerError::Plugin(error) if !error.is_transient() => None,
        // These two occur before any call to the plugin or the chain, so a retry is cheap.
        TriggerError::NoRoom(_) | TriggerError::NotLeader => Some(tick),
        _ => Some(backoff.next_delay()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trigger_is_retried_after_the_plugins_delay_a_tick_or_a_backoff() {
        let tick = Duration::from_millis(100);
        let second = Duration::from_secs(1);
        let mut backoff = Backoff::new(second, 4 * second);
        let mut delay = |error| retry_delay(&error, tick, &mut backoff);
        let wanted = |delay| TriggerError::Plugin(CallError::RetryAfter(delay));
        assert_eq!(delay(wanted(Duration::ZERO)), Some(tick));
        assert_eq!(delay(wanted(30 * second)), Some(30 * second));
        assert_eq!(delay(wanted(3600 * second)), Some(MAX_RETRY_DELAY));
        assert_eq!([TriggerError::NoRoom(second), TriggerError::NotLeader].map(&mut delay), [Some(tick); 2]);
        let busy = || TriggerError::not_now("busy");
        assert_eq!(
            [busy(), busy(), busy(), busy()].map(&mut delay),
            [1, 2, 4, 4].map(|seconds| Some(second * seconds))
        );
        assert_eq!(delay(TriggerError::invalid("the same would fail again")), None);
    }
}
