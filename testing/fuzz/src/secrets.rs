//! Make secret keys from bytes and from hexadecimal digits.

use ark_ff::{BigInteger, PrimeField};
use eigenshift_bls::keystore::secret_from_hex;
use eigenshift_bls::{Curve, DecodeError, SecretKey, bn254};

/// Panics if `input` reveals a bug.
pub fn check(input: &[u8]) {
    if let Some(number) = input.first_chunk() {
        from_bytes(Curve::Bn254, number, &ark_bn254::Fr::MODULUS.to_bytes_be());
        from_bytes(Curve::Bls12381, number, &ark_bls12_381::Fr::MODULUS.to_bytes_be());
    }
    if let Ok(text) = std::str::from_utf8(input) {
        from_text(text);
    }
}

/// The numbers from 1 to the group order minus 1 are keys, and no others. Big-endian bytes compare like numbers.
fn from_bytes(curve: Curve, number: &[u8; 32], order: &[u8]) {
    let key = SecretKey::from_bytes(curve, number);
    assert_eq!(key.is_ok(), *number != [0; 32] && number.as_slice() < order);
    if let Ok(key) = key {
        assert_eq!((key.curve(), *key.to_bytes()), (curve, *number));
        assert!(!key.contract_key().is_identity());
    }
}

/// Both parsers must accept the same digits. Only `secret_from_hex` accepts white space around the digits.
fn from_text(text: &str) {
    let read = secret_from_hex(text).ok();
    assert_eq!(read.is_some(), are_digits(text.trim()));
    let key = match read {
        Some(number) if are_digits(text) => bn254::SecretKey::from_bytes(&number).map(|key| *key.to_bytes()),
        _ => Err(DecodeError::NotHex),
    };
    assert_eq!(bn254::SecretKey::from_hex(text).map(|key| *key.to_bytes()), key);
}

fn are_digits(text: &str) -> bool {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}
