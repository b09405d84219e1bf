//! Looks for the likeliest mistakes in a plugin with shared state.
//!
//! They are warnings, because projects that have them passed `plugin test` in earlier releases.

use std::collections::BTreeSet;

use alloy_sol_types::SolValue;
use eigenshift_state::{Checkpoint, Draft};
use eigenshift_types::EventLog;

use super::Step;
use crate::author::tasks::{Log, RecordedTask};

pub(super) const WARNING: &str = "warning";

pub(super) fn warning(outcome: String) -> Step {
    Step { name: WARNING, outcome }
}

/// Returns the keys whose values differ, or that only one map has. There are none exactly if the roots are equal.
pub(super) fn differing_keys<'a>(old: &'a Draft, new: &'a Draft) -> impl Iterator<Item = &'a [u8]> {
    let changed = new.scan(&[]).filter(move |&(key, value)| old.get(key) != Some(value));
    let removed = old.scan(&[]).filter(move |&(key, _)| new.get(key).is_none());
    changed.chain(removed).map(|(key, _)| key)
}

/// Warns if `step` did not get the events that the author has written or caused. `response` is the step's.
pub(super) fn unread_logs(
    recorded: &RecordedTask,
    start: Checkpoint,
    events: &[EventLog],
    response: &[u8],
) -> Option<Step> {
    let end = Checkpoint::abi_decode(response).ok()?;
    let covered = (start.nextBlock, start.nextLog)..(end.nextBlock, end.nextLog);
    let read: BTreeSet<_> =
        events.iter().map(|event| (event.block.number, event.address, event.topics.first())).collect();
    let is_unread = |log: &&Log| {
        // A recording has whole blocks, so it may include events of the neighbouring steps.
        let is_of_other_step = log.log_index.is_some_and(|index| !covered.contains(&(log.block, index)));
        !is_of_other_step && !read.contains(&(log.block, log.address, log.topics.first()))
    };
    let unread: Vec<&Log> = recorded.reads.logs.iter().filter(is_unread).collect();
    let Some(log) = unread.first() else {
        let call = &recorded.question.as_ref()?.call;
        return (events.is_empty() && !matches!(call.as_str(), "advance" | "advance()"))
            .then(|| warning(format!("`step` gets no event of `{call}`: check [[state.events]] in avs.toml")));
    };
    let why = if covered.contains(&(log.block, log.log_index.unwrap_or(0))) {
        "no filter selects it: check its address and first topic against [[state.events]] in avs.toml".to_owned()
    } else {
        format!(
            "the step reads only from block {} to before block {}: change its `block`",
            start.nextBlock, end.nextBlock
        )
    };
    Some(warning(format!(
        "logs that `step` does not get: {}. The first is of {} in block {}, and {why}",
        unread.len(),
        log.address,
        log.block
    )))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn added_changed_and_removed_keys_differ() {
        let draft = |entries: &[(u8, u8)]| {
            let mut draft = Draft::new(Arc::default(), 1024);
            entries.iter().for_each(|&(key, value)| draft.set(vec![key], Some(vec![value])).unwrap());
            draft
        };
        let old = draft(&[(1, 1), (2, 1), (3, 1)]);
        let new = draft(&[(2, 1), (3, 2), (4, 1)]);
        assert_eq!(differing_keys(&old, &new).map(|key| key[0]).collect::<Vec<_>>(), [3, 4, 1]);
        assert_eq!(differing_keys(&old, &old).count(), 0);
    }
}
