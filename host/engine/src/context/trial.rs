//! Tracks the active bundle's trial, and collects the failures that may count against it. `tasks::suspects` judges them.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use eigenshift_engine_logic::observed::ObservationRequest;
use eigenshift_ledger::failure::FailedCall;
use eigenshift_ledger::{State, Task, TriggerId};
use eigenshift_types::logic::{Blame, CallError};
use eigenshift_types::{B256, TaskSpec};
use parking_lot::Mutex;
use serde::Serialize;

use super::AvsContext;

/// How long after the trial its last tasks may still cause a rollback. It covers their default expiry, and the reports.
const GRACE_PERIOD: Duration = Duration::from_secs(120);
/// A further suspect evicts the oldest.
const MAX_SUSPECTS: usize = 32;

/// A failure of the active bundle that has not been compared with the previous version. The texts are its error.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub(crate) enum Suspect {
    /// Has no side effects, so any member can repeat it.
    Call(FailedCall),
    Observe(Box<ObservationRequest>, String),
    Response(Box<TaskSpec>, String),
}

/// Never read the ledger while holding one of these locks.
#[derive(Default)]
pub(crate) struct Trial {
    /// The activation whose trial this node last saw running, and when the calls of that moment end at the latest
    /// (monotonic). A restart ends the grace period.
    seen_running: Mutex<Option<(u64, Duration)>>,
    /// Each with its activation, oldest first.
    suspects: Mutex<VecDeque<(u64, Suspect)>>,
    /// Previously active versions that the cluster has rolled back.
    pub rolled_back: Mutex<BTreeSet<B256>>,
}

/// Whether the trial ran before the newest `later_tasks` tasks were created.
fn was_running(state: &State, later_tasks: usize) -> bool {
    let length = state.settings.as_ref().map_or(0, |settings| settings.trial.tasks as usize);
    let has_trial = length > 0 && !state.former_bundles.is_empty();
    has_trial && (state.trial.tasks as usize).saturating_sub(later_tasks) <= length
}

impl Trial {
    /// Like [`Self::is_open`], and restarts the grace period while the trial runs. `state` must be up to date.
    /// Long calls extend that period by `extra`.
    pub fn watch(&self, state: &State, extra: impl FnOnce() -> Duration, now: Duration) -> bool {
        if was_running(state, 0) {
            let calls_end = now + extra();
            *self.seen_running.lock() = Some((state.activations, calls_end));
        }
        self.is_open(state, now)
    }

    /// Whether the trial or its grace period is running.
    pub fn is_open(&self, state: &State, now: Duration) -> bool {
        let seen = *self.seen_running.lock();
        was_running(state, 0)
            || seen.is_some_and(|(activations, at)| activations == state.activations && now < at + GRACE_PERIOD)
    }

    pub fn add(&self, activations: u64, suspect: Suspect) {
        let mut suspects = self.suspects.lock();
        suspects.retain(|(_, known)| *known != suspect);
        if suspects.len() >= MAX_SUSPECTS {
            suspects.pop_front();
        }
        suspects.push_back((activations, suspect));
    }

    /// Takes the newest suspect, whose task is the most likely to be still open.
    pub fn take(&self, activations: u64) -> Option<Suspect> {
        let mut suspects = self.suspects.lock();
        suspects.retain(|(of, _)| *of >= activations);
        let newest = suspects.iter().rposition(|(of, _)| *of == activations)?;
        suspects.remove(newest).map(|(_, suspect)| suspect)
    }
}

/// Do not call these inside a ledger read.
impl AvsContext {
    /// Returns the activation count, if a failure on this trigger or task belongs to the trial. The tasks of
    /// applications never do: a client could otherwise roll back a plugin with a payload that makes it fail.
    pub fn trial_of(&self, bundle: B256, trigger: &TriggerId, task: Option<&Task>) -> Option<u64> {
        if self.application_tasks.contains(trigger) || !self.versions().get(bundle)?.allows_rollback() {
            return None;
        }
        self.ledger.read(|state| {
            let began_in_trial = |task: &Task| {
                let order = |task: &Task| (task.created_at, task.spec.index);
                was_running(state, state.tasks.values().filter(|other| order(other) > order(task)).count())
            };
            let belongs = state.bundle == bundle
                && self.trial.is_open(state, self.now())
                && (was_running(state, 0) || task.is_some_and(began_in_trial));
            belongs.then_some(state.activations)
        })
    }

    /// Whether an error of the active bundle, on a trigger without a task, may lead to a rollback.
    pub fn counts_against_trial(&self, trigger: &TriggerId, error: &CallError) -> bool {
        let active = self.ledger.read(|state| state.bundle);
        error.blame() == Blame::Plugin && self.trial_of(active, trigger, None).is_some()
    }

    /// `block` is the number of an event's block. Requests are ignored, because only the leader knows their payload.
    pub fn suspect_trigger(&self, id: &TriggerId, block: u64, error: &CallError) {
        if !matches!(id, TriggerId::Request { .. }) && self.counts_against_trial(id, error) {
            let call = FailedCall::Trigger { id: id.clone(), block };
            self.trial.add(self.ledger.read(|state| state.activations), Suspect::Call(call));
        }
    }

    pub fn suspect_observe(&self, query: &ObservationRequest, error: &CallError) {
        if error.blame() == Blame::Plugin
            && let Some(activations) = self.trial_of(query.bundle, &query.trigger, None)
        {
            self.trial.add(activations, Suspect::Observe(Box::new(query.clone()), format!("observe: {error}")));
        }
    }

    pub fn suspect_submit(&self, task: &Task, error: &CallError) {
        self.suspect_call(task, FailedCall::Submit(task.spec.index), error);
    }

    pub fn suspect_is_answered(&self, task: &Task, error: &CallError) {
        self.suspect_call(task, FailedCall::IsAnswered(task.spec.index), error);
    }

    fn suspect_call(&self, task: &Task, call: FailedCall, error: &CallError) {
        if error.blame() == Blame::Plugin
            && let Some(activations) = self.trial_of(task.spec.bundle_digest, &task.trigger, Some(task))
        {
            self.trial.add(activations, Suspect::Call(call));
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn a_trial_closes_a_grace_period_after_its_last_task() {
        let mut state = Sim::with(|_| {}).state().clone();
        let trial = Trial::default();
        assert!(!trial.watch(&state, Duration::default, Duration::ZERO), "the first version has no trial");
        state.former_bundles.push_back(B256::ZERO);
        state.trial.tasks = state.settings.as_ref().unwrap().trial.tasks;
        assert!(trial.watch(&state, Duration::default, Duration::ZERO));
        state.trial.tasks += 2;
        assert_eq!([0, 1, 2].map(|later_tasks| was_running(&state, later_tasks)), [false, false, true]);
        assert_eq!(
            [GRACE_PERIOD / 2, GRACE_PERIOD].map(|now| trial.watch(&state, Duration::default, now)),
            [true, false]
        );
        assert!(!Trial::default().is_open(&state, Duration::ZERO), "a restart opens no grace period");
    }

    #[test]
    fn long_calls_extend_the_grace_period() {
        let mut state = Sim::with(|_| {}).state().clone();
        state.former_bundles.push_back(B256::ZERO);
        let trial = Trial::default();
        assert!(trial.watch(&state, || Duration::from_secs(900), Duration::ZERO));
        state.trial.tasks = u32::MAX;
        assert_eq!([1019, 1020].map(|now| trial.is_open(&state, Duration::from_secs(now))), [true, false]);
    }

    #[test]
    fn suspects_are_bounded_and_end_with_their_activation() {
        let trial = Trial::default();
        for index in 0..5000 {
            trial.add(1, Suspect::Call(FailedCall::Submit(index)));
        }
        assert_eq!(std::iter::from_fn(|| trial.take(1)).count(), MAX_SUSPECTS);
        trial.add(1, Suspect::Call(FailedCall::EventFilters));
        assert!(trial.take(2).is_none());
    }
}
