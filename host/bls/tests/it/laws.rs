//! The laws that hold over both curves.

use std::fmt::Debug;

use eigenshift_bls::any::{verify, verify_each};
use eigenshift_bls::{Curve, DecodeError, PublicKey, SecretKey, Signature};
use eigenshift_types::{B256, U256};

use crate::{digest, verify_sum};

fn secret(curve: Curve, n: u64) -> SecretKey {
    SecretKey::from_bytes(curve, &U256::from(n).to_be_bytes()).unwrap()
}

/// Returns a wrong signature: the sum of the given one and a signature over another digest.
fn off(signature: Signature, n: u64) -> Signature {
    let curve = signature.curve();
    Signature::weighted_sum(curve, [(signature, 1), (secret(curve, n).sign(digest(99)), 1)])
}

type Signed = (PublicKey, B256, Signature);

/// Returns signatures by different keys. The digests repeat.
fn signatures(curve: Curve, count: u64, digests: u64) -> Vec<Signed> {
    let sign = |n: u64| {
        let secret = secret(curve, n + 1);
        let message = digest(u8::try_from(n % digests).unwrap());
        (secret.public_key(), message, secret.sign(message))
    };
    (0..count).map(sign).collect()
}

/// Returns the keys and signatures without their digests.
fn without_digests(signatures: &[Signed]) -> Vec<(PublicKey, Signature)> {
    signatures.iter().map(|(key, _, signature)| (*key, *signature)).collect()
}

macro_rules! laws {
    ($($law:ident),* $(,)?) => {
        mod bn254 {
            $(#[test] fn $law() { super::$law(eigenshift_bls::Curve::Bn254); })*
        }
        mod bls12381 {
            $(#[test] fn $law() { super::$law(eigenshift_bls::Curve::Bls12381); })*
        }
    };
}

laws! {
    a_signature_verifies_under_its_key_and_digest_only,
    encodings_round_trip_and_nothing_else_is_decoded,
    the_identity_never_verifies,
    sums_verify_under_sums_of_keys_with_equal_weights_only,
    a_valid_sum_may_have_invalid_parts_and_a_batch_finds_them,
    batches_name_exactly_the_invalid_signatures,
    a_batch_may_have_more_digests_than_keys_or_more_keys_than_digests,
    secrets_are_not_printed,
}

fn a_signature_verifies_under_its_key_and_digest_only(curve: Curve) {
    let key = secret(curve, 5).public_key();
    let other = secret(curve, 6).public_key();
    let signature = secret(curve, 5).sign(digest(1));
    assert!(verify(&key, digest(1), &signature));
    assert!(!verify(&other, digest(1), &signature));
    assert!(!verify(&key, digest(2), &signature));
    assert!(!verify(&key, digest(1), &off(signature, 3)));
    assert_eq!(secret(curve, 5).sign(digest(1)), signature, "signing is deterministic");
}

fn encodings_round_trip_and_nothing_else_is_decoded(curve: Curve) {
    fn only<T: Debug + PartialEq>(bytes: &[u8], value: &T, decode: impl Fn(&[u8]) -> Result<T, DecodeError>) {
        assert_eq!(decode(bytes).as_ref(), Ok(value));
        for length in (0..bytes.len()).chain([bytes.len() + 1, 2 * bytes.len(), 1 << 20]) {
            let mut other = bytes.to_vec();
            other.resize(length, 0);
            assert!(matches!(decode(&other), Err(DecodeError::Length { .. })), "{length}");
        }
        for position in 0..bytes.len() {
            for bit in 0..8 {
                let mut other = bytes.to_vec();
                other[position] ^= 1 << bit;
                // The result may be a point, such as the one with the other root as y, but it must be another point.
                assert_ne!(decode(&other).as_ref(), Ok(value), "{position} {bit}");
            }
        }
        assert!(decode(&vec![0xff; bytes.len()]).is_err());
    }
    let decode_key = |bytes: &[u8]| PublicKey::decode(curve, bytes);
    let decode_signature = |bytes: &[u8]| Signature::decode(curve, bytes);
    for n in [1, 2, 77, u64::MAX] {
        let key = secret(curve, n).public_key();
        only(&key.encode(), &key, decode_key);
        let signature = secret(curve, n).sign(digest(4));
        only(&signature.encode(), &signature, decode_signature);
    }
    assert_eq!(decode_key(&PublicKey::weighted_sum(curve, []).encode()), Err(DecodeError::Identity));
    assert_eq!(decode_signature(&Signature::weighted_sum(curve, []).encode()), Err(DecodeError::Identity));
}

fn the_identity_never_verifies(curve: Curve) {
    let identity = (PublicKey::weighted_sum(curve, []), digest(1), Signature::weighted_sum(curve, []));
    assert!(!verify(&identity.0, digest(1), &identity.2));
    assert_eq!(verify_each(&[identity]), [false]);
    assert!(!verify_sum(digest(1), &[(identity.0, identity.2)]) && !verify_sum(digest(1), &[]));
    let mut batch = signatures(curve, 3, 1);
    batch.insert(1, (identity.0, digest(0), identity.2));
    assert_eq!(verify_each(&batch), [true, false, true, true]);
    assert!(verify_each(&[]).is_empty());
}

fn sums_verify_under_sums_of_keys_with_equal_weights_only(curve: Curve) {
    let batch = signatures(curve, 6, 1);
    let weights = [1, 2, 3, 1, 0, 300];
    let key = PublicKey::weighted_sum(curve, batch.iter().map(|signed| signed.0).zip(weights));
    let signature = Signature::weighted_sum(curve, batch.iter().map(|signed| signed.2).zip(weights));
    assert!(verify(&key, digest(0), &signature));
    let plain = Signature::weighted_sum(curve, batch.iter().map(|signed| (signed.2, 1)));
    assert!(!verify(&key, digest(0), &plain));
    let plain_key = PublicKey::weighted_sum(curve, batch.iter().map(|signed| (signed.0, 1)));
    assert!(verify(&plain_key, digest(0), &plain));
    // Adding a key to itself is a doubling.
    let twice = PublicKey::weighted_sum(curve, [(batch[0].0, 1), (batch[0].0, 1)]);
    assert_eq!(twice, PublicKey::weighted_sum(curve, [(batch[0].0, 2)]));
}

fn a_valid_sum_may_have_invalid_parts_and_a_batch_finds_them(curve: Curve) {
    let mut batch = signatures(curve, 5, 1);
    assert!(verify_sum(digest(0), &without_digests(&batch)));
    // Swapped signatures cancel out in the sum.
    let kept = batch[1].2;
    batch[1].2 = batch[3].2;
    batch[3].2 = kept;
    assert!(verify_sum(digest(0), &without_digests(&batch)));
    assert_eq!(verify_each(&batch), [true, false, true, false, true]);
    batch[0].2 = off(batch[0].2, 3);
    assert!(!verify_sum(digest(0), &without_digests(&batch)));
}

fn batches_name_exactly_the_invalid_signatures(curve: Curve) {
    for invalid in [0_u32, 0b1, 0b1000_0000_0000, 0b10_1000, 0xfff] {
        let mut batch = signatures(curve, 12, 5);
        for (position, signed) in batch.iter_mut().enumerate().filter(|(position, _)| invalid >> position & 1 == 1) {
            match position % 3 {
                0 => signed.1 = digest(9),
                1 => signed.0 = secret(curve, 99).public_key(),
                _ => signed.2 = off(signed.2, 3),
            }
        }
        let expected: Vec<bool> = (0..12).map(|position| invalid >> position & 1 == 0).collect();
        assert_eq!(verify_each(&batch), expected, "{invalid:b}");
        let alone: Vec<bool> = batch.iter().map(|(key, digest, signature)| verify(key, *digest, signature)).collect();
        assert_eq!(alone, expected);
    }
}

fn a_batch_may_have_more_digests_than_keys_or_more_keys_than_digests(curve: Curve) {
    let few_keys: Vec<Signed> = (0..9)
        .map(|n| (secret(curve, n % 2 + 1), digest(n as u8)))
        .map(|(secret, message)| (secret.public_key(), message, secret.sign(message)))
        .collect();
    for mut batch in [few_keys, signatures(curve, 9, 2)] {
        assert_eq!(verify_each(&batch), [true; 9]);
        batch[4].2 = off(batch[4].2, 3);
        let expected: Vec<bool> = (0..9).map(|position| position != 4).collect();
        assert_eq!(verify_each(&batch), expected);
    }
}

fn secrets_are_not_printed(curve: Curve) {
    let printed = match secret(curve, 0x1234_5678) {
        SecretKey::Bn254(secret) => format!("{secret:?}"),
        SecretKey::Bls12381(secret) => format!("{secret:?}"),
        SecretKey::Ecdsa(_) => panic!("a key of another scheme"),
    };
    assert_eq!(printed, "SecretKey(..)");
}
