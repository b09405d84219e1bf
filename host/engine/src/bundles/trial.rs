//! Decides whether the active plugin version performs worse than its predecessor.
//!
//! External web services occasionally return different values to different operators, regardless of the plugin version. So each operator
//! measures how often its own responses differed before the upgrade, and reports only a significantly higher rate afterwards.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_ledger::State;
use eigenshift_ledger::state::first_index;
use eigenshift_types::B256;
use serde::{Deserialize, Serialize};

use super::sources::Readings;

/// Number of tasks before the upgrade that form the baseline.
pub(super) const BASELINE_TASKS: usize = 128;

/// An operator's disagreement statistics for one version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DisagreementRate {
    pub tasks: u64,
    /// Number of tasks in which this operator's response differed from the other operators' responses.
    pub differing: u64,
}

impl DisagreementRate {
    pub fn add(&mut self, differs: bool) {
        self.tasks += 1;
        self.differing += u64::from(differs);
    }

    /// Whether more responses differ than chance explains, given the rate in `before`.
    pub fn is_worse_than(self, before: Self) -> bool {
        // A prior of two differences in 60 tasks compensates for a small baseline.
        let baseline_tasks = before.tasks + 60;
        let baseline_differing = before.differing + 2;
        // The expected count is `tasks * baseline_differing / baseline_tasks`, and its standard deviation is the square root of that. An
        // excess is significant if it is greater than 1 + 5 standard deviations. All terms are scaled by `baseline_tasks`.
        let expected = self.tasks * baseline_differing;
        let excess = (self.differing * baseline_tasks).saturating_sub(expected + baseline_tasks);
        excess.saturating_mul(excess) > 25 * expected * baseline_tasks
    }
}

/// The order in which this node saw versions become active. The ledger loses that order when a publisher restores a version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// The versions in order of activation, ending with the active one. Rolled-back versions are omitted.
    line: Vec<B256>,
    /// Versions that the cluster has rolled back.
    #[serde(rename = "left")]
    pub rolled_back: BTreeSet<B256>,
    /// Signed versions that the operator had configured while they were active or a rollback target. They stay trusted when the operator
    /// configures another one, whoever signed them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub configured: BTreeSet<B256>,
    /// The ledger and the disk keep only the latest versions, but a new one must respect the `lag` of all.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub readings: Readings,
}

impl History {
    pub fn update(&mut self, state: &State) {
        let is_known = |digest: &B256| *digest == state.bundle || state.former_bundles.contains(digest);
        self.line.retain(is_known);
        self.rolled_back.retain(|digest| state.former_bundles.contains(digest));
        let unseen = state.former_bundles.iter().chain([&state.bundle]);
        let unseen: Vec<&B256> =
            unseen.filter(|digest| !self.line.contains(digest) && !self.rolled_back.contains(*digest)).collect();
        self.line.extend(unseen);
        while let Some(newer) = self.line.pop_if(|last| *last != state.bundle) {
            self.rolled_back.insert(newer);
        }
    }
}

/// The rollback target if the active version fails: the most recent previous version that was not itself rolled back. `rolled_back` comes
/// from this node's [`History`]. For activations that predate that history, the order is derived from the retained tasks.
pub(crate) fn rollback_target(state: &State, rolled_back: &BTreeSet<B256>) -> Option<B256> {
    let mut runs: BTreeMap<B256, BTreeSet<u64>> = BTreeMap::new();
    // A later attempt may run a bundle that was not active when its question was first attempted.
    for task in state.tasks.values().filter(|task| task.created_at == task.first_created_at) {
        runs.entry(task.spec.bundle_digest).or_default().insert(task.first_created_at);
    }
    let span = |digest: &B256| runs.get(digest).and_then(|run| Some((*run.first()?, *run.last()?)));
    // The cluster's first version has no publication sequence number, and `None` sorts before all numbers.
    let publication_sequence = |digest: &B256| state.publications.get(digest).map(|publication| publication.sequence);
    let is_within_other_version =
        |(first, last)| runs.keys().filter_map(span).any(|(older, newer)| older < first && newer > last);
    let was_rolled_back = |digest: &B256| {
        rolled_back.contains(digest)
            || publication_sequence(digest) > publication_sequence(&state.bundle)
            || span(digest).is_some_and(is_within_other_version)
    };
    state
        .former_bundles
        .iter()
        .rev()
        .find(|digest| !was_rolled_back(digest) && !super::is_revoked(state, **digest))
        .copied()
}

/// Describes who or what activated the active version. `failure` is the previous version's failure, if this node saw it.
pub(super) fn reason(state: &State, failure: Option<&str>) -> String {
    let publication = state.publications.get(&state.bundle);
    let publication = publication.filter(|publication| publication.sequence + 1 == state.activations);
    let service = state.cluster.as_ref().map(|cluster| &cluster.service);
    match (publication, service) {
        (Some(publication), Some(service)) => {
            let signers = super::signers_of(publication, service, state.bundle).unwrap_or_default();
            let who: Vec<String> = signers.iter().map(ToString::to_string).collect();
            format!("its {} {} activated it", if who.len() > 1 { "publishers" } else { "publisher" }, who.join(", "))
        }
        _ if Some(state.activations) == first_activation(state) => "the cluster began with it".to_owned(),
        _ => {
            format!("the version after it was rolled back: {}", failure.unwrap_or("it failed for a third of the stake"))
        }
    }
}

/// Whether the latest activation was an automatic rollback.
pub(crate) fn is_rollback(state: &State) -> bool {
    let publication = state.publications.get(&state.bundle);
    !state.former_bundles.is_empty()
        && Some(state.activations) != first_activation(state)
        && publication.is_none_or(|publication| publication.sequence + 1 != state.activations)
}

fn first_activation(state: &State) -> Option<u64> {
    state.cluster.as_ref().map_or(Some(0), |cluster| first_index(cluster.epoch).map(u64::from))
}

/// Describes the members for which the active version fails.
pub(super) fn failure(state: &State) -> Option<String> {
    let no_response = state.no_answers.iter().map(|(node, why)| format!("no response on node {node}: {why}"));
    let tasks = state.trial.tasks;
    let differing = eigenshift_ledger::apply::bundles::dissents(state, |_| eigenshift_types::U256::from(1));
    let differing = differing
        .iter()
        .map(|(node, differs)| format!("differing responses on node {node} in {} of {tasks} tasks", differs.len()));
    let all: Vec<String> = no_response.chain(differing).collect();
    (!all.is_empty()).then(|| all.join("; "))
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::settings::Mode;

    use super::*;
    use eigenshift_testing::ledger::Sim;

    #[test]
    fn a_rolled_back_version_is_never_reactivated_automatically() {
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
            rollback_target(&state, &BTreeSet::new())
        };
        assert_eq!(after(&[old, bad], &[old]), Some(old));
        assert_eq!(after(&[old, bad, old], &[bad]), None);
        assert_eq!(after(&[old, bad, old, new], &[bad, old]), Some(old));
    }

    #[test]
    fn a_node_knows_the_rollback_target_when_the_ledger_has_forgotten_all_tasks() {
        let after = |order: &[u8]| {
            let mut state = State::default();
            let mut history = History::default();
            for (sequence, version) in (0..).zip(order.iter().copied().map(B256::repeat_byte)) {
                state.former_bundles.retain(|former| *former != version);
                state.former_bundles.push_back(std::mem::replace(&mut state.bundle, version));
                state
                    .publications
                    .insert(version, crate::Publication { sequence, shadow: None, signature: Default::default() });
                history.update(&state);
            }
            rollback_target(&state, &history.rolled_back).map(|digest| digest[0])
        };
        assert_eq!(
            [&[1, 2][..], &[1, 2, 1], &[1, 2, 1, 3], &[1, 2, 1, 2, 3], &[1, 0]].map(after),
            [Some(1), Some(0), Some(1), Some(2), None]
        );
    }

    #[test]
    fn a_rescued_question_does_not_make_the_previous_version_look_rolled_back() {
        let mut sim = Sim::with(|settings| {
            settings.rotation.mode = Mode::Assignment;
            settings.max_open_tasks = 8;
        });
        for index in 0..3 {
            sim.log_as(0, &sim.create(index, false));
        }
        let [old, new] = [1, 2].map(B256::repeat_byte);
        let mut state = sim.state().clone();
        for (task, bundle) in state.tasks.values_mut().zip([new, old, new]) {
            task.spec.bundle_digest = bundle;
        }
        state.tasks.get_mut(&0).unwrap().created_at += 100;
        state.former_bundles.push_back(old);
        assert_eq!(rollback_target(&state, &BTreeSet::new()), Some(old));
    }

    fn is_worse(differing: u64, tasks: u64, before: (u64, u64)) -> bool {
        DisagreementRate { tasks, differing }.is_worse_than(DisagreementRate { tasks: before.1, differing: before.0 })
    }

    #[test]
    fn only_a_significantly_higher_disagreement_rate_counts_as_worse() {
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
