//! Use keys and signatures without knowing their scheme.
//!
//! A cluster's settings choose one scheme for all its operators. The functions here also accept a mix: aggregation skips the values of
//! other schemes, and no signature verifies under a key of another scheme.

use std::fmt;

use eigenshift_types::{Address, B256, Bytes, OperatorId, keccak256};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::{DecodeError, Scheme, bls12381, bn254, ecdsa};

/// The curve of a cluster's BLS keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub enum Curve {
    /// EigenLayer's curve.
    #[default]
    #[serde(rename = "bn254")]
    Bn254,
    /// The beacon chain's curve.
    #[serde(rename = "bls12-381")]
    Bls12381,
}

impl fmt::Display for Curve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bn254 => "BN254",
            Self::Bls12381 => "BLS12-381",
        })
    }
}

/// An operator's secret key. Zeroised on drop.
#[derive(Debug)]
pub enum SecretKey {
    Bn254(bn254::SecretKey),
    Bls12381(bls12381::SecretKey),
    Ecdsa(ecdsa::SecretKey),
}

/// The public key that a registry stores. For BLS it is in G1, and contracts aggregate it into a quorum's aggregate public key (APK). Only
/// over BN254 does it differ from the verification key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContractKey {
    Bn254(bn254::G1),
    Bls12381(bls12381::PublicKey),
    Ecdsa(Address),
}

/// The key that verifies signatures: in G2 over BN254, in G1 over BLS12-381, and an address for ECDSA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublicKey {
    Bn254(bn254::G2),
    Bls12381(bls12381::PublicKey),
    Ecdsa(Address),
}

/// A signature: in G1 over BN254, in G2 over BLS12-381, and 65 bytes for ECDSA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signature {
    Bn254(bn254::G1),
    Bls12381(bls12381::Signature),
    Ecdsa(ecdsa::Signature),
}

impl From<bn254::SecretKey> for SecretKey {
    fn from(secret: bn254::SecretKey) -> Self {
        Self::Bn254(secret)
    }
}

impl SecretKey {
    /// Creates a key from its scalar, 32 bytes big-endian.
    pub fn from_bytes(scheme: impl Into<Scheme>, bytes: &[u8; 32]) -> Result<Self, DecodeError> {
        match scheme.into() {
            Scheme::Bls(Curve::Bn254) => bn254::SecretKey::from_bytes(bytes).map(Self::Bn254),
            Scheme::Bls(Curve::Bls12381) => bls12381::SecretKey::from_bytes(bytes).map(Self::Bls12381),
            Scheme::Ecdsa => ecdsa::SecretKey::from_bytes(bytes).map(Self::Ecdsa),
        }
    }

    /// Generates a key. `fill` must fill its buffer with secure random bytes.
    #[must_use]
    pub fn generate(scheme: impl Into<Scheme>, fill: impl FnMut(&mut [u8])) -> Self {
        match scheme.into() {
            Scheme::Bls(Curve::Bn254) => Self::Bn254(bn254::SecretKey::generate(fill)),
            Scheme::Bls(Curve::Bls12381) => Self::Bls12381(bls12381::SecretKey::generate(fill)),
            Scheme::Ecdsa => Self::Ecdsa(ecdsa::SecretKey::generate(fill)),
        }
    }

    /// Returns the secret scalar, 32 bytes big-endian. Use it only to write a key file.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<[u8; 32]> {
        match self {
            Self::Bn254(secret) => secret.to_bytes(),
            Self::Bls12381(secret) => secret.to_bytes(),
            Self::Ecdsa(secret) => secret.to_bytes(),
        }
    }

    #[must_use]
    pub fn contract_key(&self) -> ContractKey {
        match self {
            Self::Bn254(secret) => ContractKey::Bn254(secret.g1()),
            Self::Bls12381(secret) => ContractKey::Bls12381(secret.public_key()),
            Self::Ecdsa(secret) => ContractKey::Ecdsa(secret.address()),
        }
    }

    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        match self {
            Self::Bn254(secret) => PublicKey::Bn254(secret.g2()),
            Self::Bls12381(secret) => PublicKey::Bls12381(secret.public_key()),
            Self::Ecdsa(secret) => PublicKey::Ecdsa(secret.address()),
        }
    }

    /// See [`ContractKey::operator_id`].
    #[must_use]
    pub fn operator_id(&self) -> OperatorId {
        self.contract_key().operator_id()
    }

    #[must_use]
    pub fn sign(&self, digest: B256) -> Signature {
        match self {
            Self::Bn254(secret) => Signature::Bn254(secret.sign(digest)),
            Self::Bls12381(secret) => Signature::Bls12381(secret.sign(digest)),
            Self::Ecdsa(secret) => Signature::Ecdsa(secret.sign(digest)),
        }
    }
}

/// Implements the methods that name the scheme of a key or a signature.
macro_rules! schemes {
    ($($name:ident),*) => {$(
        impl $name {
            #[must_use]
            pub const fn scheme(&self) -> Scheme {
                match self {
                    Self::Bn254(_) => Scheme::Bls(Curve::Bn254),
                    Self::Bls12381(_) => Scheme::Bls(Curve::Bls12381),
                    Self::Ecdsa(_) => Scheme::Ecdsa,
                }
            }

            /// Returns the `curve` setting of a cluster with this scheme. ECDSA clusters keep its default, so prefer [`Self::scheme`].
            #[must_use]
            pub const fn curve(&self) -> Curve {
                match self {
                    Self::Bn254(_) | Self::Ecdsa(_) => Curve::Bn254,
                    Self::Bls12381(_) => Curve::Bls12381,
                }
            }
        }
    )*};
}

schemes!(SecretKey, ContractKey, PublicKey, Signature);

/// Implements the methods that public keys and signatures have in common.
macro_rules! points {
    ($name:ident, $first:ty, $second:ty, $decode_ecdsa:path, $ecdsa:ident => $ecdsa_bytes:expr) => {
        impl $name {
            /// Decodes an uncompressed point, and refuses the identity; or decodes an ECDSA value.
            pub fn decode(scheme: impl Into<Scheme>, bytes: &[u8]) -> Result<Self, DecodeError> {
                match scheme.into() {
                    Scheme::Bls(Curve::Bn254) => <$first>::decode(bytes).map(Self::Bn254),
                    Scheme::Bls(Curve::Bls12381) => <$second>::decode(bytes).map(Self::Bls12381),
                    Scheme::Ecdsa => $decode_ecdsa(bytes).map(Self::Ecdsa),
                }
            }

            /// Returns the uncompressed encoding.
            #[must_use]
            pub fn encode(&self) -> Bytes {
                match self {
                    Self::Bn254(point) => Bytes::copy_from_slice(&point.encode()),
                    Self::Bls12381(point) => Bytes::copy_from_slice(&point.encode()),
                    Self::Ecdsa($ecdsa) => Bytes::copy_from_slice(&$ecdsa_bytes),
                }
            }

            /// Returns whether this is the identity point or, for ECDSA, zero. Such a value never verifies.
            #[must_use]
            pub fn is_identity(&self) -> bool {
                match self {
                    Self::Bn254(point) => point.is_identity(),
                    Self::Bls12381(point) => point.is_identity(),
                    Self::Ecdsa($ecdsa) => $ecdsa_bytes.iter().all(|byte| *byte == 0),
                }
            }

            /// Returns the weighted sum of the points of `curve`. Skips all other values.
            #[must_use]
            pub fn weighted_sum(curve: Curve, points: impl IntoIterator<Item = (Self, u64)>) -> Self {
                let points = points.into_iter();
                match curve {
                    Curve::Bn254 => {
                        Self::Bn254(<$first>::weighted_sum(points.filter_map(|(point, weight)| match point {
                            Self::Bn254(point) => Some((point, weight)),
                            Self::Bls12381(_) | Self::Ecdsa(_) => None,
                        })))
                    }
                    Curve::Bls12381 => {
                        Self::Bls12381(<$second>::weighted_sum(points.filter_map(|(point, weight)| match point {
                            Self::Bls12381(point) => Some((point, weight)),
                            Self::Bn254(_) | Self::Ecdsa(_) => None,
                        })))
                    }
                }
            }
        }
    };
}

points!(ContractKey, bn254::G1, bls12381::PublicKey, ecdsa::decode_key, key => key.into_array());
points!(PublicKey, bn254::G2, bls12381::PublicKey, ecdsa::decode_key, key => key.into_array());
points!(Signature, bn254::G1, bls12381::Signature, ecdsa::Signature::decode, signature => signature.encode());

impl ContractKey {
    /// Returns the hash of the key. For BLS, that is the operator's id; see [`Self::id_in_set`] for all schemes.
    #[must_use]
    pub fn operator_id(&self) -> OperatorId {
        match self {
            Self::Bn254(key) => bn254::operator_id(key),
            Self::Bls12381(key) => bls12381::operator_id(key),
            Self::Ecdsa(key) => OperatorId(keccak256(key)),
        }
    }

    /// Returns the id of the operator that registered this key with `account`.
    ///
    /// An ECDSA id also covers the account. A stake registry demands no proof of possession, so two operators may have the same key.
    #[must_use]
    pub fn id_in_set(&self, account: Address) -> OperatorId {
        match self {
            Self::Bn254(_) | Self::Bls12381(_) => self.operator_id(),
            Self::Ecdsa(key) => OperatorId(keccak256([account, *key].concat())),
        }
    }

    /// Returns the Ethereum account that this key controls. `None` for BLS keys.
    #[must_use]
    pub const fn address(&self) -> Option<Address> {
        match self {
            Self::Bn254(_) | Self::Bls12381(_) => None,
            Self::Ecdsa(key) => Some(*key),
        }
    }
}

/// Returns whether the two keys of every pair derive from the same secret key. False if a pair mixes schemes or contains the identity.
#[must_use]
pub fn all_match(keys: &[(ContractKey, PublicKey)]) -> bool {
    let mut pairs = Vec::new();
    for key in keys {
        match key {
            (ContractKey::Bn254(first), PublicKey::Bn254(second)) => pairs.push((*first, *second)),
            (ContractKey::Bls12381(first), PublicKey::Bls12381(second)) if first == second && !first.is_identity() => {}
            (ContractKey::Ecdsa(first), PublicKey::Ecdsa(second)) if first == second && !first.is_zero() => {}
            _ => return false,
        }
    }
    bn254::all_match(&pairs)
}

/// A key prepared for repeated single verifications. A BN254 key carries 12 KiB of precomputed values, which make each
/// verification cheaper. The other schemes have nothing to precompute. Cheap to clone.
#[derive(Clone, Debug)]
pub enum PreparedKey {
    Bn254(bn254::PreparedKey),
    Bls12381(bls12381::PublicKey),
    Ecdsa(Address),
}

impl PreparedKey {
    #[must_use]
    pub fn new(key: PublicKey) -> Self {
        match key {
            PublicKey::Bn254(key) => Self::Bn254(bn254::PreparedKey::new(key)),
            PublicKey::Bls12381(key) => Self::Bls12381(key),
            PublicKey::Ecdsa(key) => Self::Ecdsa(key),
        }
    }

    /// Returns whether the key signed the digest. Always false if the key or the signature is the identity.
    #[must_use]
    pub fn verify(&self, digest: B256, signature: &Signature) -> bool {
        match (self, signature) {
            (Self::Bn254(key), Signature::Bn254(signature)) => key.verify(digest, signature),
            (Self::Bls12381(key), Signature::Bls12381(signature)) => bls12381::verify(key, digest, signature),
            (Self::Ecdsa(key), Signature::Ecdsa(signature)) => ecdsa::verify(key, digest, signature),
            _ => false,
        }
    }
}

/// Returns whether the key signed the digest. Always false if the key or the signature is the identity.
#[must_use]
pub fn verify(key: &PublicKey, digest: B256, signature: &Signature) -> bool {
    match (key, signature) {
        (PublicKey::Bn254(key), Signature::Bn254(signature)) => bn254::verify(key, digest, signature),
        (PublicKey::Bls12381(key), Signature::Bls12381(signature)) => bls12381::verify(key, digest, signature),
        (PublicKey::Ecdsa(key), Signature::Ecdsa(signature)) => ecdsa::verify(key, digest, signature),
        _ => false,
    }
}

/// Returns for each signature whether it is valid. The digests may differ.
#[must_use]
pub fn verify_each(signatures: &[(PublicKey, B256, Signature)]) -> Vec<bool> {
    let mut bn254_positions = Vec::new();
    let mut over_bn254 = Vec::new();
    let mut bls12381_positions = Vec::new();
    let mut over_bls12381 = Vec::new();
    let mut verdicts = vec![false; signatures.len()];
    for (position, (signature, verdict)) in signatures.iter().zip(&mut verdicts).enumerate() {
        match signature {
            (PublicKey::Bn254(key), digest, Signature::Bn254(signature)) => {
                bn254_positions.push(position);
                over_bn254.push((*key, *digest, *signature));
            }
            (PublicKey::Bls12381(key), digest, Signature::Bls12381(signature)) => {
                bls12381_positions.push(position);
                over_bls12381.push((*key, *digest, *signature));
            }
            // ECDSA has no batch verification.
            (key, digest, signature) => *verdict = verify(key, *digest, signature),
        }
    }
    let bn254_verdicts = bn254_positions.into_iter().zip(bn254::verify_each(&over_bn254));
    let bls12381_verdicts = bls12381_positions.into_iter().zip(bls12381::verify_each(&over_bls12381));
    for (position, valid) in bn254_verdicts.chain(bls12381_verdicts) {
        if let Some(verdict) = verdicts.get_mut(position) {
            *verdict = valid;
        }
    }
    verdicts
}
