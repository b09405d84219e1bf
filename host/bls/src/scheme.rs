//! Signature schemes, and how each combines the signatures of a certificate.

use std::fmt;

use eigenshift_types::{Bytes, RegistryKind};
use serde::{Deserialize, Serialize};

use crate::{Curve, DecodeError, PublicKey, Signature, ecdsa};

/// The signature scheme of a cluster. It follows from the registry, and never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Scheme {
    /// ECDSA over secp256k1.
    #[serde(rename = "ecdsa")]
    Ecdsa,
    /// BLS. Encoded as the name of its curve.
    #[serde(untagged)]
    Bls(Curve),
}

impl Default for Scheme {
    fn default() -> Self {
        Self::Bls(Curve::default())
    }
}

impl From<Curve> for Scheme {
    fn from(curve: Curve) -> Self {
        Self::Bls(curve)
    }
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bls(curve) => curve.fmt(f),
            Self::Ecdsa => f.write_str("ECDSA"),
        }
    }
}

impl Scheme {
    /// Returns the scheme of a registry. `curve` applies only if the registry holds BLS keys.
    #[must_use]
    pub const fn of(registry: RegistryKind, curve: Curve) -> Self {
        if registry.is_ecdsa() { Self::Ecdsa } else { Self::Bls(curve) }
    }

    /// Returns the curve over which keys and signatures can be added up. `None` if the scheme has no aggregation.
    #[must_use]
    pub const fn curve(self) -> Option<Curve> {
        match self {
            Self::Bls(curve) => Some(curve),
            Self::Ecdsa => None,
        }
    }

    /// Returns whether a key has exactly one valid signature for each digest. An ECDSA signer may choose among many.
    #[must_use]
    pub const fn has_unique_signatures(self) -> bool {
        matches!(self, Self::Bls(_))
    }

    /// Returns a certificate's signature: the weighted sum of BLS signatures, or the concatenation of ECDSA signatures in the given order.
    #[must_use]
    pub fn combine(self, signatures: impl IntoIterator<Item = (Signature, u64)>) -> Bytes {
        match self {
            Self::Bls(curve) => Signature::weighted_sum(curve, signatures).encode(),
            Self::Ecdsa => signatures.into_iter().flat_map(|(signature, _)| signature.encode()).collect(),
        }
    }

    /// Decodes the result of [`Self::combine`], given the signers' keys with the same order and weights. The certificate is valid if each
    /// returned key verifies the signature beside it.
    pub fn split(self, keys: &[(PublicKey, u64)], combined: &[u8]) -> Result<Vec<(PublicKey, Signature)>, DecodeError> {
        match self {
            Self::Bls(curve) => {
                let signature = Signature::decode(curve, combined)?;
                Ok(vec![(PublicKey::weighted_sum(curve, keys.iter().copied()), signature)])
            }
            Self::Ecdsa => {
                let expected = keys.len().max(1) * ecdsa::Signature::LEN;
                if combined.len() != expected || keys.is_empty() {
                    return Err(DecodeError::EcdsaLength { expected, found: combined.len() });
                }
                let pairs = keys.iter().zip(combined.chunks(ecdsa::Signature::LEN));
                pairs.map(|((key, _), bytes)| Ok((*key, Signature::decode(self, bytes)?))).collect()
            }
        }
    }
}
