//! Scalar multiplication of a few points, for signatures and small batches.
//!
//! A scalar is split into `low + high * w` (GLV; `combine` explains `w`), which halves the doublings. All terms share their
//! doublings (Straus), and the halves are in windowed non-adjacent form (wNAF), so only one digit in five needs an addition.
//!
//! arkworks' GLV multiplication has no windows, and leaves copies of the scalar on the heap.

use alloy_primitives::aliases::{U256, U512};
use ark_bn254::Fr;
use ark_ec::CurveGroup;
use ark_ec::short_weierstrass::{Affine, Projective};
use ark_ff::{AdditiveGroup, PrimeField};
use zeroize::Zeroizing;

use super::combine::Endomorphism;

/// A nonzero digit is 1, 3, 5 or 7, with either sign.
const ODD_MULTIPLES: usize = 4;
const DIGITS: usize = 128;

/// Returns `[low, high]` with `scalar = low + high * w`. Both magnitudes are below 7/8 of 2^127.
pub(super) fn split(scalar: &Fr) -> [i128; 2] {
    // `(A, -B)` and `(B, C)` are a reduced basis of the pairs that stand for zero. `A * C + B * B` is the group order.
    const A: i128 = 147_946_756_881_789_319_000_765_030_803_803_410_728;
    const B: i128 = 9_931_322_734_385_697_763;
    const C: i128 = A + B;
    let scalar = U512::from(U256::from_limbs(scalar.into_bigint().0));
    let order = U512::from(U256::from_limbs(Fr::MODULUS.0));
    let truncated = |number: U512| number.wrapping_to::<u128>().cast_signed();
    let [first, second] = [C, B].map(|factor| truncated(scalar * U512::from(factor) / order));
    // The products overflow, but the differences fit.
    let low = truncated(scalar).wrapping_sub(first.wrapping_mul(A)).wrapping_sub(second.wrapping_mul(B));
    let high = first.wrapping_mul(B).wrapping_sub(second.wrapping_mul(C));
    [low, high]
}

/// Multiplies each point by its scalar, given as by [`split`], and returns the sum.
pub(super) fn multiply<P: Endomorphism>(terms: &[(Affine<P>, [i128; 2])]) -> Projective<P> {
    let beta = P::beta();
    let multiples: Vec<Projective<P>> = terms.iter().flat_map(|(point, _)| odd_multiples(*point)).collect();
    let multiples = Projective::normalize_batch(&multiples);
    let digits: Zeroizing<Vec<_>> = Zeroizing::new(terms.iter().map(|(_, halves)| halves.map(wnaf)).collect());
    let mut sum = Projective::<P>::ZERO;
    for position in (0..DIGITS).rev() {
        sum.double_in_place();
        for ([low, high], table) in digits.iter().zip(multiples.chunks(ODD_MULTIPLES)) {
            let select = |digits: &[i8; DIGITS]| {
                let digit = *digits.get(position).filter(|digit| **digit != 0)?;
                let point = *table.get(usize::from(digit.unsigned_abs() / 2))?;
                Some(if digit < 0 { -point } else { point })
            };
            if let Some(point) = select(low) {
                sum += point;
            }
            if let Some(mut point) = select(high) {
                point.x *= beta;
                sum += point;
            }
        }
    }
    sum
}

fn odd_multiples<P: Endomorphism>(point: Affine<P>) -> [Projective<P>; ODD_MULTIPLES] {
    let double = Projective::from(point).double();
    let triple = double + point;
    let quintuple = triple + double;
    [point.into(), triple, quintuple, quintuple + double]
}

/// Returns the binary digits of a number, least significant first. Three zeros follow each nonzero digit.
fn wnaf(mut number: i128) -> [i8; DIGITS] {
    std::array::from_fn(|_| {
        let [byte, ..] = number.to_le_bytes();
        // The shifts extend the sign of the lowest four bits.
        let digit = if byte % 2 == 1 { byte.cast_signed() << 4 >> 4 } else { 0 };
        number = (number - i128::from(digit)) >> 1;
        digit
    })
}

#[cfg(test)]
mod tests {
    use ark_bn254::g1;
    use ark_ec::scalar_mul::glv::GLVConfig;
    use ark_ff::Field;
    use eigenshift_types::keccak256;

    use super::*;
    use crate::bn254::hash_to_g1;

    const W: Fr = <g1::Config as GLVConfig>::LAMBDA;

    fn scalars(random: u32) -> impl Iterator<Item = Fr> {
        let powers = [0, 63, 64, 126, 127, 128, 253].map(|bits| Fr::from(2).pow([bits]));
        let edges = powers.into_iter().chain([W]).flat_map(|edge| [edge - Fr::ONE, edge, -edge]);
        edges.chain((0..random).map(|seed| Fr::from_be_bytes_mod_order(keccak256(seed.to_be_bytes()).as_slice())))
    }

    #[test]
    fn the_halves_of_a_scalar_are_short_and_their_digits_reconstruct_it() {
        let value = |half| wnaf(half).iter().rev().fold(Fr::ZERO, |sum, digit| sum.double() + Fr::from(*digit));
        for scalar in scalars(2_000) {
            let [low, high] = split(&scalar);
            assert!(low.abs().max(high.abs()) < i128::MAX / 8 * 7, "{scalar}");
            assert_eq!(value(low) + value(high) * W, scalar);
        }
    }

    #[test]
    fn a_product_equals_that_of_double_and_add() {
        for scalar in scalars(100) {
            let point = hash_to_g1(keccak256(scalar.to_string())).0;
            assert_eq!(multiply(&[(point, split(&scalar))]), point * scalar, "{scalar}");
        }
    }
}
