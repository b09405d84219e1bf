//! The events and schedules that create a logic's tasks, and what the logic makes of them.

use std::sync::Arc;

use eigenshift_config::Cron;
use eigenshift_engine_reads::feed::{Event, Feed};
use eigenshift_types::logic::{CallError, NewTask, Trigger, TriggerPlan};
use eigenshift_types::{BlockRef, TriggerId};

use super::{Callbacks, Schedule, TaskSource, catch_panic};

/// How long before the start of a timer's slot a leader may create the slot's task, in milliseconds. The leader's clock may be
/// ahead of this node's.
pub const MAX_EARLY_MS: u64 = 60_000;
/// Every endpoint has the state of this many recent blocks. The task of a block slot may read a later block only from this distance on.
pub const MIN_SUBSTITUTE_DISTANCE: u64 = 100;

/// When a schedule fires. Unlike [`Schedule`], other crates can match it exhaustively.
pub enum Period<'a> {
    Cron(&'a Cron),
    Blocks(u64),
}

impl<'a> Period<'a> {
    pub const fn of(schedule: &'a Schedule) -> Self {
        match schedule {
            Schedule::Cron { schedule, .. } => Self::Cron(schedule),
            Schedule::Blocks { every, .. } => Self::Blocks(*every),
        }
    }
}

/// A feed for the AVS's own chain, and one for each source chain. Feeds may be empty.
pub async fn feeds(logic: &dyn Callbacks) -> Result<Vec<Feed>, CallError> {
    let Some(source) = logic.source() else { return Ok(vec![Feed::default()]) };
    let filters = catch_panic(source.event_filters()).await?;
    let own = Feed { source: None, filters, subscriptions: source.subscriptions() };
    Ok(std::iter::once(own).chain(source_feeds(logic)).collect())
}

pub fn source_feeds(logic: &dyn Callbacks) -> Vec<Feed> {
    let Some(source) = logic.source() else {
        return Vec::new();
    };
    let chains = logic.source_chains().iter();
    chains
        .map(|chain| Feed {
            source: Some(Arc::clone(chain)),
            filters: source.chain_event_filters(chain.id()),
            subscriptions: source.subscriptions(),
        })
        .collect()
}

/// Asks the logic what a trigger needs. `chain_id` is the source chain of an event, and none for all other triggers.
pub async fn plan_trigger(
    source: &dyn TaskSource,
    block: BlockRef,
    trigger: &Trigger,
    chain_id: Option<u64>,
) -> Result<TriggerPlan, CallError> {
    let (Some(chain_id), Trigger::Event(log)) = (chain_id, trigger) else {
        return catch_panic(source.on_trigger(block, trigger)).await;
    };
    match catch_panic(source.on_chain_event(block, chain_id, log)).await? {
        TriggerPlan::Transact(_) | TriggerPlan::Create(NewTask { index: Some(_), .. }) => {
            Err(CallError::BadOutput("on-chain-event must return `ignore`, or `create` without an index".to_owned()))
        }
        plan => Ok(plan),
    }
}

pub async fn plan_event(source: &dyn TaskSource, event: &Event) -> Result<TriggerPlan, CallError> {
    plan_trigger(source, event.id.block(), &Trigger::Event(event.log.clone()), event.chain_id).await
}

pub fn name_of(schedule: &Schedule) -> &str {
    match schedule {
        Schedule::Cron { name, .. } | Schedule::Blocks { name, .. } => name,
    }
}

pub const fn counts_blocks(schedule: &Schedule) -> bool {
    matches!(schedule, Schedule::Blocks { .. })
}

/// The schedule to which a trigger belongs, and the start of the trigger's slot.
pub fn schedule_of(source: &dyn TaskSource, trigger: &TriggerId) -> Option<(Schedule, u64)> {
    source
        .schedules()
        .into_iter()
        .find_map(|schedule| trigger.slot_of(name_of(&schedule)).map(|start| (schedule, start)))
}

/// The number of the slot that begins at `start`. None if the schedule does not fire then.
pub fn slot_number(schedule: &Schedule, start: u64) -> Option<u64> {
    match schedule {
        Schedule::Cron { schedule, .. } => {
            Some(start / 1000).filter(|time| start.is_multiple_of(1000) && schedule.fires_at(*time))
        }
        Schedule::Blocks { every, .. } => start.checked_div(*every).filter(|_| start.is_multiple_of(*every)),
    }
}
