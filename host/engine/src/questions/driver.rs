//! The loop that owns the local state. It calls [`next`], and runs each action as a job. It awaits no I/O itself.

use std::sync::Arc;

use eigenshift_ledger::Task;
use eigenshift_ledger::queue::QuestionId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use super::Queue;
use super::jobs::Jobs;
use super::next::{Plan, View, next};
use super::state::{LocalState, Report, Routine};
use crate::tasks::create::TaskCreator;
use crate::tasks::create::standing::own_failure;

pub(crate) async fn run(queue: Arc<Queue>, creator: TaskCreator) {
    let ctx = &queue.ctx;
    let jobs = Arc::new(Jobs::new(Arc::clone(&queue), creator.clone()));
    let mut inbox = queue.inbox.lock().await;
    let mut changes = ctx.ledger.changes();
    // After a restart, a node may begin to lead without applying another entry.
    let mut leadership = ctx.group.leadership();
    let mut running = FuturesUnordered::new();
    let mut local = LocalState::default();
    for routine in [Routine::Cursor, Routine::Finality] {
        local.apply(Report::Finished(routine, ctx.timeouts.scan_interval()), ctx.now());
    }
    loop {
        while let Ok(report) = inbox.try_recv() {
            local.apply(report, ctx.now());
        }
        changes.mark_unchanged();
        let Plan { actions, reserves_capacity, wake_at } = plan(&queue, &creator, &mut local);
        creator.update_demand(|demand| demand.has_retry = reserves_capacity);
        queue.summary.send_replace(local.summary());
        running
            .extend(actions.into_iter().map(|action| AbortOnDropHandle::new(ctx.spawn(Arc::clone(&jobs).run(action)))));
        // The ledger changes often, and one pass per tick is enough.
        let next_tick = ctx.now() + ctx.timeouts.tick;
        let mut wake_at = wake_at.map(|at| at.max(next_tick));
        loop {
            tokio::select! {
                biased;
                Some(ended) = running.next() => {
                    // The job's report is lost, so the supervisor must start over.
                    if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
                        std::panic::resume_unwind(panic);
                    }
                }
                Some(report) = inbox.recv() => {
                    let needs_action = !matches!(report, Report::Arriving | Report::Read(..));
                    local.apply(report, ctx.now());
                    if needs_action {
                        break;
                    }
                }
                changed = leadership.changed() => if changed.is_ok() { break } else { return },
                changed = changes.changed(), if wake_at != Some(next_tick) => match changed {
                    Ok(()) => wake_at = Some(next_tick),
                    Err(_) => return,
                },
                () = ctx.env.clock.sleep(wake_at.unwrap_or_default().saturating_sub(ctx.now())), if wake_at.is_some() => break,
            }
        }
    }
}

/// Collects the view, and calls [`next`].
fn plan(queue: &Queue, creator: &TaskCreator, local: &mut LocalState) -> Plan {
    let ctx = &queue.ctx;
    let head = *ctx.chain.heads().borrow();
    let leads = ctx.leads();
    let is_healthy = queue.health.is_healthy();
    let is_contested = creator.is_contested();
    let trigger_of = |id: QuestionId| id.trigger(ctx.service.chain_id);
    ctx.ledger.read(|state| {
        ctx.refusals.set_active(state.bundle);
        for (subject, has_ended) in &mut local.observing {
            let trigger = subject.event().map(trigger_of).or_else(|| Some(subject.task(state)?.trigger.clone()));
            *has_ended = trigger.is_none_or(|trigger| !creator.gathers.is_pending(&trigger));
        }
        let view = View {
            now: ctx.now(),
            leads,
            is_voter: state.voters.contains(&ctx.identity.node),
            reported_ends: state.verified_by(ctx.identity.node),
            is_healthy,
            head: head.block.number,
            head_time: head.timestamp,
            is_contested,
            extra_time: ctx.extra_time(state.bundle),
            refusal: &|id| ctx.refusals.get(&trigger_of(id)),
            failure: &|task: &Task| Some((own_failure(ctx, task)?, ctx.age(task.id()))),
        };
        let plan = next(state, &view, local);
        *ctx.sightings.final_ends.lock() = local.unconfirmed.final_ends(view.reported_ends);
        plan
    })
}
