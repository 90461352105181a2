//! The long arithmetic of Python's handlers, in the handler language. Packages get copies of the functions that they call.
//!
//! No function here loops or faults, because a fault must name the caller's line. `_compiler/prelude` checks operands and results.
#![allow(dead_code, missing_docs, clippy::all, clippy::pedantic, reason = "only its program is used")]

use ringfleet_actor::math;
use ringfleet_actor::prelude::*;

use crate::summaries::{Templates, use_all};

/// The powers of ten that a double holds exactly.
const TENS: [f64; 23] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20,
    1e21, 1e22,
];
/// From here on, every double is a whole number.
const WHOLE: f64 = 4503599627370496.0;

#[message]
pub struct Nothing {}

#[actor(name = "python.library")]
#[derive(Default)]
pub struct Library {}

#[handlers]
impl Library {
    fn on_nothing(&mut self, _m: &Nothing, _ctx: &mut Ctx) {}

    fn summaries(all: &mut Templates) {
        use_all(all)
    }

    /// Rounded once. Both have at most 64 bits, and `b` is not 0.
    fn divide_ints(a: i128, b: i128) -> f64 {
        let shift = a.unsigned_abs().leading_zeros();
        let x = a.unsigned_abs().wrapping_shl(shift);
        let y = b.unsigned_abs().max(1);
        // The quotient has at least 63 bits, so its lowest can stand for the remainder.
        let quotient = (x / y) | u128::from(x % y != 0);
        let size = quotient as f64 * f64::from_bits((1023 - shift as u64) << 52);
        if (a < 0) != (b < 0) { -size } else { size }
    }

    fn modulo(a: f64, b: f64) -> f64 {
        let rest = a % b;
        if rest == 0.0 {
            0.0_f64.copysign(b)
        } else if (b < 0.0) != (rest < 0.0) {
            rest + b
        } else {
            rest
        }
    }

    fn floor_divide(a: f64, b: f64) -> f64 {
        let rest = a % b;
        let near = (a - rest) / b;
        let near = if rest != 0.0 && (b < 0.0) != (rest < 0.0) { near - 1.0 } else { near };
        if near == 0.0 {
            return 0.0_f64.copysign(a / b);
        }
        if near - near.floor() > 0.5 { near.floor() + 1.0 } else { near.floor() }
    }

    /// The nearest whole number, and of two the even one.
    fn nearest(x: f64) -> f64 {
        if x.abs() < WHOLE { ((x.abs() + WHOLE) - WHOLE).copysign(x) } else { x }
    }

    /// `round(x, digits)` of a finite `x`. NaN if that needs a power of ten that no double holds.
    fn round_float(x: f64, digits: i64) -> f64 {
        let (size, scale) = (x.abs(), TENS[digits.unsigned_abs().min(22) as usize]);
        if digits >= 0 {
            let scaled = size * scale;
            if scaled >= 2.0 * WHOLE || digits > 323 || x == 0.0 {
                return x;
            }
            if digits > 22 {
                return f64::NAN;
            }
            let (whole, error) = (Self::nearest(scaled), size.mul_add(scale, -scaled));
            let is_past = (scaled - whole).abs() == 0.5 && (scaled - whole) * error > 0.0;
            return ((if is_past { 2.0 * scaled - whole } else { whole }) / scale).copysign(x);
        }
        if digits < -22 {
            return if size < 4e22 || digits < -308 { 0.0 * x } else { f64::NAN };
        }
        let below = (size / scale).floor();
        if below >= 2.0 * WHOLE {
            return x;
        }
        let below = if (-below).mul_add(scale, size) < 0.0 { below - 1.0 } else { below };
        let twice = 2.0 * (size % scale);
        let goes_up = twice > scale || twice == scale && below % 2.0 == 1.0;
        ((if goes_up { below + 1.0 } else { below }) * scale).copysign(x)
    }

    /// `x` has at most 64 bits, and `digits` is negative.
    fn round_int(x: i128, digits: i64) -> i128 {
        let scale = 10_i128.pow(digits.unsigned_abs().min(30) as u32);
        let (below, twice) = (x.div_euclid(scale), 2 * x.rem_euclid(scale));
        (if twice > scale || twice == scale && below & 1 == 1 { below + 1 } else { below }) * scale
    }

    /// Of two numbers that are each the sum of two doubles.
    fn product(a: (f64, f64), b: (f64, f64)) -> (f64, f64) {
        let high = a.0 * b.0;
        let low = a.0.mul_add(b.0, -high) + (a.0 * b.1 + a.1 * b.0);
        (high + low, low - ((high + low) - high))
    }

    /// Takes one more bit of an exponent.
    fn step(power: (f64, f64), x: f64, bit: u32) -> (f64, f64) {
        let square = Self::product(power, power);
        if bit & 1 == 1 { Self::product(square, (x, 0.0)) } else { square }
    }

    fn steps(power: (f64, f64), x: f64, bits: u32) -> (f64, f64) {
        let power = Self::step(Self::step(Self::step(power, x, bits >> 4), x, bits >> 3), x, bits >> 2);
        Self::step(Self::step(power, x, bits >> 1), x, bits)
    }

    /// Square roots and whole exponents get twice the precision, so that exact powers are exact.
    fn power(x: f64, y: f64) -> f64 {
        if y == 0.5 && x > 0.0 {
            return x.sqrt();
        }
        let near = math::pow(x, y);
        if y != y.floor() || y.abs() > 1023.0 || !(near.abs() > 1e-280 && near.abs() < 1e280) {
            return near;
        }
        let bits = y.abs() as u32;
        let (high, low) = Self::steps(Self::steps((1.0, 0.0), x, bits >> 5), x, bits);
        if y >= 0.0 {
            return high;
        }
        let inverse = 1.0 / high;
        inverse + inverse * ((-inverse).mul_add(high, 1.0) - inverse * low)
    }

    fn exp(x: f64) -> f64 {
        math::exp(x)
    }

    fn log(x: f64) -> f64 {
        math::ln(x)
    }

    /// Whole for a power of the base.
    fn log_to(x: f64, base: f64) -> f64 {
        let near = math::ln(x) / math::ln(base);
        if Self::power(base, Self::nearest(near)) == x { Self::nearest(near) } else { near }
    }

    fn log1p(x: f64) -> f64 {
        let sum = 1.0 + x;
        if sum == 1.0 || sum.is_infinite() { x } else { math::ln(sum) * (x / (sum - 1.0)) }
    }

    fn sin(x: f64) -> f64 {
        math::sin(x)
    }

    fn cos(x: f64) -> f64 {
        math::cos(x)
    }
}
