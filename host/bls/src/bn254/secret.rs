//! An operator's secret key.

use std::fmt;

use ark_bn254::{G1Affine, G2Affine};
use ark_ec::AffineRepr;
use crypto_bigint::{CtLt, CtSelect, U256};
use eigenshift_types::{B256, OperatorId};
use zeroize::{Zeroize, Zeroizing};

use super::constant_time::{multiply_g1, multiply_g2};
use super::hash::cached_hash_to_g1;
use super::{G1, G2, operator_id};
use crate::DecodeError;

const GROUP_ORDER: U256 = U256::from_be_hex("30644e72e131a029b85045b68181585d2833e84879b9709143e1f593f0000001");

/// A scalar from 1 to the group order minus 1. Zeroised on drop. All methods except `from_hex` are constant-time in the scalar.
///
/// Use one key per AVS. If two AVSs share a key, a signature for one of them also counts for the other.
pub struct SecretKey(U256);

impl Drop for SecretKey {
    fn drop(&mut self) {
        self.0.as_mut_words().zeroize();
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey(..)")
    }
}

impl SecretKey {
    /// Creates a key from its scalar, 32 bytes big-endian. Refuses zero and numbers that are not below the group order:
    /// reducing them silently would give a key that its owner does not expect.
    pub fn from_bytes(bytes: &[u8; 32]) -> Result<Self, DecodeError> {
        let key = Self(U256::from_be_slice(bytes));
        let is_in_range = key.0.is_nonzero() & key.0.ct_lt(&GROUP_ORDER);
        if bool::from(is_in_range) { Ok(key) } else { Err(DecodeError::SecretOutOfRange) }
    }

    /// Creates a key from its scalar, 64 hexadecimal digits with or without `0x`.
    pub fn from_hex(text: &str) -> Result<Self, DecodeError> {
        let digits = text.strip_prefix("0x").unwrap_or(text);
        let mut bytes = Zeroizing::new([0; 32]);
        hex::decode_to_slice(digits, bytes.as_mut_slice()).map_err(|_| DecodeError::NotHex)?;
        Self::from_bytes(&bytes)
    }

    /// Generates a key. `fill` must fill its buffer with secure random bytes. It is called again if the number is zero,
    /// which has a probability of about 2^-254.
    #[must_use]
    pub fn generate(mut fill: impl FnMut(&mut [u8])) -> Self {
        // 384 random bits, reduced to 254: the probabilities of any two numbers differ by less than one part in 2^130.
        let mut wide = Zeroizing::new([0; 48]);
        loop {
            fill(wide.as_mut_slice());
            let key = Self(reduce(wide.as_slice()));
            if bool::from(key.0.is_nonzero()) {
                return key;
            }
        }
    }

    /// Returns the secret scalar, 32 bytes big-endian. Use it only to write a key file.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(self.0.to_be_bytes().into())
    }

    /// Returns the G1 public key, which contracts aggregate. The operator id is its hash.
    #[must_use]
    pub fn g1(&self) -> G1 {
        G1(multiply_g1(G1Affine::generator(), &self.0))
    }

    /// Returns the key that verifies signatures.
    #[must_use]
    pub fn g2(&self) -> G2 {
        G2(multiply_g2(G2Affine::generator(), &self.0))
    }

    #[must_use]
    pub fn operator_id(&self) -> OperatorId {
        operator_id(&self.g1())
    }

    #[must_use]
    pub fn sign(&self, digest: B256) -> G1 {
        G1(multiply_g1(cached_hash_to_g1(digest).0, &self.0))
    }
}

/// Returns a big-endian number modulo the group order, in constant time.
fn reduce(bytes: &[u8]) -> U256 {
    let bits = bytes.iter().flat_map(|&byte| (0..8_u32).rev().map(move |shift| (byte >> shift) & 1));
    bits.fold(U256::ZERO, |remainder, bit| {
        let next = remainder.wrapping_add(&remainder).wrapping_add(&U256::from_u8(bit));
        next.wrapping_sub(&GROUP_ORDER).ct_select(&next, next.ct_lt(&GROUP_ORDER))
    })
}

#[cfg(test)]
mod tests {
    use ark_bn254::Fr;
    use ark_ff::{BigInteger, PrimeField};
    use eigenshift_types::keccak256;

    use super::*;

    #[test]
    fn reducing_agrees_with_arkworks() {
        let seeded = (0..50_u8).map(|seed| [keccak256([seed]).0, keccak256([seed, 1]).0].concat());
        for bytes in seeded.chain([vec![0xff; 48], Fr::MODULUS.to_bytes_be()]) {
            let expected = Fr::from_be_bytes_mod_order(&bytes).into_bigint().to_bytes_be();
            assert_eq!(reduce(&bytes), U256::from_be_slice(&expected));
        }
    }
}
