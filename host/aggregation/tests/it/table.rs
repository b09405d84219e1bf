//! Certificates for EigenLayer's verifier of operator tables. `eigenshift-chain` lets the contract itself check some.

use alloy_sol_types::SolValue;
use eigenshift_aggregation::operators::assemble;
use eigenshift_aggregation::table::{Tree, certificate, leaf, operator_info};
use eigenshift_aggregation::{Error, Operators, check_certificate, contract_parts};
use eigenshift_bls::bn254::G1;
use eigenshift_bls::{Curve, PublicKey, SecretKey};
use eigenshift_types::{B256, Bytes, OperatorSet, Stake};

use crate::fixture::{Cluster, block, quorums, record, secret};

/// The test vector was computed by the contracts' own functions.
#[test]
fn the_trees_are_those_of_eigenlayers_contracts() {
    let leaves: Vec<B256> = (1..=3_u64)
        .map(|n| leaf(&operator_info(&G1::generator().mul_small(n), &[Stake::from(u128::from(n) * 100)])))
        .collect();
    let expected = [
        "f080b72af0335aec627f7a73b4e8086295552fa89c5c5007f00a82265893f0e6",
        "150eac02ce1680f7aeeea947dab0e6cac1eb3e112a3cf502fbd6b183797a29f0",
        "4e76239f0538e0d430dd449631c19fb025e0df17697fa53a6d8e682157f936b9",
    ];
    assert_eq!(leaves, expected.map(|leaf| leaf.parse::<B256>().unwrap()));
    let tree = Tree::new(leaves.clone());
    assert_eq!(
        tree.root(),
        "02f2aa5db78c376b688995b8ca696e28a44b11359e61c49f9a42c8ac6d2c9d3d".parse::<B256>().unwrap()
    );
    let proof = "97c2404a7db56ebd49cdac7c2d0a35e897b11341a21cd1d6e057176000ad3c67".parse::<B256>().unwrap();
    assert_eq!(tree.proof(2)[..], [B256::ZERO, proof].concat());
    let one = Tree::new(vec![leaves[0]]);
    assert_eq!((one.root(), one.proof(0)), (leaves[0], Bytes::new()));
}

/// Four operators in the reversed order of their ids. The second has no stake in the first quorum, the last has none.
fn table() -> (Vec<SecretKey>, OperatorSet) {
    let mut secrets: Vec<SecretKey> = (1..=4).map(|n| secret(Curve::Bn254, n)).collect();
    secrets.sort_by_key(SecretKey::operator_id);
    let stakes: [&[u128]; 4] = [&[100, 10], &[0, 10], &[100, 10], &[0, 0]];
    let records = secrets.iter().zip(stakes).zip((0..4).rev());
    let records = records.map(|((secret, stakes), index)| {
        let mut record = record(secret, stakes);
        record.table_index = Some(index);
        record
    });
    let set = assemble(block(), &[0, 1], records.collect()).unwrap();
    (secrets, set)
}

#[test]
fn in_a_table_a_key_counts_once_and_everybody_else_is_a_non_signer() {
    let (secrets, set) = table();
    let operators = Operators::from_set(&set).unwrap();
    let cluster = Cluster { secrets, set, operators: operators.clone().into() };
    let signed = cluster.certificate(&[(0, 1), (2, 1)], 5);
    let check = check_certificate(&operators, &quorums(&[100, 66]), &signed).unwrap();
    assert!(check.verifies());
    let keys = [0, 2].map(|position: usize| (cluster.secrets[position].public_key(), 1));
    assert_eq!(check.signatures[0].0, PublicKey::weighted_sum(Curve::Bn254, keys));

    let parts = contract_parts(&operators, &quorums(&[100, 66]), &signed).unwrap();
    assert_eq!(parts.non_signers, [1, 3].map(|position: usize| cluster.secrets[position].contract_key().encode()));
    let made = certificate(&parts, 7, B256::repeat_byte(1)).unwrap();
    let witnesses = &made.nonSignerWitnesses;
    assert_eq!(witnesses.iter().map(|witness| witness.operatorIndex).collect::<Vec<_>>(), [0, 2]);
    assert_eq!(witnesses[0].operatorInfo.pubkey.abi_encode(), parts.non_signers[1]);
    assert_eq!((made.referenceTimestamp, made.messageHash), (7, B256::repeat_byte(1)));

    let nobody = eigenshift_aggregation::ContractParts { signature: vec![0; 64].into(), ..parts };
    assert!(certificate(&nobody, 7, B256::ZERO).is_err());
}

#[test]
fn a_table_with_a_missing_index_is_refused() {
    for (position, index) in [(0, None), (0, Some(0)), (0, Some(4))] {
        let (_, mut set) = table();
        set.operators[position].table_index = index;
        set.digest = set.compute_digest();
        assert_eq!(Operators::from_set(&set).unwrap_err(), Error::TableIndices);
    }
    let mut other = Cluster::on(Curve::Bls12381, &[&[100]]).set;
    other.operators[0].table_index = Some(0);
    other.digest = other.compute_digest();
    assert_eq!(Operators::from_set(&other).unwrap_err(), Error::TableIndices);
}
