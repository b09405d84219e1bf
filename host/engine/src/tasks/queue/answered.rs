//! Reopens the slots and requests that a former bundle called answered, if the active bundle finds no answer. The
//! [sweep](super::sweep) does this for events. A reopened task keeps its index, so the operators' locks still apply.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::Task;
use eigenshift_ledger::queue::QueueChange;
use eigenshift_ledger::state::TaskId;
use eigenshift_types::TaskIndex;
use eigenshift_types::logic::Blame;

use super::Queue;
use super::triggers::is_slot_over;
use crate::logic::catch_panic;
use crate::tasks::errors::StepError;

/// An attempt of the former bundle may end after the activation, so one pass is not enough.
const PASS_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The leader checks each task once per activation, because one that must keep its bundle ends the same way again.
pub(crate) async fn run(queue: Arc<Queue>) {
    let ctx = &queue.ctx;
    let mut activations = 0;
    let mut next_checks: BTreeMap<TaskIndex, Duration> = BTreeMap::new();
    loop {
        ctx.env.clock.sleep(PASS_INTERVAL).await;
        if !ctx.leads() {
            continue;
        }
        let now = ctx.now();
        let due: Vec<TaskId> = ctx.ledger.read(|state| {
            if std::mem::replace(&mut activations, state.activations) != state.activations {
                next_checks.clear();
            }
            let unchecked = state.tasks.values().filter(|task| {
                task.spec.bundle_digest != state.bundle && next_checks.get(&task.spec.index).is_none_or(|at| *at <= now)
            });
            unchecked.filter(|task| state.may_reopen(task)).map(Task::id).collect()
        });
        for id in due {
            // The request quota may have filled up during this pass.
            if !ctx.leads() || candidate(&queue, id).is_none() {
                continue;
            }
            let next_check = match Box::pin(reopen(&queue, id)).await {
                Ok(()) => Duration::MAX,
                Err(error) => {
                    tracing::debug!(task = id.0, "an answered task is not rechecked yet: {error}");
                    ctx.now() + RETRY_INTERVAL
                }
            };
            next_checks.insert(id.0, next_check);
        }
    }
}

async fn reopen(queue: &Queue, task: TaskId) -> Result<(), StepError> {
    if confirms_reopen(queue, task).await? {
        queue.propose_changes(0, vec![QueueChange::Reopen { task }]).await?;
        tracing::info!(task = task.0, "reopened: the active plugin version finds no answer on chain");
    }
    Ok(())
}

fn candidate(queue: &Queue, id: TaskId) -> Option<Task> {
    queue
        .ctx
        .ledger
        .read(|state| state.tasks.get(&id.0).filter(|task| task.id() == id && state.may_reopen(task)).cloned())
}

/// Whether a task still needs its answer, by this node's own plugin, endpoint and clock.
pub(super) async fn confirms_reopen(queue: &Queue, id: TaskId) -> Result<bool, StepError> {
    let ctx = &queue.ctx;
    let Some(task) = candidate(queue, id) else { return Ok(false) };
    let logic = ctx.active_logic().ok_or(StepError::ActiveBundleNotLoaded)?;
    let Some(submission) = logic.submission() else { return Ok(false) };
    let head = *ctx.chain.heads().borrow();
    let is_overdue = ctx.ledger.read(|state| state.is_past_deadline(task.spec.reference_time, head.timestamp));
    if is_overdue || is_slot_over(queue, &task.trigger).await {
        return Ok(false);
    }
    let plugin_task = ctx.task(&task.spec);
    let is_answered = catch_panic(submission.is_answered(&plugin_task, head.block)).await;
    match is_answered {
        Err(error) if error.blame() == Blame::Node => Err(error.into()),
        verdict => Ok(verdict == Ok(false)),
    }
}
