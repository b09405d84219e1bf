//! Encodings of points.
//!
//! A G1 coordinate is one field element (`Fq`); a G2 coordinate is two, the real and the imaginary part. Each element has 32 bytes.
//!
//! | encoding | field elements | order | identity |
//! |---|---|---|---|
//! | contracts (EIP-196, EIP-197) | big-endian | x, y; the imaginary part first | all zeros |
//! | arkworks, uncompressed | little-endian | x, y; the real part first | flag |
//! | arkworks, compressed | little-endian | x; the real part first | flag |
//!
//! A coordinate's bytes in arkworks' encodings are thus the contracts' bytes in reverse order. The flags are the two top bits of the last
//! byte, which are unused because a field element has 254 bits.

use ark_bn254::Fq;
use ark_ec::AffineRepr;
use ark_ec::short_weierstrass::{Affine, SWCurveConfig};
use ark_ff::{BigInt, Field, PrimeField};
use eigenshift_types::U256;

use super::points;
use crate::DecodeError;

/// Bytes of one element of the base field. A coordinate of G1 has one, a coordinate of G2 has two.
pub(super) const FIELD_LEN: usize = 32;

/// A group over BN254's base field.
pub(super) trait Group: SWCurveConfig<BaseField: Field<BasePrimeField = Fq>> {}

impl Group for ark_bn254::g1::Config {}
impl Group for ark_bn254::g2::Config {}

/// Returns the number that the bytes encode, big-endian, without reducing it modulo anything.
fn integer(bytes: &[u8; 32]) -> BigInt<4> {
    BigInt::new(U256::from_be_bytes(*bytes).into_limbs())
}

/// Converts `bytes` to an array. Fails unless it has exactly `LEN` bytes.
pub(super) fn to_array<const LEN: usize>(bytes: &[u8]) -> Result<[u8; LEN], DecodeError> {
    bytes.try_into().map_err(|_| DecodeError::Length { expected: LEN, found: bytes.len() })
}

/// Writes a coordinate in the contracts' order.
fn write<F: Field<BasePrimeField = Fq>>(coordinate: F, bytes: &mut [u8]) {
    let limbs = coordinate.to_base_prime_field_elements().flat_map(|element| element.into_bigint().0);
    for (chunk, limb) in bytes.rchunks_exact_mut(8).zip(limbs) {
        chunk.copy_from_slice(&limb.to_be_bytes());
    }
}

/// Reads a coordinate in the contracts' order.
fn read<F: Field<BasePrimeField = Fq>>(bytes: &[u8]) -> Result<F, DecodeError> {
    let elements = bytes.as_chunks().0.iter().rev().map(|element| Fq::from_bigint(integer(element)));
    let elements: Option<Vec<Fq>> = elements.collect();
    elements.and_then(F::from_base_prime_field_elems).ok_or(DecodeError::NotCanonical)
}

/// Encodes a point as contracts do.
pub(super) fn encode<P: Group, const LEN: usize>(point: &Affine<P>) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    if let Some((x, y)) = point.xy() {
        let (first, second) = bytes.split_at_mut(LEN / 2);
        write(x, first);
        write(y, second);
    }
    bytes
}

/// Decodes a point from the contracts' encoding.
pub(super) fn decode_or_identity<P: Group, const LEN: usize>(bytes: &[u8]) -> Result<Affine<P>, DecodeError> {
    let bytes = to_array::<LEN>(bytes)?;
    if bytes == [0; LEN] {
        return Ok(Affine::identity());
    }
    let (x, y) = bytes.split_at(LEN / 2);
    points::from_xy_checked(read(x)?, read(y)?)
}

/// arkworks' flag of the identity.
const IDENTITY: u8 = 0x40;
/// arkworks' flag of a point whose y is the larger of the two square roots.
const LARGER_Y: u8 = 0x80;

fn flags<P: Group>(point: &Affine<P>) -> u8 {
    match point.xy() {
        Some((_, y)) if y <= -y => 0,
        Some(_) => LARGER_Y,
        None => IDENTITY,
    }
}

/// Encodes a point as arkworks does, uncompressed.
pub(super) fn encode_arkworks<P: Group, const LEN: usize>(point: &Affine<P>) -> [u8; LEN] {
    let mut bytes = encode::<P, LEN>(point);
    let (x, y) = bytes.split_at_mut(LEN / 2);
    x.reverse();
    y.reverse();
    with_flags(bytes, flags(point))
}

/// Encodes a point as arkworks does, compressed.
pub(super) fn encode_compressed<P: Group, const LEN: usize>(point: &Affine<P>) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    if let Some((x, _)) = point.xy() {
        write(x, &mut bytes);
        bytes.reverse();
    }
    with_flags(bytes, flags(point))
}

fn with_flags<const LEN: usize>(mut bytes: [u8; LEN], flags: u8) -> [u8; LEN] {
    if let Some(last) = bytes.last_mut() {
        *last |= flags;
    }
    bytes
}

/// Decodes a point from arkworks' uncompressed encoding. Refuses the identity.
pub(super) fn decode_arkworks<P: Group, const LEN: usize>(bytes: &[u8]) -> Result<Affine<P>, DecodeError> {
    let (mut bytes, found) = without_flags::<LEN>(bytes)?;
    let (x, y) = bytes.split_at_mut(LEN / 2);
    x.reverse();
    y.reverse();
    let point = points::from_xy_checked(read(x)?, read(y)?)?;
    // arkworks accepts flags that do not match y. This decoder refuses them: a point must have only one encoding.
    if flags(&point) == found { Ok(point) } else { Err(DecodeError::NotCanonical) }
}

/// Decodes a point from arkworks' compressed encoding. Refuses the identity.
pub(super) fn decode_compressed<P: Group, const LEN: usize>(bytes: &[u8]) -> Result<Affine<P>, DecodeError> {
    let (mut x, flags) = without_flags::<LEN>(bytes)?;
    x.reverse();
    let x = read(&x)?;
    let (smaller_y, larger_y) = Affine::<P>::get_ys_from_x_unchecked(x).ok_or(DecodeError::NotOnCurve)?;
    points::from_xy_checked(x, if flags == LARGER_Y { larger_y } else { smaller_y })
}

/// Returns the bytes with their flags cleared, and the flags. Refuses the identity.
fn without_flags<const LEN: usize>(bytes: &[u8]) -> Result<([u8; LEN], u8), DecodeError> {
    let mut bytes = to_array::<LEN>(bytes)?;
    let mut flags = 0;
    if let Some(last) = bytes.last_mut() {
        flags = *last & (IDENTITY | LARGER_Y);
        *last ^= flags;
    }
    match flags {
        0 | LARGER_Y => Ok((bytes, flags)),
        IDENTITY if bytes == [0; LEN] => Err(DecodeError::Identity),
        _ => Err(DecodeError::NotCanonical),
    }
}
