//! Rules for ending a task, and for undoing that after complaints.

use alloy_primitives::B256;
use eigenshift_types::{BlockRef, NodeId, NodeSignature, Outcome, TaskIndex};

use super::{aggregator_only, require_live_task, unsettled_mut};
use crate::apply::members::check_approvals;
use crate::apply::retention::forget_old_tasks;
use crate::apply::{ACCEPTED, Context, agreed, check_text, end_turn, operator_of, questions, retries};
use crate::command::{Claim, ComplaintKind, EndTask};
use crate::reply::{Refusal, Reply};
use crate::rotation;
use crate::settings::{Expiry, Mode, Order, Policy};
use crate::state::{Phase, State, Task};

fn check_has_intent(task: &Task, tx: B256) -> Result<(), Refusal> {
    if task.intents.iter().any(|intent| intent.tx == tx) {
        Ok(())
    } else {
        Err(Refusal::WrongPhase { why: "the transaction was not announced" })
    }
}

pub(in crate::apply) fn end_task(state: &mut State, context: Context, end: EndTask) -> Result<Reply, Refusal> {
    let EndTask { task: index, created_at, outcome, at, approvals } = end;
    if state.tasks.get(&index).is_some_and(|task| task.created_at != created_at) {
        return Err(Refusal::TaskEnded { index });
    }
    close(state, context, index, outcome, at, &approvals)
}

/// From version 4, a task expires or fails only with the approval of a majority of voters.
fn check_end(
    state: &State,
    index: TaskIndex,
    outcome: &Outcome,
    approvals: &[(NodeId, NodeSignature)],
) -> Result<(), Refusal> {
    match (state.tasks.get(&index), outcome) {
        (Some(task), Outcome::Expired | Outcome::Failed { .. }) if state.rules().endings_need_approval() => {
            check_approvals(state, Claim::ending(task.id(), outcome), approvals)
        }
        _ => Ok(()),
    }
}

pub(in crate::apply) fn close(
    state: &mut State,
    context: Context,
    index: TaskIndex,
    outcome: Outcome,
    at: Option<BlockRef>,
    approvals: &[(NodeId, NodeSignature)],
) -> Result<Reply, Refusal> {
    let expiry = agreed(state)?.0.expiry;
    if state.tasks.get(&index).is_some_and(|task| task.disputed) {
        check_end(state, index, &outcome, approvals)?;
        return resolve_dispute(state, context, index, outcome);
    }
    let task = require_live_task(state, index)?;
    match &outcome {
        Outcome::Finalized { tx, .. } => {
            aggregator_only(task, context)?;
            check_has_intent(task, *tx)?;
        }
        Outcome::Done => return Err(Refusal::WrongPhase { why: "only its last certificate ends a task as done" }),
        Outcome::Expired => {
            context.leader_only()?;
            if task.phase != Phase::Open {
                return Err(Refusal::WrongPhase { why: "a task with an announced transaction does not expire" });
            }
            if let Expiry::Blocks(blocks) = expiry {
                let due = task.spec.reference_block.number.saturating_add(blocks);
                if at.is_none_or(|at| at.number < due) {
                    return Err(Refusal::WrongPhase { why: "the task expires at a later block" });
                }
            }
        }
        Outcome::Failed { reason } => {
            if context.author != context.leader {
                aggregator_only(task, context)?;
            }
            check_text(reason, "the reason")?;
        }
    }
    check_end(state, index, &outcome, approvals)?;
    end(state, index, outcome);
    Ok(ACCEPTED)
}

pub(in crate::apply) fn end(state: &mut State, index: TaskIndex, outcome: Outcome) {
    record_end(state, index, outcome);
    questions::attempt_ended(state, index);
    after_end(state, index);
}

/// Ends a task without scheduling a retry, because its question is closed.
pub(in crate::apply) fn end_without_retry(state: &mut State, index: TaskIndex, outcome: Outcome) {
    record_end(state, index, outcome);
    after_end(state, index);
}

fn after_end(state: &mut State, index: TaskIndex) {
    let seed = state.tasks.get(&index).map_or(B256::ZERO, |task| task.spec.reference_block.hash);
    forget_old_tasks(state);
    rotate_after_task(state, seed);
}

/// Resolves a receipt dispute. If the aggregator reports the same receipt, the members check it again.
fn resolve_dispute(state: &mut State, context: Context, index: TaskIndex, outcome: Outcome) -> Result<Reply, Refusal> {
    let task = unsettled_mut(state, index)?;
    aggregator_only(task, context)?;
    match &outcome {
        Outcome::Finalized { tx, .. } => check_has_intent(task, *tx)?,
        // The task can no longer be answered: someone else answered it, or its event is gone.
        Outcome::Failed { reason } => check_text(reason, "the reason")?,
        Outcome::Done | Outcome::Expired => return Err(Refusal::TaskEnded { index }),
    }
    task.disputed = false;
    state.ended.retain(|known| *known != index);
    record_end(state, index, outcome);
    questions::attempt_ended(state, index);
    state.complaints.retain(|known| !(known.kind == ComplaintKind::Receipt && known.task == Some(index)));
    Ok(ACCEPTED)
}

/// Fails a task that a majority of voters finds invalid, even if it has certificates. Its trigger is released, so that the next leader can
/// create a valid task. Up to version 3, only a live task releases its trigger, and a confirmed task is left unchanged.
pub(in crate::apply) fn reject(state: &mut State, index: TaskIndex, reason: &str) {
    let rules = state.rules();
    let is_waiting = state.tasks.get(&index).is_some_and(|task| state.queue.waiting_for(task).is_some());
    let Some(task) = state.tasks.get_mut(&index) else { return };
    let outcome = Outcome::Failed { reason: reason.to_owned() };
    let trigger = task.trigger.clone();
    let was_live = task.is_live();
    match &task.phase {
        Phase::Closed(Outcome::Done) => {
            task.phase = Phase::Closed(outcome);
            if !rules.has_binding_complaints() {
                return;
            }
        }
        // A malicious leader can close its task with an arbitrary transaction before the complaints arrive.
        Phase::Closed(Outcome::Finalized { .. }) if rules.has_binding_complaints() => {
            task.disputed = false;
            task.phase = Phase::Closed(outcome);
            state.unsettled.remove(&index);
        }
        Phase::Closed(_) if is_waiting => task.phase = Phase::Closed(outcome),
        Phase::Closed(_) => return,
        Phase::Open | Phase::Submitting => record_end(state, index, outcome),
    }
    state.release_trigger(&trigger);
    state.newest_slots.retain(|known| *known != trigger);
    retries::rejected(state, trigger, index, is_waiting && !was_live);
    questions::rejected(state, index, reason);
    if was_live || is_waiting {
        forget_old_tasks(state);
    }
}

/// Reopens a task and drops its certificates, because a majority of voters reports that its result is wrong. The task is assigned to the
/// next aggregator.
pub(in crate::apply) fn reopen(state: &mut State, index: TaskIndex) {
    let Some(task) = state.tasks.get(&index) else { return };
    if matches!(task.phase, Phase::Closed(Outcome::Expired | Outcome::Failed { .. })) {
        if state.queue.waiting_for(task).is_some() {
            state.tasks.entry(index).and_modify(|task| task.certificates.clear());
        }
        return;
    }
    let ring = state.sets.get(&task.spec.set_digest).map(|set| rotation::ring(state, set, Mode::Assignment));
    let next =
        rotation::next(&ring.unwrap_or_default(), operator_of(state, task.aggregator), Order::RoundRobin, B256::ZERO);
    let Some(task) = state.tasks.get_mut(&index) else { return };
    task.certificates.clear();
    task.phase = Phase::Open;
    task.disputed = false;
    task.aggregator = next.map_or(task.aggregator, |next| next.node);
    task.assignment_epoch = task.assignment_epoch.saturating_add(1);
    state.ended.retain(|known| *known != index);
    state.unsettled.insert(index);
}

fn record_end(state: &mut State, index: TaskIndex, outcome: Outcome) {
    if let Some(task) = state.tasks.get_mut(&index) {
        task.phase = Phase::Closed(outcome);
    }
    state.unsettled.remove(&index);
    state.ended.push_back(index);
    state.ends = state.ends.saturating_add(1);
}

/// If leadership rotates, ends the leader's turn once the turn has reached the number of tasks that the rotation policy sets.
fn rotate_after_task(state: &mut State, seed: B256) {
    let Some(rotation) = state.settings.as_ref().map(|settings| settings.rotation) else { return };
    if rotation.mode == Mode::Assignment {
        return;
    }
    state.rotation.tasks = state.rotation.tasks.saturating_add(1);
    let is_over = match rotation.policy {
        Policy::AfterTask => true,
        Policy::Every(tasks) => state.rotation.tasks >= tasks,
        Policy::IntervalMs(_) | Policy::Sticky => false,
    };
    if is_over {
        end_turn(state, seed);
    }
}
