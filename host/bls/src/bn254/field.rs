//! The base field and its extensions for pairings and signing, on x86-64 with BMI2 and ADX.
//!
//! Products are sums of products: `dot` multiplies up to six pairs of elements, adds them up and reduces the sum once.
//! An extension's product is made of such sums, so it needs fewer reductions and nearly no additions between them.
//!
//! Elements use the same Montgomery form as arkworks (R = 2^256), so nothing is converted. An element
//! is always less than the modulus. Signing uses [`Fq`], so its arithmetic must stay constant-time. The extensions handle no secrets.
#![allow(
    unsafe_code,
    reason = "the assembly reads the arrays that it is given, and writes only the registers it names"
)]

use std::arch::asm;
use std::ops::{Add, Mul, Neg, Sub};

use subtle::Choice;

use super::coordinate::{Coordinate, fermat_inverse, plus, select_words};

/// Returns whether this processor can run the assembly.
pub(super) fn is_available() -> bool {
    is_x86_feature_detected!("bmi2") && is_x86_feature_detected!("adx")
}

/// An element of the base field.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(transparent)]
pub(super) struct Fq([u64; 4]);

const MODULUS: [u64; 4] = [0x3c20_8c16_d87c_fd47, 0x9781_6a91_6871_ca8d, 0xb850_45b6_8181_585d, 0x3064_4e72_e131_a029];

/// The modulus `p`, followed by the Montgomery constant `-p^-1 mod 2^64`.
static REDUCTION: [u64; 5] = {
    let [a, b, c, d] = MODULUS;
    [a, b, c, d, 0x87d2_0782_e486_6389]
};

/// Subtracts the modulus if the number is not below it.
///
/// Written in assembly, because the compiler emits unpredictable branches for it, which make a pairing 50 % slower.
#[inline(always)]
fn reduced([mut a, mut b, mut c, mut d]: [u64; 4]) -> [u64; 4] {
    // SAFETY: it reads four words of the modulus, and writes registers.
    unsafe {
        asm!(
            "mov {a0}, {a}", "mov {b0}, {b}", "mov {c0}, {c}", "mov {d0}, {d}",
            "sub {a}, [{p}]", "sbb {b}, [{p} + 8]", "sbb {c}, [{p} + 16]", "sbb {d}, [{p} + 24]",
            "cmovc {a}, {a0}", "cmovc {b}, {b0}", "cmovc {c}, {c0}", "cmovc {d}, {d0}",
            a = inout(reg) a, b = inout(reg) b, c = inout(reg) c, d = inout(reg) d,
            a0 = out(reg) _, b0 = out(reg) _, c0 = out(reg) _, d0 = out(reg) _,
            p = in(reg) REDUCTION.as_ptr(),
            options(pure, readonly, nostack),
        );
    }
    [a, b, c, d]
}

/// Returns `a - b`, wrapping at 2^256, and a borrow mask: all ones if `a < b`, else zero. In assembly for the same reason as `reduced`.
#[inline(always)]
fn difference([mut a0, mut a1, mut a2, mut a3]: [u64; 4], [b0, b1, b2, b3]: [u64; 4]) -> ([u64; 4], u64) {
    let borrow;
    // SAFETY: it writes registers.
    unsafe {
        asm!(
            "sub {a0}, {b0}", "sbb {a1}, {b1}", "sbb {a2}, {b2}", "sbb {a3}, {b3}", "sbb {borrow}, {borrow}",
            a0 = inout(reg) a0, a1 = inout(reg) a1, a2 = inout(reg) a2, a3 = inout(reg) a3,
            b0 = in(reg) b0, b1 = in(reg) b1, b2 = in(reg) b2, b3 = in(reg) b3,
            borrow = out(reg) borrow,
            options(pure, nomem, nostack),
        );
    }
    ([a0, a1, a2, a3], borrow)
}

impl Fq {
    const ZERO: Self = Self([0; 4]);

    pub(super) fn new(element: ark_bn254::Fq) -> Self {
        Self(element.0.0)
    }

    fn ark(self) -> ark_bn254::Fq {
        ark_ff::Fp(ark_ff::BigInt(self.0), std::marker::PhantomData)
    }
}

impl Add for Fq {
    type Output = Self;

    #[inline(always)]
    fn add(self, other: Self) -> Self {
        // The modulus has 254 bits, so the sum fits.
        Self(reduced(plus(self.0, other.0)))
    }
}

impl Sub for Fq {
    type Output = Self;

    #[inline(always)]
    fn sub(self, other: Self) -> Self {
        let (difference, borrow) = difference(self.0, other.0);
        Self(plus(difference, MODULUS.map(|word| word & borrow)))
    }
}

impl Neg for Fq {
    type Output = Self;

    #[inline(always)]
    fn neg(self) -> Self {
        Self::ZERO - self
    }
}

impl Mul for Fq {
    type Output = Self;

    #[inline(always)]
    fn mul(self, other: Self) -> Self {
        dot1([self], [other])
    }
}

impl Coordinate for Fq {
    type Ark = ark_bn254::Fq;

    fn from_ark(element: Self::Ark) -> Self {
        Self::new(element)
    }

    fn into_ark(self) -> Self::Ark {
        self.ark()
    }

    #[inline(always)]
    fn select(self, other: Self, choice: Choice) -> Self {
        Self(select_words(self.0, other.0, choice))
    }

    #[inline(always)]
    fn times_3b(self) -> Self {
        nine_times_plus(self, Self::ZERO)
    }

    fn invert(self) -> Self {
        fermat_inverse(self)
    }
}

// The sum has six words, in rotating registers: after each word of `y`, the lowest word of the sum is
// zero and becomes the highest. `adcx` and `adox` use separate carry flags.

/// Adds the product of element `$from` and the word in `rdx` to the sum.
macro_rules! add_product {
    ($words:ident, $from:expr, [$t0:literal $t1:literal $t2:literal $t3:literal $t4:literal $t5:literal]) => {
        concat!(
            "xor {lo:e}, {lo:e}\n",
            "mulx {hi}, {lo}, [", $from, "]\n adcx ", $t0, ", {lo}\n adox ", $t1, ", {hi}\n",
            "mulx {hi}, {lo}, [", $from, " + 8]\n adcx ", $t1, ", {lo}\n adox ", $t2, ", {hi}\n",
            "mulx {hi}, {lo}, [", $from, " + 16]\n adcx ", $t2, ", {lo}\n adox ", $t3, ", {hi}\n",
            "mulx {hi}, {lo}, [", $from, " + 24]\n adcx ", $t3, ", {lo}\n adox ", $t4, ", {hi}\n",
            "mov {lo:e}, 0\n adcx ", $t4, ", {lo}\n", add_product!($words $t5),
        )
    };
    // Each word of `y` adds less than the modulus for each pair, and once more to reduce. Five times the modulus has four
    // words, so up to four pairs never need the sixth word of the sum.
    (five $t5:literal) => { "" };
    (six $t5:literal) => { concat!("adox ", $t5, ", {lo}\n adcx ", $t5, ", {lo}\n") };
}

/// Adds the products of all elements of `x` with one word of `y`, then a multiple of the modulus that makes the lowest
/// word of the sum zero.
macro_rules! add_products {
    ($words:ident, $word:literal, [$($pair:literal)*], $lowest:literal, $sum:tt) => {
        concat!(
            $(
                "mov rdx, [{y} + 32*", $pair, " + 8*", $word, "]\n",
                add_product!($words, concat!("{x} + 32*", $pair), $sum),
            )*
            "mov rdx, [{p} + 32]\n imul rdx, ", $lowest, "\n",
            add_product!($words, "{p}", $sum),
        )
    };
}

/// Defines the function that multiplies `$count` pairs of elements and adds the products up.
macro_rules! dot {
    ($name:ident, $words:ident, $count:literal, $pairs:tt) => {
        fn $name(x: [Fq; $count], y: [Fq; $count]) -> Fq {
            let (r0, r1, r2, r3);
            // SAFETY: it reads the arrays and the modulus, and writes registers.
            unsafe {
                asm!(
                    concat!(
                        add_products!($words, 0, $pairs, "{t0}", ["{t0}" "{t1}" "{t2}" "{t3}" "{t4}" "{t5}"]),
                        add_products!($words, 1, $pairs, "{t1}", ["{t1}" "{t2}" "{t3}" "{t4}" "{t5}" "{t0}"]),
                        add_products!($words, 2, $pairs, "{t2}", ["{t2}" "{t3}" "{t4}" "{t5}" "{t0}" "{t1}"]),
                        add_products!($words, 3, $pairs, "{t3}", ["{t3}" "{t4}" "{t5}" "{t0}" "{t1}" "{t2}"]),
                    ),
                    x = in(reg) x.as_ptr(),
                    y = in(reg) y.as_ptr(),
                    p = in(reg) REDUCTION.as_ptr(),
                    lo = out(reg) _,
                    hi = out(reg) _,
                    t0 = inout(reg) 0_u64 => r2,
                    t1 = inout(reg) 0_u64 => r3,
                    t2 = inout(reg) 0_u64 => _,
                    t3 = inout(reg) 0_u64 => _,
                    t4 = inout(reg) 0_u64 => r0,
                    t5 = inout(reg) 0_u64 => r1,
                    out("rdx") _,
                    options(pure, readonly, nostack),
                );
            }
            // The modulus is less than a fifth of 2^256. So the sum is less than twice the modulus with up to four
            // pairs, and less than three times with six.
            let sum = reduced([r0, r1, r2, r3]);
            Fq(if $count > 4 { reduced(sum) } else { sum })
        }
    };
}

dot!(dot1, five, 1, [0]);
dot!(dot2, five, 2, [0 1]);
dot!(dot4, five, 4, [0 1 2 3]);
dot!(dot6, six, 6, [0 1 2 3 4 5]);

/// `9 * a + b`
#[inline(always)]
fn nine_times_plus(a: Fq, b: Fq) -> Fq {
    let ([a0, a1, a2, a3], [b0, b1, b2, b3]) = (a.0, b.0);
    let (c0, carry) = a0.carrying_mul_add(9, b0, 0);
    let (c1, carry) = a1.carrying_mul_add(9, b1, carry);
    let (c2, carry) = a2.carrying_mul_add(9, b2, carry);
    let (c3, carry) = a3.carrying_mul_add(9, b3, carry);
    // The modulus is 3.02 * 2^252. Dividing the number's top bits by three gives the quotient, or one less.
    let quotient = ((carry << 4 | c3 >> 60) * 85) >> 8;
    let [p0, p1, p2, p3] = MODULUS;
    let (m0, carry) = p0.carrying_mul(quotient, 0);
    let (m1, carry) = p1.carrying_mul(quotient, carry);
    let (m2, carry) = p2.carrying_mul(quotient, carry);
    let m3 = p3.wrapping_mul(quotient).wrapping_add(carry);
    Fq(reduced(difference([c0, c1, c2, c3], [m0, m1, m2, m3]).0))
}

/// `re + im*u` with `u^2 = -1`
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Fq2 {
    re: Fq,
    im: Fq,
}

/// `a + b*v + c*v^2` with `v^3 = 9 + u`
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Fq6 {
    a: Fq2,
    b: Fq2,
    c: Fq2,
}

/// `low + high*w` with `w^2 = v`
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Fq12 {
    low: Fq6,
    high: Fq6,
}

macro_rules! by_part {
    ($name:ident: $($part:ident)*) => {
        impl Add for $name {
            type Output = Self;

            #[inline(always)]
            fn add(self, other: Self) -> Self {
                Self { $($part: self.$part + other.$part),* }
            }
        }

        impl Sub for $name {
            type Output = Self;

            #[inline(always)]
            fn sub(self, other: Self) -> Self {
                Self { $($part: self.$part - other.$part),* }
            }
        }

        impl Neg for $name {
            type Output = Self;

            #[inline(always)]
            fn neg(self) -> Self {
                Self { $($part: -self.$part),* }
            }
        }

        impl $name {
            #[inline(always)]
            pub(super) fn double(self) -> Self {
                self + self
            }
        }
    };
}

by_part!(Fq2: re im);
by_part!(Fq6: a b c);

impl Fq2 {
    pub(super) fn new(element: ark_bn254::Fq2) -> Self {
        Self { re: Fq::new(element.c0), im: Fq::new(element.c1) }
    }

    pub(super) fn ark(self) -> ark_bn254::Fq2 {
        ark_bn254::Fq2::new(self.re.ark(), self.im.ark())
    }

    #[inline(always)]
    pub(super) fn scaled(self, by: Fq) -> Self {
        Self { re: dot1([self.re], [by]), im: dot1([self.im], [by]) }
    }

    #[inline(always)]
    pub(super) fn square(self) -> Self {
        let Self { re, im } = self;
        Self { re: dot1([re + im], [re - im]), im: dot1([re + re], [im]) }
    }

    #[inline(always)]
    pub(super) fn conjugate(self) -> Self {
        Self { re: self.re, im: -self.im }
    }

    #[inline(always)]
    fn times_9_plus_u(self) -> Self {
        Self { re: nine_times_plus(self.re, -self.im), im: nine_times_plus(self.im, self.re) }
    }
}

impl Mul for Fq2 {
    type Output = Self;

    #[inline(always)]
    fn mul(self, other: Self) -> Self {
        let x = [self.re, self.im];
        Self { re: dot2(x, [other.re, -other.im]), im: dot2(x, [other.im, other.re]) }
    }
}

impl Fq6 {
    fn new(element: ark_bn254::Fq6) -> Self {
        Self { a: Fq2::new(element.c0), b: Fq2::new(element.c1), c: Fq2::new(element.c2) }
    }

    fn ark(self) -> ark_bn254::Fq6 {
        ark_bn254::Fq6::new(self.a.ark(), self.b.ark(), self.c.ark())
    }

    #[inline(always)]
    fn times_v(self) -> Self {
        Self { a: self.c.times_9_plus_u(), b: self.a, c: self.b }
    }
}

impl Mul for Fq6 {
    type Output = Self;

    fn mul(self, other: Self) -> Self {
        let Self { a, b, c } = self;
        let x = [a.re, a.im, b.re, b.im, c.re, c.im];
        let part = |a: Fq2, b: Fq2, c: Fq2| Fq2 {
            re: dot6(x, [a.re, -a.im, b.re, -b.im, c.re, -c.im]),
            im: dot6(x, [a.im, a.re, b.im, b.re, c.im, c.re]),
        };
        let b = other.b.times_9_plus_u();
        let c = other.c.times_9_plus_u();
        Self { a: part(other.a, c, b), b: part(other.b, other.a, c), c: part(other.c, other.b, other.a) }
    }
}

/// `1 + slope*w + offset*w^3`
pub(super) struct Line {
    slope: Fq2,
    offset: Fq2,
    /// The offset times `9 + u`.
    shifted: Fq2,
}

impl Line {
    #[inline(always)]
    pub(super) fn new(slope: Fq2, offset: Fq2) -> Self {
        Self { slope, offset, shifted: offset.times_9_plus_u() }
    }

    /// Multiplies by `slope + offset*v`.
    #[inline(always)]
    fn multiply(&self, Fq6 { a, b, c }: Fq6) -> Fq6 {
        let part = |x: Fq2, slope: Fq2, y: Fq2, offset: Fq2| {
            let x = [x.re, x.im, y.re, y.im];
            Fq2 {
                re: dot4(x, [slope.re, -slope.im, offset.re, -offset.im]),
                im: dot4(x, [slope.im, slope.re, offset.im, offset.re]),
            }
        };
        Fq6 {
            a: part(a, self.slope, c, self.shifted),
            b: part(b, self.slope, a, self.offset),
            c: part(c, self.slope, b, self.offset),
        }
    }
}

impl Fq12 {
    pub(super) fn new(element: ark_bn254::Fq12) -> Self {
        Self { low: Fq6::new(element.c0), high: Fq6::new(element.c1) }
    }

    pub(super) fn ark(self) -> ark_bn254::Fq12 {
        ark_bn254::Fq12::new(self.low.ark(), self.high.ark())
    }

    pub(super) fn times_line(self, line: &Line) -> Self {
        Self { low: self.low + line.multiply(self.high).times_v(), high: self.high + line.multiply(self.low) }
    }

    pub(super) fn square(self) -> Self {
        let product = self.low * self.high;
        let all = (self.low + self.high) * (self.low + self.high.times_v());
        Self { low: all - product - product.times_v(), high: product.double() }
    }

    #[inline(always)]
    pub(super) fn conjugate(self) -> Self {
        Self { low: self.low, high: -self.high }
    }

    /// Squares an element whose inverse is its conjugate, with the formulas of Granger and Scott.
    pub(super) fn unitary_square(self) -> Self {
        // The square of `x + y*t` with `t^2 = 9 + u`.
        let square = |x: Fq2, y: Fq2| {
            let xx = x.square();
            let yy = y.square();
            (xx + yy.times_9_plus_u(), (x + y).square() - xx - yy)
        };
        let (Fq6 { a, b, c }, Fq6 { a: d, b: e, c: f }) = (self.low, self.high);
        let ((a2, e2), (b2, f2), (c2, d2)) = (square(a, e), square(d, c), square(b, f));
        let low = |square: Fq2, old: Fq2| (square - old).double() + square;
        let high = |square: Fq2, old: Fq2| (square + old).double() + square;
        Self {
            low: Fq6 { a: low(a2, a), b: low(b2, b), c: low(c2, c) },
            high: Fq6 { a: high(d2.times_9_plus_u(), d), b: high(e2, e), c: high(f2, f) },
        }
    }

    /// Raises to the power of the modulus, `times` times. `root` is `(9 + u)^((modulus^times - 1) / 6)`.
    pub(super) fn frobenius(self, times: usize, root: Fq2) -> Self {
        let map = |part: Fq2| if times % 2 == 1 { part.conjugate() } else { part };
        let root2 = root.square();
        let root3 = root2 * root;
        let root4 = root2.square();
        let (Fq6 { a, b, c }, Fq6 { a: d, b: e, c: f }) = (self.low, self.high);
        Self {
            low: Fq6 { a: map(a), b: map(b) * root2, c: map(c) * root4 },
            high: Fq6 { a: map(d) * root, b: map(e) * root3, c: map(f) * (root4 * root) },
        }
    }
}

impl Mul for Fq12 {
    type Output = Self;

    fn mul(self, other: Self) -> Self {
        let low = self.low * other.low;
        let high = self.high * other.high;
        let all = (self.low + self.high) * (other.low + other.high);
        Self { low: low + high.times_v(), high: all - low - high }
    }
}

#[cfg(test)]
mod tests {
    use ark_ff::{AdditiveGroup, Field, PrimeField};

    use super::*;

    /// Boundary values, where a carry could get lost, and some ordinary ones.
    fn elements() -> Vec<ark_bn254::Fq> {
        let one = ark_bn254::Fq::ONE;
        let two = ark_bn254::Fq::from(2_u64);
        // Its Montgomery representation is 1.
        let least = ark_bn254::Fq::new_unchecked(ark_ff::BigInt([1, 0, 0, 0]));
        let half = ark_bn254::Fq::from(ark_bn254::Fq::MODULUS_MINUS_ONE_DIV_TWO);
        let some = (1_u64..9).map(|n| two.pow([n * 1_000_003]) + one);
        [ark_bn254::Fq::ZERO, one, -one, least, -least, -least.double(), half, half + one]
            .into_iter()
            .chain(some)
            .collect()
    }

    /// Pairs of elements of the largest extension. Their parts take all these values.
    fn pairs() -> Vec<(ark_bn254::Fq12, ark_bn254::Fq12)> {
        let elements = elements();
        let count = elements.len();
        let element = |seed: usize| {
            let parts = (0..12).filter_map(|n| elements.get((seed + n * (1 + seed / count)) % count).copied());
            ark_bn254::Fq12::from_base_prime_field_elems(parts).unwrap_or_default()
        };
        let same = elements.iter().filter_map(|value| {
            let element = ark_bn254::Fq12::from_base_prime_field_elems([*value; 12])?;
            Some((element, element))
        });
        (0..count * count).map(|seed| (element(seed), element(seed * 7 + 3))).chain(same).collect()
    }

    #[test]
    fn extensions_calculate_as_arkworks_does() {
        for (x, y) in pairs() {
            let a = Fq12::new(x);
            let b = Fq12::new(y);
            assert!(a.ark() == x);
            assert!((a * b).ark() == x * y, "{x} times {y}");
            assert!(a.square().ark() == x.square(), "the square of {x}");
            assert!((a.conjugate() * a).ark() == x * ark_bn254::Fq12::new(x.c0, -x.c1), "the norm of {x}");
            let line =
                ark_bn254::Fq12::new(ark_bn254::Fq6::ONE, ark_bn254::Fq6::new(y.c0.c0, y.c0.c1, ark_bn254::Fq2::ZERO));
            assert!(a.times_line(&Line::new(b.low.a, b.low.b)).ark() == x * line, "{x} times the line {line}");
            let x = x.c0.c0;
            let y = y.c1.c2;
            let a = Fq2::new(x);
            let b = Fq2::new(y);
            assert!(a.scaled(b.re).ark() == ark_bn254::Fq2::new(x.c0 * y.c0, x.c1 * y.c0), "{x} times {}", y.c0);
            assert!((a - b).double().ark() == (x - y).double(), "{x} minus {y}");
        }
    }
}
