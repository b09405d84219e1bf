//! Retries the timer slots and the requests of applications whose attempts have failed, and gives them up with the
//! voters' approval. Requires ledger version 5.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use eigenshift_env::Backoff;
use eigenshift_ledger::queue::{Closing, MAX_CHANGES, QueueChange};
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{State, TriggerId};
use eigenshift_types::TaskIndex;
use futures::future::join_all;

use super::schedule::{MAX_RETRY_DELAY, NEGLECT_TIMEOUT};
use super::{MAX_CONCURRENT_CHECKS, Queue, attempt};
use crate::logic::Schedule;
use crate::tasks::create::admission::Capacity;
use crate::tasks::create::{TaskCreator, TriggerError};
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::block_time;
use crate::tasks::sources::slots::{MAX_EARLY_MS, Progress, newest_slot, schedule_of, slot_at};
use crate::telemetry::counters::Counter;
use crate::telemetry::failures::Failures;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), MAX_RETRY_DELAY);
const PASS_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two checks of whether to give up a task for which no attempt is due.
const CLOSING_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// While new triggers wait, retries start at most once per this period for each task of the capacity.
const CONTESTED_RETRY_PERIOD: Duration = Duration::from_secs(240);

/// A task between two attempts. Times are monotonic.
struct Entry {
    trigger: TriggerId,
    is_request: bool,
    /// Whether its attempt waits for a slow gather.
    is_observing: bool,
    since: Duration,
    /// Zero if the cause of its failure may just have been fixed.
    due: Duration,
    next_check: Duration,
    /// Attempts that this node could not start.
    failed_starts: u32,
    /// Whether the voters have refused an update that gave it up. It is then proposed alone.
    is_disputed: bool,
}

/// Every member keeps this, because the leader may change between two attempts.
#[derive(Default)]
struct Retries {
    idle: BTreeMap<TaskId, Entry>,
    running: Vec<TaskId>,
    last_start: Duration,
    /// The numbers of activations and of requests to retry, and what they were when each task last skipped its backoff.
    fixes: (u64, u64),
    tried_fixes: BTreeMap<TaskIndex, (u64, u64)>,
}

impl Retries {
    fn see(&mut self, state: &State, retry_requests: u64, now: Duration) {
        let fixes = (state.activations, retry_requests);
        let former_fixes = std::mem::replace(&mut self.fixes, fixes);
        let mut idle = std::mem::take(&mut self.idle);
        let running = std::mem::take(&mut self.running);
        let tried_fixes = std::mem::take(&mut self.tried_fixes);
        for waiting in state.queue.durable.retries.values() {
            let Some(task) = waiting.task.and_then(|index| state.tasks.get(&index)) else { continue };
            let index = task.spec.index;
            let is_current = task.spec.bundle_digest == state.bundle;
            let tried = tried_fixes.get(&index).copied().or(is_current.then_some(former_fixes));
            if task.is_unsettled() {
                if !running.contains(&task.id()) {
                    self.last_start = now;
                }
                self.running.push(task.id());
                self.tried_fixes.extend(tried.map(|tried| (index, tried)));
                continue;
            }
            let mut entry = idle.remove(&task.id()).unwrap_or_else(|| Entry {
                is_request: task.trigger.application_key().is_some(),
                trigger: task.trigger.clone(),
                is_observing: false,
                since: now,
                due: now + BACKOFF.delay(waiting.attempts.saturating_sub(1)),
                next_check: now,
                failed_starts: 0,
                is_disputed: false,
            });
            if tried != Some(fixes) {
                entry.due = Duration::ZERO;
                entry.failed_starts = 0;
            }
            self.tried_fixes.insert(index, fixes);
            self.idle.insert(task.id(), entry);
        }
    }

    /// The tasks whose attempts may start now, slots first. They use at most a quarter of `max_open`, but at least one.
    fn due(&self, max_open: u32, is_contested: bool, now: Duration) -> Vec<TaskId> {
        let is_paced = is_contested && now.saturating_sub(self.last_start) < CONTESTED_RETRY_PERIOD / max_open.max(1);
        let until = if is_paced { Duration::ZERO } else { now };
        let mut due: Vec<_> = self.idle.iter().filter(|(_, entry)| entry.due <= until && !entry.is_observing).collect();
        due.sort_by_key(|(_, entry)| (entry.is_request, entry.due));
        let quota = (max_open as usize / 4).max(1).saturating_sub(self.running.len());
        due.into_iter().take(quota.min(MAX_CONCURRENT_CHECKS)).map(|(id, _)| *id).collect()
    }

    /// A task that the leader should have retried long ago. A request may have to wait for others.
    fn neglected(&self, now: Duration) -> Option<TaskIndex> {
        let is_old = |at: Duration| now.saturating_sub(at) >= NEGLECT_TIMEOUT;
        let is_neglected = |entry: &Entry| is_old(entry.since) && (!entry.is_request || is_old(self.last_start));
        self.idle.iter().find(|(_, entry)| is_neglected(entry)).map(|(id, _)| id.0)
    }

    /// Gives up the tasks that have no further attempt, which includes a last check of those that are `starting`.
    async fn close(&mut self, queue: &Queue, starting: &[TaskId]) -> Result<(), StepError> {
        let now = queue.ctx.now();
        let mut candidates = starting.to_vec();
        candidates.extend(
            self.idle.iter().filter(|(id, entry)| entry.next_check <= now && !starting.contains(id)).map(|(id, _)| *id),
        );
        candidates.truncate(MAX_CHANGES);
        let mut closed = Vec::new();
        let mut changes = Vec::new();
        for task in candidates {
            let Some(entry) = self.idle.get_mut(&task).filter(|entry| !entry.is_disputed || closed.is_empty()) else {
                continue;
            };
            entry.next_check = now + CLOSING_CHECK_INTERVAL;
            let Some(why) = closing(queue, task, starting.contains(&task)).await? else { continue };
            closed.push(task);
            changes.push(QueueChange::CloseRetry { task, why });
            if std::mem::replace(&mut entry.is_disputed, true) {
                break;
            }
        }
        if !changes.is_empty() {
            queue.propose_changes(0, changes).await?;
            self.idle.retain(|id, _| !closed.contains(id));
        }
        Ok(())
    }

    /// Runs one pass of the leader's work. Returns whether to reserve capacity for a retry.
    async fn lead(&mut self, queue: &Arc<Queue>, creator: &TaskCreator, failures: &mut Failures) -> bool {
        let ctx = &queue.ctx;
        for entry in self.idle.values_mut() {
            if entry.is_observing && !creator.gathers.is_pending(&entry.trigger) {
                entry.is_observing = false;
                entry.due = Duration::ZERO;
            }
        }
        let mut due = self.due(ctx.setting(|settings| settings.max_open_tasks), creator.is_contested(), ctx.now());
        if !due.is_empty() && creator.blocker().await.is_some() {
            due.clear();
        }
        let free = ctx.ledger.read(Capacity::of).available();
        let mut wants_capacity = due.len() > free;
        due.truncate(free);
        let closed = self.close(queue, &due).await;
        failures.record(&ctx.counters, ctx.now(), &closed);
        due.retain(|id| self.idle.contains_key(id));
        let attempts: Vec<_> = due.iter().map(|id| attempt::start(queue, creator, *id)).collect();
        let results = join_all(attempts).await;
        for (id, result) in due.iter().zip(results) {
            let Some(entry) = self.idle.get_mut(id) else { continue };
            match result {
                Err(TriggerError::NoRoom(_) | TriggerError::NotLeader) => wants_capacity = true,
                Err(TriggerError::Observing) => entry.is_observing = true,
                result => {
                    tracing::debug!(task = id.0, ?result, "further attempt");
                    // After a success, the entry disappears.
                    entry.due = ctx.now() + BACKOFF.delay(entry.failed_starts);
                    entry.failed_starts = entry.failed_starts.saturating_add(1);
                }
            }
        }
        wants_capacity
    }
}

pub(crate) async fn run(queue: Arc<Queue>, creator: TaskCreator) {
    let ctx = &queue.ctx;
    let mut changes = ctx.ledger.changes();
    let mut retries = Retries::default();
    let mut failures = Failures::new(Counter::QueueFailure, "failed to give up slots or requests");
    let mut next_accusation = Duration::ZERO;
    loop {
        changes.mark_unchanged();
        let now = ctx.now();
        ctx.ledger.read(|state| retries.see(state, queue.retry_requests.load(Ordering::Relaxed), now));
        let has_work = !retries.idle.is_empty();
        let wants_capacity = has_work && ctx.leads() && Box::pin(retries.lead(&queue, &creator, &mut failures)).await;
        creator.update_demand(|demand| demand.has_trigger_retry = wants_capacity);
        let allowance = 2 * ctx.ledger.read(|state| ctx.extra_time(state.bundle));
        if now >= next_accusation
            && let Some(index) = retries.neglected(now.saturating_sub(allowance))
            && !ctx.leads()
            && queue.health.is_healthy()
        {
            next_accusation = now + NEGLECT_TIMEOUT;
            let why = format!("task {index} has had no attempt for a long time");
            queue.health.accuse_recent(ctx.timeouts.overdue, &why);
        }
        if !has_work && changes.changed().await.is_err() {
            return;
        }
        ctx.env.clock.sleep(PASS_INTERVAL).await;
    }
}

/// Runs on a voter: whether it would give up this task for the same reason.
pub(super) async fn confirms_close(queue: &Queue, id: TaskId, why: Closing) -> Result<bool, StepError> {
    Ok(closing(queue, id, true).await? == Some(why))
}

/// Why a waiting task gets no further attempt. Unless `is_thorough`, the ledger's timestamp can rule out the deadline.
async fn closing(queue: &Queue, id: TaskId, is_thorough: bool) -> Result<Option<Closing>, StepError> {
    let ctx = &queue.ctx;
    let waiting = ctx.ledger.read(|state| {
        let task = state.tasks.get(&id.0).filter(|task| task.id() == id && !task.is_unsettled())?;
        let waiting = state.queue.durable.retries.get(&task.trigger)?;
        Some((task.trigger.clone(), task.spec.reference_block, waiting.time, task.spec.bundle_digest == state.bundle))
    });
    let Some((trigger, block, claimed_time, has_active_bundle)) = waiting else { return Ok(None) };
    if is_slot_early(queue, &trigger) {
        return Ok(Some(Closing::Abandoned));
    }
    if ctx.ledger.read(State::deadline_ms).is_none() || is_slot_over(queue, &trigger).await {
        return Ok(Some(Closing::Deadline));
    }
    let now = ctx.chain.heads().borrow().timestamp;
    let is_overdue = |asked_at: u64| ctx.ledger.read(|state| state.is_past_deadline(asked_at, now));
    if is_thorough || is_overdue(claimed_time) {
        match block_time(ctx, block).await {
            Ok(asked_at) if is_overdue(asked_at) => return Ok(Some(Closing::Deadline)),
            Ok(_) => {}
            Err(StepError::UnknownBlock(_)) => return Ok(Some(Closing::Gone)),
            Err(error) => return Err(error),
        }
    }
    // A fix may accept the request. But invalid payloads must not fill the quota until their deadline.
    let is_invalid = has_active_bundle && queue.rejects(&trigger) && ctx.ledger.read(State::is_request_quota_tight);
    Ok((is_invalid && trigger.application_key().is_some()).then_some(Closing::Rejected))
}

/// Whether no honest leader can have used this slot yet. It must be given up, so that it can fire when it is due.
fn is_slot_early(queue: &Queue, trigger: &TriggerId) -> bool {
    let unix_ms = queue.health.agreed_time();
    let head = queue.ctx.chain.heads().borrow().block.number;
    let progress = Progress { unix_ms, head, ready_block: None };
    match queue.ctx.active_logic().and_then(|logic| schedule_of(logic.source()?, trigger)) {
        Some((schedule, start)) => start > progress.horizon(&schedule),
        None => unix_ms.is_some_and(|now| trigger.begins_after(now.saturating_add(MAX_EARLY_MS))),
    }
}

/// Whether the next slot has begun, by this node's own plugin and clock.
pub(super) async fn is_slot_over(queue: &Queue, trigger: &TriggerId) -> bool {
    let ctx = &queue.ctx;
    let TriggerId::Timer { name, start } = trigger else { return false };
    let Some(logic) = ctx.active_logic() else { return false };
    let unix_ms = queue.health.agreed_time();
    let schedule = logic.source().and_then(|source| schedule_of(source, trigger)).map(|(schedule, _)| schedule);
    let timer = logic.source().and_then(|source| source.timers().into_iter().find(|timer| timer.name == *name));
    let ready_block = Progress::read(ctx, schedule.as_slice(), unix_ms).await.ready_block;
    let current = match (schedule, timer) {
        (Some(Schedule::Cron { schedule, .. }), _) => {
            unix_ms.and_then(|now| schedule.last_firing(now / 1000)).map(|time| time.saturating_mul(1000))
        }
        (Some(Schedule::Blocks { every, .. }), _) => ready_block.map(|ready| ready - ready % every.max(1)),
        (None, Some(timer)) => unix_ms.map(|now| slot_at(timer.every, now).1),
        // Only the node whose configuration has this timer knows its period.
        (None, None) => ctx.ledger.read(|state| newest_slot(state, name)),
    };
    current > Some(*start)
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::Phase;
    use eigenshift_ledger::queue::Waiting;
    use eigenshift_testing::ledger::Sim;
    use eigenshift_types::Outcome;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Task 0 has failed three times.
    fn waiting(phase: Phase) -> State {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let mut state = sim.state().clone();
        let task = state.tasks.get_mut(&0).unwrap();
        task.phase = phase;
        let waiting = Waiting { task: Some(0), attempts: 3, ..Waiting::default() };
        state.queue.durable.retries.insert(task.trigger.clone(), waiting);
        state
    }

    #[test]
    fn a_retry_backs_off_and_yields_to_new_triggers() {
        let mut retries = Retries::default();
        retries.see(&waiting(Phase::Closed(Outcome::Expired)), 0, SECOND);
        assert_eq!([20, 21].map(|now| retries.due(1, false, now * SECOND).len()), [0, 1]);
        assert_eq!([239, 240].map(|now| retries.due(1, true, now * SECOND).len()), [0, 1]);
        assert_eq!([SECOND, SECOND + NEGLECT_TIMEOUT].map(|now| retries.neglected(now)), [None, Some(0)]);
    }

    #[test]
    fn an_activation_or_unlock_during_an_attempt_skips_one_backoff() {
        for (activations, requests) in [(1, 0), (0, 1)] {
            let mut retries = Retries::default();
            retries.see(&waiting(Phase::Open), 0, SECOND);
            for expected in [1, 0] {
                for phase in [Phase::Open, Phase::Closed(Outcome::Expired)] {
                    retries.see(&State { activations, ..waiting(phase) }, requests, SECOND);
                }
                assert_eq!(retries.due(1, true, SECOND).len(), expected);
            }
        }
    }
}
