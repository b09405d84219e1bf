//! Reads what the next events' tasks need while the leader drafts the current one, so that the endpoint's latency does
//! not limit how fast a backlog drains.
//!
//! Reading ahead decides nothing: tasks are still drafted one by one, against the current ledger. If a result is missing or
//! outdated, the creator reads for itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_logic::triggers::plan_trigger;
use eigenshift_engine_logic::{Callbacks, TaskSource};
use eigenshift_engine_reads::feed::{Event, question_of};
use eigenshift_engine_reads::operator_sets::TaskOperators;
use eigenshift_ledger::Settings;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_types::logic::{CallError, Trigger, TriggerPlan};
use eigenshift_types::{B256, BlockRef};
use futures::FutureExt;
use futures::future::try_join;
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

use super::TaskCreator;
use crate::context::AvsContext;
use crate::context::claims::scope_of;
use crate::tasks::create::admission::Capacity;
use crate::tasks::sources::assess::{ALREADY_ANSWERED, is_answered_before};

/// Maximum number of events that are read ahead. It leaves some of a plugin's 16 call slots to the open tasks.
const MAX_EVENTS: usize = 12;
/// How long a result may be used. If the contract gets an answer meanwhile, the operators notice before they sign.
const RESULT_LIFETIME: Duration = Duration::from_secs(5);

/// What the plugin and the chain say about an event.
pub(crate) struct Prepared {
    bundle: B256,
    settings: Settings,
    /// When the reads ended (monotonic).
    at: Duration,
    pub(super) plan: Result<TriggerPlan, CallError>,
    pub(super) operators: Option<TaskOperators>,
}

impl Prepared {
    pub(super) fn is_current(&self, ctx: &AvsContext, logic: &dyn Callbacks) -> bool {
        self.bundle == logic.bundle_digest()
            && ctx.now().saturating_sub(self.at) < RESULT_LIFETIME
            && ctx.setting(|settings| *settings == self.settings)
    }
}

/// Asks the plugin what a trigger needs. An event needs nothing if the contract already has its answer.
pub(super) async fn plan_unanswered(
    ctx: &AvsContext,
    logic: &dyn Callbacks,
    source: &dyn TaskSource,
    block: BlockRef,
    trigger: &Trigger,
    chain_id: Option<u64>,
) -> Result<TriggerPlan, CallError> {
    let plan = plan_trigger(source, block, trigger, chain_id).await?;
    let head = ctx.chain.heads().borrow().block;
    if let (TriggerPlan::Create(task), Trigger::Event(log)) = (&plan, trigger)
        && is_answered_before(ctx, logic, task, &question_of(log, chain_id, block), head).await?
    {
        return Ok(TriggerPlan::Ignore(ALREADY_ANSWERED.to_owned()));
    }
    Ok(plan)
}

async fn prepare(ctx: Arc<AvsContext>, event: Event) -> Option<Box<Prepared>> {
    // A plugin that observes has its tasks created concurrently anyway.
    let logic = ctx.active_logic().filter(|logic| logic.observer().is_none())?;
    let settings = ctx.ledger.read(|state| state.settings.clone())?;
    let source = logic.source()?;
    let block = event.id.block();
    let trigger = Trigger::Event(event.log);
    let planning = plan_unanswered(&ctx, logic.as_ref(), source, block, &trigger, event.chain_id)
        .map(|plan| if matches!(plan, Ok(TriggerPlan::Create(_))) { Ok(plan) } else { Err(plan) });
    let reading = async {
        let header = ctx.chain.header_by_hash(block.hash).await.ok()??;
        ctx.reads.operator_sets.for_attempt(&scope_of(&settings), &header).await.ok()
    };
    // Any plan but a new task cancels the read.
    let (plan, operators) = try_join(planning, reading.map(Ok)).await.unwrap_or_else(|plan| (plan, None));
    // Reading ahead may itself have used up the plugin's call slots.
    if matches!(plan, Err(CallError::Busy)) {
        return None;
    }
    Some(Box::new(Prepared { bundle: logic.bundle_digest(), settings, at: ctx.now(), plan, operators }))
}

/// Background jobs for the next items of a queue. Dropping it cancels them.
pub(crate) struct Window<K, T>(BTreeMap<K, AbortOnDropHandle<Option<T>>>);

pub(crate) type ReadAhead = Window<QuestionId, Option<Box<Prepared>>>;

impl<K: Ord, T> Window<K, T> {
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Starts the job of `key`, unless it has one or the window is full.
    fn start(&mut self, key: K, spawn: impl FnOnce() -> JoinHandle<Option<T>>) {
        if self.0.len() < MAX_EVENTS {
            self.0.entry(key).or_insert_with(|| AbortOnDropHandle::new(spawn()));
        }
    }

    /// Waits for the job of `key`. Each result is returned only once. If the wait is cancelled, the job goes on.
    pub async fn take(&mut self, key: K) -> Option<T> {
        let result = self.0.get_mut(&key)?.await;
        self.0.remove(&key);
        result.ok()?
    }

    /// Cancels the jobs of all other items.
    pub fn retain(&mut self, is_wanted: impl Fn(&K) -> bool) {
        self.0.retain(|key, _| is_wanted(key));
    }

    pub fn is_running(&self, key: &K) -> bool {
        self.0.get(key).is_some_and(|job| !job.is_finished())
    }

    /// Whether the job of a later item has ended.
    pub fn has_result_after(&self, key: &K) -> bool {
        self.0.iter().any(|(other, job)| other > key && job.is_finished())
    }
}

impl ReadAhead {
    /// How many events to read ahead, if `drafts` are about to become tasks. Results for events that must wait for task capacity
    /// would expire unused.
    pub fn capacity(ctx: &AvsContext, drafts: usize) -> usize {
        ctx.ledger.read(Capacity::of).free().saturating_sub(drafts).min(MAX_EVENTS)
    }

    pub fn fill(&mut self, creator: &TaskCreator, next: &[&Event]) {
        let ctx = &creator.ctx;
        for &event in next {
            self.start(event.id, || ctx.spawn(prepare(Arc::clone(ctx), event.clone())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_backlog_costs_one_round_trip_for_each_window_of_events() {
        let count = 10 * MAX_EVENTS;
        let mut window = Window::new();
        let mut requests = 0;
        // Counts round trips. A reply arrives one round trip after its request.
        let mut now = 0_u32;
        for current in 0..count {
            for next in current..count {
                window.start(next, || {
                    requests += 1;
                    tokio::spawn(std::future::ready(Some((next, now + 1))))
                });
            }
            let (item, arrival) = window.take(current).await.unwrap();
            assert_eq!(item, current);
            now = now.max(arrival);
        }
        assert_eq!((now, requests), (10, count));
    }

    #[tokio::test]
    async fn a_result_is_used_at_most_once_and_only_while_it_is_wanted() {
        let mut window = Window::new();
        for item in 0..3_u32 {
            window.start(item, || tokio::spawn(std::future::ready(Some(item))));
        }
        window.retain(|item| *item > 0);
        for (item, expected) in [(1, Some(1)), (1, None), (0, None), (2, Some(2))] {
            assert_eq!(window.take(item).await, expected);
        }
    }
}
