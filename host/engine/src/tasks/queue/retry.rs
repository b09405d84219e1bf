//! Defers failed questions (adds them to the ledger's waiting list), retries them, and closes them. The leader acts, and the other members
//! check that it does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Error;
use eigenshift_ledger::queue::{Closing, Intake, MAX_CHANGES, QuestionId, QueueChange};
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Command, Phase, State};
use eigenshift_types::logic::CallError;
use futures::{StreamExt, stream};
use tokio::task::JoinHandle;

use super::attempt::{self, OUTAGE_GRACE, StalledTasks, TRANSIENT_FAILURE_GRACE};
use super::schedule::{MAX_RETRY_DELAY, NEGLECT_TIMEOUT, scan_interval};
use super::{MAX_CONCURRENT_CHECKS, Queue, closing};
use crate::context::AvsContext;
use crate::logic::catch_panic;
use crate::logic::refusals::Refusal;
use crate::rpc::requests::RequestCode;
use crate::tasks::certificates::proofs::certificates;
use crate::tasks::create::admission::Capacity;
use crate::tasks::create::{Firing, RECENT_STATE_BLOCKS, TaskCreator, TriggerError};
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::{block_time, find_event};
use crate::tasks::sources::feeds::plan_event;
use crate::telemetry::counters::Counter;
use crate::telemetry::failures::Failures;
use crate::util::since::Since;

/// Delay after a pass that the voters refused, or that could start no attempt.
const BLOCKED_PASS_DELAY: Duration = Duration::from_secs(1);
/// Minimum time between two checks of an overdue question.
const CLOSING_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time between two probes for pruned state.
const STATE_PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum number of concurrent task creations for waiting questions. Each may wait for observations.
const MAX_CREATIONS: usize = 8;
/// No further retry that needs observations starts while this many have a slow gather.
const MAX_OBSERVING: usize = 64;
/// When such a retry is considered again.
const OBSERVING_DELAY: Duration = Duration::from_secs(5);
/// How many times the voters may refuse to defer a question before the leader stops proposing it. The [cursor](super::cursor) check later
/// finds the question again.
const MAX_REFUSALS: u32 = 5;
/// Minimum time between two checks of a repeated task's terms.
const TERMS_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// A single finding proves nothing: the terms may have become outdated during the attempt.
const MAX_OUTDATED_REPEATS: u32 = 3;

struct Retries {
    queue: Arc<Queue>,
    creator: TaskCreator,
    creations: BTreeMap<QuestionId, JoinHandle<Option<()>>>,
    refusals: BTreeMap<QuestionId, u32>,
    /// When each overdue question was last examined for closing.
    examined: Since<QuestionId>,
    /// Earliest monotonic times for the next leader pass, the next endpoint probe, and the next accusation of the leader.
    next_pass: Duration,
    next_probe: Duration,
    next_accusation: Duration,
    next_overdue_scan: Duration,
    next_terms_check: Duration,
    /// How many checks in a row have found a task that the leader repeated under outdated terms.
    outdated_repeats: u32,
    stalled: StalledTasks,
    closing_failures: Failures,
    update_failures: Failures,
}

pub(crate) async fn run(queue: Arc<Queue>, creator: TaskCreator) {
    let ctx = Arc::clone(&queue.ctx);
    let mut changes = ctx.ledger.changes();
    let mut retries = Retries {
        queue: Arc::clone(&queue),
        creator,
        creations: BTreeMap::new(),
        refusals: BTreeMap::new(),
        examined: Since::default(),
        next_pass: Duration::ZERO,
        next_probe: Duration::ZERO,
        next_accusation: Duration::ZERO,
        next_overdue_scan: Duration::ZERO,
        next_terms_check: Duration::ZERO,
        outdated_repeats: 0,
        stalled: StalledTasks::default(),
        closing_failures: Failures::new(Counter::ClosingFailure, "failed to check whether a question is closed"),
        update_failures: Failures::new(Counter::QueueFailure, "questions not updated"),
    };
    loop {
        changes.borrow_and_update();
        let has_attempts = ctx.ledger.read(|state| {
            ctx.refusals.set_active(state.bundle);
            queue.schedule.lock().extra_time = ctx.extra_time(state.bundle);
            queue.schedule.lock().see(state, ctx.now(), |id| queue.keeps_failing(id));
            state.deadline_ms().is_some()
                && state
                    .live_tasks()
                    .any(|task| QuestionId::of_task(task).is_some() || state.rules().retries_slots_and_requests())
        });
        retries.check_leader_and_endpoint().await;
        retries.check_repeated_terms().await;
        let wants_capacity = if ctx.leads() {
            retries.run_leader_pass().await
        } else {
            // Otherwise the events of a backlog would take the free capacity before a new leader's first pass.
            let max_open = ctx.setting(|settings| settings.max_open_tasks as usize);
            queue.schedule.lock().claims_capacity(max_open, ctx.now())
        };
        retries.creator.update_demand(|demand| demand.has_retry = wants_capacity);
        let leads = ctx.leads();
        let has_work =
            !queue.schedule.lock().is_empty() || (leads && (has_attempts || !queue.failed.lock().is_empty()));
        // The ledger changes often, and one pass per tick is enough.
        let change = async {
            let changed = tokio::select! {
                biased;
                () = async {}, if has_work => Ok(()),
                changed = changes.changed() => changed,
                // After a restart, a node may begin to lead without applying another entry.
                Some(_) = ctx.wait_to_lead(), if !leads => Ok(()),
            };
            ctx.env.clock.sleep(ctx.timeouts.tick).await;
            changed
        };
        tokio::select! {
            changed = change => if changed.is_err() { return },
            () = queue.wake.notified() => {}
        }
    }
}

impl Retries {
    /// Accuses the leader (requests a new leader) if it has not retried a question for too long. If the plugin fails on the oldest
    /// waiting question, also probes whether this node's endpoints have the state of its block.
    async fn check_leader_and_endpoint(&mut self) {
        let Queue { ctx, health, .. } = &*self.queue;
        let now = ctx.now();
        let neglected = self.queue.schedule.lock().neglected();
        if let Some(id) = neglected.filter(|_| now >= self.next_accusation && !ctx.leads() && health.is_healthy()) {
            self.next_accusation = now + NEGLECT_TIMEOUT;
            health.accuse_recent(ctx.timeouts.overdue, &format!("question {id} has had no attempt for a long time"));
        }
        let oldest = ctx.ledger.read(|state| Some((*state.queue.waiting.keys().next()?, state.settings.clone()?)));
        let head = ctx.chain.heads().borrow().block.number;
        let Some((id, settings)) =
            oldest.filter(|(id, _)| id.position.block.saturating_add(RECENT_STATE_BLOCKS) < head)
        else {
            *self.queue.unreadable.lock() = None;
            return;
        };
        if now >= self.next_probe {
            self.next_probe = now + STATE_PROBE_INTERVAL;
            if !plugin_fails(ctx, &id).await {
                *self.queue.unreadable.lock() = None;
                return;
            }
            let registry = settings.registry.address();
            // Any contract would do: even a revert shows that the state is available.
            let read = ctx.chain.call(registry, Default::default(), id.block_hash).await;
            let is_missing = matches!(read, Err(Error::UnknownBlock(_) | Error::Refused { .. }));
            *self.queue.unreadable.lock() = is_missing.then_some(id.position.block);
        }
    }

    /// Accuses a leader that keeps repeating tasks which need other terms. A plain retry needs no approval, so the
    /// leader could otherwise withhold a fix until the deadline.
    async fn check_repeated_terms(&mut self) {
        let Queue { ctx, health, schedule, .. } = &*self.queue;
        let repeated = schedule.lock().repeated.take();
        let Some(id) = repeated.filter(|_| ctx.now() >= self.next_terms_check && !ctx.leads()) else { return };
        let task = ctx.ledger.read(|state| {
            let is_checked = state.rules().has_durable_questions() && state.voters.contains(&ctx.identity.node);
            state.task_of(&id).filter(|_| is_checked).cloned()
        });
        let Some(task) = task else { return };
        self.next_terms_check = ctx.now() + TERMS_CHECK_INTERVAL;
        self.outdated_repeats = if self.creator.would_rebind(&task).await { self.outdated_repeats + 1 } else { 0 };
        if self.outdated_repeats >= MAX_OUTDATED_REPEATS {
            self.outdated_repeats = 0;
            health.accuse_recent(ctx.timeouts.overdue, &format!("question {id} is retried under outdated terms"));
        }
    }

    /// Whether new triggers wait that could use free capacity.
    fn is_contested(&self) -> bool {
        self.creator.is_contested() && !self.queue.ctx.ledger.read(State::is_intake_paused)
    }

    /// How long a failing task may keep its capacity. None if no other work needs it.
    fn failure_grace(&self, capacity: Capacity, now: Duration) -> Option<Duration> {
        // Capacity for one retry and one slot may be reserved.
        if capacity.free() <= 2 && self.creator.is_contested() {
            return Some(TRANSIENT_FAILURE_GRACE);
        }
        let max_open = self.queue.ctx.setting(|settings| settings.max_open_tasks as usize);
        let schedule = self.queue.schedule.lock();
        let is_blocked =
            schedule.quota(max_open, false, now).min(capacity.free()) == 0 && !schedule.due(now).is_empty();
        let grace = if schedule.is_outage() { OUTAGE_GRACE } else { TRANSIENT_FAILURE_GRACE };
        is_blocked.then_some(grace)
    }

    /// Runs one pass of the leader's work. Returns whether to reserve capacity for a retry.
    async fn run_leader_pass(&mut self) -> bool {
        let queue = Arc::clone(&self.queue);
        let now = self.queue.ctx.now();
        self.creations.retain(|_, creation| !creation.is_finished());
        let (activations, capacity) = queue.ctx.ledger.read(|state| (state.activations, Capacity::of(state)));
        let grace = self.failure_grace(capacity, now);
        self.stalled.examine(&queue, grace);
        let has_observed = self.resume_observed(capacity).await;
        if now < self.next_pass {
            return has_observed || !self.creations.is_empty();
        }
        let failed: Vec<_> = queue.ctx.ledger.read(|state| {
            let failed = queue.failed.lock();
            // The ledger records no new question while intake is paused.
            let recordable =
                failed.iter().filter(|(id, _)| !state.is_intake_paused() || state.intake(id) != Intake::New);
            recordable.take(MAX_CHANGES / 2).map(|(id, why)| (*id, why.clone())).collect()
        });
        let mut examined: BTreeSet<QuestionId> = failed.iter().map(|(id, _)| *id).collect();
        examined.extend(self.closing_candidates(now).into_iter().take(MAX_CHANGES / 2));
        let (due, wants_capacity) = self.due(MAX_CHANGES - examined.len(), now).await;
        examined.extend(&due);
        if !due.is_empty() && queue.ctx.rules().has_durable_questions() {
            // New events must not take the last capacity during the checks below.
            self.creator.update_demand(|demand| demand.has_retry = true);
        }

        let ctx = &queue.ctx;
        let checks = stream::iter(examined).map(async |id| (id, closing::reason(ctx, &id).await));
        let reasons: Vec<_> = checks.buffered(MAX_CONCURRENT_CHECKS).collect().await;
        let mut closings: BTreeMap<QuestionId, Closing> = BTreeMap::new();
        for (id, reason) in reasons {
            self.closing_failures.record(&ctx.counters, ctx.now(), &reason);
            if let Ok(Some(why)) = reason {
                closings.insert(id, why);
            }
        }
        let mut changes: BTreeMap<QuestionId, QueueChange> = BTreeMap::new();
        for (&id, &why) in &closings {
            // No ledger entry is needed for an event that needs no task and has no record in the ledger.
            if why.leaves_unanswered() || ctx.ledger.read(|state| state.intake(&id)) != Intake::New {
                if !closing::is_verdict(ctx, why) {
                    changes.insert(id, QueueChange::Close { id, why });
                } else if let Ok(time) = block_time(ctx, id.block()).await {
                    let reason = failed.iter().find(|(known, _)| *known == id).map(|(_, reason)| reason.clone());
                    let reason =
                        reason.or_else(|| ctx.ledger.read(|state| Some(state.queue.waiting.get(&id)?.reason.clone())));
                    let reason = reason.unwrap_or_else(|| why.to_string());
                    changes.insert(id, QueueChange::Decline { activations, id, why, time, reason });
                }
            }
        }
        for (id, reason) in failed.iter().filter(|(id, _)| !closings.contains_key(id)).cloned() {
            if let Ok(time) = block_time(ctx, id.block()).await {
                changes.insert(id, QueueChange::Defer { id, time, reason });
            }
        }
        let refused = self.propose_changes(changes).await;
        for (id, _) in failed {
            let refusals = self.refusals.remove(&id).unwrap_or_default() + 1;
            if refused.contains(&id) && refusals < MAX_REFUSALS {
                self.refusals.insert(id, refusals);
            } else {
                queue.failed.lock().remove(&id);
            }
        }
        if !refused.is_empty() {
            self.next_pass = ctx.now() + BLOCKED_PASS_DELAY;
        }
        // The schedule may list a closed question until its next scan.
        for id in closings.keys().filter(|id| !refused.contains(*id)) {
            queue.schedule.lock().postpone(id, ctx.now() + CLOSING_CHECK_INTERVAL);
        }
        // If the voters do not agree to close a question, it stays open.
        for id in due.into_iter().filter(|id| !closings.contains_key(id) || refused.contains(id)) {
            self.start_attempt(id).await;
        }
        wants_capacity || has_observed || !self.creations.is_empty()
    }

    /// Continues the attempts whose slow gathers have ended. Returns whether there are any.
    async fn resume_observed(&mut self, capacity: Capacity) -> bool {
        let ctx = &self.queue.ctx;
        let mut ended: Vec<QuestionId> = ctx.ledger.read(|state| {
            let mut observing = self.queue.observing.lock();
            observing.retain(|id| gets_attempt(state, id));
            observing.iter().copied().collect()
        });
        ended.retain(|id| !self.creator.gathers.is_pending(&id.trigger(ctx.service.chain_id)));
        let has_ended = !ended.is_empty();
        ended.truncate(capacity.available().min(MAX_CREATIONS).saturating_sub(self.creations.len()));
        for id in ended {
            self.queue.observing.lock().remove(&id);
            self.start_attempt(id).await;
        }
        has_ended
    }

    /// Postpones the due questions that have a slow gather or must wait for one, so that they hide no others.
    fn skip_observing(&self, due: &mut Vec<QuestionId>, now: Duration) {
        let ctx = &self.queue.ctx;
        let observing = self.queue.observing.lock().clone();
        let may_observe = |state: &State, id: &QuestionId| {
            state.task_of(id).is_none_or(|task| task.spec.bundle_digest != state.bundle && task.certificates.is_empty())
        };
        due.retain(|id| {
            let must_wait = observing.contains(id)
                || (observing.len() >= MAX_OBSERVING && ctx.ledger.read(|state| may_observe(state, id)));
            if must_wait {
                self.queue.schedule.lock().postpone(id, now + OBSERVING_DELAY);
            }
            !must_wait
        });
    }

    /// Questions that may have to be closed now, whether or not an attempt is due. An overdue question is returned at most once per
    /// interval, not on every pass.
    fn closing_candidates(&mut self, now: Duration) -> Vec<QuestionId> {
        let ctx = &self.queue.ctx;
        let time = ctx.chain.heads().borrow().timestamp;
        let mut found = std::mem::take(&mut *self.queue.closing_hints.lock());
        ctx.ledger.read(|state| {
            let open =
                state.live_tasks().filter(|task| state.rules().has_question_queue() && task.phase == Phase::Open);
            let open: BTreeMap<_, _> = open.filter_map(|task| Some((QuestionId::of_task(task)?, task))).collect();
            // Skip tasks that have a recorded transaction: their aggregator checks the contract for an answer itself.
            found.retain(|id| open.get(id).is_some_and(|task| task.intents.is_empty()));
            if now < self.next_overdue_scan {
                return;
            }
            let waiting = state
                .queue
                .waiting
                .iter()
                .filter(|(_, waiting)| waiting.task.is_none_or(|task| !state.unsettled.contains(&task)));
            let asked_times = open.iter().map(|(id, task)| (*id, task.spec.reference_time));
            let asked_times = asked_times.chain(waiting.map(|(id, waiting)| (*id, waiting.time)));
            let overdue_ids =
                asked_times.filter(|(id, asked_at)| closing::is_over(state, id, *asked_at, time)).map(|(id, _)| id);
            let is_recent = |id: &QuestionId| {
                self.examined.get(id).is_some_and(|at| now.saturating_sub(at) < CLOSING_CHECK_INTERVAL)
            };
            let (recent, others): (Vec<_>, Vec<_>) = overdue_ids.partition(is_recent);
            if others.len() <= MAX_CHANGES / 4 {
                self.next_overdue_scan = now + scan_interval(state.queue.waiting.len());
            }
            let next: Vec<_> = others.into_iter().take(MAX_CHANGES / 4).collect();
            found.extend(&next);
            self.examined.see(recent.iter().copied(), now);
            self.examined.see(recent.into_iter().chain(next), now);
        });
        found.into_iter().collect()
    }

    /// Returns up to `max` questions whose attempts can start now, and whether a due question is waiting only for capacity.
    async fn due(&mut self, max: usize, now: Duration) -> (Vec<QuestionId>, bool) {
        let ctx = &self.queue.ctx;
        let mut due = self.queue.schedule.lock().due(now);
        self.skip_observing(&mut due, now);
        ctx.ledger.read(|state| due.retain(|id| gets_attempt(state, id) && !self.creations.contains_key(id)));
        if due.is_empty() {
            return (due, false);
        }
        if self.creator.blocker().await.is_some() {
            self.next_pass = now + BLOCKED_PASS_DELAY;
            return (Vec::new(), false);
        }
        let capacity = ctx.setting(|settings| settings.max_open_tasks as usize);
        let is_contested = self.is_contested();
        let quota = self.queue.schedule.lock().quota(capacity, is_contested, now);
        let quota = quota.min(MAX_CREATIONS).saturating_sub(self.creations.len());
        let free = ctx.ledger.read(Capacity::of).available();
        due.truncate(quota.min(free).min(max));
        (due, quota > 0 && free == 0)
    }

    /// Proposes changes to the queue. Returns the questions whose changes were not committed.
    async fn propose_changes(&mut self, changes: BTreeMap<QuestionId, QueueChange>) -> BTreeSet<QuestionId> {
        if changes.is_empty() {
            return BTreeSet::new();
        }
        // Pass 0 as the count of released events: only a cursor advance depends on that count.
        let result = self.queue.propose_changes(0, changes.values().cloned().collect()).await;
        let is_disputed = result.as_ref().is_err_and(|error| error.is(RequestCode::NotApproved));
        let result = result.map_err(StepError::Cluster);
        self.update_failures.record(&self.queue.ctx.counters, self.queue.ctx.now(), &result);
        if result.is_ok() {
            return BTreeSet::new();
        }
        if !is_disputed || changes.len() == 1 {
            return changes.into_keys().collect();
        }
        // One question on which the voters disagree must not block the others.
        let mut refused = BTreeSet::new();
        let deadline = self.queue.ctx.now() + self.queue.ctx.timeouts.request;
        for (id, change) in changes {
            if self.queue.ctx.now() >= deadline || self.queue.propose_changes(0, vec![change]).await.is_err() {
                refused.insert(id);
            }
        }
        refused
    }

    async fn start_attempt(&mut self, id: QuestionId) {
        let ctx = &self.queue.ctx;
        self.queue.schedule.lock().start(&id, ctx.now());
        let Some((task, created_at)) = ctx.ledger.read(|state| state.task_of(&id).map(|task| task.id())) else {
            let creation = ctx.spawn(create(Arc::clone(&self.queue), self.creator.clone(), id));
            self.creations.insert(id, creation);
            return;
        };
        if ctx.rules().has_durable_questions() {
            let job = ctx.spawn(restart(Arc::clone(&self.queue), self.creator.clone(), id, (task, created_at)));
            self.creations.insert(id, job);
            return;
        }
        match ctx.ledger.propose(&Command::RetryTask { task, created_at }).await {
            Ok(_) => ctx.counters.add(Counter::Attempt, "repeated"),
            Err(error) => tracing::debug!(task, "no further attempt yet: {error}"),
        }
    }
}

fn gets_attempt(state: &State, id: &QuestionId) -> bool {
    state.queue.waiting.get(id).is_some_and(|waiting| {
        waiting.task.is_none_or(|task| state.deadline_ms().is_some() && !state.unsettled.contains(&task))
    })
}

/// Whether this node's plugin fails at a question's next step. Only plugins read old state, so no other question needs it.
async fn plugin_fails(ctx: &Arc<AvsContext>, id: &QuestionId) -> bool {
    if let Some(refusal) = ctx.refusals.get(&id.trigger(ctx.service.chain_id)) {
        return refusal != Refusal::Invalid;
    }
    let task = ctx.ledger.read(|state| state.task_of(id).filter(|task| !task.certificates.is_empty()).cloned());
    if let Some(task) = task
        && let Some(logic) = ctx.logic_of(&task.spec)
        && let Some(submission) = logic.submission()
        && let Ok(certificates) = certificates(ctx, &task).await
    {
        let head = ctx.chain.heads().borrow().block;
        return catch_panic(submission.submit(&ctx.task(&task.spec), &certificates, true, head)).await.is_err();
    }
    let Some(logic) = ctx.active_logic() else { return false };
    let Some(source) = logic.source() else { return false };
    let Ok(Some(event)) = find_event(ctx, id).await else { return false };
    plan_event(source, &event).await.is_err()
}

async fn restart(queue: Arc<Queue>, creator: TaskCreator, id: QuestionId, task: TaskId) {
    let Err(error) = attempt::start(&queue, &creator, task).await else { return };
    tracing::debug!(task = task.0, "no further attempt yet: {error}");
    if matches!(error, TriggerError::NoRoom(_) | TriggerError::NotLeader) {
        queue.schedule.lock().postpone(&id, queue.ctx.now());
    } else if error == TriggerError::Observing {
        queue.observing.lock().insert(id);
    }
}

/// Tries to create the first task of a waiting question.
async fn create(queue: Arc<Queue>, creator: TaskCreator, id: QuestionId) {
    let ctx = &queue.ctx;
    let trigger = id.trigger(ctx.service.chain_id);
    // The other members may have observed although this node's plugin asked for a delay.
    if let Some(delay) = ctx.refusals.delay(&trigger, ctx.now()).filter(|_| !creator.gathers.has_started(&trigger)) {
        return queue.schedule.lock().postpone(&id, ctx.now() + delay.min(MAX_RETRY_DELAY));
    }
    let created = match find_event(ctx, &id).await {
        Ok(Some(event)) => creator.create(Firing::of_event(ctx, event, None), Duration::ZERO).await,
        Ok(None) => Err(TriggerError::NotNow("the leader's endpoint does not have its event".to_owned())),
        Err(error) => Err(TriggerError::not_now(error)),
    };
    match created {
        Ok(_) => ctx.counters.add(Counter::Attempt, "repeated"),
        Err(TriggerError::NoRoom(_) | TriggerError::NotLeader) => queue.schedule.lock().postpone(&id, ctx.now()),
        Err(TriggerError::Observing) => {
            queue.observing.lock().insert(id);
        }
        Err(error) => {
            if let TriggerError::Plugin(delay @ CallError::RetryAfter(_)) = &error {
                ctx.refusals.note(&trigger, Some(delay), ctx.now());
            }
            queue.defer(id, &error.to_string());
        }
    }
}
