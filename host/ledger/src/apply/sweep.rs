//! Rules for the [sweep](crate::durable), and for the questions that a bundle has declined.

use std::collections::BTreeSet;

use alloy_primitives::B256;

use crate::durable::{Declined, FormerAttempt};
use crate::queue::{Closing, Mark, Position, QuestionId, Waiting};
use crate::settings::Settings;
use crate::state::{State, TriggerId};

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
    for mark in std::mem::take(&mut queue.durable.rejected_marks) {
        queue.marks.remove(&mark);
        queue.durable.history.remove(&mark);
    }
    // The sweep revises the claims of an answer within its reach.
    let reach = queue.durable.floor.or(queue.cursor);
    let due =
        queue.durable.declined.extract_if(.., |id, known| known.why == Closing::Rejected || Some(id.position) < reach);
    let due: Vec<_> = due.collect();
    reopen(state, due);
}

fn reopen(state: &mut State, questions: Vec<(QuestionId, Declined)>) {
    for (id, Declined { time, reason, former, .. }) in questions {
        let waiting = Waiting { time, reason, attempts: 1, ..resume(state, former) };
        if waiting.task.is_some() {
            super::questions::mark(state, &id);
        }
        state.queue.waiting.insert(id, waiting);
        super::questions::weigh(state, &id);
    }
}

/// A waiting question that continues after `former`.
pub(super) fn resume(state: &State, former: Option<FormerAttempt>) -> Waiting {
    let task = former.and_then(|former| state.task_of_attempt(former)).map(|task| task.spec.index);
    Waiting { task, former: former.filter(|_| task.is_none()), ..Waiting::default() }
}

const fn is_answered_without_attempt(declined: &Declined) -> bool {
    matches!(declined.why, Closing::Answered) && declined.former.is_none()
}

/// Remembers a verdict on a question that has just been closed.
pub(super) fn decline(state: &mut State, id: QuestionId, declined: Declined, was_waiting: bool) {
    if is_answered_without_attempt(&declined) && !was_waiting {
        return;
    }
    let max = state.settings.as_ref().map_or(0, Settings::max_declined);
    let queue = &mut state.queue;
    queue.marks.remove(&id.mark());
    queue.durable.history.remove(&id.mark());
    queue.durable.declined.insert(id, declined);
    while state.queue.durable.declined.len() > max {
        let records = &mut state.queue.durable.declined;
        // Such a record matters only behind the floor, so the newest is needed least.
        let spare = records.iter().rfind(|(_, known)| is_answered_without_attempt(known)).map(|(id, _)| *id);
        if let Some(spare) = spare {
            records.remove(&spare);
        } else if let Some((oldest, declined)) = records.pop_first() {
            keep_as_mark(state, oldest, &declined);
        }
    }
}

/// A sweep can find a rejected event again without its record, but would not know its former attempt.
fn keep_as_mark(state: &mut State, id: QuestionId, declined: &Declined) {
    super::questions::mark(state, &id);
    if declined.why != Closing::Rejected || !is_enabled(state) {
        return;
    }
    let max = state.settings.as_ref().map_or(0, Settings::max_marks);
    if declined.former.is_none() && state.queue.durable.rejected_marks.len() < max {
        state.queue.durable.rejected_marks.insert(id.mark());
    } else {
        super::questions::record_closing(state, id, declined.former.map(|former| former.index), Closing::Overflow);
    }
}

/// Keeps the marks that the cursor has passed on its way from `from`.
pub(super) fn remember(state: &mut State, from: Option<Position>, marks: BTreeSet<Mark>) {
    if !is_enabled(state) {
        raise_floor(state, state.queue.cursor.unwrap_or_default());
        state.queue.durable.floor = None;
        return;
    }
    // Tasks from before the question queue have left no marks.
    let is_complete = || {
        state.event_block == state.start_block()
            && !state.triggers.iter().any(|trigger| matches!(trigger, TriggerId::Event { .. }))
    };
    let first = from.or_else(|| is_complete().then(|| Position::start_of(state.start_block()))).or(state.queue.cursor);
    let durable = &mut state.queue.durable;
    durable.floor = durable.floor.or(first.min(state.queue.cursor));
    durable.history.extend(marks);
    trim_history(state);
}

/// Moves the floor past the marks that do not fit.
pub(super) fn trim_history(state: &mut State) {
    let max = state.settings.as_ref().map_or(0, Settings::max_marks);
    let history = &state.queue.durable.history;
    let last_dropped = history.len().checked_sub(max + 1).and_then(|at| history.iter().nth(at)).copied();
    if let Some((block, log_index, _)) = last_dropped {
        let next = log_index.checked_add(1).map(|log_index| Position { block, log_index });
        let to = next.unwrap_or(Position::start_of(block.saturating_add(1)));
        let skipped = take_unswept(state, to);
        raise_floor(state, to);
        reopen(state, skipped);
    }
}

/// Removes the claims of an answer before `to` that the running sweep has yet to revise.
fn take_unswept(state: &mut State, to: Position) -> Vec<(QuestionId, Declined)> {
    let durable = &mut state.queue.durable;
    let Some(from) = durable.sweep.filter(|from| *from < to) else { return Vec::new() };
    let first_at = |position| QuestionId { position, block_hash: B256::ZERO, tx: B256::ZERO };
    durable.declined.extract_if(first_at(from)..first_at(to), |_, known| known.why == Closing::Answered).collect()
}

pub(super) fn advance(state: &mut State, to: Position) {
    let queue = &mut state.queue;
    queue.durable.sweep = queue.durable.sweep.map(|sweep| sweep.max(to)).filter(|sweep| Some(*sweep) < queue.cursor);
}

pub(super) fn raise_floor(state: &mut State, to: Position) {
    let to = to.min(state.queue.cursor.unwrap_or_default());
    let durable = &mut state.queue.durable;
    durable.floor = durable.floor.map(|floor| floor.max(to));
    for marks in [&mut durable.history, &mut durable.rejected_marks] {
        while marks.first().is_some_and(|mark| (mark.0, mark.1) < (to.block, to.log_index)) {
            marks.pop_first();
        }
    }
    advance(state, to);
}

/// Forgets the events before `to`, whose deadline has passed.
pub(super) fn expire(state: &mut State, to: Position) {
    raise_floor(state, to);
    let to = Some(to).min(state.queue.cursor);
    state.queue.durable.declined.retain(|id, _| Some(id.position) >= to);
}
