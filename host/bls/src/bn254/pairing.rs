//! Check whether a product of pairings is one.
//!
//! On x86-64 with BMI2 and ADX this crate computes pairings itself, with the assembly in `field`. On other processors arkworks computes
//! them, which takes nearly three times as long. Both give the same verdicts.
//!
//! The lines of a G2 point are computed once. Each line is divided by its `y` coefficient, which saves multiplications. The verdict stays
//! the same: the final exponentiation removes factors in a subfield.

use ark_bn254::{G1Affine, G2Affine};
use ark_ec::AffineRepr;

/// A point of G2 with its precomputed Miller loop lines, about 12 KiB.
#[derive(Clone)]
pub(super) struct Prepared {
    /// The point itself, for the arkworks fallback, which prepares it again for each pairing.
    point: G2Affine,
    /// `None` if the processor lacks BMI2 or ADX.
    #[cfg(target_arch = "x86_64")]
    lines: Option<fast::Lines>,
}

impl Prepared {
    pub(super) fn new(point: G2Affine) -> Self {
        Self {
            point,
            #[cfg(target_arch = "x86_64")]
            lines: super::field::is_available().then(|| fast::Lines::of(&point)),
        }
    }
}

/// Returns whether the product of the pairings of all pairs is one. A pairing with the identity is one.
pub(super) fn product_is_one(pairs: &[(G1Affine, &Prepared)]) -> bool {
    #[cfg(target_arch = "x86_64")]
    {
        let non_identity = pairs.iter().filter(|(point, _)| !point.is_zero());
        let lines: Option<Vec<_>> =
            non_identity.map(|(point, prepared)| Some((*point, prepared.lines.as_ref()?))).collect();
        if let Some(pairs) = lines {
            return fast::product_is_one(&pairs);
        }
    }
    portable::product_is_one(pairs)
}

mod portable {
    use ark_bn254::{Bn254, G1Affine};
    use ark_ec::bn::{G1Prepared, G2Prepared};
    use ark_ec::pairing::{Pairing, PairingOutput};
    use ark_ff::AdditiveGroup;

    use super::Prepared;

    pub(super) fn product_is_one(pairs: &[(G1Affine, &Prepared)]) -> bool {
        let left = pairs.iter().map(|(point, _)| G1Prepared::from(*point));
        let right = pairs.iter().map(|(_, prepared)| G2Prepared::from(prepared.point));
        let product = Bn254::multi_miller_loop(left, right);
        Bn254::final_exponentiation(product).is_some_and(|output| output == PairingOutput::ZERO)
    }
}

#[cfg(target_arch = "x86_64")]
mod fast {
    use ark_bn254::{Config, Fq12Config, G1Affine, G2Affine};
    use ark_ec::AffineRepr;
    use ark_ec::bn::BnConfig;
    use ark_ff::{Field, Fp12Config};

    use super::super::field::{self, Fq, Fq2, Fq12};

    /// The line `1 + slope * (x/y) * w + offset * (1/y) * w^3` through multiples of a G2 point. The loop evaluates it
    /// at the point `(x, y)` of G1.
    #[derive(Clone, Copy)]
    struct Line {
        slope: Fq2,
        offset: Fq2,
    }

    /// The lines of a G2 point, in the order of the Miller loop.
    #[derive(Clone)]
    pub(super) struct Lines(Vec<Line>);

    /// A multiple of the G2 point, in Jacobian coordinates.
    struct Multiple {
        x: Fq2,
        y: Fq2,
        z: Fq2,
    }

    /// The line `y * Y + x * X + one`, before it is divided by `y`.
    struct RawLine {
        y: Fq2,
        x: Fq2,
        one: Fq2,
    }

    /// The signed digits of the Miller loop's length, most significant first, without the leading one.
    fn digits() -> impl Iterator<Item = i8> {
        Config::ATE_LOOP_COUNT.iter().rev().skip_while(|digit| **digit == 0).skip(1).copied()
    }

    impl Lines {
        /// Computes the lines. The identity has none, because its pairings are one.
        pub(super) fn of(point: &G2Affine) -> Self {
            let Some((x, y)) = point.xy() else { return Self(Vec::new()) };
            let point = (Fq2::new(x), Fq2::new(y));
            let mut raw = Vec::with_capacity(96);
            let mut multiple = Multiple { x: point.0, y: point.1, z: Fq2::new(ark_bn254::Fq2::ONE) };
            // The first digit stands for the point itself. Each further digit doubles the multiple.
            for digit in digits() {
                raw.push(multiple.double());
                match digit {
                    1 => raw.push(multiple.add(point)),
                    -1 => raw.push(multiple.add((point.0, -point.1))),
                    _ => {}
                }
            }
            // The point's image under the Frobenius map, and the negative of the image's image.
            let second = root(1).square();
            raw.push(multiple.add((point.0.conjugate() * second, point.1.conjugate() * second * root(1))));
            raw.push(multiple.add((point.0 * root(2).square(), point.1)));
            Self(normalised(&raw))
        }
    }

    /// `(9 + u)^((modulus^times - 1) / 6)`
    fn root(times: usize) -> Fq2 {
        Fq2::new(Fq12Config::FROBENIUS_COEFF_FP12_C1.get(times).copied().unwrap_or_default())
    }

    /// Divides each line by its `y` coefficient, with one batched inversion. No such coefficient is zero for a point of the right group,
    /// and decoding refuses all other points.
    fn normalised(raw: &[RawLine]) -> Vec<Line> {
        let mut inverses: Vec<_> = raw.iter().map(|line| line.y.ark()).collect();
        ark_ff::batch_inversion(&mut inverses);
        let inverses = inverses.into_iter().map(Fq2::new);
        raw.iter()
            .zip(inverses)
            .map(|(line, inverse)| Line { slope: line.x * inverse, offset: line.one * inverse })
            .collect()
    }

    impl Multiple {
        /// Doubles the multiple. Returns the tangent.
        fn double(&mut self) -> RawLine {
            let xx = self.x.square();
            let yy = self.y.square();
            let yyyy = yy.square();
            let zz = self.z.square();
            let s = ((self.x + yy).square() - xx - yyyy).double();
            let m = xx.double() + xx;
            let x = m.square() - s.double();
            let z = (self.y + self.z).square() - yy - zz;
            let y = m * (s - x) - yyyy.double().double().double();
            // With lambda = m / z and the old point (x, y): z*zz*Y - m*zz*X + (m*x - 2*yy), where z = 2*y*z.
            let line = RawLine { y: z * zz, x: -(m * zz), one: m * self.x - yy.double() };
            *self = Self { x, y, z };
            line
        }

        /// Adds a point. Returns the line through both.
        fn add(&mut self, (x2, y2): (Fq2, Fq2)) -> RawLine {
            let zz = self.z.square();
            let h = x2 * zz - self.x;
            let hh = h.square();
            let hhh = hh * h;
            let r = y2 * zz * self.z - self.y;
            let v = self.x * hh;
            let x = r.square() - hhh - v.double();
            let y = r * (v - x) - self.y * hhh;
            let z = self.z * h;
            // With lambda = r / z through (x2, y2): z*Y - r*X + (r*x2 - z*y2).
            let line = RawLine { y: z, x: -r, one: r * x2 - z * y2 };
            *self = Self { x, y, z };
            line
        }
    }

    /// `x / y` and `1 / y` of a point of G1, the factors of a line's slope and offset.
    struct Factors {
        slope: Fq,
        offset: Fq,
    }

    pub(super) fn product_is_one(pairs: &[(G1Affine, &Lines)]) -> bool {
        let mut inverses: Vec<ark_bn254::Fq> = pairs.iter().map(|(point, _)| point.y).collect();
        ark_ff::batch_inversion(&mut inverses);
        let mut remaining: Vec<_> = pairs
            .iter()
            .zip(inverses)
            .map(|((point, lines), inverse)| {
                (Factors { slope: Fq::new(point.x * inverse), offset: Fq::new(inverse) }, lines.0.iter())
            })
            .collect();
        let mut product = Fq12::new(ark_bn254::Fq12::ONE);
        // Multiplies the product by the next line of each pair.
        let mut step = |product: &mut Fq12| {
            for (factors, lines) in &mut remaining {
                if let Some(line) = lines.next() {
                    let slope = line.slope.scaled(factors.slope);
                    let offset = line.offset.scaled(factors.offset);
                    *product = product.times_line(&field::Line::new(slope, offset));
                }
            }
        };
        for digit in digits() {
            product = product.square();
            step(&mut product);
            if digit != 0 {
                step(&mut product);
            }
        }
        step(&mut product);
        step(&mut product);
        is_one_after_exponentiation(product)
    }

    /// Returns whether the element is one when it is raised to a multiple of `(modulus^12 - 1) / order`. The multiplier is coprime to the
    /// order, so it changes no verdict. The formula for it is by Fuentes-Castaneda, Knapp and Rodriguez-Henriquez.
    fn is_one_after_exponentiation(element: Fq12) -> bool {
        let Some(inverse) = element.ark().inverse() else { return false };
        let base = element.conjugate() * Fq12::new(inverse);
        let base = base.frobenius(2, root(2)) * base;
        // From here on, the conjugate of each element is its inverse.
        let a = pow_x(base).unitary_square();
        let b = a.unitary_square() * a;
        let c = pow_x(b);
        let d = pow_x(c.unitary_square()) * c * b;
        let e = d * a.conjugate();
        let last = (base.conjugate() * e).frobenius(3, root(3));
        d * c * base * e.frobenius(1, root(1)) * d.frobenius(2, root(2)) * last == Fq12::new(ark_bn254::Fq12::ONE)
    }

    /// Raises to the power of the curve's parameter.
    fn pow_x(base: Fq12) -> Fq12 {
        let square = base.unitary_square();
        let third = base * square;
        let fifth = third * square;
        let odd = [base, third, fifth, fifth * square];
        let mut power = Fq12::new(ark_bn254::Fq12::ONE);
        for digit in signed_digits(Config::X.first().copied().unwrap_or_default()).into_iter().rev() {
            power = power.unitary_square();
            if let Some(factor) = odd.get(usize::from(digit.unsigned_abs()) / 2).filter(|_| digit != 0) {
                power = power * if digit < 0 { factor.conjugate() } else { *factor };
            }
        }
        power
    }

    /// Returns the width-4 non-adjacent form, least significant first: nonzero digits are odd, from -7 to 7, and at least three zeros
    /// apart.
    fn signed_digits(mut rest: u64) -> Vec<i8> {
        let mut digits = Vec::with_capacity(64);
        while rest > 0 {
            let low = (rest % 16) as i8;
            let digit = if low % 2 == 0 {
                0
            } else if low < 8 {
                low
            } else {
                low - 16
            };
            rest = rest.wrapping_add_signed(-i64::from(digit)) / 2;
            digits.push(digit);
        }
        digits
    }
}

#[cfg(test)]
mod tests {
    use ark_bn254::Fr;
    use ark_ec::CurveGroup;
    use ark_ff::Field;

    use super::*;

    fn scalars(count: u64) -> Vec<Fr> {
        (1..=count).map(|n| Fr::from(n).pow([41]) + Fr::from(n)).collect()
    }

    /// Returns `count` random pairs and one more, with which their product is one.
    fn cancelling(count: u64) -> Vec<(G1Affine, G2Affine)> {
        let g1 = G1Affine::generator();
        let g2 = G2Affine::generator();
        let scalars = scalars(count);
        let mut pairs: Vec<(G1Affine, G2Affine)> =
            scalars.iter().map(|n| ((g1 * n).into_affine(), (g2 * n.square()).into_affine())).collect();
        let sum: Fr = scalars.iter().map(|n| *n * n.square()).sum();
        pairs.push((-(g1 * sum).into_affine(), g2));
        pairs
    }

    fn both(pairs: &[(G1Affine, G2Affine)]) -> [bool; 2] {
        let prepared: Vec<(G1Affine, Prepared)> = pairs.iter().map(|(p, q)| (*p, Prepared::new(*q))).collect();
        let pairs: Vec<(G1Affine, &Prepared)> = prepared.iter().map(|(p, q)| (*p, q)).collect();
        [product_is_one(&pairs), portable::product_is_one(&pairs)]
    }

    #[test]
    fn both_implementations_detect_whether_a_pairing_product_is_one() {
        assert_eq!(both(&[]), [true; 2]);
        for count in [1, 2, 3, 9] {
            let mut pairs = cancelling(count);
            assert_eq!(both(&pairs), [true; 2], "{count}");
            // The identity on either side changes nothing.
            pairs.push((G1Affine::identity(), G2Affine::generator()));
            pairs.insert(0, (G1Affine::generator(), G2Affine::identity()));
            assert_eq!(both(&pairs), [true; 2], "{count} and the identity");
            for wrong in 1..pairs.len() - 1 {
                let mut pairs = pairs.clone();
                pairs[wrong].0 = (pairs[wrong].0 + G1Affine::generator()).into_affine();
                assert_eq!(both(&pairs), [false; 2], "{count}, wrong in {wrong}");
            }
        }
    }
}
