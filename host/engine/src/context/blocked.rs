//! The open questions that this node's guard holds up. In memory only: each attempt finds its blocker again.

use std::collections::BTreeMap;

use eigenshift_engine_authority::refusal::Blocker;
use eigenshift_ledger::{State, Task};
use eigenshift_types::{B256, TaskIndex};
use parking_lot::Mutex;

struct Notice {
    blocker: Blocker,
    /// Tells the question from others with its index.
    first_created_at: u64,
    /// The attempt that first met this blocker.
    created_at: u64,
    /// The bundle of the attempt that last met it.
    bundle: B256,
}

/// A notice ends when its question ends, is unlocked, or gets this operator's signature.
#[derive(Default)]
pub(crate) struct Blocked(Mutex<BTreeMap<TaskIndex, Notice>>);

impl Blocked {
    /// Returns whether the blocker is new.
    pub fn note(&self, task: &Task, blocker: Blocker) -> bool {
        let Task { first_created_at, created_at, .. } = *task;
        let mut notices = self.0.lock();
        let bundle = task.spec.bundle_digest;
        if let Some(known) = notices.get_mut(&task.spec.index)
            && (known.blocker, known.first_created_at) == (blocker, first_created_at)
        {
            known.bundle = bundle;
            return false;
        }
        notices.insert(task.spec.index, Notice { blocker, first_created_at, created_at, bundle });
        true
    }

    /// Whether the task's bundle was found to contradict the answer that this operator has signed.
    pub fn contradicts_lock(&self, task: &Task) -> bool {
        self.0.lock().get(&task.spec.index).is_some_and(|notice| {
            matches!(notice.blocker, Blocker::OtherAnswer(_))
                && (notice.first_created_at, notice.bundle) == (task.first_created_at, task.spec.bundle_digest)
        })
    }

    pub fn clear(&self, index: TaskIndex) {
        self.0.lock().remove(&index);
    }

    pub fn forget_ended(&self, state: &State) {
        self.0.lock().retain(|index, notice| {
            let task = state.tasks.get(index).filter(|task| task.first_created_at == notice.first_created_at);
            task.is_some_and(|task| task.is_live() || state.queue.waiting_for(task).is_some())
        });
    }

    /// Ascending by index.
    pub fn list<'a>(&self, state: &'a State) -> Vec<(&'a Task, Blocker)> {
        self.forget_ended(state);
        let notices = self.0.lock();
        let listed = notices.iter().filter_map(|(index, notice)| {
            let task = state.tasks.get(index)?;
            let has_failed = !task.is_live() || task.created_at != notice.created_at;
            (has_failed || !matches!(notice.blocker, Blocker::OldAnswer(_))).then_some((task, notice.blocker))
        });
        listed.collect()
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn a_contradiction_counts_only_against_the_bundle_that_caused_it() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let first = sim.state().tasks[&0].clone();
        let mut rebound = first.clone();
        rebound.spec.bundle_digest = B256::repeat_byte(0x77);
        let notices = Blocked::default();
        for (task, blocker, is_new, expected) in [
            (&first, Blocker::OtherAnswer(B256::ZERO), true, [true, false]),
            (&rebound, Blocker::OtherAnswer(B256::ZERO), false, [false, true]),
            (&rebound, Blocker::OldAnswer(B256::ZERO), true, [false, false]),
        ] {
            assert_eq!(notices.note(task, blocker), is_new);
            assert_eq!([&first, &rebound].map(|task| notices.contradicts_lock(task)), expected);
        }
    }
}
