//! Checks on each voter that the leader makes progress. The voter accuses the leader (requests a new leader) if a timer or schedule gets no
//! task, if a task that this operator signed gets no result, or if an expired task stays open. [`backlog`](crate::questions::backlog)
//! does the same for events.
//!
//! An accusation can be wrong. That is harmless: an honest leader just transfers leadership, and further accusations about the same work
//! are delayed by an exponential backoff.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_logic::triggers::name_of;
use eigenshift_engine_logic::{TaskSource, catch_panic};
use eigenshift_ledger::command::Cause;
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Phase, State, Task, TriggerId};
use eigenshift_types::Outcome;
use eigenshift_types::logic::{Trigger, TriggerPlan};
use futures::future::join_all;
use parking_lot::Mutex;

use crate::context::AvsContext;
use crate::context::blocks::confirmed_number;
use crate::health::Health;
use crate::health::deadline::{Deadline, Excuse};
use crate::health::rules::{self, Evidence, Work};
use crate::tasks::certificates::own_responses::OwnResponses;
use crate::tasks::create::admission::{Capacity, lacks_funds};
use crate::tasks::create::standing::is_signed;
use crate::tasks::sources::slots::{Slot, SlotClock, needs_no_plan, newest_slot, slot_at};
use crate::tasks::submit::batch::finality;
use crate::tasks::submit::submission::is_complete;

/// Maximum number of tasks watched at a time.
const MAX_WATCHED: usize = 32;
/// A leader may gather no more slow observations than this at once, however many calls this node could run.
const ASSUMED_GATHERINGS: usize = 32;
/// A leader may reserve capacity for one retry and one slot.
const RESERVED_TASKS: usize = 2;

#[derive(Clone, Copy)]
struct WatchedTask {
    deadline: Deadline,
    /// The assignment epoch in which this node found the task's certificate or receipt invalid.
    invalid_in_epoch: Option<u64>,
    /// Until when the long calls of other operators may postpone the deadline.
    calls_end: Option<Duration>,
    /// Whether long calls filled half of this node's capacity when it signed. Those of other operators may have started too late.
    is_overloaded: bool,
}

/// A schedule whose current slot has no task.
#[derive(Clone, Copy)]
struct WatchedSchedule {
    /// Start of the slot for which the deadline began.
    first: u64,
    /// Start of the last slot about which this node has asked its plugin.
    asked: u64,
    /// None if the plugin wanted no task for that slot.
    deadline: Option<Deadline>,
}

impl WatchedSchedule {
    /// Tasks for slots before `first` do not count, or a leader could fall behind without limit.
    fn is_outstanding(&self, last_used: Option<u64>) -> bool {
        last_used < Some(self.first)
    }

    /// Whether the plugin must be asked about the slot at `start`: when that slot is new, and again before an accusation. A plugin that
    /// declined a slot at first may want it hours later, when an honest leader no longer asks.
    fn must_ask(&self, start: u64, now: Duration) -> bool {
        self.deadline.map_or(self.asked != start, |deadline| now >= deadline.at)
    }
}

/// What the ledger says about a watched task.
#[derive(Debug, PartialEq, Eq)]
enum WatchedOutcome {
    /// The task has a result, or the voters have agreed that it cannot get one.
    Settled,
    /// Only the contract can tell whether the task has a result.
    Unknown,
}

fn verdict(task: &Task, invalid_in_epoch: Option<u64>) -> WatchedOutcome {
    let is_settled = match task.phase {
        Phase::Closed(Outcome::Done | Outcome::Finalized { .. }) => {
            !task.disputed && invalid_in_epoch != Some(task.assignment_epoch)
        }
        Phase::Closed(Outcome::Failed { .. }) => true,
        _ => false,
    };
    if is_settled { WatchedOutcome::Settled } else { WatchedOutcome::Unknown }
}

pub(crate) struct Audit {
    pub ctx: Arc<AvsContext>,
    pub health: Arc<Health>,
    pub own_responses: Arc<OwnResponses>,
    tasks: Mutex<BTreeMap<TaskId, WatchedTask>>,
    /// When the next signed task is sampled (monotonic).
    next_sample: Mutex<Duration>,
}

/// State that the audit loop keeps between checks.
#[derive(Default)]
struct AuditState {
    /// For each timer whose current slot is unused: the start of its last used slot, and the deadline.
    timers: BTreeMap<String, (Option<u64>, Deadline)>,
    schedules: BTreeMap<String, WatchedSchedule>,
    /// When this value of [`State::activations`] changes, the new bundle may want the slots that were declined.
    activations: u64,
    /// The open plans that this node has checked, with a deadline for each that it found wrong.
    plans: BTreeMap<TriggerId, Option<Deadline>>,
    /// A task that the leader should have closed.
    expired: Option<(TaskId, Deadline)>,
    /// When the members are next asked whether they have signed the watched slow tasks.
    next_poll: Duration,
}

impl Audit {
    pub fn new(ctx: Arc<AvsContext>, health: Arc<Health>) -> Self {
        Self { ctx, health, own_responses: Arc::default(), tasks: Mutex::default(), next_sample: Mutex::default() }
    }

    /// Notes that this operator has signed a task, and starts watching the task if the sampling interval has passed. Only a sample of the
    /// signed tasks is watched.
    pub(crate) fn signed(&self, task: &Task) {
        let now = self.ctx.now();
        let mut next_sample = self.next_sample.lock();
        if now >= *next_sample {
            *next_sample = now + self.ctx.timeouts.audit_interval();
            drop(next_sample);
            self.watch(task, None);
        }
    }

    /// Watches a task whose certificate or receipt this node found invalid. The leader might censor the complaint.
    pub(crate) fn watch_invalid(&self, task: &Task) {
        self.watch(task, Some(task.assignment_epoch));
    }

    fn watch(&self, task: &Task, invalid_in_epoch: Option<u64>) {
        let ctx = &self.ctx;
        let extra = ctx.setting(|settings| match ctx.expiry_of(task, settings.expiry) {
            // A plugin may wait for further response keys until the task is about to expire.
            Expiry::Ms(ms) if task.spec.keys_expected > 1 => ms,
            _ => settings.window_ms,
        });
        let wait = Work::Result(task.spec.index).timeout(&ctx.timeouts) + ctx.batch_wait();
        let deadline = Deadline::after(wait.saturating_add(Duration::from_millis(extra)), ctx.now());
        let call_time = ctx.response_time(task.spec.bundle_digest);
        let calls_end = (!call_time.is_zero()).then(|| ctx.now() + call_time);
        let (running, queued) = ctx.long_calls.counts();
        let is_overloaded =
            ctx.logic_of(&task.spec).is_some_and(|logic| 2 * (running + queued) >= logic.long_call_capacity().max(1));
        let mut tasks = self.tasks.lock();
        if tasks.len() < MAX_WATCHED || tasks.contains_key(&task.id()) {
            let new = WatchedTask { deadline, invalid_in_epoch, calls_end, is_overloaded };
            let watched = tasks.entry(task.id()).or_insert(new);
            watched.invalid_in_epoch = invalid_in_epoch.or(watched.invalid_in_epoch);
        }
    }

    pub async fn run(self: Arc<Self>) {
        let ctx = &self.ctx;
        let mut audit_state = AuditState::default();
        loop {
            ctx.env.clock.sleep(ctx.timeouts.audit_interval()).await;
            if !self.health.is_auditor() {
                self.tasks.lock().clear();
                continue;
            }
            if ctx.now() >= audit_state.next_poll {
                audit_state.next_poll = ctx.now() + ctx.timeouts.overdue / 4;
                self.excuse_unsigned_tasks().await;
            }
            self.check_tasks().await;
            self.check_expiry(&mut audit_state);
            let logic = ctx.active_logic();
            let Some(source) = logic.as_ref().and_then(|logic| logic.source()) else { continue };
            self.check_plans(&mut audit_state).await;
            // An honest leader holds slots back while nobody can pay.
            if ctx.ledger.read(lacks_funds).is_some() {
                audit_state.timers.clear();
                audit_state.schedules.clear();
                continue;
            }
            self.check_timers(source, &mut audit_state).await;
            self.check_schedules(source, &mut audit_state).await;
        }
    }

    /// Reports outstanding work, and returns its next deadline.
    pub(super) fn report(&self, work: Work<'_>, deadline: Deadline, calls: Option<(Excuse, Duration)>) -> Deadline {
        match self.health.report(Evidence::Outstanding(work, deadline, calls)) {
            rules::Judgment::Postpone(later) => later,
            _ => deadline.next(self.ctx.now()),
        }
    }

    /// Restarts the deadlines of the slow tasks that too few operators have signed. A task that they answer quickly
    /// keeps its deadline, so a mute aggregator gains nothing from the bundle's time limit.
    ///
    /// Under overload, such a task is dropped once it has expired. Otherwise it is not: the leader may have hidden it from some operators.
    async fn excuse_unsigned_tasks(&self) {
        let slow: Vec<(TaskId, Duration)> =
            self.tasks.lock().iter().filter_map(|(id, watched)| Some((*id, watched.calls_end?))).collect();
        join_all(slow.into_iter().map(|(id, calls_end)| self.excuse_if_unsigned(id, calls_end))).await;
    }

    async fn excuse_if_unsigned(&self, id: TaskId, calls_end: Duration) {
        let ctx = &self.ctx;
        let now = ctx.now();
        let task = ctx.ledger.read(|state| state.tasks.get(&id.0).filter(|task| task.id() == id).cloned());
        let has_expired = task.as_ref().is_some_and(|task| task.phase == Phase::Closed(Outcome::Expired));
        let is_unsigned = match task {
            Some(task) if task.certificates.is_empty() => !is_signed(ctx, &task).await,
            _ => false,
        };
        let mut tasks = self.tasks.lock();
        let Some(watched) = tasks.get_mut(&id) else { return };
        if is_unsigned && has_expired && watched.is_overloaded {
            tasks.remove(&id);
            return;
        }
        watched.calls_end = (is_unsigned && now < calls_end).then_some(calls_end);
        if is_unsigned {
            watched.deadline = watched.deadline.restart(now.min(calls_end));
        }
    }

    async fn check_tasks(&self) {
        let ctx = &self.ctx;
        let now = self.ctx.now();
        let due: Vec<_> = self.tasks.lock().extract_if(.., |_, watched| watched.deadline.at <= now).collect();
        for (id, watched) in due {
            let unknown = |state: &State| {
                let task = state.tasks.get(&id.0).filter(|task| task.id() == id)?;
                (verdict(task, watched.invalid_in_epoch) == WatchedOutcome::Unknown).then(|| task.clone())
            };
            let Some(task) = ctx.ledger.read(unknown) else { continue };
            if !self.lacks_result(&task).await {
                continue;
            }
            let deadline = self.report(Work::Result(id.0), watched.deadline, None);
            if task.is_unsettled() {
                self.tasks.lock().insert(id, WatchedTask { deadline, ..watched });
            }
        }
    }

    async fn lacks_result(&self, task: &Task) -> bool {
        let Some(logic) = self.ctx.logic_of(&task.spec) else { return false };
        let head = self.ctx.chain.heads().borrow().block;
        match logic.submission() {
            Some(submission) => {
                catch_panic(submission.is_answered(&self.ctx.task(&task.spec), head)).await == Ok(false)
                    && !finality::is_awaited(&self.ctx, task).await
            }
            // If the AVS's developers send the transaction separately, the cluster's work ends with the certificates.
            None => !(task.submits && !task.certificates.is_empty() && is_complete(task)),
        }
    }

    fn check_expiry(&self, audit_state: &mut AuditState) {
        let ctx = &self.ctx;
        let now = self.ctx.now();
        let head = ctx.chain.heads().borrow().block.number;
        let expired = ctx.ledger.read(|state| {
            let expiry = state.settings.as_ref()?.expiry;
            let has_expired = |task: &&Task| match ctx.expiry_of(task, expiry) {
                Expiry::Ms(ms) => ctx.age(task.id()) / 2 >= Duration::from_millis(ms),
                Expiry::Blocks(blocks) => head >= task.spec.reference_block.number.saturating_add(blocks),
            };
            let open = state.live_tasks().filter(|task| task.phase == Phase::Open);
            open.filter(has_expired).min_by_key(|task| task.created_at).map(Task::id)
        });
        audit_state.expired = expired.map(|id| match audit_state.expired {
            Some((known, deadline)) if id == known => (id, self.report(Work::Expiry(id.0), deadline, None)),
            _ => (id, Deadline::after(Work::Expiry(id.0).timeout(&ctx.timeouts), now)),
        });
    }

    /// A slot with a plan counts as used, so the other checks do not notice a wrong plan.
    async fn check_plans(&self, audit_state: &mut AuditState) {
        let ctx = &self.ctx;
        let mut before = std::mem::take(&mut audit_state.plans);
        let causes: Vec<Cause> = ctx.ledger.read(|state| {
            let of_slots = state.plans.iter().filter(|(id, _)| matches!(id, TriggerId::Timer { .. }));
            of_slots.map(|(_, plan)| plan.latest.cause.clone()).collect()
        });
        for cause in causes {
            let due = Deadline::due(Work::WrongPlan.timeout(&ctx.timeouts), ctx.now());
            let deadline = match before.remove(&cause.id) {
                Some(known) => known,
                None => needs_no_plan(ctx, &cause).await.then_some(due),
            };
            audit_state.plans.insert(cause.id, deadline.map(|deadline| self.report(Work::WrongPlan, deadline, None)));
        }
    }

    async fn check_timers(&self, source: &dyn TaskSource, audit_state: &mut AuditState) {
        let ctx = &self.ctx;
        let now = self.ctx.now();
        let mut before = std::mem::take(&mut audit_state.timers);
        let Some(unix_ms) = self.health.agreed_time() else { return };
        for timer in source.timers() {
            let (slot, start, _) = slot_at(timer.every, unix_ms);
            let newest = ctx.ledger.read(|state| newest_slot(state, &timer.name));
            // Compare for equality: a task for a future slot must not hide that the current slot has none.
            if newest == Some(start) {
                continue;
            }
            let known = before.remove(&timer.name).filter(|(known, _)| *known == newest);
            let work = Work::Timer(&timer.name);
            let mut deadline = known.map_or(Deadline::after(work.timeout(&ctx.timeouts), now), |(_, known)| known);
            if now >= deadline.at && self.is_queued(|_| true).await {
                deadline = deadline.restart(now);
            } else if now >= deadline.at {
                let head = ctx.chain.heads().borrow().block;
                let trigger = Trigger::Timer { name: timer.name.clone(), slot };
                deadline = match catch_panic(source.on_trigger(head, &trigger)).await {
                    Ok(TriggerPlan::Create(_)) if ctx.authority.is_events_only() => deadline.next(now),
                    Ok(TriggerPlan::Create(_) | TriggerPlan::Transact(_)) => {
                        self.report(work, deadline, Some(self.slot_excuse(&timer.name, 0)))
                    }
                    _ => deadline.next(now),
                };
            }
            audit_state.timers.insert(timer.name, (newest, deadline));
        }
    }

    async fn check_schedules(&self, source: &dyn TaskSource, audit_state: &mut AuditState) {
        let ctx = &self.ctx;
        let mut before = std::mem::take(&mut audit_state.schedules);
        let activations = ctx.ledger.read(|state| state.activations);
        if std::mem::replace(&mut audit_state.activations, activations) != activations {
            before.retain(|_, watched| watched.deadline.is_some());
        }
        let schedules = source.schedules();
        let progress = SlotClock::read(ctx, &schedules, self.health.agreed_time()).await;
        for schedule in &schedules {
            let (due, last_used) =
                ctx.ledger.read(|state| (progress.due_slot(state, schedule), progress.last_used(state, schedule)));
            let Some(slot) = due else { continue };
            let known = before.remove(name_of(schedule)).filter(|known| known.is_outstanding(last_used));
            let watched = match known {
                Some(known) if !known.must_ask(slot.start, ctx.now()) => Some(known),
                _ => self.judge_slot(source, &slot, known).await.or(known),
            };
            audit_state.schedules.extend(watched.map(|watched| (slot.name, watched)));
        }
    }

    /// Asks the plugin about a slot that has no task, and reports it if `known` has a deadline. None after a transient failure.
    async fn judge_slot(
        &self,
        source: &dyn TaskSource,
        slot: &Slot,
        known: Option<WatchedSchedule>,
    ) -> Option<WatchedSchedule> {
        let ctx = &self.ctx;
        let head = ctx.chain.heads().borrow().block;
        let block = slot.block(ctx, true).await.ok()?.unwrap_or(head);
        let is_wanted = match catch_panic(source.on_trigger(block, &slot.trigger())).await {
            Ok(TriggerPlan::Create(_)) => !ctx.authority.is_events_only(),
            Ok(TriggerPlan::Transact(_)) => true,
            Err(error) if error.is_transient() => return None,
            _ => false,
        };
        let passed = known.filter(|known| known.deadline.is_some());
        let first = passed.map_or(slot.start, |passed| passed.first);
        let deadline = match passed.and_then(|passed| passed.deadline) {
            _ if !is_wanted => None,
            None => Some(Deadline::after(Work::Schedule(&slot.name).timeout(&ctx.timeouts), ctx.now())),
            Some(deadline) => {
                // If this node's endpoint is far behind, the leader's slots seem to be in the future.
                let is_excused =
                    self.is_queued(|_| true).await || (slot.ready_block.is_some() && self.health.is_behind().await);
                Some(if is_excused {
                    deadline.restart(ctx.now())
                } else {
                    self.report(Work::Schedule(&slot.name), deadline, Some(self.slot_excuse(&slot.name, first)))
                })
            }
        };
        Some(WatchedSchedule { first, asked: slot.start, deadline })
    }

    /// The excuse for the slots from `first` on. The observation of an earlier slot must finish before them.
    fn slot_excuse(&self, schedule: &str, first: u64) -> (Excuse, Duration) {
        let start_of = |id: &TriggerId| match id {
            TriggerId::Timer { name, start } if name == schedule => Some(*start),
            _ => None,
        };
        self.excuse(|observed| Excuse {
            is_asked: observed.iter().filter_map(start_of).any(|start| start >= first),
            is_busy: observed.iter().filter_map(start_of).any(|start| start < first),
        })
    }

    /// Why long calls can be the reason that a trigger has no task, and how long one takes. `judge` gets the triggers that are being observed.
    pub(crate) fn excuse(&self, judge: impl FnOnce(&[TriggerId]) -> Excuse) -> (Excuse, Duration) {
        let ctx = &self.ctx;
        ctx.ledger.read(|state| {
            let mut excuse = judge(&ctx.observed_triggers(state));
            // Slots, requests and later events may have taken the capacity first.
            let is_full = Capacity::of(state).free() <= state.live_tasks().count().min(RESERVED_TASKS);
            let times = state.live_tasks().map(|task| ctx.response_time(task.spec.bundle_digest));
            let full_for = times.max().filter(|_| is_full).unwrap_or_default();
            excuse.is_busy |= !full_for.is_zero() || self.is_busy_observing(state);
            (excuse, ctx.observe_time(state.bundle).max(full_for))
        })
    }

    /// Whether a further slow observation may have to wait. Half of the capacity is enough, because the leader's own
    /// may be smaller.
    fn is_busy_observing(&self, state: &State) -> bool {
        let ctx = &self.ctx;
        let logic = ctx.versions().get(state.bundle).filter(|_| !ctx.observe_time(state.bundle).is_zero());
        let Some(logic) = logic else { return false };
        let (running, queued) = ctx.long_calls.counts();
        let used = ctx.observed_triggers(state).len().max(running + queued);
        2 * used >= logic.long_call_capacity().min(Capacity::of(state).free()).clamp(1, ASSUMED_GATHERINGS)
    }

    /// Whether a trigger has a legitimate reason to wait: at least half of the task capacity is in use, and a task for which `goes_first`
    /// returns true is in progress. A task does not count if it has run for longer than it takes to produce and confirm a result, because
    /// the leader may keep it open on purpose.
    pub(crate) async fn is_queued(&self, goes_first: impl Fn(&Task) -> bool) -> bool {
        let ctx = &self.ctx;
        let youngest = ctx.ledger.read(|state| {
            let age = |task: &Task| ctx.age(task.id()).saturating_sub(ctx.response_time(task.spec.bundle_digest));
            let ages = state.live_tasks().filter(|task| goes_first(task)).map(age);
            ages.min().filter(|_| Capacity::of(state).free() <= state.live_tasks().count())
        });
        let Some(excess_age) = youngest.map(|age| age.saturating_sub(ctx.timeouts.overdue + ctx.batch_wait())) else {
            return false;
        };
        excess_age.is_zero() || self.confirmation_time().await.is_some_and(|time| excess_age < time)
    }

    async fn confirmation_time(&self) -> Option<Duration> {
        let chain = &self.ctx.chain;
        let confirmed = chain.header_by_number(confirmed_number(&self.ctx).await.ok()??).await.ok()??;
        Some(Duration::from_secs(chain.heads().borrow().timestamp.saturating_sub(confirmed.timestamp)))
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::{Sim, block};
    use eigenshift_types::B256;

    use super::*;

    #[test]
    fn suspect_or_expired_outcomes_do_not_settle_a_task() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let is_settled = |outcome, invalid_in_epoch| {
            let task = Task { phase: Phase::Closed(outcome), ..sim.state().tasks[&0].clone() };
            verdict(&task, invalid_in_epoch) == WatchedOutcome::Settled
        };
        let finalized = || Outcome::Finalized { tx: B256::ZERO, block: block(1) };
        assert_eq!(
            [None, Some(0), Some(7)].map(|invalid_in_epoch| is_settled(finalized(), invalid_in_epoch)),
            [true, false, true]
        );
        assert!(!is_settled(Outcome::Expired, None));
        assert!(is_settled(Outcome::Failed { reason: String::new() }, None));
    }

    #[test]
    fn a_declined_slot_is_never_held_against_the_leader() {
        let minute = Duration::from_secs(60);
        let declined = WatchedSchedule { first: 10, asked: 10, deadline: None };
        assert_eq!([10, 20].map(|start| declined.must_ask(start, 1000 * minute)), [false, true]);
        let wanted = WatchedSchedule { deadline: Some(Deadline::after(minute, Duration::ZERO)), ..declined };
        assert_eq!([minute / 2, minute].map(|now| wanted.must_ask(20, now)), [false, true]);
    }

    #[test]
    fn tasks_for_earlier_slots_do_not_reset_a_schedules_deadline() {
        let watched = WatchedSchedule { first: 30, asked: 30, deadline: None };
        assert_eq!([None, Some(20), Some(30)].map(|used| watched.is_outstanding(used)), [true, true, false]);
    }
}
