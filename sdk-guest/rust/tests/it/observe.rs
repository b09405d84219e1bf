//! What Byzantine operators can do to `median`, `majority` and `within`.

use eigenshift_guest::alloy_primitives::I256;
use eigenshift_guest::testing::observed;
use eigenshift_guest::{Observed, U256, majority, median, observations_hash, within};

/// Takes pairs of value and stake.
fn staked(pairs: &[(i64, u64)]) -> Vec<Observed<i64>> {
    let mut seen = observed(pairs.iter().map(|(value, _)| *value));
    for (one, (_, stake)) in seen.iter_mut().zip(pairs) {
        one.stakes = vec![U256::from(*stake)];
    }
    seen
}

#[test]
fn a_third_of_the_stake_neither_leaves_the_honest_values_nor_causes_an_error() {
    for forged in [i64::MIN, -1000, 0, 999, 1002, 1005, i64::MAX] {
        // The leader has left out 33 % of the stake, all of it honest.
        let seen = staked(&[(1000, 17), (forged, 33), (1004, 17)]);
        let middle = median(&seen, |value| *value).unwrap();
        assert!((1000..=1004).contains(&middle), "{forged}");
        assert_eq!(within(&seen, |value| *value, 40), Ok(middle));
        assert_eq!(majority(&staked(&[(7, 17), (forged, 33), (7, 17)]), |value| *value), Ok(7));
    }
}

#[test]
fn stake_counts_and_the_number_of_operators_does_not() {
    assert_eq!(median(&staked(&[(0, 0), (1, 1), (1, 1), (9, 3)]), |value| *value), Ok(9));
    assert!(median(&staked(&[(1, 0)]), |value| *value).is_err());
    assert!(median(&staked(&[]), |value| *value).is_err());
}

#[test]
fn half_of_the_stake_is_no_majority() {
    let seen = staked(&[(1005, 1), (1000, 1)]);
    assert!(majority(&seen, |value| *value).is_err());
    assert!(within(&seen, |value| *value, 49).is_err());
    assert_eq!(within(&seen, |value| *value, 50), Ok(1000));
    assert!(within(&staked(&[(-5, 1), (5, 1)]), |value| *value, 50).is_err());
}

#[test]
fn the_largest_values_and_stakes_do_not_overflow() {
    let mut seen = observed([I256::MAX, I256::MIN]);
    for one in &mut seen {
        one.stakes = vec![U256::MAX];
    }
    assert!(within(&seen, |value| *value, 19_999).is_err());
    assert_eq!(within(&seen, |value| *value, u32::MAX), Ok(I256::MIN));
    assert_eq!(within(&observed([U256::MAX, U256::ZERO, U256::MAX]), |value| *value, 1), Ok(U256::MAX));
}

#[test]
fn the_hash_is_that_of_the_templates_in_other_languages() {
    let hash = observations_hash(&observed([b"215".to_vec()]));
    assert_eq!(hash.to_string(), "0xa11f48e531f68f24e318af11d4c5207d29cfcc086970c7efe854cc2d373da240");
}
