//! Divides an amount among the operators of each day.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use alloy_primitives::U512;
use eigenshift_types::{Address, U256};
use serde::{Deserialize, Serialize};

use super::day::Day;
use super::units::Units;

/// The coordinator's maximum duration on Ethereum. It is a constant, because a plan must not depend on when it is made.
const MAX_SEGMENT_DAYS: usize = 70;

/// What an operator's day is worth.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Weighting {
    /// Its stake in that day's table.
    Stake,
    Equal,
}

/// The operators that earn on one day.
pub(super) struct Roster {
    pub(super) day: Day,
    pub(super) stakes: BTreeMap<Address, U256>,
}

/// Consecutive days with the same operators: one submission to the coordinator. EigenLayer spreads an amount over its submission's days,
/// so a longer one would pay an operator's stakers for the wrong days.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Segment {
    pub from: Day,
    /// The last day, included.
    pub to: Day,
    /// Not empty, and without zero amounts: the coordinator refuses both.
    pub amounts: BTreeMap<Address, Units>,
}

/// Divides `total` by weighted days. `rosters` are consecutive days. The result is empty if nobody has any weight.
pub(super) fn divide(rosters: &[Roster], total: Units, by: Weighting) -> Vec<Segment> {
    let runs: Vec<&[Roster]> = rosters
        .chunk_by(|day, next| day.stakes.keys().eq(next.stakes.keys()))
        .flat_map(|run| run.chunks(MAX_SEGMENT_DAYS))
        .collect();
    let mut weights: BTreeMap<(usize, Address), U512> = BTreeMap::new();
    for (position, run) in runs.iter().enumerate() {
        for (operator, stake) in run.iter().flat_map(|roster| &roster.stakes) {
            *weights.entry((position, *operator)).or_default() += match by {
                Weighting::Stake => U512::from(*stake),
                Weighting::Equal => U512::from(1_u8),
            };
        }
    }
    let mut amounts: BTreeMap<usize, BTreeMap<Address, Units>> = BTreeMap::new();
    for ((position, operator), amount) in apportion(total.0, weights) {
        if amount > 0 {
            amounts.entry(position).or_default().insert(operator, Units(amount));
        }
    }
    let segments = amounts.into_iter().filter_map(|(position, amounts)| {
        let run = runs.get(position)?;
        Some(Segment { from: run.first()?.day, to: run.last()?.day, amounts })
    });
    segments.collect()
}

/// The largest remainder method. Among equal remainders, the lowest key wins.
fn apportion<K: Copy + Ord>(total: u128, weights: BTreeMap<K, U512>) -> Vec<(K, u128)> {
    let sum = weights.values().fold(U512::ZERO, |sum, weight| sum + *weight);
    if sum.is_zero() {
        return Vec::new();
    }
    let mut parts = Vec::with_capacity(weights.len());
    let mut left = total;
    for (key, weight) in weights {
        // A stake has 256 bits and the total 128, which leaves 128 for the number of days and operators.
        let (quotient, remainder) = (U512::from(total) * weight).div_rem(sum);
        let amount: u128 = quotient.saturating_to();
        left -= amount;
        parts.push((Reverse(remainder), key, amount));
    }
    parts.sort_unstable();
    (0_u128..).zip(parts).map(|(rank, (_, key, amount))| (key, amount + u128::from(rank < left))).collect()
}

#[cfg(test)]
mod tests {
    use eigenshift_types::keccak256;

    use super::super::day::DAY_SECONDS;
    use super::*;

    fn day(number: u64) -> Day {
        Day::containing(number * u64::from(DAY_SECONDS))
    }

    fn rosters(days: &[&[(u8, u64)]]) -> Vec<Roster> {
        let entry = |(operator, stake): &(u8, u64)| (Address::with_last_byte(*operator), U256::from(*stake));
        let roster = |(number, stakes): (u64, &&[(u8, u64)])| Roster {
            day: day(number),
            stakes: stakes.iter().map(entry).collect(),
        };
        (0..).zip(days).map(roster).collect()
    }

    fn segment(from: u64, to: u64, amounts: &[(u8, u128)]) -> Segment {
        let amounts = amounts.iter().map(|(operator, amount)| (Address::with_last_byte(*operator), Units(*amount)));
        Segment { from: day(from), to: day(to), amounts: amounts.collect() }
    }

    #[test]
    fn joins_and_ejections_split_the_period() {
        let days = rosters(&[&[(1, 1), (2, 3)], &[(1, 1), (2, 3)], &[(1, 1), (2, 3), (3, 4)], &[(2, 3), (3, 4)]]);
        let by_stake = [
            segment(0, 1, &[(1, 200), (2, 600)]),
            segment(2, 2, &[(1, 100), (2, 300), (3, 400)]),
            segment(3, 3, &[(2, 300), (3, 400)]),
        ];
        assert_eq!(divide(&days, Units(2300), Weighting::Stake), by_stake);
        let equal = [
            segment(0, 1, &[(1, 20), (2, 20)]),
            segment(2, 2, &[(1, 10), (2, 10), (3, 10)]),
            segment(3, 3, &[(2, 10), (3, 10)]),
        ];
        assert_eq!(divide(&days, Units(90), Weighting::Equal), equal);
    }

    #[test]
    fn a_change_of_stake_counts_from_its_day_and_splits_nothing() {
        let days = rosters(&[&[(1, 1), (2, 1)], &[(1, 7), (2, 1)]]);
        assert_eq!(divide(&days, Units(100), Weighting::Stake), [segment(0, 1, &[(1, 80), (2, 20)])]);
    }

    #[test]
    fn days_without_operators_and_zero_amounts_are_dropped() {
        let days = rosters(&[&[], &[(1, 1), (2, 1000)], &[], &[(1, 1)]]);
        assert_eq!(divide(&days, Units(10), Weighting::Stake), [segment(1, 1, &[(2, 10)])]);
        assert!(divide(&rosters(&[&[], &[(1, 0)]]), Units(10), Weighting::Stake).is_empty());
    }

    #[test]
    fn leftover_units_go_to_the_largest_remainders_and_then_the_lowest_addresses() {
        let days = rosters(&[&[(3, 1), (2, 1), (1, 1), (4, 2)]]);
        assert_eq!(divide(&days, Units(7), Weighting::Stake), [segment(0, 0, &[(1, 2), (2, 1), (3, 1), (4, 3)])]);
    }

    #[test]
    fn no_segment_is_longer_than_the_coordinator_accepts() {
        let alone: &[(u8, u64)] = &[(1, 1)];
        let expected = [segment(0, 69, &[(1, 70)]), segment(70, 89, &[(1, 20)])];
        assert_eq!(divide(&rosters(&[alone; 90]), Units(90), Weighting::Stake), expected);
    }

    #[test]
    fn the_amounts_add_up_to_the_total_for_any_stakes() {
        for seed in 0..100_u8 {
            let roster = |number: u8| {
                let stake = |operator: u8| U256::from_be_bytes(keccak256([seed, number, operator]).0);
                let present = (1..8).filter(|operator| *operator == 1 || stake(*operator).bit(0));
                let stakes = present.map(|operator| (Address::with_last_byte(operator), stake(operator)));
                Roster { day: day(number.into()), stakes: stakes.collect() }
            };
            let days: Vec<Roster> = (0..10).map(roster).collect();
            for total in [1, 1000 + u128::from(seed), 10_u128.pow(38) - 1] {
                let segments = divide(&days, Units(total), Weighting::Stake);
                let amounts: Vec<u128> =
                    segments.iter().flat_map(|segment| segment.amounts.values()).map(|amount| amount.0).collect();
                assert_eq!(amounts.iter().sum::<u128>(), total, "seed {seed}");
                assert!(!amounts.contains(&0), "seed {seed}");
            }
        }
    }
}
