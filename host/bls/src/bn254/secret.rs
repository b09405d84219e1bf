//! An operator's secret key.

use std::fmt;

use ark_bn254::{Fr, G1Affine, G2Affine};
use ark_ec::{AffineRepr, CurveGroup};
use ark_ff::{PrimeField, Zero};
use eigenshift_types::{B256, OperatorId};
use zeroize::{Zeroize, Zeroizing};

use super::encoding::integer;
use super::hash::cached_hash_to_g1;
use super::multiply::{multiply, split};
use super::{G1, G2, operator_id};
use crate::DecodeError;

/// A scalar from 1 to the group order minus 1. Zeroised on drop.
///
/// Use one key per AVS. If two AVSs share a key, a signature for one of them also counts for the other.
pub struct SecretKey(Fr);

impl Drop for SecretKey {
    fn drop(&mut self) {
        self.0.zeroize();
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
        match Fr::from_bigint(integer(bytes)) {
            Some(scalar) if !scalar.is_zero() => Ok(Self(scalar)),
            _ => Err(DecodeError::SecretOutOfRange),
        }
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
            let scalar = Fr::from_be_bytes_mod_order(wide.as_slice());
            if !scalar.is_zero() {
                return Self(scalar);
            }
        }
    }

    /// Returns the secret scalar, 32 bytes big-endian. Use it only to write a key file.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<[u8; 32]> {
        let mut bytes = Zeroizing::new([0; 32]);
        let mut number = self.0.into_bigint();
        for (chunk, limb) in bytes.rchunks_exact_mut(8).zip(number.0) {
            chunk.copy_from_slice(&limb.to_be_bytes());
        }
        number.zeroize();
        bytes
    }

    /// Returns the G1 public key, which contracts aggregate. The operator id is its hash.
    #[must_use]
    pub fn g1(&self) -> G1 {
        G1((G1Affine::generator() * self.0).into_affine())
    }

    /// Returns the key that verifies signatures.
    #[must_use]
    pub fn g2(&self) -> G2 {
        G2((G2Affine::generator() * self.0).into_affine())
    }

    #[must_use]
    pub fn operator_id(&self) -> OperatorId {
        operator_id(&self.g1())
    }

    #[must_use]
    pub fn sign(&self, digest: B256) -> G1 {
        G1(multiply(&[(cached_hash_to_g1(digest).0, split(&self.0))]).into_affine())
    }
}
