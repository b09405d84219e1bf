//! Judges whether the active version of the plugin does worse than the one before it.
//!
//! Web services give different operators different values now and then, and this says nothing about the version. Each operator counts how
//! often its own answers differed before the change, and complains only when they differ clearly more often since then.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_ledger::State;
use eigenshift_ledger::state::first_index;
use eigenshift_types::B256;
use serde::{Deserialize, Serialize};

/// How many tasks before the change count.
pub(super) const HISTORY: usize = 128;

/// What an operator knows of its answers to the tasks of a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Record {
    pub tasks: u64,
    /// Tasks in which its answer differed from the others'.
    pub differing: u64,
}

impl Record {
    pub fn add(&mut self, differs: bool) {
        self.tasks += 1;
        self.differing += u64::from(differs);
    }

    /// Whether more answers differ than chance explains, if they differed as often as `before`.
    pub fn is_worse_than(self, before: Self) -> bool {
        // Two differences in 60 tasks stand for what a few tasks cannot show.
        let seen = before.tasks + 60;
        let usual = before.differing + 2;
        // Expected are tasks * usual / seen. More by one and by five times the expected deviation, its root, is no chance. All sides
        // are multiplied with `seen`.
        let expected = self.tasks * usual;
        let beyond = (self.differing * seen).saturating_sub(expected + seen);
        beyond.saturating_mul(beyond) > 25 * expected * seen
    }
}

/// In which order this node saw versions become active. The ledger forgets that when a publisher brings one back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// The active version, and before it those that it has replaced.
    line: Vec<B256>,
    /// Versions that the cluster has left for an older one.
    pub left: BTreeSet<B256>,
}

impl History {
    pub fn see(&mut self, state: &State) {
        let is_known = |digest: &B256| *digest == state.bundle || state.former_bundles.contains(digest);
        self.line.retain(is_known);
        self.left.retain(|digest| state.former_bundles.contains(digest));
        let unseen = state.former_bundles.iter().chain([&state.bundle]);
        let unseen: Vec<&B256> =
            unseen.filter(|digest| !self.line.contains(digest) && !self.left.contains(*digest)).collect();
        self.line.extend(unseen);
        while let Some(newer) = self.line.pop_if(|last| *last != state.bundle) {
            self.left.insert(newer);
        }
    }
}

/// The version to go back to when the active one fails: the newest former one that the cluster has not left for an older one. `left` are
/// those of this node's [`History`]. For the time before it, the kept tasks show in which order versions were active.
pub(crate) fn last_good(state: &State, left: &BTreeSet<B256>) -> Option<B256> {
    let mut runs: BTreeMap<B256, BTreeSet<u64>> = BTreeMap::new();
    for task in state.tasks.values() {
        runs.entry(task.spec.bundle_digest).or_default().insert(task.first_created_at);
    }
    let span = |digest: &B256| runs.get(digest).and_then(|run| Some((*run.first()?, *run.last()?)));
    // The cluster's first version has no number, which is less than any.
    let number = |digest: &B256| state.publications.get(digest).map(|publication| publication.sequence);
    let is_between = |(first, last)| runs.keys().filter_map(span).any(|(older, newer)| older < first && newer > last);
    let was_left = |digest: &B256| {
        left.contains(digest) || number(digest) > number(&state.bundle) || span(digest).is_some_and(is_between)
    };
    state.former_bundles.iter().rev().find(|digest| !was_left(digest) && !super::is_revoked(state, **digest)).copied()
}

/// Says who or what made the active version active. `failure`: what was wrong with the version before it, if this node saw it.
pub(super) fn reason(state: &State, failure: Option<&str>) -> String {
    let publication = state.publications.get(&state.bundle);
    let publication = publication.filter(|publication| publication.sequence + 1 == state.activations);
    let service = state.cluster.as_ref().map(|cluster| &cluster.service);
    match (publication, service) {
        (Some(publication), Some(service)) => {
            let who = publication.publisher(service, state.bundle).unwrap_or_default();
            format!("its publisher {who} made it the newest")
        }
        _ if Some(state.activations) == first_activation(state) => "the cluster began with it".to_owned(),
        _ => {
            format!("the version after it was taken back: {}", failure.unwrap_or("it failed for a third of the stake"))
        }
    }
}

fn first_activation(state: &State) -> Option<u64> {
    state.cluster.as_ref().map_or(Some(0), |cluster| first_index(cluster.epoch).map(u64::from))
}

/// Says for which members the active version fails.
pub(super) fn failure(state: &State) -> Option<String> {
    let silent = state.no_answers.iter().map(|(node, why)| format!("no answer on node {node}: {why}"));
    let tasks = state.trial.tasks;
    let differing = eigenshift_ledger::apply::bundles::dissents(state, |_| eigenshift_types::U256::from(1));
    let differing = differing
        .iter()
        .map(|(node, differs)| format!("other answers on node {node} in {} of {tasks} tasks", differs.len()));
    let all: Vec<String> = silent.chain(differing).collect();
    (!all.is_empty()).then(|| all.join("; "))
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::settings::Mode;

    use super::*;
    use eigenshift_testing::ledger::Sim;

    #[test]
    fn a_version_that_the_cluster_has_left_for_an_older_one_never_comes_back_by_itself() {
        let mut sim = Sim::with(|settings| (settings.rotation.mode, settings.max_open_tasks) = (Mode::Assignment, 8));
        for index in 0..4 {
            sim.log_as(0, &sim.create(index, false));
        }
        let [old, bad, new] = [1, 2, 3].map(B256::repeat_byte);
        let after = |order: &[B256], former: &[B256]| {
            let mut state = sim.state().clone();
            state.tasks = state.tasks.into_iter().take(order.len()).collect();
            for (task, bundle) in state.tasks.values_mut().zip(order) {
                task.spec.bundle_digest = *bundle;
            }
            state.former_bundles = former.iter().copied().collect();
            last_good(&state, &BTreeSet::new())
        };
        assert_eq!(after(&[old, bad], &[old]), Some(old));
        assert_eq!(after(&[old, bad, old], &[bad]), None);
        assert_eq!(after(&[old, bad, old, new], &[bad, old]), Some(old));
    }

    #[test]
    fn a_node_knows_the_last_good_version_when_the_ledger_has_forgotten_all_tasks() {
        let after = |order: &[u8]| {
            let mut state = State::default();
            let mut history = History::default();
            for (sequence, version) in (0..).zip(order.iter().copied().map(B256::repeat_byte)) {
                state.former_bundles.retain(|former| *former != version);
                state.former_bundles.push_back(std::mem::replace(&mut state.bundle, version));
                state
                    .publications
                    .insert(version, crate::Publication { sequence, shadow: None, signature: Default::default() });
                history.see(&state);
            }
            last_good(&state, &history.left).map(|digest| digest[0])
        };
        assert_eq!(
            [&[1, 2][..], &[1, 2, 1], &[1, 2, 1, 3], &[1, 2, 1, 2, 3], &[1, 0]].map(after),
            [Some(1), Some(0), Some(1), Some(2), None]
        );
    }

    fn is_worse(differing: u64, tasks: u64, before: (u64, u64)) -> bool {
        Record { tasks, differing }.is_worse_than(Record { tasks: before.1, differing: before.0 })
    }

    #[test]
    fn only_more_differences_than_chance_explains_speak_against_a_version() {
        // Each answer differs: three tasks show it.
        assert_eq!([1, 2, 3].map(|tasks| is_worse(tasks, tasks, (0, 0))), [false, false, true]);
        // Every second one differs.
        assert!(is_worse(12, 24, (3, 128)) && is_worse(12, 24, (0, 0)));
        // One of 40 differs, as before, or a few more.
        assert!(!is_worse(3, 128, (3, 128)) && !is_worse(8, 128, (3, 128)) && !is_worse(3, 20, (3, 128)));
        // Every fifth one differed before, too.
        assert!(!is_worse(30, 128, (26, 128)) && is_worse(64, 100, (26, 128)));
    }
}
