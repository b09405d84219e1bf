//! Finds the questions that retries cannot rescue, and the operators that open questions depend on. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_ledger::{Member, State, Task};
use eigenshift_types::{Address, B256, OperatorRecord, OperatorSet, Quorums, Stake, schemas};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum number of accounts in a remedy.
const MAX_NAMED: usize = 3;

const INDEX_REMEDY: &str = "ship a plugin version that gives it an unused task index; with several contracts, let the \
                            cluster number the tasks";
const STAKE_REMEDY: &str = "operators that had stake at its block must join with their keys of that time. Otherwise \
                            abandon it; with operator tables, wait for its table to expire, or name a newer one with \
                            `eigenshift task unlock --table TIME`";

/// Why a question may get no answer until a person acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// This operator has signed an answer that the active bundle does not give.
    LockedAnswer,
    /// An earlier node of this operator may have signed an answer.
    LostGuard,
    /// The members have too little of the stake that counts for the question.
    DepartedStake,
    IndexTaken,
    /// Also stands for a cause that only a later release knows.
    #[serde(other)]
    Other,
}

impl Cause {
    pub const ALL: [Self; 5] =
        [Self::LockedAnswer, Self::LostGuard, Self::DepartedStake, Self::IndexTaken, Self::Other];

    /// Stable machine-readable name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::LockedAnswer => "locked-answer",
            Self::LostGuard => "lost-guard",
            Self::DepartedStake => "departed-stake",
            Self::IndexTaken => "index-taken",
            Self::Other => "other",
        }
    }
}

/// The questions that have one cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockedStatus {
    pub cause: Cause,
    pub count: usize,
    /// The first of them: `BLOCK:LOG_INDEX` of an event, or a task.
    pub oldest: String,
    /// The remedy for that one.
    pub remedy: String,
}

/// A member whose stake counts for questions, slots or requests that have no certified result yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NeededOperator {
    #[schema(value_type = schemas::Address)]
    pub operator: Address,
    pub questions: usize,
    /// For how many of them the other members have too little stake.
    pub indispensable: usize,
}

/// Recognizes a cause in the leader's reason for a failed attempt. The leader's word is only good for advice.
pub(crate) fn of_reason(reason: &str) -> Option<(Cause, &'static str)> {
    if reason.contains(Cause::IndexTaken.name()) {
        return Some((Cause::IndexTaken, INDEX_REMEDY));
    }
    reason.contains("too few operators have joined").then_some((Cause::DepartedStake, STAKE_REMEDY))
}

/// A set's digest, with the numbers and thresholds of the quorums.
type Terms<'a> = (B256, &'a [u8], &'a [u8]);

fn terms(set: B256, quorums: &Quorums) -> Terms<'_> {
    (set, quorums.numbers.as_slice(), quorums.thresholds.as_slice())
}

fn uncertified_terms(task: &Task) -> Option<Terms<'_>> {
    (task.certificates.len() < task.spec.keys_expected as usize)
        .then(|| terms(task.spec.set_digest, &task.spec.quorums))
}

fn can_certify(set: &OperatorSet, terms: Terms<'_>, signers: &[&OperatorRecord], without: Option<Address>) -> bool {
    let (_, numbers, thresholds) = terms;
    set.quorums.iter().enumerate().all(|(position, quorum)| {
        let others = signers.iter().filter(|record| Some(record.address) != without);
        let stakes = others.filter_map(|record| record.stakes.get(position));
        let stake = stakes.fold(Stake::default(), |sum, stake| sum.checked_add(*stake).unwrap_or(Stake::MAX));
        let mut required = numbers.iter().zip(thresholds);
        required.all(|(number, threshold)| *number != quorum.number || stake.reaches(quorum.total_stake, *threshold))
    })
}

/// Whose stake the open questions need. Stakes are added up for each operator set, not for each question.
#[derive(Default)]
pub(crate) struct Stakes<'a> {
    /// The remedy for each of the terms that the members cannot meet.
    departed: BTreeMap<Terms<'a>, String>,
    pub needed: BTreeMap<Address, NeededOperator>,
}

impl<'a> Stakes<'a> {
    /// The latest set stands in for those that the ledger lacks, as it does for the `backlog` on chain.
    pub fn of(state: &'a State, backlog: usize) -> Self {
        let waiting = state.queue.waiting.values().chain(state.queue.durable.retries.values());
        let first_attempts = state.live_tasks().filter(|task| state.queue.waiting_for(task).is_none());
        let mut counts: BTreeMap<Terms<'a>, usize> = BTreeMap::new();
        let mut unknown = backlog;
        for task in waiting.map(|waiting| state.tasks.get(&waiting.task?)).chain(first_attempts.map(Some)) {
            match task.map(uncertified_terms) {
                Some(None) => {}
                Some(Some(terms)) if state.sets.contains_key(&terms.0) => *counts.entry(terms).or_default() += 1,
                _ => unknown += 1,
            }
        }
        if let Some((set, settings)) = state.latest_set.zip(state.settings.as_ref()).filter(|_| unknown > 0) {
            *counts.entry(terms(set, &settings.quorums)).or_default() += unknown;
        }
        let members: BTreeSet<Address> = state.members.values().map(Member::operator).collect();
        let mut stakes = Self::default();
        for (terms, count) in counts {
            let Some(set) = state.sets.get(&terms.0) else { continue };
            let (present, absent): (Vec<&OperatorRecord>, Vec<_>) =
                set.operators.iter().partition(|record| members.contains(&record.address));
            if !can_certify(set, terms, &present, None) {
                let names: Vec<_> = absent.iter().take(MAX_NAMED).map(|record| record.address.to_string()).collect();
                stakes.departed.insert(
                    terms,
                    format!("{STAKE_REMEDY}; {} are missing, including {}", absent.len(), names.join(", ")),
                );
            }
            for operator in present.iter().map(|record| record.address) {
                let new = NeededOperator { operator, questions: 0, indispensable: 0 };
                let needed = stakes.needed.entry(operator).or_insert(new);
                needed.questions += count;
                if !can_certify(set, terms, &present, Some(operator)) {
                    needed.indispensable += count;
                }
            }
        }
        stakes
    }

    /// The remedy, if the members cannot certify a task.
    pub fn departed(&self, task: &'a Task) -> Option<&str> {
        self.departed.get(&uncertified_terms(task)?).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn an_operator_is_indispensable_before_its_departure_strands_a_question_and_is_named_afterwards() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let mut state = sim.state().clone();
        let needs = |state: &State| -> Vec<(usize, usize)> {
            Stakes::of(state, 0).needed.values().map(|needed| (needed.questions, needed.indispensable)).collect()
        };
        assert_eq!(needs(&state), [(1, 0); 4]);
        state.members.pop_last();
        assert_eq!(needs(&state), [(1, 1); 3]);
        assert_eq!(Stakes::of(&state, 0).departed(&state.tasks[&0]), None);
        let left = state.members.pop_last().unwrap().1.operator().to_string();
        assert!(Stakes::of(&state, 0).departed(&state.tasks[&0]).unwrap().contains(&left));

        sim.log_as(0, &sim.certify(0, "one", &[0, 1, 2], 1));
        assert!(needs(sim.state()).is_empty(), "a certified result needs nobody");
    }
}
