//! Rules for the timer slots and the requests of applications that get further attempts.

use eigenshift_types::TaskIndex;

use crate::queue::{Closing, Waiting, short_reason};
use crate::state::{State, TaskId, TriggerId, push_bounded};

const MAX_CLOSED: usize = 256;

/// Updates the list after an attempt has ended. `failure` is none if it has a result.
pub(super) fn attempt_ended(state: &mut State, index: TaskIndex, failure: Option<&str>) {
    let Some(task) = state.tasks.get(&index).filter(|_| state.rules().retries_slots_and_requests()) else { return };
    let trigger = task.trigger.clone();
    let Some(reason) = failure else { return drop(state.queue.durable.retries.remove(&trigger)) };
    if state.deadline_ms().is_none() || !is_current(state, &trigger) {
        return close(state, task.id(), Closing::Deadline);
    }
    let new = Waiting { time: task.spec.reference_time, task: Some(index), ..Waiting::default() };
    let waiting = state.queue.durable.retries.entry(trigger).or_insert(new);
    waiting.attempts = waiting.attempts.saturating_add(1);
    waiting.reason = short_reason(reason);
}

fn is_current(state: &State, trigger: &TriggerId) -> bool {
    trigger.application_key().is_some() || state.newest_slots.contains(trigger)
}

/// Gives up the waiting slots that a newer one has superseded.
pub(super) fn close_superseded(state: &mut State) {
    let old = state.queue.durable.retries.iter().filter(|(trigger, _)| !is_current(state, trigger));
    let tasks: Vec<TaskId> = old.filter_map(|(_, waiting)| Some(state.tasks.get(&waiting.task?)?.id())).collect();
    tasks.into_iter().for_each(|task| close(state, task, Closing::Deadline));
}

/// Does nothing while an attempt runs.
pub(super) fn close(state: &mut State, id: TaskId, why: Closing) {
    let Some(task) = state.tasks.get(&id.0).filter(|task| task.id() == id && !task.is_unsettled()) else { return };
    if state.queue.waiting_for(task).is_some() && state.queue.durable.retries.remove(&task.trigger).is_some() {
        let durable = &mut state.queue.durable;
        push_bounded(&mut durable.closed_retries, (task.trigger.clone(), id.0, why), MAX_CLOSED);
        durable.retry_closings = durable.retry_closings.saturating_add(1);
    }
}
