//! Rules for the [sweep](crate::durable), and for the questions that a bundle has declined.

use std::collections::BTreeSet;

use crate::durable::{Declined, FormerAttempt};
use crate::queue::{Closing, Mark, Position, QuestionId, Waiting};
use crate::settings::Settings;
use crate::state::State;

/// Without a deadline, nothing would bound a sweep.
fn is_enabled(state: &State) -> bool {
    state.rules().sweeps_on_activation() && state.deadline_ms().is_some()
}

/// Offers the new bundle everything that has no answer.
pub(super) fn start(state: &mut State) {
    if !is_enabled(state) {
        return;
    }
    let queue = &mut state.queue;
    queue.releases = queue.releases.saturating_add(1);
    queue.durable.sweep = queue.durable.floor.filter(|floor| Some(*floor) < queue.cursor);
    let rejected: Vec<_> = queue.durable.declined.extract_if(.., |_, known| known.why == Closing::Rejected).collect();
    for (id, Declined { time, reason, former, .. }) in rejected {
        let waiting = Waiting { time, reason, attempts: 1, ..resume(state, former) };
        state.queue.waiting.insert(id, waiting);
        super::questions::mark(state, &id);
    }
}

/// A waiting question that continues after `former`.
pub(super) fn resume(state: &State, former: Option<FormerAttempt>) -> Waiting {
    let task = former.and_then(|former| state.task_of_attempt(former)).map(|task| task.spec.index);
    Waiting { task, former: former.filter(|_| task.is_none()), ..Waiting::default() }
}

/// Remembers a verdict on a question that has just been closed.
pub(super) fn decline(state: &mut State, id: QuestionId, declined: Declined) {
    if declined.why == Closing::Answered && declined.former.is_none() {
        return;
    }
    let max = state.settings.as_ref().map_or(0, Settings::max_declined);
    let queue = &mut state.queue;
    queue.marks.remove(&id.mark());
    queue.durable.history.remove(&id.mark());
    queue.durable.declined.insert(id, declined);
    // A sweep finds an unmarked event without this record, but would not know its former attempt.
    while state.queue.durable.declined.len() > max
        && let Some((oldest, declined)) = state.queue.durable.declined.pop_first()
    {
        if declined.former.is_some() || !state.queue.has_passed(&oldest) {
            super::questions::mark(state, &oldest);
        }
    }
}

/// Keeps the marks that the cursor has passed on its way from `from`.
pub(super) fn remember(state: &mut State, from: Option<Position>, mut marks: BTreeSet<Mark>) {
    if !is_enabled(state) {
        raise_floor(state, state.queue.cursor.unwrap_or_default());
        state.queue.durable.floor = None;
        return;
    }
    // Tasks from before the question queue have left no marks.
    let is_complete = state.event_block == 0;
    let first = from.or(is_complete.then(|| Position::start_of(state.start_block()))).or(state.queue.cursor);
    let max = state.settings.as_ref().map_or(0, Settings::max_marks);
    let durable = &mut state.queue.durable;
    durable.floor = durable.floor.or(first.min(state.queue.cursor));
    durable.history.append(&mut marks);
    if durable.history.len() > max
        && let Some(&(block, log_index, _)) = durable.history.iter().nth(durable.history.len() - max)
    {
        raise_floor(state, Position { block, log_index });
    }
}

pub(super) fn advance(state: &mut State, to: Position) {
    let queue = &mut state.queue;
    queue.durable.sweep = queue.durable.sweep.map(|sweep| sweep.max(to)).filter(|sweep| Some(*sweep) < queue.cursor);
}

pub(super) fn raise_floor(state: &mut State, to: Position) {
    let to = to.min(state.queue.cursor.unwrap_or_default());
    let durable = &mut state.queue.durable;
    durable.floor = durable.floor.map(|floor| floor.max(to));
    durable.history = durable.history.split_off(&(to.block, to.log_index, 0));
    advance(state, to);
}

/// Forgets the events before `to`, whose deadline has passed.
pub(super) fn expire(state: &mut State, to: Position) {
    raise_floor(state, to);
    let to = Some(to).min(state.queue.cursor);
    state.queue.durable.declined.retain(|id, _| Some(id.position) >= to);
}
