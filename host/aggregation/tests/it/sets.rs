//! An operator set is accepted only if its totals, keys and digest fit its records.

use eigenshift_aggregation::error::Group;
use eigenshift_aggregation::operators::{MAX_OPERATORS, assemble};
use eigenshift_aggregation::{Error, Operators};
use eigenshift_bls::bn254::G2;
use eigenshift_bls::{ContractKey, Curve, DecodeError, SecretKey};
use eigenshift_types::{B256, Bytes, OperatorId, OperatorSet, Stake, U256};

use crate::fixture::{CURVES, Cluster, block, record, secret};

fn check(set: &OperatorSet) -> Result<(), Error> {
    Operators::from_set(set).map(drop)
}

fn cluster() -> Cluster {
    Cluster::new(&[&[100, 5], &[200, 0], &[300, 7]])
}

#[test]
fn an_assembled_set_aggregates_only_operators_with_stake() {
    let cluster = cluster();
    assert_eq!(check(&cluster.set), Ok(()));
    let quorum = &cluster.operators.quorums()[1];
    assert_eq!(quorum.total, Stake::from(12));
    let keys = [0, 2].map(|position: usize| (cluster.secrets[position].contract_key(), 1));
    assert_eq!(quorum.aggregate, ContractKey::weighted_sum(Curve::Bn254, keys).encode());
    assert_eq!(cluster.operators.position(cluster.secrets[1].operator_id()), Some(1));
    assert_eq!((cluster.operators.len(), cluster.operators.digest()), (3, cluster.set.digest));
    assert_eq!((cluster.operators.quorum_position(1), cluster.operators.quorum_position(2)), (Some(1), None));
}

/// Returns the key in eigensdk-go's encoding.
fn real_first(key: &Bytes) -> Bytes {
    Bytes::copy_from_slice(&G2::decode(key).unwrap().encode_real_first())
}

/// Breaks a set. Returns whether the test must then fix the digest, as an attacker would.
type Break = fn(&mut OperatorSet, &Cluster) -> bool;

#[test]
fn each_broken_set_gives_its_own_error() {
    let cases: &[(Break, Error)] = &[
        (
            |set, _| {
                set.digest = B256::ZERO;
                false
            },
            Error::Digest,
        ),
        (
            |set, _| {
                set.operators.clear();
                true
            },
            Error::SetSize { found: 0 },
        ),
        (
            |set, _| {
                set.quorums.clear();
                true
            },
            Error::SetQuorumOrder,
        ),
        (
            |set, _| {
                set.quorums[1].number = 0;
                true
            },
            Error::SetQuorumOrder,
        ),
        (
            |set, _| {
                set.operators.swap(0, 1);
                true
            },
            Error::OperatorOrder { position: 1 },
        ),
        (
            |set, _| {
                set.operators[1] = set.operators[0].clone();
                true
            },
            Error::OperatorOrder { position: 1 },
        ),
        (
            |set, _| {
                set.operators[1].stakes.pop();
                true
            },
            Error::StakeCount { position: 1, found: 1, quorums: 2 },
        ),
        (
            |set, _| {
                set.operators[2].id = OperatorId(B256::repeat_byte(0xff));
                true
            },
            Error::OperatorId { position: 2 },
        ),
        (
            |set, _| {
                set.operators[0].g1 = Bytes::from(vec![0; 64]);
                true
            },
            Error::OperatorKey { position: 0, group: Group::G1, source: DecodeError::Identity },
        ),
        (
            |set, _| {
                set.operators[0].g1 = Bytes::from(vec![1; 64]);
                true
            },
            Error::OperatorKey { position: 0, group: Group::G1, source: DecodeError::NotOnCurve },
        ),
        (
            |set, _| {
                set.operators[1].g2 = real_first(&set.operators[1].g2);
                true
            },
            Error::OperatorKey { position: 1, group: Group::G2, source: DecodeError::NotOnCurve },
        ),
        (
            |set, _| {
                set.operators[1].g2 = Bytes::copy_from_slice(&G2::generator().encode());
                true
            },
            Error::KeysDiffer,
        ),
        (
            // Swapped keys, whose plain sum is still right.
            |set, _| {
                let a = set.operators[0].g2.clone();
                let b = set.operators[1].g2.clone();
                set.operators[0].g2 = b;
                set.operators[1].g2 = a;
                true
            },
            Error::KeysDiffer,
        ),
        (
            |set, _| {
                set.quorums[0].total_stake = Stake::from(601);
                true
            },
            Error::StakeSum { quorum: 0 },
        ),
        (
            |set, _| {
                set.operators[0].stakes[1] = Stake::MAX;
                set.quorums[1].total_stake = Stake::MAX;
                true
            },
            Error::StakeSum { quorum: 1 },
        ),
        (
            |set, _| {
                set.quorums[1].aggregate_g1 = set.quorums[0].aggregate_g1.clone();
                true
            },
            Error::AggregateKey { quorum: 1 },
        ),
        (
            |set, _| {
                set.quorums[1].aggregate_g1 = Bytes::new();
                true
            },
            Error::AggregateKey { quorum: 1 },
        ),
    ];
    let cluster = cluster();
    for (number, (broken, expected)) in cases.iter().enumerate() {
        let mut set = cluster.set.clone();
        if broken(&mut set, &cluster) {
            set.digest = set.compute_digest();
        }
        assert_eq!(check(&set), Err(expected.clone()), "case {number}");
    }
}

#[test]
fn a_set_that_is_too_large_is_refused_before_its_points_are_decoded() {
    let mut set = cluster().set;
    set.operators = vec![set.operators[0].clone(); MAX_OPERATORS + 1];
    set.digest = set.compute_digest();
    assert_eq!(check(&set), Err(Error::SetSize { found: MAX_OPERATORS + 1 }));
}

#[test]
fn assembling_sorts_the_records_and_refuses_wrong_ones() {
    let cluster = cluster();
    let records = || cluster.secrets.iter().rev().map(|secret| record(secret, &[1, 2])).collect::<Vec<_>>();
    let set = assemble(block(), &[3, 9], records()).unwrap();
    assert!(set.operators.is_sorted_by_key(|operator| operator.id));
    assert_eq!(check(&set), Ok(()));
    assert_eq!(assemble(block(), &[9, 3], records()).unwrap_err(), Error::SetQuorumOrder);
    assert_eq!(assemble(block(), &[], records()).unwrap_err(), Error::SetQuorumOrder);
    assert_eq!(assemble(block(), &[3], vec![]).unwrap_err(), Error::SetSize { found: 0 });
    let twice = [records(), records()].concat();
    assert_eq!(assemble(block(), &[3, 9], twice).unwrap_err(), Error::OperatorOrder { position: 1 });
}

type Change = fn(&mut OperatorSet);

/// Some of the cases above, and those that only this curve has.
#[test]
fn each_broken_set_over_bls12_381_gives_its_own_error() {
    let wrong = |position, group, source| Error::OperatorKey { position, group, source };
    let cases: &[(Change, Error)] = &[
        // The set has no second key over this curve. Even an equal one would give the set a second encoding.
        (
            |set| set.operators[0].g2 = set.operators[0].g1.clone(),
            wrong(0, Group::G2, DecodeError::Length { expected: 0, found: 96 }),
        ),
        (
            |set| set.operators[2].g2 = secret(Curve::Bn254, 1).public_key().encode(),
            wrong(2, Group::G2, DecodeError::Length { expected: 0, found: 128 }),
        ),
        (|set| set.operators[1].g2 = Bytes::from(vec![0]), wrong(1, Group::G2, length(0, 1))),
        // The point (0, 2) is on the curve but outside the group.
        (
            |set| {
                let mut key = vec![0; 96];
                key[95] = 2;
                set.operators[1].g1 = key.into();
            },
            wrong(1, Group::G1, DecodeError::NotInSubgroup),
        ),
        (|set| set.operators[1].g1 = Bytes::from(vec![0; 96]), wrong(1, Group::G1, DecodeError::NotOnCurve)),
        (
            |set| {
                let mut key = vec![0; 96];
                key[0] = 0x40;
                set.operators[0].g1 = key.into();
            },
            wrong(0, Group::G1, DecodeError::Identity),
        ),
        (|set| set.operators[0].g1 = Bytes::from(vec![0xff; 96]), wrong(0, Group::G1, DecodeError::NotCanonical)),
        (|set| set.operators[1].g1 = set.operators[1].g1.slice(..48), wrong(1, Group::G1, length(96, 48))),
        (|set| set.operators[1].g1 = set.operators[0].g1.clone(), Error::OperatorId { position: 1 }),
        (|set| set.operators.swap(0, 1), Error::OperatorOrder { position: 1 }),
        (|set| set.quorums[0].total_stake = Stake::from(601), Error::StakeSum { quorum: 0 }),
        (|set| set.quorums[1].aggregate_g1 = set.quorums[0].aggregate_g1.clone(), Error::AggregateKey { quorum: 1 }),
    ];
    let cluster = Cluster::on(Curve::Bls12381, &[&[100, 5], &[200, 0], &[300, 7]]);
    assert_eq!(check(&cluster.set), Ok(()));
    for (number, (broken, expected)) in cases.iter().enumerate() {
        let mut set = cluster.set.clone();
        broken(&mut set);
        assert_eq!(check(&set), Err(Error::Digest), "case {number}");
        set.digest = set.compute_digest();
        assert_eq!(check(&set), Err(expected.clone()), "case {number}");
    }
}

const fn length(expected: usize, found: usize) -> DecodeError {
    DecodeError::Length { expected, found }
}

#[test]
fn a_key_of_another_curve_is_refused_at_any_position() {
    for other in 0..3 {
        for [majority, one] in [CURVES, [CURVES[1], CURVES[0]]] {
            // Finds three operators, one with a key of the other curve. Sorted by id, it is at position `other`.
            let ids = |n: u64| (1..=3).map(move |part| n * 3 + part);
            let mixed = |n: u64| {
                let mut secrets: Vec<_> = ids(n).map(|n| secret(majority, n)).collect();
                secrets[0] = secret(one, n + 1);
                secrets.sort_by_key(SecretKey::operator_id);
                (secrets[other].curve() == one).then_some(secrets)
            };
            let secrets = (1..).find_map(mixed).unwrap();
            let records = || secrets.iter().map(|secret| record(secret, &[100])).collect::<Vec<_>>();
            // The first operator decides the curve of the set.
            let position = if other == 0 { 1 } else { other };
            let len = |curve: Curve| if curve == Curve::Bn254 { 64 } else { 96 };
            let of_set = secrets[0].curve();
            let found = secrets[position].curve();
            let expected = Error::OperatorKey { position, group: Group::G1, source: length(len(of_set), len(found)) };
            assert_eq!(assemble(block(), &[0], records()).unwrap_err(), expected);
            let mut set = Cluster::equal_on(majority, 3).set;
            set.operators = records();
            set.digest = set.compute_digest();
            assert_eq!(Operators::from_set(&set).unwrap_err(), expected);
        }
    }
}

/// A point of BN254's twist outside the prime-order group, found with an independent library.
const OUTSIDE: [&str; 4] = [
    "0",
    "1",
    "5912654199736721486680175016176231956195085055698687135131307249486702594212",
    "18278151005453108793778860132295291098363647455926340152056652516292830556603",
];

#[test]
fn a_bn254_key_outside_the_group_is_refused() {
    let mut set = cluster().set;
    let coordinates = OUTSIDE.map(|part| U256::from_str_radix(part, 10).unwrap().to_be_bytes::<32>());
    set.operators[1].g2 = Bytes::from(coordinates.concat());
    set.digest = set.compute_digest();
    let expected = Error::OperatorKey { position: 1, group: Group::G2, source: DecodeError::NotInSubgroup };
    assert_eq!(Operators::from_set(&set).unwrap_err(), expected);
}
