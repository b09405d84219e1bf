//! The invariants of [`State`] that cost little to check. Debug builds and the simulator assert them after each entry. A release build
//! does not: a panic in `apply` would stop every member, again at each replay.

use crate::state::State;

/// Returns the first violated invariant. It takes time only for the unsettled tasks.
pub(crate) fn violation(state: &State) -> Option<&'static str> {
    let queue = &state.queue;
    let is_unsettled = |index| state.tasks.get(index).is_some_and(|task| task.is_unsettled());
    let first_mark = queue.marks.first().map(|(block, log_index, _)| (*block, *log_index));
    let cursor = queue.cursor.map(|cursor| (cursor.block, cursor.log_index));
    let rules = [
        (state.unsettled.iter().all(is_unsettled), "`unsettled` lists a task that is missing or settled"),
        (
            state.ended.len() + state.live_tasks().count() == state.tasks.len(),
            "a task is neither live nor in `ended`, or is both",
        ),
        (
            state.live_tasks().all(|task| state.sets.contains_key(&task.spec.set_digest)),
            "a live task's operator set is missing",
        ),
        (first_mark.is_none() || first_mark >= cursor, "a mark is before the cursor"),
        (
            [queue.durable.floor, queue.durable.sweep, queue.cursor].into_iter().flatten().is_sorted(),
            "floor, sweep and cursor are out of order",
        ),
    ];
    rules.into_iter().find(|(holds, _)| !holds).map(|(_, violated)| violated)
}
