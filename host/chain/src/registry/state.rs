//! A registry contract's state, in one form for both curves.

use alloy_primitives::{B256, Bytes, aliases::U96, keccak256};
use eigenshift_types::{BlockRef, OperatorRecord, OperatorSet, QuorumRecord, Stake};

use super::MAX_OPERATORS;
use crate::Error;

/// The result of the contract's `operatorState`. Points are encoded as in an [`OperatorSet`].
#[derive(Clone)]
pub(super) struct RegistryState {
    pub(super) operators: Vec<OperatorRecord>,
    pub(super) total_stakes: Vec<Stake>,
    /// Aggregate public key of each quorum.
    pub(super) apks: Vec<Bytes>,
}

pub(super) fn invalid_state(what: impl std::fmt::Display) -> Error {
    Error::malformed(format_args!("operatorState: {what}"))
}

pub(super) fn stakes(values: Vec<U96>) -> Vec<Stake> {
    values.into_iter().map(|value| Stake::from(value.to::<u128>())).collect()
}

impl RegistryState {
    /// Rejects a reply with too many operators, before their keys are decoded.
    pub(super) fn check_size(operators: usize) -> Result<(), Error> {
        if operators > MAX_OPERATORS {
            return Err(Error::TooLarge { max: MAX_OPERATORS, unit: "operators" });
        }
        Ok(())
    }

    /// Builds the operator set of these quorums at this block. Fails if the state is inconsistent.
    pub(super) fn into_set(self, quorums: &[u8], at: BlockRef) -> Result<OperatorSet, Error> {
        let Self { operators, total_stakes, apks } = self;
        Self::check_size(operators.len())?;
        if total_stakes.len() != quorums.len() || apks.len() != quorums.len() {
            return Err(invalid_state("expected one total stake and one aggregate key per quorum"));
        }
        for operator in &operators {
            if operator.stakes.len() != quorums.len() {
                return Err(invalid_state(format_args!(
                    "expected one stake per quorum of operator {}",
                    operator.address
                )));
            }
            if keccak256(&operator.g1) != operator.id.0 {
                return Err(invalid_state(format_args!(
                    "the id of operator {} is not the hash of its key",
                    operator.address
                )));
            }
        }
        if !operators.is_sorted_by(|a, b| a.id < b.id) {
            return Err(invalid_state("the operators are not sorted by id"));
        }

        let mut records = Vec::with_capacity(quorums.len());
        for (position, ((number, total_stake), apk)) in quorums.iter().zip(total_stakes).zip(apks).enumerate() {
            let sum = operators.iter().try_fold(Stake::default(), |sum, operator| {
                operator.stakes.get(position).and_then(|stake| sum.checked_add(*stake))
            });
            if sum != Some(total_stake) {
                return Err(invalid_state("a total stake is not the sum of the operators' stakes"));
            }
            records.push(QuorumRecord { number: *number, total_stake, aggregate_g1: apk });
        }
        let mut set = OperatorSet { digest: B256::ZERO, block: at, quorums: records, operators };
        set.digest = set.compute_digest();
        Ok(set)
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::Address;
    use eigenshift_types::OperatorId;

    use super::*;

    fn operator(number: u8, stakes: &[u128]) -> OperatorRecord {
        let g1 = Bytes::from(vec![number; 64]);
        OperatorRecord {
            address: Address::with_last_byte(number),
            id: OperatorId(keccak256(&g1)),
            g1,
            g2: vec![number; 128].into(),
            stakes: stakes.iter().copied().map(Stake::from).collect(),
            table_index: None,
        }
    }

    fn state() -> RegistryState {
        let mut operators = vec![operator(1, &[5, 0]), operator(2, &[7, 1])];
        operators.sort_by_key(|operator| operator.id);
        let apk = Bytes::from(vec![8; 64]);
        RegistryState { operators, total_stakes: vec![Stake::from(12), Stake::from(1)], apks: vec![apk.clone(), apk] }
    }

    fn built(state: RegistryState) -> Result<OperatorSet, Error> {
        state.into_set(&[0, 3], BlockRef { number: 4, hash: B256::repeat_byte(9) })
    }

    #[test]
    fn a_set_has_its_digest_and_the_registrys_values() {
        let set = built(state()).unwrap();
        let state = state();
        assert_eq!(set.digest, set.compute_digest());
        assert_eq!(set.block.number, 4);
        assert_eq!(set.quorums[1].number, 3);
        assert_eq!(set.quorums[1].aggregate_g1, state.apks[1]);
        assert_eq!(set.operators, state.operators);
    }

    #[test]
    fn an_inconsistent_registry_state_is_refused() {
        type Damage = fn(&mut RegistryState);
        let cases: [(&str, Damage); 7] = [
            ("wrong order", |state| state.operators.reverse()),
            ("twice the same", |state| state.operators[1] = state.operators[0].clone()),
            ("total too high", |state| state.total_stakes[0] = Stake::from(13)),
            ("a total is missing", |state| {
                state.total_stakes.pop();
            }),
            ("an aggregate key too many", |state| state.apks.push(state.apks[0].clone())),
            ("a stake is missing", |state| {
                state.operators[0].stakes.pop();
            }),
            ("a foreign id", |state| state.operators[1].id = OperatorId(B256::repeat_byte(0xff))),
        ];
        for (name, damage) in cases {
            let mut state = state();
            damage(&mut state);
            assert!(matches!(built(state), Err(Error::Malformed(_))), "{name}");
        }
        let mut many = state();
        many.operators = vec![operator(1, &[1, 1]); MAX_OPERATORS + 1];
        assert_eq!(built(many), Err(Error::TooLarge { max: MAX_OPERATORS, unit: "operators" }));
    }
}
