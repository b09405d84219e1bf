//! A task's quorums and thresholds, resolved against an operator set.

use eigenshift_types::{Quorums, Stake};

use crate::operators::Operator;
use crate::{Error, Operators};

#[derive(Clone, Copy, Debug)]
struct TaskQuorum {
    number: u8,
    /// Position in the set's quorums.
    index: usize,
    total: Stake,
    /// Percent of `total` that must sign, 1 to 100.
    threshold: u8,
}

/// A task's quorums, in strictly ascending order. Each one exists in the operator set and has stake.
#[derive(Clone, Debug)]
pub struct TaskQuorums(Vec<TaskQuorum>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumStake {
    pub signed: Stake,
    pub total: Stake,
}

/// A quorum whose threshold is not met.
pub(crate) struct Shortfall {
    pub(crate) quorum: u8,
    pub(crate) stake: QuorumStake,
    pub(crate) threshold: u8,
}

impl TaskQuorums {
    /// Checks a task's quorums against the operator set.
    pub fn resolve(operators: &Operators, quorums: &Quorums) -> Result<Self, Error> {
        if quorums.numbers.is_empty() {
            return Err(Error::NoQuorum);
        }
        if quorums.numbers.len() != quorums.thresholds.len() {
            return Err(Error::ThresholdCount { quorums: quorums.numbers.len(), thresholds: quorums.thresholds.len() });
        }
        let mut resolved: Vec<TaskQuorum> = Vec::with_capacity(quorums.numbers.len());
        for (&number, &threshold) in quorums.numbers.iter().zip(&quorums.thresholds) {
            if resolved.last().is_some_and(|before| before.number >= number) {
                return Err(Error::QuorumOrder { quorum: number });
            }
            if !(1..=100).contains(&threshold) {
                return Err(Error::Threshold { quorum: number, threshold });
            }
            let index = operators.quorum_position(number).ok_or(Error::UnknownQuorum { quorum: number })?;
            let total = operators.quorums().get(index).map(|quorum| quorum.total).unwrap_or_default();
            if total == Stake::default() {
                return Err(Error::EmptyQuorum { quorum: number });
            }
            resolved.push(TaskQuorum { number, index, total, threshold });
        }
        Ok(Self(resolved))
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the positions of the task's quorums in the set's list.
    pub(crate) fn indices(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(|quorum| quorum.index)
    }

    /// Returns how many times a certificate adds the operator's key and signature: once for each of the task's quorums in which the
    /// operator has stake. With an operator table or ECDSA keys, they are added at most once.
    #[must_use]
    pub fn multiplicity(&self, operator: &Operator) -> u64 {
        let quorums = self.stakes_of(operator).filter(|stake| *stake != Stake::default()).count() as u64;
        if operator.table_index.is_some() || operator.public_key.scheme().curve().is_none() {
            quorums.min(1)
        } else {
            quorums
        }
    }

    /// Returns whether these operators, which must be distinct, meet all thresholds.
    #[must_use]
    pub fn are_met_by<'a>(&self, operators: impl IntoIterator<Item = &'a Operator>) -> bool {
        let mut signed = vec![Stake::default(); self.count()];
        operators.into_iter().for_each(|operator| self.add(&mut signed, operator));
        self.first_shortfall(&signed).is_none()
    }

    /// Returns the operator's stake in each of the task's quorums.
    fn stakes_of(&self, operator: &Operator) -> impl Iterator<Item = Stake> {
        self.indices().map(|index| operator.stakes.get(index).copied().unwrap_or_default())
    }

    /// Adds an operator's stakes to `signed`, the stake that has signed in each quorum. The sums cannot overflow,
    /// because the set's totals do not.
    pub(crate) fn add(&self, signed: &mut [Stake], operator: &Operator) {
        for (sum, stake) in signed.iter_mut().zip(self.stakes_of(operator)) {
            *sum = sum.checked_add(stake).unwrap_or(*sum);
        }
    }

    /// Returns the first quorum whose threshold is not met.
    pub(crate) fn first_shortfall(&self, signed: &[Stake]) -> Option<Shortfall> {
        self.0.iter().zip(self.stakes(signed)).find_map(|(quorum, stake)| {
            let shortfall = Shortfall { quorum: quorum.number, stake, threshold: quorum.threshold };
            (!stake.signed.reaches(stake.total, quorum.threshold)).then_some(shortfall)
        })
    }

    /// Returns the signed and the total stake of each quorum.
    pub(crate) fn stakes(&self, signed: &[Stake]) -> impl Iterator<Item = QuorumStake> {
        self.0.iter().zip(signed).map(|(quorum, signed)| QuorumStake { signed: *signed, total: quorum.total })
    }

    /// Returns the signed share of each quorum in whole percent, rounded down.
    pub(crate) fn percent(&self, signed: &[Stake]) -> Vec<u8> {
        self.stakes(signed).map(|stake| stake.signed.percent_of(stake.total)).collect()
    }
}
