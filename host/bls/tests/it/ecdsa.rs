//! ECDSA signatures are Ethereum's, have one encoding, and never verify under a key of another scheme.

use alloy_primitives::{Address, Signature as AlloySignature, address};
use eigenshift_bls::any::{verify, verify_each};
use eigenshift_bls::{ContractKey, Curve, DecodeError, PreparedKey, PublicKey, Scheme, SecretKey, Signature};
use eigenshift_types::{U256, keccak256};

use crate::{digest, number};

const SCHEMES: [Scheme; 3] = [Scheme::Bls(Curve::Bn254), Scheme::Bls(Curve::Bls12381), Scheme::Ecdsa];

/// The order of secp256k1's group.
const ORDER: &str = "115792089237316195423570985008687907852837564279074904382605163141518161494337";

fn secret(scheme: Scheme, n: u64) -> SecretKey {
    SecretKey::from_bytes(scheme, &U256::from(n).to_be_bytes()).unwrap()
}

fn signature_bytes() -> Vec<u8> {
    secret(Scheme::Ecdsa, 1).sign(digest(1)).encode().to_vec()
}

#[test]
fn a_key_has_its_ethereum_address() {
    let expected = address!("0x7E5F4552091A69125d5DfCb7b8C2659029395Bdf");
    assert_eq!(secret(Scheme::Ecdsa, 1).contract_key(), ContractKey::Ecdsa(expected));
}

#[test]
fn signing_and_recovery_agree_with_alloy() {
    for n in 1..=32 {
        let secret = secret(Scheme::Ecdsa, n);
        let digest = keccak256(n.to_be_bytes());
        // This is how alloy's local signer signs.
        let signer = k256::ecdsa::SigningKey::from_slice(secret.to_bytes().as_slice()).unwrap();
        let theirs = AlloySignature::from(signer.sign_prehash_recoverable(digest.as_slice()).unwrap());
        assert_eq!(secret.sign(digest).encode().to_vec(), theirs.as_bytes().to_vec());
        assert_eq!(theirs.recover_address_from_prehash(&digest).ok(), secret.contract_key().address());
        assert!(verify(&secret.public_key(), digest, &Signature::decode(Scheme::Ecdsa, &theirs.as_bytes()).unwrap()));
    }
}

#[test]
fn a_high_s_is_refused_with_either_parity() {
    let mut bytes = signature_bytes();
    let high = U256::from_be_bytes(number(ORDER)) - U256::from_be_slice(&bytes[32..64]);
    bytes[32..64].copy_from_slice(&high.to_be_bytes::<32>());
    for v in [27, 28] {
        bytes[64] = v;
        assert_eq!(Signature::decode(Scheme::Ecdsa, &bytes), Err(DecodeError::EcdsaForm));
    }
}

#[test]
fn v_is_27_or_28() {
    let mut bytes = signature_bytes();
    for v in 0..=u8::MAX {
        bytes[64] = v;
        let expected = (![27, 28].contains(&v)).then_some(DecodeError::EcdsaForm);
        assert_eq!(Signature::decode(Scheme::Ecdsa, &bytes).err(), expected, "v = {v}");
    }
}

#[test]
fn scalars_out_of_range_are_refused() {
    for scalar in [[0; 32], number(ORDER), [0xff; 32]] {
        assert_eq!(SecretKey::from_bytes(Scheme::Ecdsa, &scalar).err(), Some(DecodeError::SecretOutOfRange));
        for offset in [0, 32] {
            let mut bytes = signature_bytes();
            bytes[offset..offset + 32].copy_from_slice(&scalar);
            assert_eq!(Signature::decode(Scheme::Ecdsa, &bytes), Err(DecodeError::EcdsaForm));
        }
    }
}

#[test]
fn a_signature_has_exactly_65_bytes() {
    for found in [0, 64, 66, 130] {
        let mut bytes = signature_bytes();
        bytes.resize(found, 0);
        assert_eq!(Signature::decode(Scheme::Ecdsa, &bytes), Err(DecodeError::EcdsaLength { expected: 65, found }));
    }
}

#[test]
fn a_signature_verifies_only_for_its_key_and_digest() {
    let key = secret(Scheme::Ecdsa, 1).public_key();
    let signature = secret(Scheme::Ecdsa, 1).sign(digest(1));
    let batch = [
        (key, digest(2), signature),
        (key, digest(1), signature),
        (secret(Scheme::Ecdsa, 2).public_key(), digest(1), signature),
        (PublicKey::Ecdsa(Address::ZERO), digest(1), signature),
    ];
    assert_eq!(verify_each(&batch), [false, true, false, false]);
}

#[test]
fn no_signature_verifies_under_a_key_of_another_scheme() {
    let mut batch = Vec::new();
    let mut expected = Vec::new();
    for of_key in SCHEMES {
        for of_signature in SCHEMES {
            let key = secret(of_key, 7).public_key();
            let signature = secret(of_signature, 7).sign(digest(1));
            let is_valid = of_key == of_signature;
            assert_eq!(verify(&key, digest(1), &signature), is_valid);
            assert_eq!(PreparedKey::new(key).verify(digest(1), &signature), is_valid);
            assert_eq!(Signature::decode(of_key, &signature.encode()).is_ok(), is_valid);
            batch.push((key, digest(1), signature));
            expected.push(is_valid);
        }
    }
    assert_eq!(verify_each(&batch), expected);
}

#[test]
fn a_bls_scheme_is_serialised_as_its_curve() {
    for (scheme, name) in SCHEMES.into_iter().zip(["bn254", "bls12-381", "ecdsa"]) {
        assert_eq!(serde_json::to_value(scheme).unwrap(), name);
        assert_eq!(serde_json::from_value::<Scheme>(name.into()).unwrap(), scheme);
    }
    assert!(serde_json::from_value::<Scheme>("p256".into()).is_err());
}
