//! Slots of timers and schedules. A slot is one firing, identified so that all members agree: a period counted from the Unix epoch, a time
//! of a cron expression, or a block number. Only the newest slot is due, so missed slots are skipped.

use std::time::Duration;

use eigenshift_chain::Error;
use eigenshift_chain::pace::Pace;
use eigenshift_engine_logic::triggers::{
    MAX_EARLY_MS, MIN_SUBSTITUTE_DISTANCE, Period, counts_blocks, name_of, schedule_of, slot_number,
};
use eigenshift_engine_logic::{Schedule, catch_panic};
use eigenshift_engine_reads::confirmed::MAX_ENDPOINT_LAG;
use eigenshift_ledger::command::Cause;
use eigenshift_ledger::{State, TriggerId};
use eigenshift_types::BlockRef;
use eigenshift_types::duration::millis;
use eigenshift_types::logic::{Trigger, TriggerPlan};

use crate::context::AvsContext;
use crate::context::blocks::polled_confirmed_number;

/// Maximum sleep before a timer's next slot, because the system clock may be adjusted meanwhile.
pub(crate) const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A cron schedule that has had no task yet skips a slot that is older than this. The ledger does not know when a schedule was deployed,
/// and such a slot is most likely from before that. It is long enough to replace a leader that fails or withholds the task.
const FIRST_SLOT_TIMEOUT_MS: u64 = 600_000;

/// One firing of a timer or schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Slot {
    pub name: String,
    /// What the plugin sees.
    pub number: u64,
    /// What the ledger records: Unix time in milliseconds, or a block number.
    pub start: u64,
    /// For a block schedule, the newest block that a task may read.
    pub ready_block: Option<u64>,
}

impl Slot {
    pub fn id(&self) -> TriggerId {
        TriggerId::Timer { name: self.name.clone(), start: self.start }
    }

    pub fn trigger(&self) -> Trigger {
        Trigger::Timer { name: self.name.clone(), slot: self.number }
    }

    /// The block that the task of a block slot may read instead of its own, whose state the endpoint may have pruned.
    pub fn substitute_block(&self) -> Option<u64> {
        self.ready_block.filter(|ready| ready.saturating_sub(self.start) >= MIN_SUBSTITUTE_DISTANCE)
    }

    /// The block that the slot's task reads. None for a slot of time, whose task reads any recent block.
    pub async fn block(&self, ctx: &AvsContext, may_substitute: bool) -> Result<Option<BlockRef>, Error> {
        if self.ready_block.is_none() {
            return Ok(None);
        }
        let number = self.substitute_block().filter(|_| may_substitute).unwrap_or(self.start);
        let header = ctx.chain.header_by_number(number).await?;
        let header = header.ok_or_else(|| Error::Unavailable(format!("block {number} is not known")))?;
        Ok(Some(header.block))
    }
}

/// Whether a plan is for a slot from which this node's plugin creates a task directly. With such a plan and any mined transaction, a leader
/// could use up the slot. The trigger is rebuilt from the plan's id, because the recorded one is the leader's choice.
pub(crate) async fn needs_no_plan(ctx: &AvsContext, cause: &Cause) -> bool {
    let TriggerId::Timer { name, start } = &cause.id else { return false };
    let logic = ctx.active_logic();
    let Some(source) = logic.as_ref().and_then(|logic| logic.source()) else { return false };
    let slot = match schedule_of(source, &cause.id) {
        Some((schedule, start)) => slot_number(&schedule, start),
        None => source.timers().iter().find(|timer| timer.name == *name).map(|timer| slot_at(timer.every, *start).0),
    };
    let Some(slot) = slot else { return false };
    let trigger = Trigger::Timer { name: name.clone(), slot };
    let head = ctx.chain.heads().borrow().block;
    // The leader may name a block that cannot be read.
    for block in [cause.block, head] {
        if let Ok(plan) = catch_panic(source.on_trigger(block, &trigger)).await {
            return matches!(plan, TriggerPlan::Create(_));
        }
    }
    false
}

/// How far time and chain have advanced, as this node sees them.
#[derive(Clone, Copy)]
pub(crate) struct SlotClock {
    /// None while the members' clocks disagree.
    pub unix_ms: Option<u64>,
    pub head: u64,
    pub pace: Option<Pace>,
    /// The newest block that is confirmed, and at least `reference-lag` behind the head. None if that is unknown.
    pub ready_block: Option<u64>,
}

impl SlotClock {
    /// Queries the endpoint only if a block schedule waits for finality.
    pub async fn read(ctx: &AvsContext, schedules: &[Schedule], unix_ms: Option<u64>) -> Self {
        let head = ctx.chain.heads().borrow().block.number;
        let confirmed = match ctx.setting(|settings| settings.confirmations) {
            Some(blocks) => head.checked_sub(blocks),
            None if schedules.iter().any(counts_blocks) => polled_confirmed_number(ctx).await.ok().flatten(),
            None => None,
        };
        let lag = ctx.setting(|settings| settings.reference_lag);
        Self { unix_ms, head, pace: ctx.chain.pace(), ready_block: confirmed.min(head.checked_sub(lag)) }
    }

    /// The latest start of a slot for which an honest leader can have created a task by now.
    pub fn horizon(&self, schedule: &Schedule) -> u64 {
        match Period::of(schedule) {
            Period::Cron(_) => self.unix_ms.unwrap_or(u64::MAX).saturating_add(MAX_EARLY_MS),
            Period::Blocks(_) => self.head.saturating_add(MAX_ENDPOINT_LAG.blocks(self.pace)),
        }
    }

    /// Start of the schedule's latest used slot. A slot in the future does not count, or it would hide that earlier ones have no task.
    pub fn last_used(&self, state: &State, schedule: &Schedule) -> Option<u64> {
        let horizon = self.horizon(schedule);
        used_slots(state, name_of(schedule)).filter(|start| *start <= horizon).max()
    }

    /// The schedule's current slot, if it needs a task.
    pub fn due_slot(&self, state: &State, schedule: &Schedule) -> Option<Slot> {
        let name = name_of(schedule).to_owned();
        let last_used = self.last_used(state, schedule);
        let slot = match Period::of(schedule) {
            Period::Cron(schedule) => {
                let now = self.unix_ms?;
                let number = schedule.last_firing(now / 1000)?;
                let start = number.saturating_mul(1000);
                // A rejected task frees its slot, but still shows that the schedule is not new.
                let is_new =
                    || last_used.is_none() && state.tasks.values().all(|task| task.trigger.slot_of(&name).is_none());
                if now.saturating_sub(start) > FIRST_SLOT_TIMEOUT_MS && is_new() {
                    return None;
                }
                Slot { name, number, start, ready_block: None }
            }
            Period::Blocks(every) => {
                let number = self.ready_block?.checked_div(every)?;
                let start = number * every;
                if start < state.cluster.as_ref()?.start_block.max(1) {
                    return None;
                }
                Slot { name, number, start, ready_block: self.ready_block }
            }
        };
        (last_used < Some(slot.start)).then_some(slot)
    }
}

/// Starts of a timer's slots that have a task, or a recorded transaction that will create one.
fn used_slots<'a>(state: &'a State, name: &'a str) -> impl Iterator<Item = u64> {
    state.used_triggers().filter_map(move |trigger| trigger.slot_of(name))
}

/// Start of a timer's latest used slot.
pub(crate) fn newest_slot(state: &State, name: &str) -> Option<u64> {
    used_slots(state, name).max()
}

/// A timer's slot at `unix_ms`: its number, its start time, and the delay until the next check.
pub(crate) fn slot_at(every: Duration, unix_ms: u64) -> (u64, u64, Duration) {
    let every = millis(every).max(1);
    (
        unix_ms / every,
        unix_ms - unix_ms % every,
        Duration::from_millis(every - unix_ms % every).min(CLOCK_CHECK_INTERVAL),
    )
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    const DAY_MS: u64 = 86_400_000;
    const TODAY: u64 = 20_000 * DAY_MS;

    fn daily() -> Schedule {
        Schedule::Cron { name: "job".to_owned(), schedule: "0 0 * * *".parse().unwrap() }
    }

    fn blocks(every: u64) -> Schedule {
        Schedule::Blocks { name: "job".to_owned(), every }
    }

    /// The due slot after the slots `used`, in a cluster that starts at block 3. Blocks need two confirmations.
    fn due(schedule: &Schedule, used: &[u64], unix_ms: u64, head: u64) -> Option<Slot> {
        let newest_slots =
            used.iter().map(|start| TriggerId::Timer { name: "job".to_owned(), start: *start }).collect();
        let state = State { newest_slots, ..Sim::with(|_| {}).state().clone() };
        SlotClock { unix_ms: Some(unix_ms), head, pace: None, ready_block: head.checked_sub(2) }
            .due_slot(&state, schedule)
    }

    #[test]
    fn slots_count_from_the_unix_epoch_and_sleeps_are_capped() {
        let hour = Duration::from_secs(3600);
        let ms = Duration::from_millis;
        assert_eq!(slot_at(hour, 7_200_000), (2, 7_200_000, ms(1000)));
        assert_eq!(slot_at(hour, 10_799_800), (2, 7_200_000, ms(200)));
    }

    #[test]
    fn only_the_newest_missed_cron_slot_is_due_and_none_from_before_the_deployment() {
        let number = |used: &[u64], now| due(&daily(), used, now, 0).map(|slot| slot.number);
        let noon = TODAY + DAY_MS / 2;
        assert_eq!(number(&[TODAY - 3 * DAY_MS], noon), Some(TODAY / 1000));
        assert_eq!(number(&[TODAY], noon), None);
        assert_eq!(number(&[], noon), None);
        assert_eq!(number(&[], TODAY + FIRST_SLOT_TIMEOUT_MS), Some(TODAY / 1000));
        assert_eq!(number(&[TODAY], TODAY - 1000), None, "the last leader's clock is ahead");
    }

    #[test]
    fn a_late_cron_slot_is_due_again_after_its_task_is_rejected() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, false));
        let mut state = sim.state().clone();
        state.tasks.get_mut(&0).unwrap().trigger = TriggerId::Timer { name: "job".to_owned(), start: TODAY };
        let noon = SlotClock { unix_ms: Some(TODAY + DAY_MS / 2), head: 0, pace: None, ready_block: None };
        assert_eq!(noon.due_slot(&state, &daily()).map(|slot| slot.start), Some(TODAY));
    }

    #[test]
    fn a_block_slot_is_due_once_it_is_confirmed() {
        let slot = |used: &[u64], head| due(&blocks(10), used, TODAY, head).map(|slot| (slot.number, slot.start));
        assert_eq!([1, 11, 12].map(|head| slot(&[], head)), [None, None, Some((1, 10))]);
        assert_eq!([21, 22, 59].map(|head| slot(&[10], head)), [None, Some((2, 20)), Some((5, 50))]);
        assert_eq!(slot(&[30], 25), None, "the last leader's endpoint is ahead");
        assert_eq!(due(&blocks(0), &[], TODAY, 25), None);
    }

    #[test]
    fn a_used_slot_in_the_future_does_not_silence_a_schedule() {
        assert!(due(&daily(), &[TODAY + DAY_MS], TODAY, 0).is_some());
        assert!(due(&blocks(10), &[1_000], TODAY, 25).is_some());
        assert!(due(&blocks(10), &[TODAY], TODAY, 25).is_some(), "a timer had the name before");
    }

    #[test]
    fn only_an_old_block_has_a_substitute() {
        let substitute = |head| due(&blocks(1_000), &[], TODAY, head).unwrap().substitute_block();
        assert_eq!([1_101, 1_102].map(substitute), [None, Some(1_100)]);
    }

    #[test]
    fn a_start_at_which_the_schedule_does_not_fire_has_no_slot() {
        let number = |start| slot_number(&daily(), start);
        assert_eq!([TODAY, TODAY + 1, TODAY + 1000, u64::MAX].map(number), [Some(TODAY / 1000), None, None, None]);
        assert_eq!([20, 25].map(|start| slot_number(&blocks(10), start)), [Some(2), None]);
        assert_eq!(slot_number(&blocks(0), 0), None);
    }
}
