//! Finds the operators that open questions depend on. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_engine_diagnosis::rules::can_certify;
use eigenshift_ledger::{Member, State, Task};
#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use eigenshift_types::{Address, B256, CollectTree, Quorums};
use serde::{Deserialize, Serialize};

/// A member whose stake counts for questions, slots or requests that have no certified result yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NeededOperator {
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Address))]
    pub operator: Address,
    pub questions: usize,
    /// For how many of them the other members have too little stake.
    pub indispensable: usize,
}

/// Whose stake the open questions need. Stakes are added up for each operator set, not for each question. The latest
/// set stands in for those that the ledger lacks, as it does for the `backlog` on chain.
pub(crate) fn needed_operators<'a>(state: &'a State, backlog: usize) -> Vec<NeededOperator> {
    let waiting = state.queue.waiting.values().chain(state.queue.durable.retries.values());
    let first_attempts = state.live_tasks().filter(|task| state.queue.waiting_for(task).is_none());
    let mut counts = BTreeMap::new();
    let mut count = |set: B256, quorums: &'a Quorums, questions: usize| {
        counts.entry((set, &quorums.numbers, &quorums.thresholds)).or_insert((quorums, 0)).1 += questions;
    };
    let mut unknown = backlog;
    for task in waiting.map(|waiting| state.tasks.get(&waiting.task?)).chain(first_attempts.map(Some)) {
        match task {
            Some(task) if task.certificates.len() >= task.spec.keys_expected as usize => {}
            Some(Task { spec, .. }) if state.sets.contains_key(&spec.set_digest) => {
                count(spec.set_digest, &spec.quorums, 1);
            }
            _ => unknown += 1,
        }
    }
    if let Some((set, settings)) = state.latest_set.zip(state.settings.as_ref()).filter(|_| unknown > 0) {
        count(set, &settings.quorums, unknown);
    }
    let members: BTreeSet<Address> = state.members.values().map(Member::operator).collect_tree();
    let mut all = BTreeMap::new();
    for ((set, ..), (quorums, questions)) in counts {
        let Some(set) = state.sets.get(&set) else { continue };
        let present: Vec<_> = set.operators.iter().filter(|record| members.contains(&record.address)).collect();
        for operator in present.iter().map(|record| record.address) {
            let needed = all.entry(operator).or_insert(NeededOperator { operator, questions: 0, indispensable: 0 });
            needed.questions += questions;
            if !can_certify(set, quorums, present.iter().copied().filter(|record| record.address != operator)) {
                needed.indispensable += questions;
            }
        }
    }
    all.into_values().collect()
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn an_operator_is_indispensable_before_its_departure_strands_a_question() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let mut state = sim.state().clone();
        let needs = |state: &State| -> Vec<(usize, usize)> {
            needed_operators(state, 0).iter().map(|needed| (needed.questions, needed.indispensable)).collect()
        };
        assert_eq!(needs(&state), [(1, 0); 4]);
        state.members.pop_last();
        assert_eq!(needs(&state), [(1, 1); 3]);

        sim.log_as(0, &sim.certify(0, "one", &[0, 1, 2], 1));
        assert!(needs(sim.state()).is_empty(), "a certified result needs nobody");
    }
}
