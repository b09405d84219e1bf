//! Decides which plugin bundles a node may delete from its disk.
//!
//! A bundle may be needed although the current state does not refer to it. A node that restarts loads its newest snapshot
//! and applies the log after it. A member that was offline receives a snapshot and the log from the leader. The tasks in the snapshot and
//! in the log need their bundles.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_ledger::State;
use eigenshift_types::{B256, CollectTree};

/// The bundles that a state of the ledger refers to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct References {
    /// Index of the last log entry applied to that state.
    pub applied: u64,
    /// Bundles that are or were active, and the bundles of retained tasks. Tasks in the Raft log may need them.
    pub used_by_tasks: BTreeSet<B256>,
    /// Bundles that are proposed now. No task runs them yet.
    pub proposed: BTreeSet<B256>,
}

impl References {
    pub fn of(state: &State) -> Self {
        let tasks = state.tasks.values().map(|task| task.spec.bundle_digest);
        let used_by_tasks =
            std::iter::once(state.bundle).chain(state.former_bundles.iter().copied()).chain(tasks).collect_tree();
        Self { applied: state.applied, used_by_tasks, proposed: state.proposals.keys().copied().collect_tree() }
    }
}

/// Finds bundles that nothing refers to.
#[derive(Default)]
pub(super) struct CleanUp {
    /// Bundles that tasks in the log may run. Includes all that were on disk when the node started: this process does
    /// not know whether a task ran them.
    used_by_tasks: Option<BTreeSet<B256>>,
    /// For each bundle that the state no longer refers to: the applied index at which it was first found to be unreferenced.
    unreferenced: BTreeMap<B256, u64>,
}

impl CleanUp {
    /// Returns the bundles on disk that neither the state, nor the log, nor a snapshot needs.
    ///
    /// The log begins after the entry `purged`. The newest snapshot is never older than that entry.
    pub fn deletable(&mut self, on_disk: &[B256], references: &References, purged: Option<u64>) -> Vec<B256> {
        let used_by_tasks = self.used_by_tasks.get_or_insert_with(|| on_disk.iter().copied().collect_tree());
        used_by_tasks.extend(&references.used_by_tasks);
        used_by_tasks.retain(|digest| on_disk.contains(digest) || references.used_by_tasks.contains(digest));
        let is_referenced =
            |digest: &B256| references.used_by_tasks.contains(digest) || references.proposed.contains(digest);
        self.unreferenced.retain(|digest, _| on_disk.contains(digest) && !is_referenced(digest));
        let is_deletable = |digest: &&B256| {
            if is_referenced(digest) {
                return false;
            }
            let since = *self.unreferenced.entry(**digest).or_insert(references.applied);
            // A bundle that no task ran can be deleted immediately. Others must wait until their tasks are purged from the log.
            !used_by_tasks.contains(*digest) || purged.is_some_and(|purged| purged >= since)
        };
        on_disk.iter().filter(is_deletable).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const NONE: [B256; 0] = [];
    const ALL: std::ops::Range<u8> = 0..4;

    fn bundle(number: u8) -> B256 {
        B256::repeat_byte(number)
    }

    fn references(applied: u64, used_by_tasks: &[u8], proposed: &[u8]) -> References {
        let set = |numbers: &[u8]| numbers.iter().map(|number| bundle(*number)).collect();
        References { applied, used_by_tasks: set(used_by_tasks), proposed: set(proposed) }
    }

    #[test]
    fn a_bundle_that_ran_is_kept_until_the_log_no_longer_has_its_tasks() {
        let mut clean_up = CleanUp::default();
        let on_disk = [bundle(1), bundle(2)];
        assert_eq!(clean_up.deletable(&on_disk, &references(10, &[1, 2], &[]), Some(9)), NONE);
        assert_eq!(
            clean_up.deletable(&on_disk, &references(20, &[2], &[]), Some(10)),
            NONE,
            "the log reaches back to 11"
        );
        assert_eq!(clean_up.deletable(&on_disk, &references(90, &[2], &[]), Some(19)), NONE);
        assert_eq!(clean_up.deletable(&on_disk, &references(91, &[2], &[]), None), NONE, "nothing was cut off");
        assert_eq!(clean_up.deletable(&on_disk, &references(92, &[2], &[]), Some(20)), [bundle(1)]);
    }

    #[test]
    fn a_bundle_that_becomes_active_again_is_kept_as_long_as_a_new_one() {
        let mut clean_up = CleanUp::default();
        let on_disk = [bundle(1)];
        assert_eq!(clean_up.deletable(&on_disk, &references(20, &[], &[]), Some(10)), NONE);
        assert_eq!(clean_up.deletable(&on_disk, &references(30, &[1], &[]), Some(25)), NONE);
        assert_eq!(clean_up.deletable(&on_disk, &references(40, &[], &[]), Some(30)), NONE);
        assert_eq!(clean_up.deletable(&on_disk, &references(41, &[], &[]), Some(40)), on_disk);
    }

    #[test]
    fn a_never_activated_bundle_is_deleted_with_its_proposal_unless_stored_before_startup() {
        let mut clean_up = CleanUp::default();
        assert_eq!(clean_up.deletable(&[bundle(1)], &references(5, &[], &[]), None), NONE);
        let on_disk = [bundle(1), bundle(2)];
        assert_eq!(clean_up.deletable(&on_disk, &references(6, &[], &[2]), None), NONE);
        assert_eq!(clean_up.deletable(&on_disk, &references(7, &[], &[]), None), [bundle(2)]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// Each step is one log entry. It has the bundles in [`References::used_by_tasks`] after the entry, and the index up to
        /// which the log is purged.
        #[test]
        fn no_entry_in_the_log_refers_to_a_deleted_bundle(
            steps in proptest::collection::vec((proptest::collection::btree_set(ALL, 0..3), 0..30_u64), 1..30)
        ) {
            let mut clean_up = CleanUp::default();
            let mut on_disk: BTreeSet<B256> = ALL.map(bundle).collect();
            let mut history = Vec::new();
            let mut purged = 0;
            for (at, (used_by_tasks, cut)) in (1_u64..).zip(steps) {
                // Only applied entries are purged, and purged entries never come back.
                purged = purged.max(cut.min(at - 1));
                let numbers: Vec<u8> = used_by_tasks.into_iter().filter(|number| on_disk.contains(&bundle(*number))).collect();
                let now = references(at, &numbers, &[]);
                history.push(now.clone());
                let files: Vec<B256> = on_disk.iter().copied().collect();
                for deleted in clean_up.deletable(&files, &now, Some(purged)) {
                    let left = history.iter().filter(|then| then.applied >= purged);
                    prop_assert!(left.clone().all(|then| !then.used_by_tasks.contains(&deleted)), "{} is needed", deleted);
                    on_disk.remove(&deleted);
                }
            }
        }
    }
}
