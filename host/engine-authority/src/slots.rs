//! Checks that a timer's or a schedule's slot is due, and that its task reads a block that the slot allows.

use std::time::Duration;

use eigenshift_config::Cron;
use eigenshift_engine_logic::triggers::{
    MAX_EARLY_MS, MIN_SUBSTITUTE_DISTANCE, Period, name_of, schedule_of, slot_number,
};
use eigenshift_engine_logic::{Schedule, TaskSource, extra_time};
use eigenshift_engine_reads::confirmed::{self, MAX_ENDPOINT_LAG_BLOCKS};
use eigenshift_types::TriggerId;
use eigenshift_types::duration::millis;
use eigenshift_types::logic::Trigger;

use super::origin::Origin;
use super::refusal::NoResponse;
use super::terms::CONSENT_ADVICE;

/// How far the clocks of two honest members can differ, in milliseconds: each is within 5 seconds of the majority's.
const MAX_CLOCK_DIFFERENCE_MS: u64 = 10_000;
/// How long after the start of a schedule's next slot the task of the previous one may still arrive.
const MAX_LATENESS: Duration = Duration::from_secs(600);
/// The leader is not accused of this, because this node may have received the task late.
const SUPERSEDED: &str = "the task's slot was superseded more than ten minutes before the task arrived";
const STALE_BLOCK: &str = "the task's reference block is much older than its slot";

impl Origin<'_> {
    /// Checks that a timer's slot has begun. A stored task may come from a leader with a wrong clock, so this allows for more than a schedule does.
    /// The slot of a timer in the manifest must also be recent.
    pub(crate) fn check_timer(&self, source: &dyn TaskSource) -> Result<(), NoResponse> {
        let TriggerId::Timer { name, start } = self.trigger else { return Ok(()) };
        let now = self.authority.time(self.claims.time);
        if self.trigger.begins_after(now.saturating_add(MAX_EARLY_MS)) {
            return Err(NoResponse::Unconfirmed("the timer's slot has not begun".to_owned()));
        }
        // This node's clock may be ahead.
        let now = now.min(self.authority.own.chain.heads().borrow().timestamp.saturating_mul(1000));
        let timer = source.timers().into_iter().find(|timer| timer.name == *name);
        if timer.is_some_and(|timer| is_superseded(*start, timer.every, now, self.allowance())) {
            return Err(NoResponse::never(SUPERSEDED));
        }
        Ok(())
    }

    /// For how long the next slot may have been due.
    fn allowance(&self) -> Duration {
        // A slow gather may wait for its turn, and then take twice the time of a call.
        let observe_time = self.logic.observer().map_or(Duration::ZERO, |_| extra_time(self.logic.call_time()));
        let age = self.task.map_or(Duration::ZERO, |task| task.age);
        age.saturating_add(MAX_LATENESS + 3 * observe_time)
    }

    /// Checks that the task of a time slot does not read a block from long before it. Endpoints may have pruned that block's state, so the
    /// task would expire without an accusation, and use up the slot. This check needs only headers.
    pub(crate) async fn check_slot_block(&self) -> Result<(), NoResponse> {
        let TriggerId::Timer { start, .. } = *self.trigger else { return Ok(()) };
        let schedule = self.logic.source().and_then(|source| schedule_of(source, self.trigger));
        if matches!(schedule, Some((Schedule::Blocks { .. }, _))) {
            return Ok(());
        }
        let lag = self.authority.reference_lag(self.claims);
        if !self.is_block_before(start, lag).await? {
            Ok(())
        } else if lag < self.claims.reference_lag {
            Err(NoResponse::later(format!("{STALE_BLOCK}{CONSENT_ADVICE}")))
        } else if schedule.is_some() {
            Err(NoResponse::invalid(STALE_BLOCK))
        } else {
            // An honest leader may fire a timer by a wrong clock.
            Err(NoResponse::never(STALE_BLOCK))
        }
    }

    /// Whether the task's block precedes `start_ms` by more than `lag` blocks and an endpoint's delay.
    async fn is_block_before(&self, start_ms: u64, lag: u64) -> Result<bool, NoResponse> {
        let chain = &self.authority.own.chain;
        let head = *chain.heads().borrow();
        let number = self.block.number.saturating_add(lag).saturating_add(MAX_ENDPOINT_LAG_BLOCKS);
        let is_before = |time: u64| time.saturating_mul(1000).saturating_add(MAX_EARLY_MS) < start_ms;
        // A development chain's clock may be far behind, so the chain must also have reached the slot's time.
        if number > head.block.number || is_before(head.timestamp) {
            return Ok(false);
        }
        Ok(is_before(self.block_time(number).await?))
    }

    /// Checks that the schedule fires at `start`, and that this slot is due. Returns the slot's trigger.
    pub(crate) async fn check_slot(&self, schedule: &Schedule, start: u64) -> Result<Trigger, NoResponse> {
        let slot = slot_number(schedule, start);
        let slot = slot.ok_or_else(|| NoResponse::invalid("the task's schedule has no such slot"))?;
        let allowance = self.allowance();
        match Period::of(schedule) {
            Period::Cron(schedule) => {
                let agreed = self.claims.time.ok_or_else(|| NoResponse::later("the members' clocks disagree"))?;
                check_firing(schedule, slot, self.authority.time(Some(agreed)), allowance)?;
            }
            Period::Blocks(every) => self.check_block_slot(start, every, allowance).await?,
        }
        Ok(Trigger::Timer { name: name_of(schedule).to_owned(), slot })
    }

    /// Checks that a task of the slot at block `start` may read its block, and that the next slot has been due for at most `allowance`.
    async fn check_block_slot(&self, start: u64, every: u64, allowance: Duration) -> Result<(), NoResponse> {
        let chain = &*self.authority.own.chain;
        let block = self.block;
        if !is_block_of_slot(block.number, start, every) {
            return Err(NoResponse::invalid("the task's reference block is not the block of its slot"));
        }
        let confirmed = confirmed::number(chain, self.claims.terms.confirmations).await.map_err(NoResponse::later)?;
        let Some(confirmed) = confirmed.filter(|confirmed| block.number <= *confirmed) else {
            return Err(NoResponse::Unconfirmed("the block of the task's slot is not confirmed yet".to_owned()));
        };
        self.check_pinned_depth().await?;
        if !chain.is_canonical(block).await.map_err(NoResponse::later)? {
            return Err(NoResponse::Unconfirmed("the block of the task's slot is not canonical".to_owned()));
        }
        let next_due = start.saturating_add(every).saturating_add(self.authority.reference_lag(self.claims));
        if next_due >= confirmed {
            return Ok(());
        }
        let superseded_at = self.block_time(next_due).await?;
        if self.block_time(confirmed).await?.saturating_sub(superseded_at) > allowance.as_secs() {
            return Err(NoResponse::never(SUPERSEDED));
        }
        Ok(())
    }

    async fn block_time(&self, number: u64) -> Result<u64, NoResponse> {
        let header = self.authority.own.chain.header_by_number(number).await.map_err(NoResponse::later)?;
        header.map(|header| header.timestamp).ok_or_else(|| NoResponse::later(format!("block {number} is not known")))
    }

    /// Reconstructs the trigger that the leader passed to its plugin. The flag is true if the reconstruction is exact, and false if it is a
    /// guess.
    pub(crate) fn likely_trigger(&self, source: &dyn TaskSource) -> Result<(Trigger, bool), NoResponse> {
        let TriggerId::Timer { name, start } = self.trigger else {
            return Ok((Trigger::Request(self.request.clone()), false));
        };
        let timer = source.timers().into_iter().find(|timer| timer.name == *name);
        let every = timer.as_ref().map_or(1000, |timer| millis(timer.every).max(1));
        if timer.is_some() && !start.is_multiple_of(every) {
            return Err(NoResponse::invalid("the task's time is not the start of a timer slot"));
        }
        Ok((Trigger::Timer { name: name.clone(), slot: start / every }, timer.is_some()))
    }
}

/// Checks that the firing at `time` (Unix seconds) has begun, and that the next one has been due for at most `allowance`.
fn check_firing(cron: &Cron, time: u64, now_ms: u64, allowance: Duration) -> Result<(), NoResponse> {
    if time.saturating_mul(1000) > now_ms.saturating_add(MAX_CLOCK_DIFFERENCE_MS) {
        return Err(NoResponse::Unconfirmed("the schedule's slot has not begun".to_owned()));
    }
    if cron.last_firing((now_ms / 1000).saturating_sub(allowance.as_secs())) > Some(time) {
        return Err(NoResponse::never(SUPERSEDED));
    }
    Ok(())
}

/// Whether the timer's slot after that at `start_ms` has been due for longer than `allowance`.
fn is_superseded(start_ms: u64, every: Duration, now_ms: u64, allowance: Duration) -> bool {
    now_ms.saturating_sub(start_ms) > millis(every.saturating_add(allowance))
}

/// Whether a task of the slot at block `start` may read the block `number`: the slot's own, or a substitute before the next slot.
fn is_block_of_slot(number: u64, start: u64, every: u64) -> bool {
    number
        .checked_sub(start)
        .is_some_and(|distance| distance == 0 || (MIN_SUBSTITUTE_DISTANCE..every).contains(&distance))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_firing_is_signed_neither_early_nor_long_after_the_next_one() {
        let hourly: Cron = "0 * * * *".parse().unwrap();
        let time: u64 = 500_000 * 3600;
        let verdict = |now: u64| match check_firing(&hourly, time, now * 1000, MAX_LATENESS) {
            Ok(()) => "signs",
            Err(NoResponse::Unconfirmed(_)) => "waits",
            Err(_) => "refuses",
        };
        let times = [time - 11, time - 10, time + 4199, time + 4200];
        assert_eq!(times.map(verdict), ["waits", "signs", "signs", "refuses"]);
    }

    #[test]
    fn a_timers_slot_is_not_signed_long_after_the_next_one() {
        let is_late = |now: u64| is_superseded(3_600_000, Duration::from_secs(3600), now * 1000, MAX_LATENESS);
        assert_eq!([0, 7_800, 7_801].map(is_late), [false, false, true]);
    }

    #[test]
    fn a_leader_cannot_choose_the_block_of_a_recent_slot() {
        let allowed = |every| (0..3_000).filter(|number| is_block_of_slot(*number, 1_000, every)).collect::<Vec<u64>>();
        assert_eq!(allowed(100), [1_000]);
        assert_eq!(allowed(1_000), std::iter::once(1_000).chain(1_100..2_000).collect::<Vec<u64>>());
    }
}
