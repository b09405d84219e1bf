//! Multiplication of a point by a secret scalar, in G1 and G2. No branch and no memory index depends on the scalar.
//!
//! The scalar is split into `low + high * w` (GLV; `combine` explains `w`), and each half into 32 signed digits. Every digit costs one
//! addition and a read of the whole table, even if it is zero. The formulas are complete (Renes, Costello and Batina, 2016): they need no
//! special case for the identity or for equal points.
//!
//! Arithmetic on secret integers wraps, because an overflow check is a branch.

use ark_bn254::{G1Affine, G2Affine};
use ark_ec::short_weierstrass::Affine;
use ark_ff::{AdditiveGroup, Field};
use crypto_bigint::{U128, U256};
use subtle::{Choice, ConditionallySelectable, ConstantTimeEq};
use zeroize::Zeroizing;

use super::combine::Endomorphism;
use super::coordinate::{Coordinate, Fq, Fq2};

pub(super) fn multiply_g1(point: G1Affine, scalar: &U256) -> G1Affine {
    #[cfg(target_arch = "x86_64")]
    if super::field::is_available() {
        return multiply::<super::field::Fq, _>(point, scalar);
    }
    multiply::<Fq, _>(point, scalar)
}

pub(super) fn multiply_g2(point: G2Affine, scalar: &U256) -> G2Affine {
    multiply::<Fq2, _>(point, scalar)
}

/// The point must not be the identity, and the scalar must be below the group order.
fn multiply<F: Coordinate<Ark = P::BaseField>, P: Endomorphism>(point: Affine<P>, scalar: &U256) -> Affine<P> {
    let zero = F::from_ark(P::BaseField::ZERO);
    let one = F::from_ark(P::BaseField::ONE);
    let identity = Point { x: zero, y: one, z: zero };
    let base = Point { x: F::from_ark(point.x), y: F::from_ark(point.y), z: one };

    let mut multiples = [base; 8];
    let mut multiple = base;
    for entry in multiples.iter_mut().skip(1) {
        multiple = multiple.plus(base);
        *entry = multiple;
    }
    let beta = F::from_ark(P::beta());
    let tables = [multiples, multiples.map(|entry| Point { x: entry.x * beta, ..entry })];
    let lookup = |table: &[Point<F>; 8], digit: i8| {
        let is_negative = Choice::from(digit.cast_unsigned() >> 7);
        let magnitude = i8::conditional_select(&digit, &digit.wrapping_neg(), is_negative);
        let mut found = identity;
        for (entry, factor) in table.iter().zip(1_i8..) {
            found = found.select(*entry, magnitude.ct_eq(&factor));
        }
        Point { y: found.y.select(zero - found.y, is_negative), ..found }
    };

    let halves = Zeroizing::new(split(scalar));
    let mut sum = identity;
    for position in (0..32).rev() {
        for (table, half) in tables.iter().zip(halves.iter()) {
            sum = sum.plus(lookup(table, signed_digit(*half, position)));
        }
        if position > 0 {
            sum = sum.doubled().doubled().doubled().doubled();
        }
    }
    // The product is public, but `z` is not: it depends on the digits that led to the product.
    let scale = sum.z.invert();
    Affine::new_unchecked((sum.x * scale).into_ark(), (sum.y * scale).into_ark())
}

// `(A, -B)` and `(B, C)` are a reduced basis of the pairs that stand for zero. `A * C + B * B` is the group order `r`.
const A: i128 = 147_946_756_881_789_319_000_765_030_803_803_410_728;
const B: i128 = 9_931_322_734_385_697_763;
const C: i128 = A + B;

/// Returns `[low, high]` with `scalar = low + high * w`. Both magnitudes are below 7/8 of 2^127.
fn split(scalar: &U256) -> [i128; 2] {
    // `2^320 * C / r` and `2^320 * B / r`, rounded down. They replace divisions, whose time depends on the operands.
    const RATIOS: [U256; 2] = [
        U256::from_be_hex("00000000000000024ccef014a773d2d25398fd0300ff6565149d540fd5e495cc"),
        U256::from_be_hex("00000000000000000000000000000002d91d232ec7e0b3d76eb9c714773a6ef2"),
    ];
    let truncated = |number: &U256| {
        let low: U128 = number.resize();
        u128::from(low).cast_signed()
    };
    let [first, second] = RATIOS.map(|ratio| truncated(&scalar.widening_mul(&ratio).1.shr_vartime(64)));
    // The products overflow, but the differences fit.
    let low = truncated(scalar).wrapping_sub(first.wrapping_mul(A)).wrapping_sub(second.wrapping_mul(B));
    let high = first.wrapping_mul(B).wrapping_sub(second.wrapping_mul(C));
    [low, high]
}

/// Returns the digit of weight `16^position`, from -8 to 8 (Booth recoding): four bits as a signed number, plus the bit below them.
fn signed_digit(half: i128, position: u32) -> i8 {
    let [bits, ..] = (half >> (4 * position)).to_le_bytes();
    let [below, ..] = ((half << 1) >> (4 * position)).to_le_bytes();
    (bits.cast_signed() << 4 >> 4).wrapping_add((below & 1).cast_signed())
}

/// The point `(x/z, y/z)`, or the identity if `z` is zero.
#[derive(Clone, Copy)]
struct Point<F> {
    x: F,
    y: F,
    z: F,
}

impl<F: Coordinate> Point<F> {
    fn select(self, other: Self, choice: Choice) -> Self {
        Self { x: self.x.select(other.x, choice), y: self.y.select(other.y, choice), z: self.z.select(other.z, choice) }
    }

    fn plus(self, other: Self) -> Self {
        let xx = self.x * other.x;
        let yy = self.y * other.y;
        let zz = self.z * other.z;
        let xy = (self.x + self.y) * (other.x + other.y) - xx - yy;
        let yz = (self.y + self.z) * (other.y + other.z) - yy - zz;
        let xz_3b = ((self.x + self.z) * (other.x + other.z) - xx - zz).times_3b();
        let xx_3 = xx + xx + xx;
        let zz_3b = zz.times_3b();
        let sum = yy + zz_3b;
        let difference = yy - zz_3b;
        Self { x: xy * difference - yz * xz_3b, y: sum * difference + xx_3 * xz_3b, z: yz * sum + xx_3 * xy }
    }

    fn doubled(self) -> Self {
        let Self { x, y, z } = self;
        let yy = y * y;
        let yy_2 = yy + yy;
        let yy_4 = yy_2 + yy_2;
        let yy_8 = yy_4 + yy_4;
        let zz_3b = (z * z).times_3b();
        let difference = yy - (zz_3b + zz_3b + zz_3b);
        Self { x: (x + x) * y * difference, y: (yy + zz_3b) * difference + yy_8 * zz_3b, z: y * z * yy_8 }
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{DefaultHasher, Hash, Hasher};
    use std::ops::{Add, Mul, Sub};

    use ark_bn254::{Fr, g1};
    use ark_ec::scalar_mul::glv::GLVConfig;
    use ark_ec::{AffineRepr, CurveGroup};
    use ark_ff::{BigInteger, PrimeField};
    use eigenshift_types::keccak256;

    use super::*;
    use crate::bn254::coordinate::fermat_inverse;
    use crate::bn254::hash_to_g1;

    const W: Fr = <g1::Config as GLVConfig>::LAMBDA;

    /// Returns each edge case with its neighbours and its negation, then `random` seeded scalars. None is zero.
    fn scalars(random: u32) -> impl Iterator<Item = Fr> {
        let powers = [0, 3, 4, 63, 64, 126, 127, 128, 253].map(|bits| Fr::from(2).pow([bits]));
        // The longest halves, and halves with the digits -8 and 8.
        let pattern = 0x0787_8787_8787_8787_8787_8787_8787_8788;
        let halves = [(A - 1, 0), (B, C - 1), (A + B - 1, C - B - 1), (A - 1, 1 - B), (pattern, pattern), (0, 1)];
        let edges = powers.into_iter().chain(halves.map(|(low, high)| Fr::from(low) + Fr::from(high) * W));
        let edges = edges.flat_map(|edge| [edge - Fr::ONE, edge, edge + Fr::ONE, -edge]);
        let seeded = (0..random).map(|seed| Fr::from_be_bytes_mod_order(keccak256(seed.to_be_bytes()).as_slice()));
        edges.chain(seeded).filter(|scalar| *scalar != Fr::ZERO)
    }

    fn integer(scalar: Fr) -> U256 {
        U256::from_be_slice(&scalar.into_bigint().to_bytes_be())
    }

    #[test]
    fn the_halves_of_a_scalar_are_short_and_their_digits_reconstruct_it() {
        let value = |half: i128| {
            let digits = (0..32).rev().map(|position| signed_digit(half, position));
            digits.fold(Fr::ZERO, |sum, digit| sum * Fr::from(16) + Fr::from(digit))
        };
        for scalar in scalars(2_000) {
            let [low, high] = split(&integer(scalar));
            assert!(low.abs().max(high.abs()) < i128::MAX / 8 * 7, "{scalar}");
            assert_eq!(value(low) + value(high) * W, scalar);
        }
    }

    #[test]
    fn products_equal_those_of_arkworks_in_both_groups() {
        for scalar in scalars(100) {
            let secret = integer(scalar);
            let point = hash_to_g1(keccak256(scalar.to_string())).0;
            let expected = (point * scalar).into_affine();
            assert_eq!(multiply_g1(point, &secret), expected, "{scalar}");
            assert_eq!(multiply::<Fq, _>(point, &secret), expected, "{scalar}, without assembly");
            let generator = G2Affine::generator();
            assert_eq!(multiply_g2(generator, &secret), (generator * scalar).into_affine(), "{scalar}");
        }
    }

    /// A hash of the operations and operands that led to a value. A selection records both operands, and not its choice.
    #[derive(Clone, Copy)]
    struct Trace(u64);

    impl Trace {
        fn record(self, operation: &str, other: Self) -> Self {
            let mut hasher = DefaultHasher::new();
            (self.0, operation, other.0).hash(&mut hasher);
            Self(hasher.finish())
        }
    }

    macro_rules! record {
        ($($operator:ident $method:ident),*) => {$(
            impl $operator for Trace {
                type Output = Self;

                fn $method(self, other: Self) -> Self {
                    self.record(stringify!($method), other)
                }
            }
        )*};
    }

    record!(Add add, Sub sub, Mul mul);

    impl Coordinate for Trace {
        type Ark = ark_bn254::Fq;

        fn from_ark(element: Self::Ark) -> Self {
            Self(element.0.0[0])
        }

        fn into_ark(self) -> Self::Ark {
            self.0.into()
        }

        fn select(self, other: Self, _: Choice) -> Self {
            self.record("select", other)
        }

        fn times_3b(self) -> Self {
            self.record("times_3b", self)
        }

        fn invert(self) -> Self {
            fermat_inverse(self)
        }
    }

    #[test]
    fn every_scalar_takes_the_same_field_operations_and_table_reads() {
        let trace = |scalar: Fr| multiply::<Trace, _>(G1Affine::generator(), &integer(scalar));
        let expected = trace(Fr::ONE);
        for scalar in scalars(20) {
            assert_eq!(trace(scalar), expected, "{scalar}");
        }
    }
}
