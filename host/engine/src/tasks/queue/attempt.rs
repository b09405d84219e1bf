//! Starts the next attempt of a waiting task, and ends an attempt that cannot succeed. Runs on the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Command, Phase, Task};
use eigenshift_types::Outcome;
use tokio::task::JoinHandle;

use super::Queue;
use crate::context::AvsContext;
use crate::logic::refusals::Refusal;
use crate::peers::approvals;
use crate::tasks::create::standing::{is_stalled, own_failure};
use crate::tasks::create::{TaskCreator, TriggerError};
use crate::tasks::submit::is_disposable;
use crate::telemetry::counters::Counter;

/// After this many failures to change a task's terms, it runs under the former ones, unless a barred bundle would have to
/// sign. Doing so at once would keep the former bundle because a voter was late in loading the new one.
const MAX_OBSTACLES: u32 = 3;
/// How long a task keeps contested capacity if its failure may be transient.
pub(super) const TRANSIENT_FAILURE_GRACE: Duration = Duration::from_secs(2);
/// The same during an outage, if only retries wait. Replacing one failing task with another would only cost CPU time.
/// It must stay below the schedule's allowance for each waiting question, or members would accuse the leader.
pub(super) const OUTAGE_GRACE: Duration = Duration::from_secs(20);
/// Minimum time between two polls about a task.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CONCURRENT_POLLS: usize = 16;

/// Starts the next attempt of a waiting event, slot or request.
pub(crate) async fn start(queue: &Arc<Queue>, creator: &TaskCreator, id: TaskId) -> Result<(), TriggerError> {
    let ctx = &queue.ctx;
    let known = ctx.ledger.read(|state| {
        let task = state.tasks.get(&id.0).filter(|task| task.id() == id)?;
        Some((task.trigger.clone(), task.spec.reference_block, task.spec.bundle_digest, state.activations))
    });
    let (trigger, block, bundle, activations) =
        known.ok_or_else(|| TriggerError::not_now("the task no longer waits"))?;
    let started = creator.next_attempt(&trigger, block).await;
    TriggerError::record(started.as_ref().err(), &ctx.findings, &trigger, bundle);
    match started {
        Ok(_) => drop(queue.obstacles.lock().pop(&trigger)),
        Err(error @ (TriggerError::NoRoom(_) | TriggerError::NotLeader | TriggerError::Observing)) => {
            return Err(error);
        }
        Err(error) => {
            let before = queue.obstacles.get(&trigger).filter(|known| known.activations == activations);
            let count = before.map_or(1, |known| known.count.saturating_add(1));
            queue.obstacles.put(trigger, Obstacle { activations, count });
            let needs_barred_bundle = ctx.ledger.read(|state| {
                ctx.versions.is_barred(state, bundle)
                    && state.tasks.get(&id.0).is_some_and(|task| task.certificates.is_empty())
            });
            if count < MAX_OBSTACLES || needs_barred_bundle {
                return Err(error);
            }
            creator.repeat(id).await?;
        }
    }
    ctx.counters.add(Counter::Attempt, "repeated");
    Ok(())
}

/// The last `count` attempts since an activation could not get their terms. A successful one clears it.
#[derive(Clone)]
pub(super) struct Obstacle {
    activations: u64,
    count: u32,
}

/// The latest poll about each open task that may have stalled, with the time at which it began.
#[derive(Default)]
pub(super) struct StalledTasks(BTreeMap<TaskId, (Duration, JoinHandle<Option<()>>)>);

impl StalledTasks {
    /// Examines the tasks of former bundles, those that operators may have unlocked, and those that fail on this node
    /// while other work waits. `grace` applies to transient failures, and is none if no work waits.
    pub fn examine(&mut self, queue: &Queue, grace: Option<Duration>) {
        let ctx = &queue.ctx;
        let now = ctx.now();
        self.0.retain(|_, (since, poll)| !poll.is_finished() || now < *since + POLL_INTERVAL);
        let running = self.0.values().filter(|(_, poll)| !poll.is_finished()).count();
        let suspects: Vec<Task> = ctx.ledger.read(|state| {
            let mut urged = queue.urged.lock();
            urged.retain(|id| state.unsettled_task(*id).is_some());
            let is_in_the_way = |task: &Task| {
                grace.is_some_and(|grace| {
                    own_failure(ctx, task).is_some_and(|why| why == Refusal::Failed || ctx.age(task.id()) >= grace)
                })
            };
            let may_fail = |task: &Task| {
                task.certificates.is_empty() && (task.spec.bundle_digest != state.bundle || is_in_the_way(task))
            };
            state
                .live_tasks()
                .filter(|task| {
                    task.phase == Phase::Open && is_disposable(state, task) && !self.0.contains_key(&task.id())
                })
                .filter(|task| urged.remove(&task.id()) || may_fail(task))
                .take(MAX_CONCURRENT_POLLS.saturating_sub(running))
                .cloned()
                .collect()
        });
        for task in suspects {
            self.0.insert(task.id(), (now, ctx.spawn(end_if_stalled(Arc::clone(ctx), task))));
        }
    }
}

async fn end_if_stalled(ctx: Arc<AvsContext>, task: Task) {
    if !is_stalled(&ctx, &task).await {
        return;
    }
    let command = ctx.ledger.read(|state| Command::ending(state, task.id(), Outcome::Expired, None));
    match approvals::propose_task_end(&ctx, command).await {
        Ok(()) => ctx.counters.add(Counter::Attempt, "ended-early"),
        Err(error) => tracing::debug!(task = task.spec.index, "a stalled attempt has not ended yet: {error}"),
    }
}
