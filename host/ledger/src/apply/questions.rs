//! Rules for the [queue](crate::queue) of questions: contract events that the plugin turns into tasks. That module defines the cursor, the
//! marks and the waiting list. Before version 4, the queue stays empty.

use std::collections::BTreeSet;

use eigenshift_types::{CollectTree, NodeId, NodeSignature, Outcome, TaskIndex};

use super::members::check_approvals;
use super::{ACCEPTED, Context, retention, retries, sweep};
use crate::command::Claim;
use crate::durable::{Declined, FormerAttempt, MAX_EVENT_BYTES};
use crate::queue::{
    Closed, Closing, Intake, MAX_CHANGES, QuestionId, Queue, QueueChange, QueueUpdate, Waiting, short_reason,
};
use crate::reply::{Refusal, Reply};
use crate::settings::Settings;
use crate::state::{Phase, State, Task, push_bounded};

/// The tasks of waiting questions stay in the state. On version 4, these two limits bound what they occupy: half of the
/// maximum number of operator sets, and a quarter of the maximum snapshot size.
const MAX_WAITING_SETS: usize = 32;
const MAX_WAITING_BYTES: usize = 16 << 20;
/// Enough for the tag of a cause.
const PARKED_REASON_BYTES: usize = 48;
const MAX_CLOSED: usize = 256;

fn question_of(state: &State, index: TaskIndex) -> Option<QuestionId> {
    state.tasks.get(&index)?.question_id().filter(|_| state.rules().has_question_queue())
}

/// Refuses a new task while the number of marks is at its limit, until the cursor catches up. An event before the last mark is never
/// refused, because a leader could otherwise stall the cursor with marks for forged events.
pub(super) fn check_capacity(state: &State, settings: &Settings, id: &QuestionId) -> Result<(), Refusal> {
    let Queue { marks, waiting, .. } = &state.queue;
    if !waiting.contains_key(id) {
        if state.queue.has_passed(id) {
            return Err(Refusal::InvalidQuestion {
                why: "its event is behind the cursor, and the voters have not opened it",
            });
        }
        if state.is_intake_paused() {
            return Err(Refusal::TooManyTasks { open: u32::try_from(waiting.len()).unwrap_or(u32::MAX) });
        }
    }
    if marks.len() >= settings.max_marks() && !waiting.contains_key(id) && marks.last() < Some(&id.mark()) {
        return Err(Refusal::TooManyTasks { open: u32::try_from(marks.len()).unwrap_or(u32::MAX) });
    }
    Ok(())
}

pub(super) fn mark(state: &mut State, id: &QuestionId) {
    let max = state.settings.as_ref().map_or(0, Settings::max_marks);
    let queue = &mut state.queue;
    if queue.has_passed(id) && queue.durable.floor.is_some_and(|floor| floor <= id.position) {
        queue.durable.history.insert(id.mark());
    }
    if !queue.has_passed(id) && queue.marks.insert(id.mark()) && queue.marks.len() > max {
        queue.marks.pop_last();
    }
    sweep::trim_history(state);
}

fn remove_waiting(state: &mut State, id: &QuestionId) {
    let bytes = state.queue.waiting.remove(id).map_or(0, |waiting| waiting.bytes);
    state.queue.durable.waiting_bytes = state.queue.durable.waiting_bytes.saturating_sub(bytes);
}

/// Counts a waiting question's task toward the quota. Beyond it, the question is *parked*: it lets its task go, and remembers
/// only the attempt. Certificates get the second half of the bytes, because they are expensive to replace.
///
/// Version 5 pauses intake instead. It parks only far above the quota, which waiting questions reach by gaining certificates.
pub(super) fn weigh(state: &mut State, id: &QuestionId) {
    let rules = state.rules();
    let is_crowded = rules.parks_questions()
        && state.queue.waiting.len() > state.settings.as_ref().map_or(0, Settings::max_open_questions);
    let Some(waiting) = state.queue.waiting.get_mut(id).filter(|_| rules.has_durable_questions()) else { return };
    let task = waiting.task.and_then(|index| state.tasks.get(&index));
    let others = state.queue.durable.waiting_bytes.saturating_sub(waiting.bytes);
    waiting.bytes = task.map_or(0, Task::stored_bytes);
    if is_crowded {
        waiting.reason.truncate(waiting.reason.floor_char_boundary(PARKED_REASON_BYTES));
    }
    let max_bytes = match task {
        _ if !rules.parks_questions() => MAX_EVENT_BYTES * 3 / 2,
        Some(task) if !task.certificates.is_empty() => MAX_EVENT_BYTES,
        _ if is_crowded => 0,
        _ => MAX_EVENT_BYTES / 2,
    };
    if let Some(task) = task.filter(|task| !task.is_unsettled())
        && others + waiting.bytes > max_bytes
    {
        waiting.task = None;
        waiting.former = Some(FormerAttempt::of(task));
        waiting.bytes = 0;
    }
    state.queue.durable.waiting_bytes = others + waiting.bytes;
}

/// Marks an event as handled. `task` is the event's task, or `None` if the event led to a transaction or was closed instead.
pub(super) fn take(state: &mut State, id: &QuestionId, task: Option<TaskIndex>) {
    mark(state, id);
    state.queue.durable.declined.remove(id);
    match state.queue.waiting.get_mut(id) {
        Some(waiting) if task.is_some() => {
            waiting.task = task;
            waiting.former = None;
        }
        _ => remove_waiting(state, id),
    }
}

/// Allows an event to get a task again, unless the cursor has passed it.
pub(super) fn release(state: &mut State, id: &QuestionId) {
    remove_waiting(state, id);
    state.queue.marks.remove(&id.mark());
    state.queue.durable.history.remove(&id.mark());
    state.queue.releases = state.queue.releases.saturating_add(1);
}

/// Releases the question of a task that the voters rejected. If the cursor has already passed its event, the question moves to the waiting
/// list, because such events are never rescanned.
pub(super) fn rejected(state: &mut State, index: TaskIndex, reason: &str) {
    let Some(id) = question_of(state, index) else { return };
    let time = state.tasks.get(&index).map_or(0, |task| task.spec.reference_time);
    // Operators may have signed an earlier attempt, so the question must remember its index and its age.
    let is_later_attempt = |task: &&Task| task.first_created_at != task.created_at && !state.has_recycled_index(index);
    let former = state.tasks.get(&index).filter(is_later_attempt).map(FormerAttempt::of);
    if former.is_some()
        && state.rules().has_durable_questions()
        && let Some(waiting) = state.queue.waiting.get_mut(&id).filter(|waiting| waiting.task == Some(index))
    {
        waiting.former = former;
        return add_waiting(state, id, time, None, reason);
    }
    release(state, &id);
    if !state.queue.has_passed(&id) {
        return;
    }
    // The event may be forged, so it must not evict a genuine question from the waiting list.
    if state.rules().has_durable_questions()
        || state.queue.waiting.len() < state.settings.as_ref().map_or(0, Settings::max_waiting)
    {
        add_waiting(state, id, time, None, reason);
    } else {
        record_closing(state, id, None, Closing::Overflow);
    }
}

/// Updates the queue after an attempt (one run of a question's task) has ended.
pub(super) fn attempt_ended(state: &mut State, index: TaskIndex) {
    let Some(task) = state.tasks.get(&index) else { return };
    let reason = match &task.phase {
        Phase::Closed(Outcome::Failed { reason }) => Some(reason.clone()),
        Phase::Closed(Outcome::Expired) if task.certificates.len() < task.spec.keys_expected as usize => {
            Some("too little stake signed one result before the attempt expired".to_owned())
        }
        Phase::Closed(Outcome::Expired) => Some("its result is certified, but no transaction could be sent".to_owned()),
        _ => None,
    };
    let Some(id) = question_of(state, index) else {
        let is_answered = matches!(&task.phase, Phase::Closed(outcome) if outcome.is_answered_elsewhere());
        return retries::attempt_ended(state, index, reason.as_deref().filter(|_| !is_answered));
    };
    let Some(reason) = reason else {
        if state.rules().retains_unverified_tasks() {
            state.queue.durable.verified.last_answer = state.ends;
        }
        return remove_waiting(state, &id);
    };
    if is_abandoned(state, &id) {
        return close(state, id, Some(index), Closing::Abandoned);
    }
    add_waiting(state, id, task.spec.reference_time, Some(index), &reason);
}

fn add_waiting(state: &mut State, id: QuestionId, time: u64, task: Option<TaskIndex>, reason: &str) {
    let former = state.queue.durable.declined.remove(&id).and_then(|declined| declined.former);
    let new = Waiting { time, ..sweep::resume(state, former) };
    let task = task.or(new.task);
    if new.task.is_some() {
        mark(state, &id);
    }
    let waiting = state.queue.waiting.entry(id).or_insert(new);
    waiting.task = task;
    waiting.attempts = waiting.attempts.saturating_add(1);
    waiting.reason = short_reason(reason);
    weigh(state, &id);
    while !state.rules().has_durable_questions() && is_full(state) {
        let is_idle =
            |(_, waiting): &(&QuestionId, &Waiting)| waiting.task.is_none_or(|task| !state.unsettled.contains(&task));
        let Some((&oldest, waiting)) = state.queue.waiting.iter().find(is_idle) else { return };
        let task = waiting.task;
        close(state, oldest, task, Closing::Overflow);
    }
}

fn is_full(state: &State) -> bool {
    let tasks = || state.queue.waiting.values().filter_map(|waiting| state.tasks.get(&waiting.task?));
    let bytes = |task: &Task| {
        let certificates = task.certificates.values().map(|certificate| certificate.payload.len() + 512);
        task.spec.request.len() + certificates.sum::<usize>() + task.intents.len() * 256
    };
    state.queue.waiting.len() > state.settings.as_ref().map_or(0, Settings::max_waiting)
        || tasks().map(bytes).sum::<usize>() > MAX_WAITING_BYTES
        || tasks().map(|task| task.spec.set_digest).collect_tree::<BTreeSet<_>>().len() > MAX_WAITING_SETS
}

fn close(state: &mut State, id: QuestionId, task: Option<TaskIndex>, why: Closing) {
    if why.leaves_unanswered() {
        take(state, &id, None);
    } else {
        // Release the event, because a reorg can restore a missing event, or drop the on-chain answer.
        release(state, &id);
    }
    record_closing(state, id, task, why);
}

pub(super) fn record_closing(state: &mut State, id: QuestionId, task: Option<TaskIndex>, why: Closing) {
    push_bounded(&mut state.queue.closed, Closed { id, task, why }, MAX_CLOSED);
    state.queue.closings = state.queue.closings.saturating_add(1);
}

/// Closes an open question and ends its running task. Does nothing while a transaction with its result may still be mined.
fn close_open(state: &mut State, id: QuestionId, why: Closing) {
    let task = state.task_of(&id);
    let index = task.map(|task| task.spec.index);
    match task {
        Some(task) if task.phase == Phase::Open => {
            let outcome =
                if why == Closing::Deadline { Outcome::Expired } else { Outcome::Failed { reason: why.to_string() } };
            let index = task.spec.index;
            close(state, id, Some(index), why);
            super::tasks::end_without_retry(state, index, outcome);
        }
        Some(task) if task.is_unsettled() => {}
        None if state.intake(&id) == Intake::Taken => {}
        _ => close(state, id, index, why),
    }
}

pub(super) fn update(
    state: &mut State,
    context: Context,
    update: QueueUpdate,
    approvals: &[(NodeId, NodeSignature)],
) -> Result<Reply, Refusal> {
    context.leader_only()?;
    if update.changes.len() > MAX_CHANGES {
        return Err(Refusal::TooLarge { what: "the number of changes" });
    }
    check_approvals(state, Claim::Queue(&update), approvals)?;
    let is_paused = state.is_intake_paused();
    for change in update.changes {
        match change {
            // A rejected question waits again after each activation, so it needs capacity too.
            QueueChange::Defer { id, .. } | QueueChange::Decline { id, why: Closing::Rejected, .. }
                if is_paused && state.intake(&id) == Intake::New => {}
            QueueChange::Defer { id, time, reason } if state.intake(&id) != Intake::Taken => {
                add_waiting(state, id, time, None, &reason);
            }
            // Its approvals predate the upgrade. A verdict must now name its activation, so that a fix can revise it.
            QueueChange::Close { why: Closing::Rejected | Closing::Answered, .. }
                if state.rules().has_durable_questions() => {}
            QueueChange::Close { id, why } => close_open(state, id, why),
            QueueChange::Advance(to) if update.releases == state.queue.releases && Some(to) > state.queue.cursor => {
                let from = state.queue.cursor.replace(to);
                let later = state.queue.marks.split_off(&(to.block, to.log_index, 0));
                let passed = std::mem::replace(&mut state.queue.marks, later);
                sweep::remember(state, from, passed);
            }
            QueueChange::Sweep { activations, to } if activations == state.activations => sweep::advance(state, to),
            QueueChange::Floor(to) => sweep::expire(state, to),
            QueueChange::Decline {
                activations,
                id,
                why: why @ (Closing::Rejected | Closing::Answered),
                time,
                reason,
            } if activations == state.activations => {
                let former = state.task_of(&id).map(FormerAttempt::of).or_else(|| state.queue.waiting.get(&id)?.former);
                let former = former.or_else(|| state.queue.durable.declined.get(&id)?.former);
                let was_waiting = state.queue.waiting.contains_key(&id);
                let closings = state.queue.closings;
                close_open(state, id, why);
                if state.queue.closings != closings {
                    let declined = Declined { why, time, reason: short_reason(&reason), former };
                    sweep::decline(state, id, declined, was_waiting);
                }
            }
            QueueChange::Reopen { task } => retries::reopen(state, task),
            QueueChange::CloseRetry { task, why } => retries::close(state, task, why),
            QueueChange::Defer { .. }
            | QueueChange::Advance(_)
            | QueueChange::Sweep { .. }
            | QueueChange::Decline { .. } => {}
        }
    }
    retention::forget_old_tasks(state);
    Ok(ACCEPTED)
}

/// Records a voter's vote to abandon a question. A majority is required.
pub(super) fn abandon(state: &mut State, context: Context, id: QuestionId) -> Result<Reply, Refusal> {
    let State { voters, queue, .. } = state;
    if !voters.contains(&context.author) {
        return Err(Refusal::InvalidQuestion { why: "only voters can abandon it; ask their operators" });
    }
    let why = "it does not wait; look it up in `eigenshift status`";
    let waiting = queue.waiting.get_mut(&id).ok_or(Refusal::InvalidQuestion { why })?;
    waiting.abandoned_by.retain(|node| voters.contains(node));
    waiting.abandoned_by.insert(context.author);
    if is_abandoned(state, &id) {
        close_open(state, id, Closing::Abandoned);
        retention::forget_old_tasks(state);
    }
    Ok(ACCEPTED)
}

fn is_abandoned(state: &State, id: &QuestionId) -> bool {
    state.queue.waiting.get(id).is_some_and(|waiting| state.is_majority(&waiting.abandoned_by))
}

/// Inherits the open questions of a predecessor cluster that lost its majority.
pub(super) fn inherit(state: &mut State, settings: &Settings, queue: &Queue) {
    let marks = queue.marks.iter().take(settings.max_marks()).copied().collect_tree();
    let entry = |(id, waiting): (&QuestionId, &Waiting)| {
        (*id, Waiting { time: waiting.time, reason: short_reason(&waiting.reason), ..Waiting::default() })
    };
    let waiting = queue.waiting.iter().map(entry).collect_tree();
    state.queue = Queue { deadline_ms: queue.deadline_ms, cursor: queue.cursor, marks, waiting, ..Queue::default() };
}
