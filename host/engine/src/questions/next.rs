//! Decides what this node does next about its questions, slots and requests. The functions here do no I/O. Times are
//! monotonic.

use std::time::Duration;

use eigenshift_ledger::queue::{Intake, MAX_CHANGES, QuestionId, QueueChange};
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Phase, State, Task};
use eigenshift_types::{CollectTree, TaskIndex};

use super::finality::Answer;
use super::schedule::{Load, NEGLECT_TIMEOUT, Subject, scan_interval};
use super::state::{LocalState, Routine};
use super::{MAX_CONCURRENT_CHECKS, checks, sweep};
use crate::context::refusals::Refusal;
use crate::health::rules::Evidence;
use crate::tasks::create::RECENT_STATE_BLOCKS;
use crate::tasks::create::admission::Capacity;
use crate::tasks::submit::is_disposable;

/// Maximum number of attempts that are starting. Each may wait for observations.
const MAX_STARTING: usize = 8;
/// No further retry that needs observations starts while this many have a slow gather.
const MAX_OBSERVING: usize = 64;
/// When a retry that is due, but cannot start, is considered again.
const SKIP_DELAY: Duration = Duration::from_secs(5);
/// After this many failures to change a task's terms, it runs under the former ones. Doing so at once would keep the former
/// bundle because a voter was late in loading the new one.
const MAX_FAILED_STARTS: u32 = 3;
/// Minimum time between two checks of whether to close an overdue question, and a waiting slot or request.
const OVERDUE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const SLOT_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How long a task keeps contested capacity if its failure may be transient.
const TRANSIENT_FAILURE_GRACE: Duration = Duration::from_secs(2);
/// The same during an outage, if only retries wait. Replacing one failing task with another would only cost CPU time.
/// It must stay below the schedule's allowance for each waiting question, or members would accuse the leader.
const OUTAGE_GRACE: Duration = Duration::from_secs(20);
const MAX_CONCURRENT_POLLS: usize = 16;
/// An attempt of a former bundle may end after the activation, so one search for tasks to reopen is not enough.
const REOPENING_INTERVAL: Duration = Duration::from_secs(5);
/// A single finding proves nothing: the terms may have become outdated during the attempt.
const MAX_OUTDATED_REPEATS: usize = 3;

/// What this node knows outside the ledger and its own state.
pub(super) struct View<'a> {
    pub now: Duration,
    pub leads: bool,
    pub is_voter: bool,
    /// The value of `State::ends` that this voter has last reported as verified.
    pub reported_ends: u64,
    pub is_healthy: bool,
    /// Number and timestamp of the chain's head.
    pub head: u64,
    pub head_time: u64,
    /// Whether an event, timer or request waits for capacity.
    pub is_contested: bool,
    /// The time limit of the active bundle, if it is slow.
    pub extra_time: Duration,
    /// Why the active bundle has no result for a question on this node.
    pub refusal: &'a dyn Fn(QuestionId) -> Option<Refusal>,
    /// How this node fails on a running task, and the task's age.
    pub failure: &'a dyn Fn(&Task) -> Option<(Refusal, Duration)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Start the next attempt, unless `checks_closing` finds that none is needed.
    Attempt {
        subject: Subject,
        checks_closing: bool,
        may_keep_terms: bool,
    },
    /// Find the change that closes the subject. If there is none, a question with a `failure` joins the waiting list.
    Check {
        subject: Subject,
        failure: Option<String>,
    },
    Propose(Routine, Vec<QueueChange>),
    /// Ask the members whether an attempt can still succeed, and end it if not.
    EndIfStalled(TaskId),
    /// Reopen a slot or request that a former bundle has called answered, if the active one finds no answer.
    Reopen(TaskId),
    AdvanceCursor,
    Sweep,
    /// Find out whether the question fails because the endpoints have pruned its state.
    ProbeState(QuestionId),
    /// Find out whether the leader should have changed the terms of this question's task.
    CheckTerms(QuestionId),
    ConfirmAnswers(Vec<Answer>),
    /// The finalized chain lacks the task's answer. A majority's complaints reopen it.
    Dispute(TaskIndex),
    ReportLoss(QuestionId),
    Accuse(Evidence<'static>),
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub actions: Vec<Action>,
    /// Whether new triggers must leave capacity for one retry.
    pub reserves_capacity: bool,
    /// When time alone may lead to another action. The driver waits at least a tick.
    pub wake_at: Option<Duration>,
}

/// Returns the actions that are due, and records in `local` that they run.
pub(super) fn next(state: &State, view: &View<'_>, local: &mut LocalState) -> Plan {
    local.schedule.see(state, view);
    for id in std::mem::take(&mut local.retry_requests) {
        local.schedule.retry_now(id, state, view);
        let running = state.live_tasks().filter(|task| id.is_none() || task.question_id() == id);
        local.maybe_unlocked.extend(running.map(Task::id));
    }
    let mut pass = Pass { state, view, local, plan: Plan::default() };
    if view.leads {
        pass.end_stalled_attempts();
        pass.start_attempts();
        pass.check_closings();
        pass.propose_changes();
        pass.reopen_answered();
        pass.run(Routine::Cursor, Action::AdvanceCursor);
    } else {
        pass.follow();
    }
    pass.watch_chain();
    let Pass { local, plan, .. } = pass;
    let has_attempts = state.deadline_ms().is_some() && state.live_tasks().next().is_some();
    let has_work = !local.schedule.is_empty() || (view.leads && (has_attempts || !local.failures.is_empty()));
    let next_routine = local.routines.values().flatten().filter(|due| **due > view.now).min();
    Plan { wake_at: has_work.then_some(view.now).or(next_routine.copied()), ..plan }
}

struct Pass<'a> {
    state: &'a State,
    view: &'a View<'a>,
    local: &'a mut LocalState,
    plan: Plan,
}

impl Pass<'_> {
    /// Starts a routine if it is due.
    fn run(&mut self, routine: Routine, action: Action) {
        if self.local.is_due(routine, self.view.now) {
            self.local.routines.insert(routine, None);
            self.plan.actions.push(action);
        }
    }

    fn load(&self) -> Load {
        let Self { state, view, local, .. } = self;
        let mut load = Load {
            max_open: state.settings.as_ref().map_or(0, |settings| settings.max_open_tasks as usize),
            is_contested: view.is_contested && !state.is_intake_paused(),
            has_new: view.now < local.has_new_until,
            ..Load::default()
        };
        let running = state.unsettled_tasks().filter(|task| state.queue.waiting_for(task).is_some()).map(Subject::of);
        let running = running.filter(|subject| !local.starting.contains_key(subject));
        running.chain(local.starting.keys().copied()).for_each(|subject| load.add(subject));
        load
    }

    fn start_attempts(&mut self) {
        let state = self.state;
        let now = self.view.now;
        self.local.observing.retain(|subject, _| subject.gets_attempt(state));
        self.local.kept_open.retain(|subject| subject.gets_attempt(state));
        let mut load = self.load();
        let max_starting = Capacity::of(state).available().min(MAX_STARTING);
        self.plan.reserves_capacity = !self.local.starting.is_empty();
        loop {
            let local = &mut *self.local;
            let observed =
                local.observing.iter().find(|(subject, has_ended)| **has_ended && !local.is_in_progress(**subject));
            let observed = observed.map(|(subject, _)| *subject);
            let Some(subject) = observed.or_else(|| local.schedule.pick(load, now)) else { return };
            let has_observations =
                |task: &Task| task.spec.bundle_digest == state.bundle || !task.certificates.is_empty();
            let must_wait = local.observing.contains_key(&subject)
                || (local.observing.len() >= MAX_OBSERVING && !subject.task(state).is_some_and(has_observations))
                || subject.event().is_some_and(|id| local.failures.contains_key(&id))
                || !subject.gets_attempt(state);
            if observed.is_none() && (must_wait || local.is_in_progress(subject)) {
                local.schedule.postpone(subject, now + SKIP_DELAY, now);
                continue;
            }
            self.plan.reserves_capacity = true;
            if local.starting.len() >= max_starting || now < local.next_start || !local.accepts_changes() {
                return;
            }
            let (due, failed_starts) = local.schedule.start(subject, now);
            local.observing.remove(&subject);
            local.starting.insert(subject, due);
            load.add(subject);
            let checks_closing = !local.kept_open.remove(&subject) && observed.is_none();
            let may_keep_terms = failed_starts >= MAX_FAILED_STARTS - 1;
            self.plan.actions.push(Action::Attempt { subject, checks_closing, may_keep_terms });
        }
    }

    /// How long a failing task may keep its capacity. None if no other work needs it.
    fn failure_grace(&self) -> Option<Duration> {
        let Self { state, view, local, .. } = self;
        let free = Capacity::of(state).free();
        // Capacity for one retry and one slot may be reserved.
        if free <= 2 && view.is_contested {
            return Some(TRANSIENT_FAILURE_GRACE);
        }
        let load = Load { is_contested: false, ..self.load() };
        let is_due = local.schedule.pick(Load { events: 0, ..load }, view.now).is_some();
        let is_blocked = is_due && (free == 0 || local.schedule.pick(load, view.now).is_none());
        is_blocked.then_some(if local.schedule.is_outage() { OUTAGE_GRACE } else { TRANSIENT_FAILURE_GRACE })
    }

    /// Polls about the tasks of former bundles, those that operators may have unlocked, and those that fail on this node
    /// while other work waits.
    fn end_stalled_attempts(&mut self) {
        let grace = self.failure_grace();
        let Self { state, view, local, plan } = self;
        local.polls.retain(|_, next| next.is_none_or(|next| view.now < next));
        local.maybe_unlocked.retain(|id| state.unsettled_task(*id).is_some());
        let is_in_the_way = |task: &Task| match grace.and_then(|grace| Some((grace, (view.failure)(task)?))) {
            None => false,
            Some((_, (Refusal::Failed, _))) => true,
            Some((grace, (Refusal::Until(until), age))) => age + until.saturating_sub(view.now) >= grace,
            Some((grace, (_, age))) => age >= grace,
        };
        let may_fail = |task: &Task| {
            task.certificates.is_empty() && (task.spec.bundle_digest != state.bundle || is_in_the_way(task))
        };
        let running = local.polls.values().filter(|next| next.is_none()).count();
        let open = state.live_tasks().filter(|task| task.phase == Phase::Open && is_disposable(state, task));
        let suspects = open
            .filter(|task| !local.polls.contains_key(&task.id()))
            .filter(|task| local.maybe_unlocked.remove(&task.id()) || may_fail(task));
        let suspects: Vec<TaskId> = suspects.take(MAX_CONCURRENT_POLLS.saturating_sub(running)).map(Task::id).collect();
        local.polls.extend(suspects.iter().map(|task| (*task, None)));
        plan.actions.extend(suspects.into_iter().map(Action::EndIfStalled));
    }

    /// Lists the questions that have run out of time, and the idle slots and requests, whose end only the plugin knows.
    fn find_overdue(&mut self) {
        let Self { state, view, local, .. } = self;
        if view.now < local.next_overdue_scan || !local.overdue.is_empty() {
            return;
        }
        local.next_overdue_scan = view.now + scan_interval(state.queue.waiting.len());
        local.next_checks.retain(|_, due| view.now < *due);
        let open = state.live_tasks().filter(|task| task.phase == Phase::Open);
        let open = open.filter_map(|task| Some((Subject::Event(task.question_id()?), task.spec.reference_time)));
        let idle = Subject::all_waiting(state)
            .filter(|(_, waiting)| waiting.task.is_none_or(|task| !state.unsettled.contains(&task)));
        let all = open.chain(idle.map(|(subject, waiting)| (subject, waiting.time)));
        let over = all.filter(|(subject, time)| {
            subject.event().is_none_or(|id| checks::is_over(state, &id, *time, view.head_time))
        });
        local.overdue =
            over.map(|(subject, _)| subject).filter(|subject| !local.next_checks.contains_key(subject)).collect_tree();
    }

    /// Failures go first, because the intake waits for them. One check is left for the others.
    fn check_closings(&mut self) {
        self.find_overdue();
        let Self { state, view, local, plan } = self;
        // The aggregator of a task with a transaction asks the contract itself.
        let hints = std::mem::take(&mut local.closing_hints).into_iter().filter(|id| {
            let is_unsent = |task: &Task| task.phase == Phase::Open && task.intents.is_empty();
            state.task_of(id).is_some_and(is_unsent)
        });
        local.overdue.extend(hints.map(Subject::Event));
        while local.checking.len() < MAX_CONCURRENT_CHECKS && local.accepts_changes() {
            let failed = local.failures.iter().find(|(id, failure)| {
                // The ledger records no new question while intake is paused.
                let is_recordable = !state.is_intake_paused() || state.intake(id) != Intake::New;
                is_recordable && failure.due <= view.now && !local.is_in_progress(Subject::Event(**id))
            });
            let failed =
                failed.filter(|_| local.overdue.is_empty() || local.checking.len() + 1 < MAX_CONCURRENT_CHECKS);
            let Some(subject) = failed.map(|(id, _)| Subject::Event(*id)).or_else(|| local.overdue.pop_first()) else {
                return;
            };
            let interval = if subject.event().is_some() { OVERDUE_CHECK_INTERVAL } else { SLOT_CHECK_INTERVAL };
            local.next_checks.insert(subject, view.now + interval);
            if !local.is_in_progress(subject) {
                local.checking.insert(subject);
                let failure = subject.event().and_then(|id| Some(local.failures.get(&id)?.reason.clone()));
                plan.actions.push(Action::Check { subject, failure });
            }
        }
    }

    fn propose_changes(&mut self) {
        for (routine, max) in [(Routine::Proposal, MAX_CHANGES), (Routine::SingleProposal, 1)] {
            if !self.local.is_due(routine, self.view.now) {
                continue;
            }
            let mut changes = Vec::new();
            for known in self.local.changes.values_mut().filter(|known| known.routine == routine).take(max) {
                known.is_proposed = true;
                changes.push(known.change.clone());
            }
            if !changes.is_empty() {
                self.run(routine, Action::Propose(routine, changes));
            }
        }
    }

    /// Checks each task once per activation, because one that must keep its bundle ends the same way again.
    fn reopen_answered(&mut self) {
        let Self { state, view, local, .. } = self;
        if state.former_bundles.is_empty() || !local.is_due(Routine::Reopening, view.now) {
            return;
        }
        let (activations, next_checks) = &mut local.reopening;
        if std::mem::replace(activations, state.activations) != state.activations {
            next_checks.clear();
        }
        let is_due = |task: &&Task| next_checks.get(&task.spec.index).is_none_or(|due| *due <= view.now);
        let Some(task) = state.tasks.values().filter(is_due).find(|task| state.may_reopen(task)).map(Task::id) else {
            local.routines.insert(Routine::Reopening, Some(view.now + REOPENING_INTERVAL));
            return;
        };
        next_checks.insert(task.0, Duration::MAX);
        self.run(Routine::Reopening, Action::Reopen(task));
    }

    /// Accuses a leader that neglects retries, or that keeps repeating tasks which need other terms. A plain retry needs no
    /// approval, so the leader could otherwise withhold a fix until the deadline.
    fn follow(&mut self) {
        let load = Load { is_contested: true, ..self.load() };
        let Self { state, view, local, plan } = self;
        // Otherwise the events of a backlog would take the free capacity before a new leader's first pass.
        plan.reserves_capacity = local.schedule.pick(load, view.now).is_some();
        // This node's checks will be stale when it leads again.
        local.changes.retain(|_, known| known.is_proposed);
        local.closing_hints.clear();
        local.overdue.clear();
        if let Some(subject) = local.schedule.neglected.filter(|_| view.is_healthy && view.now >= local.next_accusation)
        {
            local.next_accusation = view.now + NEGLECT_TIMEOUT;
            plan.actions.push(Action::Accuse(Evidence::NeglectedRetry(subject.to_string())));
        }
        if let Some(id) = local.outdated_repeats.get(MAX_OUTDATED_REPEATS - 1) {
            plan.actions.push(Action::Accuse(Evidence::OutdatedTerms(*id)));
            local.outdated_repeats.clear();
        }
        if let Some(id) = local.schedule.repeated.take().filter(|id| view.is_voter && state.task_of(id).is_some()) {
            self.run(Routine::TermsCheck, Action::CheckTerms(id));
        }
    }

    fn watch_chain(&mut self) {
        let state = self.state;
        let view = self.view;
        let inputs = sweep::inputs(state, view.leads);
        if let Some(due) = self.local.routines.entry(Routine::Sweep).or_insert(Some(view.now))
            && std::mem::replace(&mut self.local.sweep_inputs, inputs) != inputs
        {
            *due = view.now;
        }
        self.run(Routine::Sweep, Action::Sweep);

        let oldest = state.queue.waiting.keys().next();
        match oldest.filter(|id| id.position.block.saturating_add(RECENT_STATE_BLOCKS) < view.head) {
            Some(id) => self.run(Routine::StateProbe, Action::ProbeState(*id)),
            None => self.local.unreadable_block = None,
        }

        self.plan.actions.extend(self.local.unconfirmed.see(state, view));
        if self.local.is_due(Routine::Finality, view.now)
            && let Some(answers) = self.local.unconfirmed.oldest()
        {
            self.run(Routine::Finality, Action::ConfirmAnswers(answers));
        }
    }
}

#[cfg(test)]
mod tests;
