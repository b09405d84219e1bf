//! Creates the tasks of timers and schedules. Runs on the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_ledger::{Command, TriggerId};
use eigenshift_types::logic::Trigger;

use crate::context::{AvsContext, Backoff};
use crate::logic::Timer;
use crate::tasks::common::origin::MAX_EARLY_MS;
use crate::tasks::common::slots::{CLOCK_CHECK_INTERVAL, newest_slot, slot_at};
use crate::tasks::create::has_capacity;
use crate::tasks::triggers::concurrent::{ConcurrentCreator, RESULT_POLL_INTERVAL};
use crate::tasks::triggers::retry_delay;

/// Frees the timer slots (periods) that were given a task long before their start time, so that they can get a task when they are due. Only
/// a Byzantine leader uses a slot that early.
async fn free_timers(ctx: &AvsContext, unix_ms: Option<u64>) {
    let Some(now) = unix_ms else { return };
    let after = now.saturating_add(MAX_EARLY_MS);
    let is_early = |trigger: &TriggerId| trigger.begins_after(after);
    if !ctx.ledger.read(|state| state.triggers.iter().chain(state.plans.keys()).any(is_early)) {
        return;
    }
    ctx.counters.count("timer", "used-early");
    tracing::warn!("a former leader used timer slots before their start time; the timers will still fire");
    if let Err(error) = ctx.ledger.propose(&Command::FreeTimers { after }).await {
        tracing::debug!("timer slots not released yet: {error}");
    }
}

/// The active logic's timers, followed by this node's own. If names collide, the logic's timer wins.
fn all_timers(mut timers: Vec<Timer>, own: &[Timer]) -> Vec<Timer> {
    let names: BTreeSet<String> = timers.iter().map(|timer| timer.name.clone()).collect();
    timers.extend(own.iter().filter(|timer| !names.contains(&timer.name)).cloned());
    timers
}

/// The leader's in-memory state for timer slots.
struct TimerSlots {
    /// Each timer's last slot that needs no further attempt, whether or not it created a task.
    last_handled: BTreeMap<String, u64>,
    /// Monotonic time of the next attempt, for timers that failed.
    retry_at: BTreeMap<String, Duration>,
    /// Whether, at the last check, a slot's task could not be created for lack of task capacity.
    is_waiting_for_capacity: bool,
    backoff: Backoff,
}

impl TimerSlots {
    /// Creates a task for the timer's current slot, unless it already has one. Returns the delay until the next check.
    async fn fire(
        &mut self,
        ctx: &AvsContext,
        creator: &ConcurrentCreator,
        timer: &Timer,
        unix_ms: Option<u64>,
    ) -> Duration {
        let Some(unix_ms) = unix_ms else { return CLOCK_CHECK_INTERVAL };
        let (slot, start, next) = slot_at(timer.every, unix_ms);
        let now = ctx.now();
        let id = TriggerId::Timer { name: timer.name.clone(), start };
        // Another leader's clock may be a little ahead. All slots up to the last one that it used count as handled.
        let (used, can_create) =
            ctx.ledger.read(|state| (newest_slot(state, &timer.name) >= Some(start), has_capacity(state)));
        if used || self.last_handled.get(&timer.name) == Some(&slot) {
            return next;
        }
        if !can_create {
            self.is_waiting_for_capacity = true;
            return ctx.timeouts.tick;
        }
        if let Some(left) =
            self.retry_at.get(&timer.name).and_then(|at| at.checked_sub(now)).filter(|left| !left.is_zero())
        {
            return left;
        }
        let trigger = Trigger::Timer { name: timer.name.clone(), slot };
        let Some(created) = creator.create(ctx, id, trigger, None).await else { return next.min(RESULT_POLL_INTERVAL) };
        if let Err(error) = created {
            ctx.counters.count("timer", error.code());
            if let Some(delay) = retry_delay(&error, ctx.timeouts.tick, &mut self.backoff) {
                tracing::debug!(timer = timer.name, "no task for the timer yet: {error}");
                self.retry_at.insert(timer.name.clone(), now + delay);
                return delay;
            }
            tracing::warn!(timer = timer.name, slot, "no task for the timer: {error}");
        }
        self.backoff = Backoff::new(&ctx.timeouts);
        self.last_handled.insert(timer.name.clone(), slot);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_timer_overrides_a_node_timer_with_the_same_name() {
        let timer = |name: &str, seconds| Timer { name: name.to_owned(), every: Duration::from_secs(seconds) };
        let all = all_timers(vec![timer("price", 5)], &[timer("price", 9), timer("own", 7)]);
        assert_eq!(all, [timer("price", 5), timer("own", 7)]);
    }
}
