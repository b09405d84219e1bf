//! Multi-scalar multiplication by random coefficients. This is the expensive part of checking a batch.
//!
//! A coefficient is `low + high * w`. `low` and `high` have 64 bits; `w` is a cube root of unity modulo the group order.
//! Multiplying a point by `w` takes one field multiplication (the curve's endomorphism), so a coefficient of 128 random
//! bits needs only the doublings of a 64-bit number. Different pairs `(low, high)` give different coefficients: if
//! `a + b * w = 0` modulo the order `r`, then `r` divides the norm `a^2 - a*b + b^2`. For `|a|, |b| < 2^64` the norm is
//! below `3 * 2^128 < r`, and it is zero only for `a = b = 0`.
//!
//! A large sum uses the bucket method (Pippenger) with signed windows. The points of all buckets are summed in affine coordinates, in rounds.
//! The additions of one round share one inversion, so an addition takes about six multiplications instead of ten.

use ark_bn254::{g1, g2};
use ark_ec::short_weierstrass::{Affine, Projective, SWCurveConfig};
use ark_ec::{AffineRepr, VariableBaseMSM, scalar_mul::glv::GLVConfig};
use ark_ff::{AdditiveGroup, Field};

use super::multiply::multiply;

/// A random coefficient: `low + high * w`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Coefficient {
    pub(super) low: u64,
    pub(super) high: u64,
}

/// A group in which multiplying a point by `w` multiplies its x coordinate by `beta`.
pub(super) trait Endomorphism: SWCurveConfig {
    fn beta() -> Self::BaseField;
}

impl Endomorphism for g1::Config {
    fn beta() -> Self::BaseField {
        Self::ENDO_COEFFS.first().copied().unwrap_or_default()
    }
}

impl Endomorphism for g2::Config {
    /// In G2, arkworks' coefficient corresponds to `w^2`. So its square corresponds to `w^4`, which is `w`.
    fn beta() -> Self::BaseField {
        Self::ENDO_COEFFS.first().copied().unwrap_or_default().square()
    }
}

/// Number of terms summed at a time, which bounds memory use.
const CHUNK_TERMS: usize = 1 << 12;

/// Below this number of point pairs, sharing an inversion saves nothing.
const MIN_PAIRS: usize = 24;

/// Below this number of points, [`multiply`] is faster than the bucket method.
const MIN_BUCKET_POINTS: usize = 12;

/// Multiplies each point by its coefficient and returns the sum. Ignores the excess of the longer slice.
pub(super) fn combine<P: Endomorphism>(points: &[Affine<P>], coefficients: &[Coefficient]) -> Projective<P> {
    let pairs = points.iter().zip(coefficients).filter(|(point, _)| !point.is_zero());
    if points.len() < MIN_BUCKET_POINTS {
        let terms = pairs.map(|(point, &Coefficient { low, high })| (*point, [low, high]));
        return multiply(&terms.collect::<Vec<_>>());
    }
    let beta = P::beta();
    let terms: Vec<(Affine<P>, u64)> = pairs
        .flat_map(|(point, coefficient)| {
            let times_w = Affine::<P>::new_unchecked(point.x * beta, point.y);
            [(*point, coefficient.low), (times_w, coefficient.high)]
        })
        .collect();
    terms.chunks(CHUNK_TERMS).map(sum_of_products).sum()
}

fn sum_of_products<P: SWCurveConfig>(terms: &[(Affine<P>, u64)]) -> Projective<P> {
    let width = best_width(terms.len());
    let mut buckets = Buckets::fill(terms, width);
    while buckets.halve() {}
    let per_window = 1 << (width - 1);
    let mut sum = Projective::<P>::ZERO;
    for window in (0..windows(width)).rev() {
        for _ in 0..width {
            sum.double_in_place();
        }
        // Each bucket must be weighted by its digit. `running` sums the buckets from the highest digit down, and
        // `total` sums `running` after each bucket. So the bucket of digit 3 is in `total` three times.
        let mut running = Projective::<P>::ZERO_BUCKET;
        let mut total = Projective::<P>::ZERO_BUCKET;
        for digit in (0..per_window).rev() {
            for point in buckets.get(window * per_window + digit) {
                running += point;
            }
            total += &running;
        }
        sum += &total;
    }
    sum
}

/// Lists of points, stored one after the other in one vector.
struct Buckets<P: SWCurveConfig> {
    points: Vec<Affine<P>>,
    /// Start of each list, and the end of the last one.
    starts: Vec<usize>,
}

impl<P: SWCurveConfig> Buckets<P> {
    /// In each window, puts each point into the bucket of its scalar's digit. A negative digit negates the point.
    fn fill(terms: &[(Affine<P>, u64)], width: usize) -> Self {
        let per_window = 1 << (width - 1);
        let mut lists = vec![Vec::new(); windows(width) * per_window];
        for (point, number) in terms {
            for (window, digit) in signed_digits(*number, width).enumerate() {
                // Digit 1 belongs to the first bucket, digit 0 to none.
                let bucket = (digit.unsigned_abs() as usize).checked_sub(1).map(|index| window * per_window + index);
                if let Some(list) = bucket.and_then(|bucket| lists.get_mut(bucket)) {
                    list.push(if digit < 0 { -*point } else { *point });
                }
            }
        }
        let mut points = Vec::new();
        let mut starts = vec![0];
        for list in lists {
            points.extend(list);
            starts.push(points.len());
        }
        Self { points, starts }
    }

    fn get(&self, bucket: usize) -> &[Affine<P>] {
        let range = self.starts.get(bucket).zip(self.starts.get(bucket + 1));
        range.and_then(|(start, end)| self.points.get(*start..*end)).unwrap_or_default()
    }

    /// Pairs up the points of each bucket and replaces each pair by its sum. All pairs share one inversion. If there
    /// are too few pairs, does nothing and returns false.
    fn halve(&mut self) -> bool {
        let lists = || {
            self.starts.windows(2).filter_map(|bounds| match bounds {
                [start, end] => self.points.get(*start..*end),
                _ => None,
            })
        };
        let pairs: usize = lists().map(|list| list.len() / 2).sum();
        if pairs < MIN_PAIRS {
            return false;
        }
        let mut divisors: Vec<P::BaseField> = Vec::with_capacity(pairs);
        divisors.extend(lists().flat_map(|list| list.as_chunks::<2>().0).map(|[a, b]| divisor(a, b)));
        ark_ff::batch_inversion(&mut divisors);
        let mut inverses = divisors.into_iter();
        let mut points = Vec::with_capacity(self.points.len() - pairs);
        let mut starts = vec![0];
        for list in lists() {
            let (pairs, rest) = list.as_chunks::<2>();
            let sums = pairs.iter().zip(inverses.by_ref()).filter_map(|([a, b], inverse)| sum(a, b, inverse));
            points.extend(sums);
            points.extend(rest);
            starts.push(points.len());
        }
        *self = Self { points, starts };
        true
    }
}

/// Returns the denominator of the slope of the line through two points; zero if the points cancel out.
fn divisor<P: SWCurveConfig>(a: &Affine<P>, b: &Affine<P>) -> P::BaseField {
    if a.x != b.x {
        b.x - a.x
    } else if a.y == b.y {
        a.y.double()
    } else {
        P::BaseField::ZERO
    }
}

/// Adds two points that are not the identity, given the inverse of their [`divisor`]. Returns `None` if the sum is the
/// identity.
fn sum<P: SWCurveConfig>(a: &Affine<P>, b: &Affine<P>, inverse: P::BaseField) -> Option<Affine<P>> {
    let slope = if a.x != b.x {
        (b.y - a.y) * inverse
    } else if a.y == b.y {
        let square = a.x.square();
        (square.double() + square) * inverse
    } else {
        return None;
    };
    let x = slope.square() - a.x - b.x;
    Some(Affine::new_unchecked(x, slope * (a.x - x) - a.y))
}

/// Returns the number of windows for 64 bits, plus one for the carry of the signed digits.
fn windows(width: usize) -> usize {
    64 / width + 1
}

/// Returns the window width that needs the fewest multiplications: six per term and window, and 24 per bucket at the
/// end.
fn best_width(terms: usize) -> usize {
    let multiplications = |width: usize| windows(width) * (6 * terms + (24 << (width - 1)));
    (2..=12).min_by_key(|width| multiplications(*width)).unwrap_or(4)
}

/// Returns the number as digits from `-2^(width-1) + 1` to `2^(width-1)`, lowest first.
fn signed_digits(number: u64, width: usize) -> impl Iterator<Item = i32> {
    let base = 1_i32 << width;
    let mut carry = 0;
    (0..windows(width)).map(move |window| {
        let low = u32::try_from(window * width).ok().and_then(|shift| number.checked_shr(shift)).unwrap_or(0);
        let digit = i32::try_from(low % (1_u64 << width)).unwrap_or(0) + carry;
        carry = i32::from(digit > base / 2);
        digit - carry * base
    })
}

#[cfg(test)]
mod tests {
    use ark_bn254::{Fr, G1Affine, G2Affine};
    use ark_ec::CurveGroup;

    use super::*;

    /// Returns edge cases, then `count` numbers with many patterns of carries.
    fn numbers(count: u64) -> impl Iterator<Item = u64> {
        let ends = [0, 1, u64::MAX, u64::MAX - 1, 1 << 63, (1 << 32) - 1, 1 << 32];
        ends.into_iter().chain((0..count).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(7)))
    }

    fn coefficients(count: usize) -> Vec<Coefficient> {
        let highs = numbers(count as u64).skip(3).chain(numbers(3));
        numbers(count as u64).zip(highs).map(|(low, high)| Coefficient { low, high }).take(count).collect()
    }

    fn scalar(coefficient: &Coefficient) -> Fr {
        Fr::from(coefficient.low) + Fr::from(coefficient.high) * <g1::Config as GLVConfig>::LAMBDA
    }

    fn one_by_one<A: AffineRepr<ScalarField = Fr>>(points: &[A], coefficients: &[Coefficient]) -> A::Group {
        points.iter().zip(coefficients).map(|(point, coefficient)| *point * scalar(coefficient)).sum()
    }

    #[test]
    fn combining_equals_multiplying_one_by_one_at_every_width() {
        let mut widths = Vec::new();
        for count in [1, 2, 5, 11, 12, 20, 60, 300, 700] {
            let coefficients = coefficients(count);
            // The points include equal and opposite ones and the identity, so that a bucket also adds a point to
            // itself.
            let first: Vec<G1Affine> = (0..count as u64)
                .map(|n| G1Affine::generator().mul_bigint([n % 17]).into_affine())
                .map(|point| if point.x.0.0[0] % 3 == 0 { -point } else { point })
                .collect();
            let second: Vec<G2Affine> =
                (0..count as u64).map(|n| G2Affine::generator().mul_bigint([n % 17]).into_affine()).collect();
            assert_eq!(combine(&first, &coefficients), one_by_one(&first, &coefficients), "{count}");
            assert_eq!(combine(&second, &coefficients), one_by_one(&second, &coefficients), "{count}");
            widths.push(best_width(2 * count));
        }
        widths.dedup();
        assert!(widths.len() >= 4, "{widths:?}");
    }

    #[test]
    fn points_that_cancel_out_leave_nothing_behind() {
        let point = G1Affine::generator();
        let equal = vec![Coefficient { low: 5, high: 9 }; 200];
        let points: Vec<G1Affine> = (0..200).map(|n| if n % 2 == 0 { point } else { -point }).collect();
        assert_eq!(combine(&points, &equal), Projective::ZERO);
        assert_eq!(combine::<g1::Config>(&[], &[]), Projective::ZERO);
    }

    #[test]
    fn the_endomorphism_multiplies_by_the_same_root_in_both_groups() {
        let root = <g1::Config as GLVConfig>::LAMBDA;
        assert_eq!(root.square() + root + Fr::ONE, Fr::ZERO);
        let only_w = [Coefficient { low: 0, high: 1 }];
        assert_eq!(combine(&[G1Affine::generator()], &only_w), G1Affine::generator() * root);
        assert_eq!(combine(&[G2Affine::generator()], &only_w), G2Affine::generator() * root);
    }

    #[test]
    fn more_terms_than_one_chunk_are_all_added_up() {
        let count = CHUNK_TERMS;
        let points = vec![G1Affine::generator(); count];
        let coefficients: Vec<Coefficient> = (0..count as u64).map(|low| Coefficient { low, high: 0 }).collect();
        let sum = (count * (count - 1) / 2) as u64;
        assert_eq!(combine(&points, &coefficients), G1Affine::generator() * Fr::from(sum));
    }

    #[test]
    fn signed_digits_reconstruct_the_scalar() {
        for width in 2..=12 {
            for number in numbers(50) {
                let digits: Vec<i32> = signed_digits(number, width).collect();
                assert!(digits.iter().all(|digit| digit.unsigned_abs() <= 1 << (width - 1)));
                // Horner's rule, modulo 2^64.
                let value = digits.iter().rev().fold(0_u64, |value, digit| {
                    value.wrapping_shl(width as u32).wrapping_add_signed(i64::from(*digit))
                });
                assert_eq!(value, number, "{width}");
                assert!(digits.last().is_some_and(|digit| *digit >= 0), "no carry is lost");
            }
        }
    }
}
