//! Scalar multiplication of a few points, for small batches. It is not constant-time: secret keys use `constant_time`.
//!
//! A scalar is given as `low + high * w` (GLV; `combine` explains `w`), which halves the doublings. All terms share their
//! doublings (Straus), and the halves are in windowed non-adjacent form (wNAF), so only one digit in five needs an addition.
//!
//! arkworks' GLV multiplication has no windows.

use ark_ec::CurveGroup;
use ark_ec::short_weierstrass::{Affine, Projective};
use ark_ff::AdditiveGroup;

use super::combine::Endomorphism;

/// A nonzero digit is 1, 3, 5 or 7, with either sign.
const ODD_MULTIPLES: usize = 4;
/// One digit for each bit of a half, and one for the carry.
const DIGITS: usize = 65;

/// Multiplies each point by its scalar, given as `[low, high]`, and returns the sum.
pub(super) fn multiply<P: Endomorphism>(terms: &[(Affine<P>, [u64; 2])]) -> Projective<P> {
    let beta = P::beta();
    let multiples: Vec<Projective<P>> = terms.iter().flat_map(|(point, _)| odd_multiples(*point)).collect();
    let multiples = Projective::normalize_batch(&multiples);
    let digits: Vec<_> = terms.iter().map(|(_, halves)| halves.map(wnaf)).collect();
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
fn wnaf(number: u64) -> [i8; DIGITS] {
    let mut number = i128::from(number);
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
    use super::*;

    #[test]
    fn the_digits_of_a_number_reconstruct_it() {
        let seeded = (0..2_000_u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        for number in seeded.chain([1, 1 << 63, 9 << 60, u64::MAX]) {
            let value = wnaf(number).iter().rev().fold(0_i128, |sum, digit| 2 * sum + i128::from(*digit));
            assert_eq!(value, i128::from(number));
        }
    }
}
