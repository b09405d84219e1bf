//! Constant-time arithmetic on the coordinates of points, for every processor.
//!
//! arkworks' field code branches on its operands. crypto-bigint's uses masks, but does not hide them from the optimizer, which may
//! turn them into branches. Here, each mask passes through an optimization barrier.

use std::hint::black_box;
use std::ops::{Add, Mul, Sub};

use ark_bn254::g2;
use ark_ec::short_weierstrass::SWCurveConfig;
use ark_ff::{BigInt, Field, PrimeField};
use subtle::{Choice, ConditionallySelectable};

/// A field in which no operation has a branch or a memory index that depends on the operands.
pub(super) trait Coordinate: Copy + Add<Output = Self> + Sub<Output = Self> + Mul<Output = Self> {
    /// The same field in arkworks.
    type Ark;

    fn from_ark(element: Self::Ark) -> Self;

    fn into_ark(self) -> Self::Ark;

    /// Returns `other` if `choice` is true, else `self`.
    fn select(self, other: Self, choice: Choice) -> Self;

    /// Multiplies by `3 * b`, where `y^2 = x^3 + b` is the curve over this field.
    fn times_3b(self) -> Self;

    /// Returns the multiplicative inverse, or zero for zero.
    fn invert(self) -> Self;
}

/// A number of 256 bits, least significant word first.
type Words = [u64; 4];

const MODULUS: Words = ark_bn254::Fq::MODULUS.0;

/// The Montgomery constant `-p^-1 mod 2^64`.
const NEGATED_INVERSE: u64 = 0x87d2_0782_e486_6389;

/// Returns `a + b`, wrapping at 2^256.
#[inline(always)]
pub(super) fn plus([a0, a1, a2, a3]: Words, [b0, b1, b2, b3]: Words) -> Words {
    let (c0, carry) = a0.carrying_add(b0, false);
    let (c1, carry) = a1.carrying_add(b1, carry);
    let (c2, carry) = a2.carrying_add(b2, carry);
    [c0, c1, c2, a3.wrapping_add(b3).wrapping_add(u64::from(carry))]
}

/// Returns `a - b`, plus the modulus if that is negative.
#[inline(always)]
fn minus([a0, a1, a2, a3]: Words, [b0, b1, b2, b3]: Words) -> Words {
    let (c0, borrow) = a0.borrowing_sub(b0, false);
    let (c1, borrow) = a1.borrowing_sub(b1, borrow);
    let (c2, borrow) = a2.borrowing_sub(b2, borrow);
    let (c3, borrow) = a3.borrowing_sub(b3, borrow);
    let mask = black_box(u64::from(borrow).wrapping_neg());
    plus([c0, c1, c2, c3], MODULUS.map(|word| word & mask))
}

/// Returns `a * word + b`: the four low words, and the fifth.
#[inline(always)]
fn multiply_add([a0, a1, a2, a3]: Words, word: u64, [b0, b1, b2, b3]: Words) -> (Words, u64) {
    let (c0, carry) = a0.carrying_mul_add(word, b0, 0);
    let (c1, carry) = a1.carrying_mul_add(word, b1, carry);
    let (c2, carry) = a2.carrying_mul_add(word, b2, carry);
    let (c3, carry) = a3.carrying_mul_add(word, b3, carry);
    ([c0, c1, c2, c3], carry)
}

#[inline(always)]
pub(super) fn select_words([a0, a1, a2, a3]: Words, [b0, b1, b2, b3]: Words, choice: Choice) -> Words {
    let select = |a: u64, b: u64| u64::conditional_select(&a, &b, choice);
    [select(a0, b0), select(a1, b1), select(a2, b2), select(a3, b3)]
}

/// Returns `base^(p - 2)`, which is the inverse by Fermat's little theorem. The exponent is public, so its digits may index a table.
pub(super) fn fermat_inverse<F: Coordinate<Ark = ark_bn254::Fq>>(base: F) -> F {
    let one = F::from_ark(ark_bn254::Fq::ONE);
    let mut powers = [one; 16];
    let mut power = one;
    for entry in powers.iter_mut().skip(1) {
        power = power * base;
        *entry = power;
    }
    let [p0, p1, p2, p3] = MODULUS;
    let digits = [p3, p2, p1, p0 - 2].into_iter().flat_map(u64::to_be_bytes).flat_map(|byte| [byte >> 4, byte & 15]);
    digits.fold(one, |result, digit| {
        let shifted = (0..4).fold(result, |square, _| square * square);
        shifted * powers.get(usize::from(digit)).copied().unwrap_or(one)
    })
}

/// An element of the base field, in arkworks' Montgomery form (R = 2^256). Always less than the modulus.
#[derive(Clone, Copy)]
pub(super) struct Fq(Words);

impl Add for Fq {
    type Output = Self;

    #[inline(always)]
    fn add(self, other: Self) -> Self {
        Self(minus(plus(self.0, other.0), MODULUS))
    }
}

impl Sub for Fq {
    type Output = Self;

    #[inline(always)]
    fn sub(self, other: Self) -> Self {
        Self(minus(self.0, other.0))
    }
}

impl Mul for Fq {
    type Output = Self;

    /// Montgomery multiplication (CIOS). After each round the sum is below twice the modulus, so it fits in four words.
    fn mul(self, other: Self) -> Self {
        let mut sum: Words = [0; 4];
        for word in other.0 {
            let (low @ [lowest, ..], high) = multiply_add(self.0, word, sum);
            let ([_, s1, s2, s3], carry) = multiply_add(MODULUS, lowest.wrapping_mul(NEGATED_INVERSE), low);
            sum = [s1, s2, s3, high.wrapping_add(carry)];
        }
        Self(minus(sum, MODULUS))
    }
}

impl Coordinate for Fq {
    type Ark = ark_bn254::Fq;

    fn from_ark(element: Self::Ark) -> Self {
        Self(element.0.0)
    }

    fn into_ark(self) -> Self::Ark {
        ark_bn254::Fq::new_unchecked(BigInt(self.0))
    }

    #[inline(always)]
    fn select(self, other: Self, choice: Choice) -> Self {
        Self(select_words(self.0, other.0, choice))
    }

    fn times_3b(self) -> Self {
        let triple = self + self + self;
        triple + triple + triple
    }

    fn invert(self) -> Self {
        fermat_inverse(self)
    }
}

/// `re + im*u` with `u^2 = -1`
#[derive(Clone, Copy)]
pub(super) struct Fq2 {
    re: Fq,
    im: Fq,
}

impl Add for Fq2 {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { re: self.re + other.re, im: self.im + other.im }
    }
}

impl Sub for Fq2 {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self { re: self.re - other.re, im: self.im - other.im }
    }
}

impl Mul for Fq2 {
    type Output = Self;

    fn mul(self, other: Self) -> Self {
        let real = self.re * other.re;
        let imaginary = self.im * other.im;
        Self { re: real - imaginary, im: (self.re + self.im) * (other.re + other.im) - real - imaginary }
    }
}

impl Coordinate for Fq2 {
    type Ark = ark_bn254::Fq2;

    fn from_ark(element: Self::Ark) -> Self {
        Self { re: Fq::from_ark(element.c0), im: Fq::from_ark(element.c1) }
    }

    fn into_ark(self) -> Self::Ark {
        ark_bn254::Fq2::new(self.re.into_ark(), self.im.into_ark())
    }

    fn select(self, other: Self, choice: Choice) -> Self {
        Self { re: self.re.select(other.re, choice), im: self.im.select(other.im, choice) }
    }

    fn times_3b(self) -> Self {
        (self + self + self) * Self::from_ark(<g2::Config as SWCurveConfig>::COEFF_B)
    }

    fn invert(self) -> Self {
        let scale = (self.re * self.re + self.im * self.im).invert();
        Self { re: self.re * scale, im: Fq([0; 4]) - self.im * scale }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_base_field_agrees_with_arkworks_where_a_carry_could_get_lost() {
        const MAX: u64 = u64::MAX;
        let edges = [[0; 4], [1, 0, 0, 0], [MAX, 0, 0, 0], [0, 0, 0, 1], [MAX, MAX, MAX, MODULUS[3] - 1]];
        let elements = edges.map(|words| Fq(words).into_ark()).map(|element| [element, -element]).concat();
        for &x in &elements {
            let a = Fq::from_ark(x);
            assert_eq!(a.invert().into_ark(), x.inverse().unwrap_or_default(), "{x}");
            for &y in &elements {
                let b = Fq::from_ark(y);
                assert_eq!([a + b, a - b, a * b].map(Fq::into_ark), [x + y, x - y, x * y], "{x} and {y}");
            }
        }
    }
}
