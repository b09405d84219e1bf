//! Rules for the timer slots and the requests of applications that get further attempts.
//!
//! The voters decide when a slot is over. A newer slot in the ledger proves nothing, because a leader can forge one.

use alloy_primitives::B256;
use eigenshift_types::TaskIndex;

use crate::durable::MAX_REQUEST_BYTES;
use crate::queue::{Closing, Waiting, short_reason};
use crate::state::{MAX_TIMERS, State, TaskId, TriggerId, push_bounded};

const MAX_CLOSED: usize = 256;
const MAX_LINKED_TRANSACTIONS: usize = 8192;

/// Updates the list after an attempt has ended. `failure` is none if it has a result.
pub(super) fn attempt_ended(state: &mut State, index: TaskIndex, failure: Option<&str>) {
    let Some(task) = state.tasks.get(&index).filter(|_| state.rules().retries_slots_and_requests()) else { return };
    let trigger = task.trigger.clone();
    let is_slot = matches!(trigger, TriggerId::Timer { .. });
    let is_waiting = state.queue.waiting_for(task).is_some();
    let gets_retry = state.deadline_ms().is_some() && (is_slot || trigger.application_key().is_some());
    if !is_waiting && (failure.is_none() || !gets_retry) {
        return;
    }
    let time = task.spec.reference_time;
    let stored_bytes = task.stored_bytes();
    // A leader may have freed the slot during its attempt. Its signers would refuse a new task.
    if is_slot && !state.is_used(&trigger) {
        state.push_trigger(trigger.clone());
    }
    let retries = &mut state.queue.durable.retries;
    let Some(reason) = failure else { return drop(retries.remove(&trigger)) };
    let new = Waiting { time, task: Some(index), ..Waiting::default() };
    let waiting = retries.entry(trigger).or_insert(new);
    waiting.attempts = waiting.attempts.saturating_add(1);
    waiting.reason = short_reason(reason);
    waiting.bytes = stored_bytes;
    // Refusing new requests does not bound what waiting tasks gain in certificates, and slots are never refused.
    let (count, bytes) = state.queue.durable.retry_usage(!is_slot);
    if bytes > 2 * MAX_REQUEST_BYTES || (is_slot && count > MAX_TIMERS) {
        give_up(state, index, Closing::Overflow);
    }
}

/// Returns the task's trigger, if the task was waiting.
fn give_up(state: &mut State, index: TaskIndex, why: Closing) -> Option<TriggerId> {
    let task =
        state.tasks.get(&index).filter(|task| !task.is_unsettled() && state.queue.waiting_for(task).is_some())?;
    let (trigger, _) = state.queue.durable.retries.remove_entry(&task.trigger)?;
    record_closing(state, trigger.clone(), index, why);
    Some(trigger)
}

fn record_closing(state: &mut State, trigger: TriggerId, index: TaskIndex, why: Closing) {
    let durable = &mut state.queue.durable;
    push_bounded(&mut durable.closed_retries, (trigger, index, why), MAX_CLOSED);
    durable.retry_closings = durable.retry_closings.saturating_add(1);
}

/// Does nothing while an attempt runs.
pub(super) fn close(state: &mut State, id: TaskId, why: Closing) {
    let (index, _) = id;
    if state.tasks.get(&index).is_some_and(|task| task.id() == id)
        && give_up(state, index, why).is_some_and(|trigger| trigger.application_key().is_some())
    {
        end_again(state, index);
    }
}

/// For the application, the task ends only now. It must be retained from here on, and reach the result feeds.
fn end_again(state: &mut State, index: TaskIndex) {
    state.ended.retain(|known| *known != index);
    state.ended.push_back(index);
    state.ends = state.ends.saturating_add(1);
}

/// Handles a task that the voters find invalid, as they do when a reorg has removed its block. A slot fires again, but
/// a request is lost. `was_idle` says whether the task was waiting between two attempts.
pub(super) fn rejected(state: &mut State, trigger: TriggerId, index: TaskIndex, was_idle: bool) {
    state.queue.durable.retries.retain(|_, waiting| waiting.task != Some(index));
    if state.rules().retries_slots_and_requests() && trigger.application_key().is_some() {
        record_closing(state, trigger, index, Closing::Abandoned);
        if was_idle {
            end_again(state, index);
        }
    }
}

/// Lets a task wait again that has ended as answered.
pub(super) fn reopen(state: &mut State, id: TaskId) {
    let (index, _) = id;
    if state.tasks.get(&index).is_some_and(|task| task.id() == id && state.may_reopen(task)) {
        attempt_ended(state, index, Some("a former plugin version wrongly called it answered"));
    }
}

/// Gives up a waiting task whose index an event takes. Unless it has a result, its trigger may fire again.
pub(super) fn displace(state: &mut State, index: TaskIndex) {
    if let Some(trigger) = give_up(state, index, Closing::Rejected)
        && state.tasks.get(&index).is_some_and(|task| task.certificates.is_empty())
    {
        state.release_trigger(&trigger);
        state.newest_slots.retain(|known| *known != trigger);
    }
}

/// Remembers the transactions of an application's request, one of which has created its task on chain.
pub(super) fn link(state: &mut State, key: &str, txs: Vec<B256>) {
    let max = state.max_triggers();
    let links = &mut state.queue.durable.request_transactions;
    push_bounded(links, (key.to_owned(), txs), max);
    while links.iter().map(|(_, txs)| txs.len()).sum::<usize>() > MAX_LINKED_TRANSACTIONS {
        links.pop_front();
    }
}
