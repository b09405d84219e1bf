//! Certificates are valid only with the signers and signatures they were made of.

use eigenshift_aggregation::eigenlayer::{
    CheckSignaturesIndices, EigenLayerError, G1Point, G2Point, non_signer_stakes_and_signature,
};
use eigenshift_aggregation::{CertificateError, QuorumStake, check_certificate, contract_parts};
use eigenshift_bls::any::verify_each;
use eigenshift_bls::bn254::{G1, G2, matches};
use eigenshift_bls::{ContractKey, Curve, DecodeError, PublicKey, SecretKey};
use eigenshift_types::{Bitmap, Bytes, Certificate, Stake, U256};

use crate::fixture::{CURVES, Cluster, both_curves, digest, malformed, quorums, secret};

fn cluster(curve: Curve) -> Cluster {
    Cluster::on(curve, &[&[100, 0], &[100, 100], &[100, 100], &[0, 0], &[0, 50]])
}

fn valid(cluster: &Cluster) -> Certificate {
    cluster.certificate(&[(0, 1), (1, 2), (4, 1)], 5)
}

fn stake(value: u128) -> Stake {
    Stake::from(value)
}

fn a_valid_certificate_verifies_and_its_check_has_the_stakes(curve: Curve) {
    let cluster = cluster(curve);
    let check = check_certificate(&cluster.operators, &quorums(&[66, 60]), &valid(&cluster)).unwrap();
    assert!(check.verifies());
    let quorum = |signed, total| QuorumStake { signed: stake(signed), total: stake(total) };
    assert_eq!(check.stakes, [quorum(200, 300), quorum(150, 250)]);
    let signers = [(0, 1), (1, 2), (4, 1)];
    let keys = signers.map(|(position, weight): (usize, u64)| (cluster.secrets[position].public_key(), weight));
    let expected = PublicKey::weighted_sum(curve, keys);
    assert_eq!((check.signatures[0].0, check.digest), (expected, digest(5)));
}

fn the_aggregate_key_is_the_signers_sum_however_few_did_not_sign(curve: Curve) {
    let stakes: [&[u128]; 8] = [&[1, 1], &[1, 0], &[0, 1], &[1, 1], &[1, 0], &[1, 1], &[0, 0], &[1, 1]];
    let cluster = Cluster::on(curve, &stakes);
    for thresholds in [&[1_u8][..], &[1, 1][..]] {
        let weight = |position: usize| stakes[position][..thresholds.len()].iter().filter(|stake| **stake > 0).count();
        let staked: Vec<(usize, u64)> = (0..8)
            .filter(|position| weight(*position) > 0)
            .map(|position| (position, weight(position) as u64))
            .collect();
        for absent in 0..staked.len() {
            let signers = &staked[absent..];
            let certificate = cluster.certificate(signers, 5);
            let check = check_certificate(&cluster.operators, &quorums(thresholds), &certificate).unwrap();
            let keys = signers.iter().map(|(position, weight)| (cluster.secrets[*position].public_key(), *weight));
            assert_eq!(check.signatures[0].0, PublicKey::weighted_sum(curve, keys), "{signers:?}");
        }
    }
}

fn a_batch_of_certificates_names_the_invalid_one(curve: Curve) {
    let cluster = cluster(curve);
    let mut wrong = valid(&cluster);
    wrong.digest = digest(6);
    let checks: Vec<_> = [valid(&cluster), wrong, cluster.certificate(&[(1, 2), (2, 2)], 7)]
        .iter()
        .map(|certificate| check_certificate(&cluster.operators, &quorums(&[66, 60]), certificate).unwrap())
        .flat_map(|check| check.items().collect::<Vec<_>>())
        .collect();
    assert_eq!(verify_each(&checks), [true, false, true]);
}

fn a_bitmap_that_does_not_fit_the_set_is_refused(curve: Curve) {
    let cluster = cluster(curve);
    let all = |len: usize| Bitmap::from_fn(len, |position| [0, 1, 4].contains(&position));
    for signers in
        [Bitmap::from_fn(0, |_| false), all(9), Bitmap::from_fn(6, |position| [0, 1, 4, 5].contains(&position))]
    {
        let certificate = Certificate { signers, ..valid(&cluster) };
        let result = check_certificate(&cluster.operators, &quorums(&[66, 60]), &certificate);
        assert_eq!(result, Err(CertificateError::Bitmap { operators: 5 }));
    }
    assert_eq!(all(5), valid(&cluster).signers);
}

fn a_bit_of_an_operator_without_stake_in_the_task_is_refused(curve: Curve) {
    let cluster = cluster(curve);
    let signers = Bitmap::from_fn(5, |position| position != 2);
    let certificate = Certificate { signers, ..valid(&cluster) };
    let result = check_certificate(&cluster.operators, &quorums(&[66, 60]), &certificate);
    assert_eq!(result, Err(CertificateError::SignerWithoutStake { position: 3 }));
    // If the task has the first quorum only, operator 4 has no stake either.
    let result = check_certificate(&cluster.operators, &quorums(&[66]), &valid(&cluster));
    assert_eq!(result, Err(CertificateError::SignerWithoutStake { position: 4 }));
}

fn a_bit_of_an_operator_that_did_not_sign_fails_the_pairing(curve: Curve) {
    let cluster = cluster(curve);
    let signers = Bitmap::from_fn(5, |position| position != 3);
    let certificate = Certificate { signers, ..valid(&cluster) };
    assert!(!check_certificate(&cluster.operators, &quorums(&[66, 60]), &certificate).unwrap().verifies());
}

fn stake_below_the_threshold_of_any_quorum_is_refused(curve: Curve) {
    let cluster = cluster(curve);
    let refused = |quorum, signed, total, threshold| {
        Err(CertificateError::BelowThreshold { quorum, signed: stake(signed), total: stake(total), threshold })
    };
    let check = |thresholds| check_certificate(&cluster.operators, &quorums(thresholds), &valid(&cluster));
    assert_eq!(check(&[67, 60]), refused(0, 200, 300, 67));
    assert_eq!(check(&[66, 61]), refused(1, 150, 250, 61));
    let nobody = Certificate { signers: Bitmap::from_fn(5, |_| false), ..valid(&cluster) };
    assert_eq!(check_certificate(&cluster.operators, &quorums(&[1]), &nobody), refused(0, 0, 300, 1));
}

fn a_sum_with_wrong_multiplicity_or_of_other_signers_fails_the_pairing(curve: Curve) {
    let cluster = cluster(curve);
    for signers in [[(0, 1), (1, 1), (4, 1)], [(0, 2), (1, 2), (4, 1)], [(2, 1), (1, 2), (4, 1)]] {
        let certificate = Certificate { signature: cluster.certificate(&signers, 5).signature, ..valid(&cluster) };
        assert!(!check_certificate(&cluster.operators, &quorums(&[66, 60]), &certificate).unwrap().verifies());
    }
}

fn a_signature_that_is_no_point_is_refused(curve: Curve) {
    let cluster = cluster(curve);
    for (what, signature, expected) in malformed(curve, &valid(&cluster).signature) {
        let certificate = Certificate { signature: Bytes::from(signature), ..valid(&cluster) };
        let result = check_certificate(&cluster.operators, &quorums(&[66, 60]), &certificate);
        assert_eq!(result, Err(CertificateError::Signature(expected)), "{what}");
    }
}

/// The secrets are s and -s. Each key is valid, but their sum is the identity, under which any signature would verify.
#[test]
fn an_identity_aggregate_key_is_refused() {
    let orders = [
        "21888242871839275222246405745257275088548364400416034343698204186575808495617",
        "52435875175126190479447740508185965837690552500527637822603658699938581184513",
    ];
    for (curve, order) in CURVES.into_iter().zip(orders) {
        let minus = U256::from_str_radix(order, 10).unwrap() - U256::from(1001);
        let minus = SecretKey::from_bytes(curve, &minus.to_be_bytes()).unwrap();
        let secrets = vec![secret(curve, 1001), minus, secret(curve, 1002)];
        let cluster = Cluster::of(secrets, &[0], &[&[100], &[100], &[100]]);
        let third = cluster.operators.position(secret(curve, 1002).operator_id()).unwrap();
        let both = |value| Certificate {
            signers: Bitmap::from_fn(3, |position| position != third),
            ..cluster.certificate(&[(third, 1)], value)
        };
        for value in [5, 6] {
            let result = check_certificate(&cluster.operators, &quorums(&[60]), &both(value));
            assert_eq!(result, Err(CertificateError::IdentityKey));
            assert_eq!(
                contract_parts(&cluster.operators, &quorums(&[60]), &both(value)),
                Err(CertificateError::IdentityKey)
            );
        }
        // Their own signatures add up to the identity too.
        let pair: Vec<(usize, u64)> =
            (0..3).filter(|position| *position != third).map(|position| (position, 1)).collect();
        let result = check_certificate(&cluster.operators, &quorums(&[60]), &cluster.certificate(&pair, 5));
        assert_eq!(result, Err(CertificateError::Signature(DecodeError::Identity)));
        // With a third signer the certificate is valid, and its aggregate key is the third signer's key.
        let all = cluster.certificate(&[(0, 1), (1, 1), (2, 1)], 5);
        let check = check_certificate(&cluster.operators, &quorums(&[100]), &all).unwrap();
        assert_eq!(check.signatures[0].0, secret(curve, 1002).public_key());
        assert!(check.verifies());
    }
}

#[test]
fn contract_parts_match_the_aggregate_that_the_contract_computes() {
    let cluster = cluster(Curve::Bn254);
    let parts = contract_parts(&cluster.operators, &quorums(&[66, 60]), &valid(&cluster)).unwrap();
    assert_eq!(parts.quorums, [0, 1]);
    // Operator 2 did not sign. Operator 3 has no stake, so the contract does not need it.
    assert_eq!(parts.non_signers, [cluster.secrets[2].contract_key().encode()]);
    // The contract adds up the quorums' keys and subtracts each non-signer's key once per quorum.
    let quorum_keys: G1 = parts.quorum_aggregate_keys.iter().map(|key| G1::decode(key).unwrap()).sum();
    let absent: G1 = parts.non_signers.iter().map(|key| G1::decode(key).unwrap().mul_small(2)).sum();
    let signers = G2::decode(&parts.signers_aggregate_key).unwrap();
    assert!(matches(&(quorum_keys + -absent), &signers));
    assert_eq!(parts.signature, valid(&cluster).signature);
}

fn non_signers_ascend_by_operator_id(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 9);
    let certificate = cluster.certificate(&[(3, 1), (5, 1)], 5);
    let parts = contract_parts(&cluster.operators, &quorums(&[20]), &certificate).unwrap();
    let ids: Vec<_> =
        parts.non_signers.iter().map(|key| ContractKey::decode(curve, key).unwrap().operator_id()).collect();
    assert_eq!(ids.len(), 7);
    assert!(ids.is_sorted());
    let refused = contract_parts(&cluster.operators, &quorums(&[30]), &certificate);
    assert!(matches!(refused, Err(CertificateError::BelowThreshold { .. })));
}

#[test]
fn eigenlayer_arguments_need_matching_indices() {
    let cluster = cluster(Curve::Bn254);
    let parts = contract_parts(&cluster.operators, &quorums(&[66, 60]), &valid(&cluster)).unwrap();
    let indices = || CheckSignaturesIndices {
        nonSignerQuorumBitmapIndices: vec![4],
        quorumApkIndices: vec![1, 2],
        totalStakeIndices: vec![3, 5],
        nonSignerStakeIndices: vec![vec![6], vec![]],
    };
    let made = non_signer_stakes_and_signature(&parts, indices()).unwrap();
    let word = |bytes: &Bytes, at: usize| U256::from_be_slice(&bytes[32 * at..32 * (at + 1)]);
    let g1 = |bytes: &Bytes| G1Point { X: word(bytes, 0), Y: word(bytes, 1) };
    assert_eq!(made.nonSignerPubkeys, [g1(&parts.non_signers[0])]);
    assert_eq!(made.quorumApks, [g1(&parts.quorum_aggregate_keys[0]), g1(&parts.quorum_aggregate_keys[1])]);
    assert_eq!(made.sigma, g1(&parts.signature));
    let key = &parts.signers_aggregate_key;
    assert_eq!(made.apkG2, G2Point { X: [word(key, 0), word(key, 1)], Y: [word(key, 2), word(key, 3)] });
    assert_eq!((made.quorumApkIndices.len(), made.nonSignerStakeIndices.len()), (2, 2));

    let broken: [fn(&mut CheckSignaturesIndices); 5] = [
        |indices| indices.nonSignerQuorumBitmapIndices.clear(),
        |indices| indices.quorumApkIndices.push(1),
        |indices| indices.totalStakeIndices.truncate(1),
        |indices| indices.nonSignerStakeIndices.truncate(1),
        |indices| indices.nonSignerStakeIndices[1] = vec![1, 2],
    ];
    for change in broken {
        let mut indices = indices();
        change(&mut indices);
        let refused = non_signer_stakes_and_signature(&parts, indices);
        assert!(matches!(refused, Err(EigenLayerError::Length { .. })), "{refused:?}");
    }
    let other = Cluster::on(Curve::Bls12381, &[&[100]]);
    let parts = contract_parts(&other.operators, &quorums(&[66]), &other.certificate(&[(0, 1)], 5)).unwrap();
    let indices = CheckSignaturesIndices {
        quorumApkIndices: vec![1],
        totalStakeIndices: vec![1],
        nonSignerStakeIndices: vec![vec![]],
        ..Default::default()
    };
    assert_eq!(non_signer_stakes_and_signature(&parts, indices), Err(EigenLayerError::Curve));
}

both_curves! {
    a_signature_that_is_no_point_is_refused,
    a_valid_certificate_verifies_and_its_check_has_the_stakes,
    the_aggregate_key_is_the_signers_sum_however_few_did_not_sign,
    a_batch_of_certificates_names_the_invalid_one,
    a_bitmap_that_does_not_fit_the_set_is_refused,
    a_bit_of_an_operator_without_stake_in_the_task_is_refused,
    a_bit_of_an_operator_that_did_not_sign_fails_the_pairing,
    stake_below_the_threshold_of_any_quorum_is_refused,
    a_sum_with_wrong_multiplicity_or_of_other_signers_fails_the_pairing,
    non_signers_ascend_by_operator_id
}
