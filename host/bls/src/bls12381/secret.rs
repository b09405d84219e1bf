//! An operator's secret key.

use std::fmt;

use blst::min_pk;
use eigenshift_types::{B256, OperatorId};
use zeroize::Zeroizing;

use super::{PublicKey, SIGNATURE_DST, Signature, operator_id};
use crate::DecodeError;

/// A scalar from 1 to the group order minus 1. Zeroised on drop.
///
/// Use one key per AVS. If two AVSs share a key, a signature for one of them also counts for the other.
pub struct SecretKey(min_pk::SecretKey);

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey(..)")
    }
}

impl SecretKey {
    /// Creates a key from its scalar, 32 bytes big-endian.
    pub fn from_bytes(bytes: &[u8; 32]) -> Result<Self, DecodeError> {
        min_pk::SecretKey::from_bytes(bytes).map(Self).map_err(|_| DecodeError::SecretOutOfRange)
    }

    /// Generates a key. `fill` must fill its buffer with secure random bytes.
    #[must_use]
    pub fn generate(mut fill: impl FnMut(&mut [u8])) -> Self {
        let mut material = Zeroizing::new([0; 48]);
        loop {
            fill(material.as_mut_slice());
            // `key_gen` fails only if the material is too short, so this loop runs once.
            if let Ok(secret) = min_pk::SecretKey::key_gen(material.as_slice(), &[]) {
                return Self(secret);
            }
        }
    }

    /// Returns the secret scalar, 32 bytes big-endian. Use it only to write a key file.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(self.0.to_bytes())
    }

    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        PublicKey(self.0.sk_to_pk())
    }

    #[must_use]
    pub fn operator_id(&self) -> OperatorId {
        operator_id(&self.public_key())
    }

    #[must_use]
    pub fn sign(&self, digest: B256) -> Signature {
        Signature(self.0.sign(digest.as_slice(), SIGNATURE_DST, &[]))
    }
}
