//! The points of both groups.

use std::collections::BTreeMap;

use ark_bn254::{G1Affine, G2Affine};
use ark_ec::short_weierstrass::{Affine, Projective, SWCurveConfig};
use ark_ec::{AffineRepr, CurveGroup, PrimeGroup};
use ark_ff::AdditiveGroup;

use super::encoding::{self, FIELD_LEN};
use crate::DecodeError;

/// Returns the point with these coordinates if it is in the prime-order group.
pub(super) fn from_xy_checked<P: SWCurveConfig>(x: P::BaseField, y: P::BaseField) -> Result<Affine<P>, DecodeError> {
    let point = Affine::<P>::new_unchecked(x, y);
    if !point.is_on_curve() {
        Err(DecodeError::NotOnCurve)
    } else if !point.is_in_correct_subgroup_assuming_on_curve() {
        Err(DecodeError::NotInSubgroup)
    } else {
        Ok(point)
    }
}

/// Returns the weighted sum of points. Converts to affine coordinates once, at the end, because that is the
/// expensive step.
fn weighted_sum<P: SWCurveConfig>(points: impl Iterator<Item = (Affine<P>, u64)>) -> Affine<P> {
    // There are few different weights, so points of equal weight are summed first and multiplied once.
    let mut by_weight: BTreeMap<u64, Projective<P>> = BTreeMap::new();
    for (point, weight) in points {
        *by_weight.entry(weight).or_insert(Projective::ZERO) += point;
    }
    let weighted = |(weight, sum): (u64, Projective<P>)| if weight == 1 { sum } else { sum.mul_bigint([weight]) };
    by_weight.into_iter().map(weighted).sum::<Projective<P>>().into_affine()
}

/// Defines a point type over arkworks' affine point.
macro_rules! point {
    ($(#[$doc:meta])* $name:ident, $affine:ty, $compressed:expr) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash)]
        pub struct $name(pub(super) $affine);

        impl $name {
            /// Length in bytes of the uncompressed encoding.
            pub const LEN: usize = 2 * Self::COMPRESSED_LEN;
            /// Length in bytes of the compressed encoding.
            pub const COMPRESSED_LEN: usize = $compressed;

            /// Returns the identity, which is the sum of no points.
            #[must_use]
            pub fn identity() -> Self {
                Self(<$affine>::identity())
            }

            /// Returns the generator that EigenLayer's contracts use.
            #[must_use]
            pub fn generator() -> Self {
                Self(<$affine>::generator())
            }

            #[must_use]
            pub fn is_identity(&self) -> bool {
                self.0.is_zero()
            }

            #[must_use]
            pub fn mul_small(&self, times: u64) -> Self {
                Self::weighted_sum([(*self, times)])
            }

            /// Returns the weighted sum of points. Much faster than adding one by one.
            #[must_use]
            pub fn weighted_sum(points: impl IntoIterator<Item = (Self, u64)>) -> Self {
                Self(weighted_sum(points.into_iter().map(|(point, weight)| (point.0, weight))))
            }

            /// Encodes the point as contracts do.
            #[must_use]
            pub fn encode(&self) -> [u8; Self::LEN] {
                encoding::encode(&self.0)
            }

            /// Decodes one operator's key or signature from the contracts' encoding. Refuses the identity.
            pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
                let point = Self::decode_or_identity(bytes)?;
                if point.is_identity() { Err(DecodeError::Identity) } else { Ok(point) }
            }

            /// Decodes an aggregate key or signature, which may be the identity, from the contracts' encoding.
            pub fn decode_or_identity(bytes: &[u8]) -> Result<Self, DecodeError> {
                encoding::decode_or_identity::<_, { Self::LEN }>(bytes).map(Self)
            }

            /// Encodes the point as arkworks does, compressed.
            #[must_use]
            pub fn encode_compressed(&self) -> [u8; Self::COMPRESSED_LEN] {
                encoding::encode_compressed(&self.0)
            }

            /// Decodes one operator's key or signature from arkworks' compressed encoding. Refuses the identity.
            pub fn decode_compressed(bytes: &[u8]) -> Result<Self, DecodeError> {
                encoding::decode_compressed::<_, { Self::COMPRESSED_LEN }>(bytes).map(Self)
            }

            /// Encodes the point as arkworks does, uncompressed. eigensdk-rs writes this encoding.
            #[must_use]
            pub fn encode_arkworks(&self) -> [u8; Self::LEN] {
                encoding::encode_arkworks(&self.0)
            }

            /// Decodes one operator's key or signature from arkworks' uncompressed encoding. Refuses the identity.
            pub fn decode_arkworks(bytes: &[u8]) -> Result<Self, DecodeError> {
                encoding::decode_arkworks::<_, { Self::LEN }>(bytes).map(Self)
            }
        }

        impl std::ops::Add for $name {
            type Output = Self;

            fn add(self, other: Self) -> Self {
                Self((self.0 + other.0).into_affine())
            }
        }

        impl std::ops::Neg for $name {
            type Output = Self;

            fn neg(self) -> Self {
                Self(-self.0)
            }
        }

        impl std::iter::Sum for $name {
            fn sum<I: Iterator<Item = Self>>(points: I) -> Self {
                Self::weighted_sum(points.map(|point| (point, 1)))
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), hex::encode(self.encode()))
            }
        }
    };
}

point! {
    /// A point of G1: a signature, or a G1 public key, which contracts aggregate into a quorum's aggregate public key (APK).
    G1, G1Affine, FIELD_LEN
}

point! {
    /// A point of G2: a verification key.
    G2, G2Affine, 2 * FIELD_LEN
}

impl G2 {
    /// Encodes the point as eigensdk-go does: like the contracts, but with the real part of each coordinate first.
    #[must_use]
    pub fn encode_real_first(&self) -> [u8; Self::LEN] {
        swap_parts(self.encode())
    }

    /// Decodes one operator's key from eigensdk-go's encoding. The bytes do not tell which encoding they are in, but
    /// almost always only one of the two gives a point of the curve. Refuses the identity.
    pub fn decode_real_first(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::decode(&swap_parts(encoding::to_array(bytes)?))
    }
}

/// Swaps the real and the imaginary part of each coordinate.
fn swap_parts(mut point: [u8; G2::LEN]) -> [u8; G2::LEN] {
    for coordinate in point.chunks_exact_mut(2 * FIELD_LEN) {
        coordinate.rotate_left(FIELD_LEN);
    }
    point
}

#[cfg(test)]
mod tests {
    use ark_bn254::Fq2;

    use super::*;

    #[test]
    fn a_point_of_the_curve_outside_the_group_is_refused_in_every_encoding() {
        let outside = (1_u64..)
            .find_map(|n| {
                let (y, _) = G2Affine::get_ys_from_x_unchecked(Fq2::from(n))?;
                let point = G2Affine::new_unchecked(Fq2::from(n), y);
                (!point.is_in_correct_subgroup_assuming_on_curve()).then_some(G2(point))
            })
            .unwrap();
        assert!(outside.0.is_on_curve());
        assert_eq!(G2::decode(&outside.encode()), Err(DecodeError::NotInSubgroup));
        assert_eq!(G2::decode_or_identity(&outside.encode()), Err(DecodeError::NotInSubgroup));
        assert_eq!(G2::decode_real_first(&outside.encode_real_first()), Err(DecodeError::NotInSubgroup));
        assert_eq!(G2::decode_compressed(&outside.encode_compressed()), Err(DecodeError::NotInSubgroup));
        assert_eq!(G2::decode_arkworks(&outside.encode_arkworks()), Err(DecodeError::NotInSubgroup));
    }
}
