//! A reader's position among the results, and the rule that selects its next task.
//!
//! Tasks are certified and end in any order, so a task index cannot serve as a position. The order in which tasks *end* can: it is part of
//! the replicated state, and the same on every member. Certification has no such order, so each new reader gets all certified tasks that
//! have not ended. A reader thus sees every end at least once, and a certified task at the latest when it ends.

use std::collections::BTreeSet;
use std::fmt;

use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{State, Task};
use eigenshift_types::{TaskIndex, frame, keccak256};

use crate::tasks::submit::submission::is_complete;

/// A position among the results of a cluster. It is valid on every member, and across restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// A fingerprint of the cluster's id and epoch.
    cluster: u32,
    /// The log index at which `ends` was computed. A task that is reopened leaves [`State::ended`], which shifts the tasks before it. In a
    /// later state that only repeats results, but in an earlier state it would skip some.
    applied: u64,
    /// The reader has seen this many of [`State::ends`].
    ends: u64,
}

fn fingerprint(state: &State) -> u32 {
    let identity = state.cluster.as_ref().map(|cluster| (cluster.id, cluster.epoch));
    let [a, b, c, d, ..] = keccak256(frame::canonical(&identity)).0;
    u32::from_be_bytes([a, b, c, d])
}

impl Cursor {
    /// Parses the text that [`Display`](fmt::Display) writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (cluster, rest) = text.split_once('-')?;
        let (applied, ends) = rest.split_once('-')?;
        let cluster = u32::from_str_radix(cluster, 16).ok()?;
        let cursor = Self { cluster, applied: applied.parse().ok()?, ends: ends.parse().ok()? };
        (cursor.to_string() == text).then_some(cursor)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}-{}-{}", self.cluster, self.applied, self.ends)
    }
}

/// What a reader gets next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NextEntry {
    Deliver(Box<Task>),
    /// Tasks that the reader has not seen may have been evicted.
    ReportLoss,
}

/// The state of one reader.
pub(super) struct Position {
    pub cursor: Cursor,
    /// Whether `cursor` belongs to another cluster.
    is_foreign: bool,
    /// The live tasks that this reader has received.
    certified: BTreeSet<TaskId>,
}

impl Position {
    /// Starts after `cursor`, or else after the tasks that have ended so far. None if `state` has not reached `cursor`.
    pub fn new(state: &State, cursor: Option<Cursor>) -> Option<Self> {
        let cluster = fingerprint(state);
        let cursor = cursor.unwrap_or(Cursor { cluster, applied: state.applied, ends: state.ends });
        let is_foreign = cursor.cluster != cluster;
        let is_reached = is_foreign || (cursor.applied <= state.applied && cursor.ends <= state.ends);
        (state.cluster.is_some() && is_reached).then(|| Self { cursor, is_foreign, certified: BTreeSet::new() })
    }

    /// Returns the next step, and moves past it.
    pub fn advance(&mut self, state: &State) -> Option<NextEntry> {
        let retained = state.ended.len();
        let unseen = usize::try_from(state.ends.saturating_sub(self.cursor.ends)).unwrap_or(usize::MAX);
        // The first eviction raises the floor. Before that, `ended` lacks only reopened tasks, which will end again.
        let may_have_lost = state.index_floor > 0 && unseen > 0 && may_have_gap(state, unseen);
        if std::mem::take(&mut self.is_foreign) || may_have_lost {
            self.cursor.cluster = fingerprint(state);
            self.move_before_last(state, retained_without_gap(state));
            return Some(NextEntry::ReportLoss);
        }
        let unseen = unseen.min(retained);
        // A request that waits for another attempt will end again, even if it is given up.
        let is_retried =
            |task: &Task| task.trigger.application_key().is_some() && state.queue.waiting_for(task).is_some();
        let next = state.ended.range(retained - unseen..);
        let unseen = unseen - next.take_while(|index| state.tasks.get(*index).is_some_and(is_retried)).count();
        self.move_before_last(state, unseen.saturating_sub(1));
        let ended = state.ended.get(retained - unseen).and_then(|index| state.tasks.get(index));
        let task = ended.or_else(|| {
            self.certified.retain(|id| state.unsettled_task(*id).is_some());
            state.live_tasks().find(|task| is_complete(task) && self.certified.insert(task.id()))
        });
        task.map(|task| NextEntry::Deliver(Box::new(task.clone())))
    }

    /// Moves the cursor so that the last `count` ended tasks follow it.
    fn move_before_last(&mut self, state: &State, count: usize) {
        self.cursor.applied = state.applied;
        self.cursor.ends = state.ends.saturating_sub(count as u64);
    }
}

/// Eviction passes over disputed tasks and those of waiting questions.
fn is_passed_over(state: &State, index: TaskIndex) -> bool {
    state.tasks.get(&index).is_some_and(|task| task.disputed || state.queue.waiting_for(task).is_some())
}

/// How many of the last ended tasks have no evicted task among them.
fn retained_without_gap(state: &State) -> usize {
    state.ended.len() - state.ended.iter().take_while(|index| is_passed_over(state, **index)).count()
}

/// Whether `count` exceeds [`retained_without_gap`]. It searches backwards, because thousands of old tasks may wait.
fn may_have_gap(state: &State, count: usize) -> bool {
    state.ended.iter().rev().skip(count.saturating_sub(1)).all(|index| is_passed_over(state, *index))
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::TriggerId;
    use eigenshift_ledger::queue::Waiting;
    use eigenshift_ledger::settings::Mode;
    use eigenshift_testing::ledger::Sim;
    use eigenshift_types::Epoch;

    use super::*;

    fn cluster() -> Sim {
        Sim::of_epoch(Epoch(0), |settings| {
            settings.rotation.mode = Mode::Assignment;
            settings.max_open_tasks = 8;
            settings.retention = 8;
        })
    }

    fn certify(sim: &mut Sim, index: TaskIndex) {
        let aggregator = sim.state().tasks[&index].aggregator;
        let aggregator = sim.operators.iter().position(|operator| operator.node == aggregator).unwrap();
        sim.log_as(aggregator, &sim.certify(index, "key", &[0, 1, 2], 1));
    }

    /// Creates tasks that end with their certificate, and certifies them in the given order.
    fn finish(sim: &mut Sim, order: &[TaskIndex]) {
        for index in order.iter().copied().collect::<BTreeSet<_>>() {
            sim.log_as(0, &sim.create(index, false));
        }
        for index in order {
            certify(sim, *index);
        }
    }

    /// All steps that are due: a task's index, or none for a loss.
    fn drain(position: &mut Position, state: &State) -> Vec<Option<TaskIndex>> {
        let index = |step: NextEntry| match step {
            NextEntry::Deliver(task) => Some(task.spec.index),
            NextEntry::ReportLoss => None,
        };
        std::iter::from_fn(|| position.advance(state)).take(100).map(index).collect()
    }

    fn resume(position: &Position, state: &State) -> Option<Position> {
        Position::new(state, Some(Cursor::parse(&position.cursor.to_string()).unwrap()))
    }

    #[test]
    fn a_request_between_two_attempts_is_not_delivered() {
        let mut sim = cluster();
        let mut position = Position::new(sim.state(), None).unwrap();
        finish(&mut sim, &[0, 1, 2]);
        let mut state = sim.state().clone();
        for index in [0, 2] {
            let trigger = TriggerId::Request { key: format!("application/{index}") };
            state.tasks.get_mut(&index).unwrap().trigger = trigger.clone();
            state.queue.durable.retries.insert(trigger, Waiting { task: Some(index), ..Waiting::default() });
        }
        assert_eq!(drain(&mut position, &state), [Some(1)]);
    }

    #[test]
    fn a_reader_that_reconnects_after_each_result_misses_none() {
        let mut sim = cluster();
        finish(&mut sim, &[0]);
        let mut position = Position::new(sim.state(), None).unwrap();
        finish(&mut sim, &[3, 1, 2]);
        for expected in [3, 1, 2] {
            position = resume(&position, sim.state()).unwrap();
            assert!(
                matches!(position.advance(sim.state()), Some(NextEntry::Deliver(task)) if task.spec.index == expected)
            );
        }
        assert_eq!(position.advance(sim.state()), None);
    }

    #[test]
    fn a_certified_task_that_has_not_ended_comes_once_on_each_connection() {
        let mut sim = cluster();
        let mut position = Position::new(sim.state(), None).unwrap();
        sim.log_as(0, &sim.create(0, true));
        assert!(drain(&mut position, sim.state()).is_empty());
        certify(&mut sim, 0);
        assert_eq!(drain(&mut position, sim.state()), [Some(0)]);
        assert_eq!(drain(&mut resume(&position, sim.state()).unwrap(), sim.state()), [Some(0)]);
    }

    #[test]
    fn a_loss_is_reported_exactly_when_an_unseen_task_was_evicted() {
        let mut sim = cluster();
        let start = Position::new(sim.state(), None).unwrap();
        finish(&mut sim, &[0, 1, 2, 3, 4, 5, 6, 7]);
        let mut after_first = resume(&start, sim.state()).unwrap();
        after_first.advance(sim.state()).unwrap();
        finish(&mut sim, &[8]);
        let retained: Vec<Option<TaskIndex>> = (1..=8).map(Some).collect();
        assert_eq!(drain(&mut after_first, sim.state()), retained);
        assert_eq!(drain(&mut resume(&start, sim.state()).unwrap(), sim.state()), [vec![None], retained].concat());
    }

    #[test]
    fn a_disputed_task_does_not_hide_an_eviction_behind_it() {
        let mut sim = cluster();
        let mut position = Position::new(sim.state(), None).unwrap();
        finish(&mut sim, &[0, 1, 2]);
        position.advance(sim.state()).unwrap();
        let mut state = sim.state().clone();
        state.tasks.get_mut(&0).unwrap().disputed = true;
        state.tasks.remove(&1);
        state.ended.remove(1);
        state.index_floor = 2;
        assert_eq!(drain(&mut position, &state), [None, Some(2)]);
    }

    #[test]
    fn a_reopened_task_is_no_loss_and_hides_no_other() {
        let mut sim = cluster();
        let mut position = Position::new(sim.state(), None).unwrap();
        finish(&mut sim, &[0, 1, 2]);
        let mut state = sim.state().clone();
        state.ended.remove(1);
        assert_eq!(drain(&mut position, &state), [Some(0), Some(2)]);
    }

    #[test]
    fn a_member_that_is_behind_a_cursor_does_not_accept_it() {
        let mut sim = cluster();
        let behind = sim.state().clone();
        sim.log_as(0, &sim.create(0, false));
        assert!(resume(&Position::new(sim.state(), None).unwrap(), &behind).is_none());
    }

    #[test]
    fn the_cursor_of_another_cluster_is_a_loss() {
        let mut sim = cluster();
        finish(&mut sim, &[0]);
        let foreign = Cursor { cluster: !fingerprint(sim.state()), applied: 9_000, ends: 500 };
        assert_eq!(drain(&mut Position::new(sim.state(), Some(foreign)).unwrap(), sim.state()), [None, Some(0)]);
    }

    #[test]
    fn only_the_exact_text_of_a_cursor_is_parsed() {
        assert!(Cursor::parse("0000000a-7-3").is_some());
        for text in
            ["", "7", "a-7-3", "0000000a-7", "0000000a-+7-3", "0000000a-7-3-1", "0000000a-7-99999999999999999999"]
        {
            assert_eq!(Cursor::parse(text), None, "{text}");
        }
    }
}
