//! Watches timers and contract events, at the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::{Command, State, TriggerId};
use eigenshift_types::B256;
use eigenshift_types::logic::{CallError, Trigger};
use tokio::sync::watch;

use crate::context::{AvsContext, Backoff};
use crate::health::Health;
use crate::logic::Timer;
use crate::replication::ledger::LedgerClient;
use crate::tasks::common::origin::EARLY;
use crate::tasks::create::concurrent::{AtOnce, LOOK_AGAIN};
use crate::tasks::create::events::Events;
use crate::tasks::create::{TaskCreator, TriggerError, has_room};
use crate::tasks::queue::Queue;
use crate::tasks::verify::backlog::Backlog;
use crate::telemetry::times::millis;

/// Longest sleep until a timer's next slot. The machine's clock may be set in the meantime.
const CLOCK_STEP: Duration = Duration::from_secs(1);

/// Longest pause between two tries of a trigger.
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct Sources {
    pub ctx: Arc<AvsContext>,
    pub health: Arc<Health>,
    pub backlog: Arc<Backlog>,
    pub queue: Arc<Queue>,
    pub creator: TaskCreator,
    /// Those of the node's own configuration.
    pub timers: Vec<Timer>,
    /// Changes with each reorganisation of the chain.
    pub reorgs: watch::Sender<()>,
}

/// Creates tasks from timers and events while this node leads.
pub(crate) async fn run(sources: Sources) {
    let Sources { ctx, health, backlog, queue, creator, timers, reorgs } = sources;
    let ctx = &ctx;
    let health = &health;
    let requests = creator.clone();
    let creator = AtOnce::new(creator);
    let mut heads = ctx.chain.heads();
    let mut changes = ctx.ledger.changes();
    let mut reorgs = reorgs.subscribe();
    let mut events = Events::new(queue, Backoff::new(&ctx.timeouts));
    let mut slots = Slots {
        served: BTreeMap::new(),
        retry_at: BTreeMap::new(),
        waits_for_room: false,
        backoff: Backoff::new(&ctx.timeouts),
    };
    loop {
        let Some(term) = ctx.wait_to_lead().await else { return };
        events.lead(ctx, health, &backlog, term);
        if reorgs.has_changed().unwrap_or_default() {
            reorgs.mark_unchanged();
            events.see_reorg();
        }
        heads.mark_unchanged();
        let known = ctx.ledger.read(Known::of);
        health.compare_clocks().await;
        free_timers(ctx, health.agreed_time()).await;
        let scanned = events.scan(ctx, &creator).await;
        let mut pause = events.judge(&ctx.counters, health, scanned);
        let logic = ctx.active_logic();
        let of_logic = logic.as_ref().and_then(|logic| logic.source()).map(|source| source.timers());
        slots.waits_for_room = false;
        for timer in &all_timers(of_logic.unwrap_or_default(), &timers) {
            let next = slots.fire(ctx, &creator, timer, health.agreed_time()).await;
            pause = Some(pause.map_or(next, |pause| pause.min(next)));
        }
        requests.note_served(Some(term).filter(|_| !events.waits_for_room && !slots.waits_for_room));
        tokio::select! {
            changed = heads.changed(), if events.wants_blocks() => if changed.is_err() { return },
            Ok(()) = reorgs.changed() => events.see_reorg(),
            changed = known.changed(&ctx.ledger, &mut changes) => {
                if changed.is_none() {
                    return;
                }
                slots.retry_at.clear();
            }
            () = ctx.env.clock.sleep(pause.unwrap_or_default()), if pause.is_some() => {}
        }
    }
}

/// Frees the timers' slots that were used long before they begin. Only a leader that lies does that.
async fn free_timers(ctx: &AvsContext, unix_ms: Option<u64>) {
    let Some(now) = unix_ms else { return };
    let after = now.saturating_add(EARLY);
    let is_early = |trigger: &TriggerId| trigger.begins_after(after);
    if !ctx.ledger.read(|state| state.triggers.iter().chain(state.plans.keys()).any(is_early)) {
        return;
    }
    ctx.counters.count("timer", "used-early");
    tracing::warn!("a former leader used timers before their time; they will fire all the same");
    if let Err(error) = ctx.ledger.propose(&Command::FreeTimers { after }).await {
        tracing::debug!("the timers are not free yet: {error}");
    }
}

/// The timers of the active logic, then this node's own. If two have the same name, the logic's counts.
fn all_timers(mut timers: Vec<Timer>, own: &[Timer]) -> Vec<Timer> {
    let names: BTreeSet<String> = timers.iter().map(|timer| timer.name.clone()).collect();
    timers.extend(own.iter().filter(|timer| !names.contains(&timer.name)).cloned());
    timers
}

/// The state on which triggers depend besides the chain: with another bundle or other members, a trigger that created no
/// task may create one.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Known {
    bundle: B256,
    members: usize,
}

impl Known {
    fn of(state: &State) -> Self {
        Self { bundle: state.bundle, members: state.members.len() }
    }

    /// Waits until this has changed. Returns none when this node applies no more entries.
    async fn changed(self, ledger: &LedgerClient, changes: &mut watch::Receiver<u64>) -> Option<()> {
        while ledger.read(Self::of) == self {
            changes.changed().await.ok()?;
        }
        Some(())
    }
}

/// When to try a trigger again that created no task. None if another try would fail in the same way.
pub(crate) fn retry_pause(error: &TriggerError, tick: Duration, backoff: &mut Backoff) -> Option<Duration> {
    match error {
        TriggerError::Plugin(CallError::RetryAfter(pause)) => Some((*pause).clamp(tick, LONGEST_PAUSE)),
        TriggerError::Invalid(_) => None,
        TriggerError::Transaction(error) if !error.is_operators() => None,
        TriggerError::Plugin(error) if !error.may_pass() => None,
        // These two come before any question to the plugin or the chain.
        TriggerError::NoRoom(_) | TriggerError::NotLeader => Some(tick),
        _ => Some(backoff.next()),
    }
}

/// When the newest slot of a timer began that has a task, or a plan for one.
pub(crate) fn newest_slot(state: &State, name: &str) -> Option<u64> {
    let starts = state.triggers.iter().chain(state.plans.keys()).filter_map(|trigger| match trigger {
        TriggerId::Timer { name: other, start } if other == name => Some(*start),
        _ => None,
    });
    starts.max()
}

/// A timer's slot at a time: its number, when it began, and how long to sleep until the next look.
pub(crate) fn slot_at(every: Duration, unix_ms: u64) -> (u64, u64, Duration) {
    let every = millis(every).max(1);
    (unix_ms / every, unix_ms - unix_ms % every, Duration::from_millis(every - unix_ms % every).min(CLOCK_STEP))
}

/// What the leader remembers of the timers' slots. A slot is one period of a timer, counted from the Unix epoch, so that all
/// leaders count alike.
struct Slots {
    /// The last slot of each timer for which the plugin gave its final word, also when that created no task.
    served: BTreeMap<String, u64>,
    /// Monotonic time of the next try, for timers that failed.
    retry_at: BTreeMap<String, Duration>,
    /// Whether a slot had no room for its task at the last look.
    waits_for_room: bool,
    backoff: Backoff,
}

impl Slots {
    /// Creates the task of the timer's current slot, unless the slot has one. Returns how long to wait until the next look.
    async fn fire(&mut self, ctx: &AvsContext, creator: &AtOnce, timer: &Timer, unix_ms: Option<u64>) -> Duration {
        let Some(unix_ms) = unix_ms else { return CLOCK_STEP };
        let ((slot, start, next), now) = (slot_at(timer.every, unix_ms), ctx.now());
        let id = TriggerId::Timer { name: timer.name.clone(), start };
        // Another leader's clock may be a little ahead. The slots before its last one are over.
        let (used, room) = ctx.ledger.read(|state| (newest_slot(state, &timer.name) >= Some(start), has_room(state)));
        if used || self.served.get(&timer.name) == Some(&slot) {
            return next;
        }
        if !room {
            self.waits_for_room = true;
            return ctx.timeouts.tick;
        }
        if let Some(left) =
            self.retry_at.get(&timer.name).and_then(|at| at.checked_sub(now)).filter(|left| !left.is_zero())
        {
            return left;
        }
        let trigger = Trigger::Timer { name: timer.name.clone(), slot };
        let Some(created) = creator.create(ctx, id, trigger, None).await else { return next.min(LOOK_AGAIN) };
        if let Err(error) = created {
            ctx.counters.count("timer", error.code());
            if let Some(pause) = retry_pause(&error, ctx.timeouts.tick, &mut self.backoff) {
                tracing::debug!(timer = timer.name, "no task for the timer yet: {error}");
                self.retry_at.insert(timer.name.clone(), now + pause);
                return pause;
            }
            tracing::warn!(timer = timer.name, slot, "no task for the timer: {error}");
        }
        self.backoff = Backoff::new(&ctx.timeouts);
        self.served.insert(timer.name.clone(), slot);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plugins_timer_counts_if_the_node_has_one_of_the_same_name() {
        let timer = |name: &str, seconds| Timer { name: name.to_owned(), every: Duration::from_secs(seconds) };
        let all = all_timers(vec![timer("price", 5)], &[timer("price", 9), timer("own", 7)]);
        assert_eq!(all, [timer("price", 5), timer("own", 7)]);
    }

    #[test]
    fn a_trigger_is_tried_again_when_the_plugin_wants_it_when_there_is_room_or_less_and_less_often() {
        let tick = Duration::from_millis(100);
        let second = Duration::from_secs(1);
        let mut backoff = Backoff::up_to(4 * second, &crate::Timeouts { retry_first: second, ..Default::default() });
        let mut pause = |error| retry_pause(&error, tick, &mut backoff);
        let wanted = |pause| TriggerError::Plugin(CallError::RetryAfter(pause));
        assert_eq!(pause(wanted(Duration::ZERO)), Some(tick));
        assert_eq!(pause(wanted(30 * second)), Some(30 * second));
        assert_eq!(pause(wanted(3600 * second)), Some(LONGEST_PAUSE));
        assert_eq!([TriggerError::NoRoom(second), TriggerError::NotLeader].map(&mut pause), [Some(tick); 2]);
        let busy = || TriggerError::NotNow("busy".to_owned());
        assert_eq!(
            [busy(), busy(), busy(), busy()].map(&mut pause),
            [1, 2, 4, 4].map(|seconds| Some(second * seconds))
        );
        assert_eq!(pause(TriggerError::Invalid("the same would fail again")), None);
    }

    #[test]
    fn slots_count_from_1970_and_the_leader_looks_at_the_clock_every_second() {
        let hour = Duration::from_secs(3600);
        let ms = Duration::from_millis;
        assert_eq!(slot_at(hour, 7_200_000), (2, 7_200_000, ms(1000)));
        assert_eq!(slot_at(hour, 10_799_800), (2, 7_200_000, ms(200)));
    }
}
