//! Keys and signatures as curve points.

use std::collections::BTreeMap;
use std::fmt;

use blst::{BLST_ERROR, MultiPoint, min_pk};

use crate::DecodeError;

fn decode_error(error: BLST_ERROR) -> DecodeError {
    match error {
        BLST_ERROR::BLST_POINT_NOT_ON_CURVE => DecodeError::NotOnCurve,
        BLST_ERROR::BLST_POINT_NOT_IN_GROUP => DecodeError::NotInSubgroup,
        BLST_ERROR::BLST_PK_IS_INFINITY => DecodeError::Identity,
        _ => DecodeError::NotCanonical,
    }
}

pub(super) fn check_length(bytes: &[u8], expected: usize) -> Result<(), DecodeError> {
    if bytes.len() == expected { Ok(()) } else { Err(DecodeError::Length { expected, found: bytes.len() }) }
}

/// Defines a point type over a point type of blst.
macro_rules! point {
    ($(#[$doc:meta])* $name:ident, $inner:ty, $affine:ty, $len:literal, $compressed:literal, $validate:expr) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq)]
        pub struct $name(pub(super) $inner);

        impl $name {
            /// Length in bytes of the uncompressed encoding.
            pub const LEN: usize = $len;
            /// Length in bytes of the compressed encoding.
            pub const COMPRESSED_LEN: usize = $compressed;

            /// Decodes an uncompressed point. Refuses the identity.
            pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
                check_length(bytes, Self::LEN)?;
                Self::validate_decoded(<$inner>::deserialize(bytes))
            }

            /// Decodes a compressed point. Refuses the identity.
            pub fn decode_compressed(bytes: &[u8]) -> Result<Self, DecodeError> {
                check_length(bytes, Self::COMPRESSED_LEN)?;
                Self::validate_decoded(<$inner>::uncompress(bytes))
            }

            fn validate_decoded(point: Result<$inner, BLST_ERROR>) -> Result<Self, DecodeError> {
                let point = point.map_err(decode_error)?;
                let validate: fn(&$inner) -> Result<(), BLST_ERROR> = $validate;
                validate(&point).map_err(decode_error)?;
                Ok(Self(point))
            }

            /// Returns the uncompressed encoding.
            #[must_use]
            pub fn encode(&self) -> [u8; Self::LEN] {
                self.0.serialize()
            }

            #[must_use]
            pub fn encode_compressed(&self) -> [u8; Self::COMPRESSED_LEN] {
                self.0.compress()
            }

            /// Returns the identity, which is the sum of no points.
            #[must_use]
            pub fn identity() -> Self {
                Self(<$inner>::from(<$affine>::default()))
            }

            #[must_use]
            pub fn is_identity(&self) -> bool {
                *self == Self::identity()
            }

            /// Returns the weighted sum of points.
            #[must_use]
            pub fn weighted_sum(points: impl IntoIterator<Item = (Self, u64)>) -> Self {
                // There are few different weights, so points of equal weight are summed first and multiplied once.
                let mut by_weight: BTreeMap<u64, Vec<$inner>> = BTreeMap::new();
                for (point, weight) in points.into_iter().filter(|(_, weight)| *weight > 0) {
                    by_weight.entry(weight).or_default().push(point.0);
                }
                let weighted = |(weight, points): (u64, Vec<$inner>)| {
                    let sum = Self::sum(&points);
                    let needs_no_scaling = weight == 1 || sum.is_identity();
                    if needs_no_scaling { sum.0 } else { Self::combine(&[sum.0], &weight.to_le_bytes(), 64).0 }
                };
                Self::sum(&by_weight.into_iter().map(weighted).collect::<Vec<_>>())
            }

            fn sum(points: &[$inner]) -> Self {
                // blst panics if there are no points.
                if points.is_empty() { Self::identity() } else { Self(<$inner>::from_aggregate(&points.add())) }
            }

            /// Multi-scalar multiplication. Each scalar has `bits` bits, little-endian.
            pub(super) fn combine(points: &[$inner], scalars: &[u8], bits: usize) -> Self {
                // blst panics if the lengths do not match.
                if points.is_empty() || bits == 0 || scalars.len() < points.len() * bits.div_ceil(8) {
                    return Self::identity();
                }
                Self(<$inner>::from_aggregate(&points.mult(scalars, bits)))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), hex::encode(self.encode_compressed()))
            }
        }
    };
}

point! {
    /// A verification key: a point of G1.
    PublicKey, min_pk::PublicKey, blst::blst_p1_affine, 96, 48, min_pk::PublicKey::validate
}

point! {
    /// A signature: a point of G2.
    Signature, min_pk::Signature, blst::blst_p2_affine, 192, 96, |signature| signature.validate(true)
}
