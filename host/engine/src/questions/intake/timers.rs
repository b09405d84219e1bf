//! Creates the tasks of timers and schedules. Runs on the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_logic::triggers::{MAX_EARLY_MS, counts_blocks, name_of, slot_number};
use eigenshift_engine_logic::{Schedule, Timer};
use eigenshift_env::Backoff;
use eigenshift_ledger::state::MIN_SLOT_TIME_MS;
use eigenshift_ledger::{Command, State, TriggerId};
use eigenshift_types::CollectTree;
use eigenshift_types::duration::millis;
use eigenshift_types::logic::CallError;

use crate::context::{AvsContext, Timeouts};
use crate::health::Health;
use crate::questions::intake::concurrent::{ConcurrentCreator, RESULT_POLL_INTERVAL};
use crate::questions::intake::retry_delay;
use crate::tasks::create::admission::{Capacity, lacks_funds};
use crate::tasks::create::{Firing, TriggerError};
use crate::tasks::sources::slots::{CLOCK_CHECK_INTERVAL, Slot, SlotClock, newest_slot, slot_at};

/// Frees the slots that were given a task long before their start time, so that they can get a task when they are due. Only a Byzantine
/// leader uses a slot that early.
async fn free_timers(ctx: &AvsContext, unix_ms: Option<u64>) {
    let Some(now) = unix_ms else { return };
    let after = now.saturating_add(MAX_EARLY_MS);
    if ctx
        .ledger
        .read(|state| state.used_triggers().any(|trigger| trigger.begins_after(after) && may_free(state, trigger)))
    {
        free_slots_after(ctx, after).await;
    }
}

/// Like [`free_timers`], for a block schedule. `horizon` is the last block that an honest leader can have seen.
async fn free_blocks(ctx: &AvsContext, health: &Health, name: &str, horizon: u64) {
    let is_early = |start: u64| horizon < start && start < MIN_SLOT_TIME_MS;
    let has_early_slot = |state: &State| {
        state.used_triggers().any(|trigger| trigger.slot_of(name).is_some_and(is_early) && may_free(state, trigger))
    };
    if ctx.ledger.read(has_early_slot) && !health.is_behind().await {
        free_slots_after(ctx, horizon).await;
    }
}

/// A waiting slot must first be given up by the voters.
fn may_free(state: &State, slot: &TriggerId) -> bool {
    !state.queue.durable.retries.contains_key(slot)
}

async fn free_slots_after(ctx: &AvsContext, after: u64) {
    ctx.counters().add(Counter::Timer, "used-early");
    tracing::warn!("a former leader used timer slots before their start time; the timers will still fire");
    if let Err(error) = ctx.ledger.propose(&Command::FreeTimers { after }).await {
        tracing::debug!("timer slots not released yet: {error}");
    }
}

/// The active logic's timers, followed by this node's own. If names collide, the logic's timer or schedule wins.
fn all_timers(mut timers: Vec<Timer>, schedules: &[Schedule], own: &[Timer]) -> Vec<Timer> {
    let timer_names = timers.iter().map(|timer| timer.name.as_str());
    let names: BTreeSet<String> = timer_names.chain(schedules.iter().map(name_of)).map(str::to_owned).collect_tree();
    timers.extend(own.iter().filter(|timer| !names.contains(&timer.name)).cloned());
    timers
}

/// Whether pruned state can be the cause of a failure. Neither endpoints nor plugins have a common error for that.
const fn may_lack_state(error: &TriggerError) -> bool {
    !matches!(error, TriggerError::NotLeader | TriggerError::NoRoom(_) | TriggerError::Plugin(CallError::RetryAfter(_)))
}

/// Whether slots use less than half of the capacity. Beyond that they get no reservation, or a fast timer would starve
/// events. With a single open task, slots and events take turns.
fn is_below_share(state: &State) -> bool {
    let max_open = state.settings.as_ref().map_or(0, |settings| settings.max_open_tasks as usize);
    state.live_tasks().filter(|task| matches!(task.trigger, TriggerId::Timer { .. })).count() < (max_open / 2).max(1)
}

/// The leader's in-memory state for timers and schedules. The maps are keyed by name.
pub(super) struct Timers {
    /// Timers from the node's own configuration.
    own: Vec<Timer>,
    /// Start of the last slot that needs no further attempt, whether or not it created a task.
    last_handled: BTreeMap<String, u64>,
    /// Monotonic time of the next attempt, after a failure.
    retry_at: BTreeMap<String, Duration>,
    /// Start of the last block slot that failed at its own block, when that block was old.
    substituted: BTreeMap<String, u64>,
    /// Start of the last slot whose observations were unusable. It is retried only until the next one begins.
    unobserved: BTreeMap<String, u64>,
    /// The value of [`State::activations`] to which the maps belong.
    activations: u64,
    is_waiting_for_capacity: bool,
    /// Whether a slot's observations were being gathered at the last check.
    is_gathering: bool,
    wants_blocks: bool,
    backoff: Backoff,
}

impl Timers {
    pub(super) fn new(own: Vec<Timer>, timeouts: &Timeouts) -> Self {
        Self {
            own,
            last_handled: BTreeMap::new(),
            retry_at: BTreeMap::new(),
            substituted: BTreeMap::new(),
            unobserved: BTreeMap::new(),
            activations: 0,
            is_waiting_for_capacity: false,
            is_gathering: false,
            wants_blocks: false,
            backoff: timeouts.backoff(),
        }
    }

    /// Whether, at the last check, a slot's task could not be created for lack of task capacity.
    pub(super) const fn is_waiting_for_capacity(&self) -> bool {
        self.is_waiting_for_capacity
    }

    /// Whether a new block can make a slot due.
    pub(super) const fn wants_blocks(&self) -> bool {
        self.wants_blocks
    }

    /// Cancels the delays after failed attempts.
    pub(super) fn retry_now(&mut self) {
        self.retry_at.clear();
    }

    /// Offers the current slots to a new bundle, whatever the previous one said about them.
    fn follow_activations(&mut self, activations: u64) {
        if std::mem::replace(&mut self.activations, activations) != activations {
            self.last_handled.clear();
            self.retry_at.clear();
            self.substituted.clear();
            self.unobserved.clear();
            self.backoff.reset();
        }
    }

    /// Creates a task for each current slot that has none. Returns the delay until the next check, or none if nothing can fire.
    pub(super) async fn fire_all(
        &mut self,
        ctx: &AvsContext,
        creator: &ConcurrentCreator,
        health: &Health,
    ) -> Option<Duration> {
        free_timers(ctx, health.agreed_time()).await;
        self.follow_activations(ctx.ledger.read(|state| state.activations));
        let logic = ctx.active_logic();
        let source = logic.as_ref().and_then(|logic| logic.source());
        let timers = source.map(|source| source.timers()).unwrap_or_default();
        let schedules = source.map(|source| source.schedules()).unwrap_or_default();
        let timers = all_timers(timers, &schedules, &self.own);
        self.is_waiting_for_capacity = false;
        self.is_gathering = false;
        self.wants_blocks = schedules.iter().any(counts_blocks);
        let mut delays = Vec::new();
        // Schedules go first. If capacity is short, a fast timer would otherwise take all of it.
        let progress = SlotClock::read(ctx, &schedules, health.agreed_time()).await;
        for schedule in &schedules {
            let next = if counts_blocks(schedule) {
                free_blocks(ctx, health, name_of(schedule), progress.horizon(schedule)).await;
                // The endpoint may have failed to report its finalized block.
                ctx.timeouts.retry_most
            } else {
                progress.unix_ms.map_or(CLOCK_CHECK_INTERVAL, |now| Duration::from_millis(1000 - now % 1000))
            };
            let due = ctx.ledger.read(|state| progress.due_slot(state, schedule));
            let due = due.map(|slot| self.unfinished_or(ctx, creator, slot, |start| slot_number(schedule, start)));
            delays.push(self.fire(ctx, creator, due, next).await);
        }
        for timer in timers {
            let Some(unix_ms) = health.agreed_time() else {
                delays.push(CLOCK_CHECK_INTERVAL);
                continue;
            };
            let (number, start, next) = slot_at(timer.every, unix_ms);
            // Another leader's clock may be a little ahead. All slots up to the last one that it used count as handled.
            let is_due = ctx.ledger.read(|state| newest_slot(state, &timer.name) < Some(start));
            let due = is_due.then_some(Slot { name: timer.name, number, start, ready_block: None });
            let every = millis(timer.every).max(1);
            let number_of = |start: u64| start.is_multiple_of(every).then_some(start / every);
            let due = due.map(|slot| self.unfinished_or(ctx, creator, slot, number_of));
            delays.push(self.fire(ctx, creator, due, next).await);
        }
        let may_reserve = (self.is_waiting_for_capacity || self.is_gathering) && ctx.ledger.read(is_below_share);
        creator.creator.update_demand(|demand| {
            demand.has_slot = may_reserve && (self.is_waiting_for_capacity || demand.has_slot);
        });
        delays.into_iter().min()
    }

    /// The slot on which the members are working, or else `current`. Without this, a timer whose period is shorter than
    /// a slow `observe` would never get a task.
    fn unfinished_or(
        &self,
        ctx: &AvsContext,
        creator: &ConcurrentCreator,
        current: Slot,
        number_of: impl Fn(u64) -> Option<u64>,
    ) -> Slot {
        let name = &current.name;
        let started = creator.creator.gathers.slots(name).into_iter().filter(|start| *start <= current.start);
        let Some((start, number)) = started.filter_map(|start| Some((start, number_of(start)?))).max() else {
            return current;
        };
        let ended = self.last_handled.get(name).max(self.unobserved.get(name)).copied();
        if start == current.start || Some(start) <= ended.max(ctx.ledger.read(|state| newest_slot(state, name))) {
            return current;
        }
        // A superseded block slot has no substitute block.
        Slot { number, start, ready_block: current.ready_block.and(Some(start)), name: current.name }
    }

    /// Creates the task of a due slot. Returns the delay until the next check, which is `next` if there is nothing left to do.
    async fn fire(
        &mut self,
        ctx: &AvsContext,
        creator: &ConcurrentCreator,
        due: Option<Slot>,
        next: Duration,
    ) -> Duration {
        let Some(slot) = due.filter(|slot| self.last_handled.get(&slot.name) != Some(&slot.start)) else { return next };
        // A slow gather reserves no capacity.
        if creator.creator.gathers.is_pending(&slot.id()) {
            return next.min(RESULT_POLL_INTERVAL);
        }
        // The slot stays due until somebody can pay for its transaction.
        if ctx.ledger.read(lacks_funds).is_some() {
            return next.min(CLOCK_CHECK_INTERVAL);
        }
        if ctx.ledger.read(Capacity::of).available() == 0 {
            self.is_waiting_for_capacity = true;
            return ctx.timeouts.tick;
        }
        let now = ctx.now();
        if let Some(left) =
            self.retry_at.get(&slot.name).and_then(|at| at.checked_sub(now)).filter(|left| !left.is_zero())
        {
            return left;
        }
        let is_substituted = self.substituted.get(&slot.name) == Some(&slot.start);
        let created = match slot.block(ctx, is_substituted).await {
            Ok(block) => creator.create(ctx, Firing::new(slot.id(), slot.trigger(), block)).await,
            Err(error) => Some(Err(TriggerError::not_now(error))),
        };
        self.is_gathering |= created.is_none();
        let Some(created) = created else { return next.min(RESULT_POLL_INTERVAL) };
        if let Err(error) = created {
            ctx.counters().add(Counter::Timer, error.code());
            if matches!(error, TriggerError::NoRoom(_)) {
                self.is_waiting_for_capacity = true;
                return ctx.timeouts.tick;
            }
            if matches!(error, TriggerError::NotObserved(_)) {
                self.unobserved.insert(slot.name.clone(), slot.start);
            }
            if !is_substituted && slot.substitute_block().is_some() && may_lack_state(&error) {
                tracing::warn!(
                    timer = slot.name,
                    "no task at block {}, so a later block is tried: {error}",
                    slot.start
                );
                self.substituted.insert(slot.name, slot.start);
                return ctx.timeouts.tick;
            }
            if let Some(delay) = retry_delay(&error, ctx.timeouts.tick, &mut self.backoff) {
                tracing::debug!(timer = slot.name, "no task for the timer yet: {error}");
                self.retry_at.insert(slot.name, now + delay);
                return delay;
            }
            tracing::warn!(timer = slot.name, slot = slot.number, "no task for the timer: {error}");
        }
        self.backoff.reset();
        self.last_handled.insert(slot.name, slot.start);
        next
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn a_verdict_on_a_slot_lasts_until_the_next_activation() {
        let mut timers = Timers::new(Vec::new(), &Timeouts::default());
        timers.last_handled.insert("monthly".to_owned(), 1);
        for (activations, verdicts) in [(0, 1), (1, 0)] {
            timers.follow_activations(activations);
            assert_eq!(timers.last_handled.len(), verdicts);
        }
    }

    #[test]
    fn a_slot_reserves_the_only_open_task_unless_a_slot_has_it() {
        let mut sim = Sim::with(|settings| settings.max_open_tasks = 1);
        sim.log_as(0, &sim.create(0, true));
        let mut state = sim.state().clone();
        assert!(is_below_share(&state));
        state.tasks.get_mut(&0).unwrap().trigger = TriggerId::Timer { name: "fast".to_owned(), start: 1 };
        assert!(!is_below_share(&state));
    }

    #[test]
    fn a_plugins_timer_or_schedule_overrides_a_node_timer_with_the_same_name() {
        let timer = |name: &str, seconds| Timer { name: name.to_owned(), every: Duration::from_secs(seconds) };
        let schedules = [Schedule::Blocks { name: "epoch".to_owned(), every: 32 }];
        let all =
            all_timers(vec![timer("price", 5)], &schedules, &[timer("price", 9), timer("epoch", 8), timer("own", 7)]);
        assert_eq!(all, [timer("price", 5), timer("own", 7)]);
    }
}
