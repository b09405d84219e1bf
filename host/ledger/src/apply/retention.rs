//! Rules for evicting ended tasks and their operator sets.

use std::collections::BTreeSet;

use alloy_primitives::B256;
use eigenshift_types::{CollectTree, Outcome, TaskIndex};

use super::{ACCEPTED, Context};
use crate::durable::RECORD_BYTES;
use crate::reply::{Refusal, Reply};
use crate::state::{Phase, State, Task, TriggerId};

/// Maximum number of operator sets in the state. A set of 1,024 operators takes less than 600 KiB.
const MAX_SETS: usize = 64;

pub(super) fn verified(state: &mut State, context: Context, ends: u64) -> Result<Reply, Refusal> {
    if ends > state.ends {
        return Err(Refusal::InvalidTask { why: "fewer tasks have ended than the voter has verified" });
    }
    if !state.voters.contains(&context.author) {
        return Ok(Reply::NoOp);
    }
    let by = &mut state.queue.durable.verified.by;
    by.retain(|node, _| state.voters.contains(node));
    let reported = by.entry(context.author).or_default();
    *reported = ends.max(*reported);
    Ok(ACCEPTED)
}

/// Makes room for one more set. Every stake change on chain yields a new set, and every retained task pins its set.
pub(super) fn free_set(state: &mut State) -> Result<(), Refusal> {
    if state.sets.len() >= MAX_SETS && state.rules().has_durable_questions() {
        drop_oldest_set(state);
    } else {
        while state.sets.len() >= MAX_SETS && forget_oldest_tasks(state, 1) {}
    }
    if state.sets.len() >= MAX_SETS {
        return Err(Refusal::TooManyTasks { open: u32::try_from(state.tasks.len()).unwrap_or(u32::MAX) });
    }
    Ok(())
}

/// Drops the set that costs the fewest evictions, or changes nothing. A waiting task's next attempt brings it back.
fn drop_oldest_set(state: &mut State) {
    let evictable: Vec<&Task> = evictable(state).map(|(_, task)| task).collect();
    let indexes: BTreeSet<TaskIndex> = evictable.iter().map(|task| task.spec.index).collect_tree();
    let pins = |task: &&Task| {
        task.is_unsettled() || !(indexes.contains(&task.spec.index) || state.queue.waiting_for(task).is_some())
    };
    let pinned: BTreeSet<B256> =
        state.tasks.values().filter(pins).map(|task| task.spec.set_digest).chain(state.latest_set).collect_tree();
    let cost = |digest: B256| evictable.iter().rposition(|task| task.spec.set_digest == digest).map_or(0, |at| at + 1);
    let others = state.sets.keys().filter(|digest| !pinned.contains(*digest));
    let Some((count, digest)) = others.map(|digest| (cost(*digest), *digest)).min() else { return };
    forget_oldest_tasks(state, count);
    state.sets.remove(&digest);
}

pub(super) fn drop_unused_set(state: &mut State, digest: Option<B256>) {
    let Some(digest) = digest.filter(|digest| state.latest_set != Some(*digest)) else { return };
    if !state.tasks.values().rev().any(|task| task.spec.set_digest == digest) {
        state.sets.remove(&digest);
    }
}

pub(super) fn forget_old_tasks(state: &mut State) {
    let retention = state.settings.as_ref().map_or(0, |settings| settings.retention as usize);
    // Parked questions keep no task. The bytes bound the number of the others.
    let max =
        if state.rules().parks_questions() { state.queue.durable.waiting_bytes / RECORD_BYTES } else { usize::MAX };
    let waiting = state.queue.waiting.len().min(max) + state.queue.durable.retries.len();
    let excess = state.ended.len().saturating_sub(retention + waiting);
    // Each pass steps over the waiting tasks. Evicting in batches keeps the cost per task constant.
    let slack = if state.rules().has_durable_questions() { waiting / 16 } else { 0 };
    if excess > slack {
        forget_oldest_tasks(state, excess);
    }
}

/// Evicts the oldest quarter of the ended tasks. Returns false if none could be evicted.
pub(crate) fn forget_quarter(state: &mut State) -> bool {
    let count = state.ended.len().div_ceil(4);
    forget_oldest_tasks(state, count)
}

/// The settled tasks that do not wait, with their positions in `ended`, up to the first unverified answer to an event.
fn evictable(state: &State) -> impl Iterator<Item = (usize, &Task)> {
    let verified = state.ended.len().saturating_sub(usize::try_from(state.unverified_ends()).unwrap_or(usize::MAX));
    let ended = state.ended.iter().enumerate().filter_map(move |(at, index)| Some((at, state.tasks.get(index)?)));
    ended
        .filter(move |(_, task)| !task.disputed && state.queue.waiting_for(task).is_none())
        .take_while(move |(at, task)| *at < verified || !answers_event(task))
}

const fn answers_event(task: &Task) -> bool {
    matches!(task.trigger, TriggerId::Event { .. })
        && matches!(task.phase, Phase::Closed(Outcome::Done | Outcome::Finalized { .. }))
}

/// Evicts up to `count` ended tasks, but never that of a waiting question. Returns false if none can be evicted.
fn forget_oldest_tasks(state: &mut State, count: usize) -> bool {
    if !state.rules().retains_unverified_tasks() {
        return (0..count).take_while(|_| forget_oldest_unchecked(state)).count() > 0;
    }
    let positions: Vec<usize> = evictable(state).take(count).map(|(at, _)| at).collect();
    for at in positions.iter().rev() {
        forget(state, *at);
    }
    !positions.is_empty()
}

/// Before version 5, nothing waits for verification, and disputed tasks are merely evicted last.
fn forget_oldest_unchecked(state: &mut State) -> bool {
    let may_go = |index: &TaskIndex| state.tasks.get(index).is_none_or(|task| state.queue.waiting_for(task).is_none());
    let is_settled = |index: &TaskIndex| state.tasks.get(index).is_none_or(|task| !task.disputed);
    let first = state.ended.iter().position(|index| is_settled(index) && may_go(index));
    let Some(first) = first.or_else(|| state.ended.iter().position(may_go)) else { return false };
    forget(state, first);
    true
}

fn forget(state: &mut State, position: usize) {
    let Some(index) = state.ended.remove(position) else { return };
    let Some(forgotten) = state.tasks.remove(&index) else { return };
    state.unsettled.remove(&index);
    state.queue.durable.recycled.remove(&index);
    state.index_floor = state.index_floor.max(state.unflagged(index).saturating_add(1)).min(state.next_index);
    drop_unused_set(state, Some(forgotten.spec.set_digest));
}
