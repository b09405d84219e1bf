//! Rules for transaction intents: the records of signed transactions that submit results.

use super::tasks::{check_assignment, unsettled_mut};
use super::{ACCEPTED, Context};
use crate::command::{Intent, Intents};
use crate::reply::{Refusal, Reply};
use crate::state::{MAX_BATCH_SIZE, MAX_INTENTS, Phase, State};

pub(super) fn record(state: &mut State, context: Context, intent: Intent) -> Result<Reply, Refusal> {
    let evicted = check(state, context, &intent)?;
    let task = unsettled_mut(state, intent.task)?;
    if let Some(evicted) = evicted {
        task.intents.remove(evicted);
    }
    task.intents.push(intent);
    if task.is_live() {
        task.phase = Phase::Submitting;
    }
    Ok(ACCEPTED)
}

pub(super) fn record_all(state: &mut State, context: Context, intents: &Intents) -> Result<Reply, Refusal> {
    let tasks = &intents.tasks;
    if !(1..=MAX_BATCH_SIZE as usize).contains(&tasks.len()) || !tasks.is_sorted_by(|a, b| a.0 < b.0) {
        return Err(Refusal::InvalidIntent { why: "a batch has 1 to 64 tasks, in ascending order" });
    }
    for intent in intents.each() {
        check(state, context, &intent)?;
    }
    intents.each().try_fold(ACCEPTED, |_, intent| record(state, context, intent))
}

/// Checks an intent, without changing the state. Returns the position of an earlier intent that it evicts.
fn check(state: &mut State, context: Context, intent: &Intent) -> Result<Option<usize>, Refusal> {
    let rules = state.rules();
    let task = unsettled_mut(state, intent.task)?;
    check_assignment(task, context, intent.assignment_epoch)?;
    if !task.submits {
        return Err(Refusal::InvalidIntent { why: "the task's answer does not go on chain" });
    }
    if task.certificates.is_empty() {
        return Err(Refusal::InvalidIntent { why: "no answer to the task is certified yet" });
    }
    if task.intents.iter().any(|known| known.tx == intent.tx) {
        return Err(Refusal::InvalidIntent { why: "it was announced before" });
    }
    let mut own = task.intents.iter().filter(|known| known.assignment_epoch == intent.assignment_epoch);
    if own.any(|known| known.sender != intent.sender || known.nonce > intent.nonce) {
        return Err(Refusal::InvalidIntent {
            why: "its sender differs from that of an earlier one, or its nonce is lower",
        });
    }
    if task.intents.len() < MAX_INTENTS {
        return Ok(None);
    }
    // From version 4, a previous aggregator cannot use up the intent limit of the current aggregator: the oldest intent of an earlier
    // assignment is evicted.
    let former = task.intents.iter().position(|known| known.assignment_epoch != intent.assignment_epoch);
    let why = "64 transactions were announced for this task, which is the limit";
    former.filter(|_| rules.evicts_former_intents()).map(Some).ok_or(Refusal::InvalidIntent { why })
}
