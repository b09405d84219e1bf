//! Decides whether operators reach the thresholds.

use std::collections::BTreeMap;

use eigenshift_types::{Address, Quorums, Stake};

/// Each operator's weights, in the order of the quorums' numbers.
pub(crate) type Weights = BTreeMap<Address, Vec<Stake>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Margin {
    /// Nobody has weight in one of the quorums.
    Empty,
    /// The others miss a threshold while this operator is down.
    Needs(Address),
    /// Any one operator may be down.
    OneFailure,
}

/// Returns whether the operators that `signs` selects meet every threshold.
pub(crate) fn reach(weights: &Weights, quorums: &Quorums, signs: impl Fn(Address) -> bool) -> bool {
    quorums.thresholds.iter().enumerate().all(|(position, threshold)| {
        let mut total = Stake::default();
        let mut signed = Stake::default();
        for (operator, stakes) in weights {
            let stake = stakes.get(position).copied().unwrap_or_default();
            total = total.checked_add(stake).unwrap_or(Stake::MAX);
            if signs(*operator) {
                signed = signed.checked_add(stake).unwrap_or(Stake::MAX);
            }
        }
        total != Stake::default() && signed.reaches(total, *threshold)
    })
}

pub(crate) fn margin(weights: &Weights, quorums: &Quorums) -> Margin {
    if !reach(weights, quorums, |_| true) {
        return Margin::Empty;
    }
    let needed = weights.iter().filter(|(down, _)| !reach(weights, quorums, |operator| operator != **down));
    needed.max_by_key(|(_, stakes)| *stakes).map_or(Margin::OneFailure, |(operator, _)| Margin::Needs(*operator))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_tolerated_only_if_every_quorum_can_spare_its_largest_operator() {
        let needs = |index| Margin::Needs(Address::with_last_byte(index));
        let cases: [(&[[u128; 2]], Margin); 6] = [
            (&[], Margin::Empty),
            (&[[1, 0], [1, 0]], Margin::Empty),
            (&[[1, 1], [1, 1], [1, 1]], needs(2)),
            (&[[1, 1], [1, 1], [1, 1], [1, 1]], Margin::OneFailure),
            (&[[1, 1], [1, 2], [1, 1], [1, 1]], needs(1)),
            (&[[33, 1], [33, 1], [33, 1], [1, 1]], Margin::OneFailure),
        ];
        let quorums = Quorums { numbers: vec![0, 1], thresholds: vec![67, 67] };
        for (rows, expected) in cases {
            let rows = rows.iter().map(|row| row.map(Stake::from).to_vec());
            let weights: Weights = (0..=u8::MAX).map(Address::with_last_byte).zip(rows).collect();
            assert_eq!(margin(&weights, &quorums), expected, "{weights:?}");
        }
    }
}
