//! What one iteration of a stream's parallel loop computes, in `f32`.

use std::f32::consts::LOG2_E;

use ringfleet_actor::prelude::*;
use ringfleet_actor::random::philox;

/// The sums of a job.
pub const SUMS: usize = 16;
/// The risk factors of a book: one for each underlying.
pub const FACTORS_MAX: usize = 32;
/// The antithetic pairs of paths in one iteration: one for each word of a Philox block.
pub const PAIRS: u32 = 4;
/// The thresholds of loss that one job tests.
pub const THRESHOLDS: usize = 8;

/// An option on the average of `steps` equally spaced prices that start from 1.
#[plain]
#[derive(Debug, Default, PartialEq)]
pub struct Contract {
    /// The strike as a share of the spot.
    pub strike: f32,
    /// 1 for a call, and -1 for a put.
    pub sign: f32,
    /// The mean of the log return of one step.
    pub drift: f32,
    /// Its standard deviation.
    pub diffusion: f32,
    /// What importance sampling adds to each normal number.
    pub shift: f32,
    /// The interest rate times the maturity.
    pub interest: f32,
    /// 1 for a European option.
    pub steps: u32,
}

/// A loss that is quadratic in independent normal numbers, as importance sampling sees it.
#[plain]
#[derive(Debug, Default, PartialEq)]
pub struct Loss {
    /// The coefficient of each number.
    pub linear: [f32; FACTORS_MAX],
    /// The coefficient of its square.
    pub quadratic: [f32; FACTORS_MAX],
    /// The loss if all are zero.
    pub constant: f32,
    /// A scenario's weight is `exp(offset - twist * loss)`.
    pub offset: f32,
    /// See `offset`.
    pub twist: f32,
    /// The lowest threshold.
    pub threshold: f32,
    /// The distance to each next one.
    pub spacing: f32,
    /// The Philox blocks of a scenario, with four numbers each.
    pub blocks: u32,
}

/// Two parts of ln 2. Small multiples of the first are exact.
const LN_2_HIGH: f32 = 0.693_145_75;
const LN_2_LOW: f32 = 1.428_606_8e-6;

/// The bits of `math::f32::exp`. Without its branches, a GPU overlaps the two paths of a pair.
#[device_fn]
fn branchless_exp(any: f32) -> f32 {
    let x = any.clamp(-104.0, 89.0);
    // The sum has the nearest integer in its lowest bits.
    let rounded = x * LOG2_E + 12_582_912.0;
    let k = rounded - 12_582_912.0;
    let high = x - k * LN_2_HIGH;
    let low = k * LN_2_LOW;
    let r = high - low;
    let p = 1.388_888_9e-3 + r * 1.984_127e-4;
    let p = 8.333_334e-3 + r * p;
    let p = 4.166_666_8e-2 + r * p;
    let p = 0.166_666_67 + r * p;
    let p = 0.5 + r * p;
    let y = 1.0 + (high + (r * r * p - low));
    // 2^k is the product of two normal numbers, whose biased exponents add up to k + 254.
    let exponents = rounded.to_bits().wrapping_sub(0x4b3f_ff02);
    let half = exponents >> 1;
    y * f32::from_bits(half << 23) * f32::from_bits(exponents.wrapping_sub(half) << 23)
}

/// The bits of `math::f32::ln`, if `x` is positive, finite and not subnormal.
#[device_fn]
fn branchless_ln(x: f32) -> f32 {
    // A mantissa above the square root of 2 carries into the exponent, and is halved.
    let bits = x.to_bits().wrapping_add(0x004a_fb0c);
    let k = (bits >> 23) as f32 - 127.0;
    let f = f32::from_bits((bits & 0x7f_ffff).wrapping_add(0x3f35_04f4)) - 1.0;
    let s = f / (2.0 + f);
    let z = s * s;
    let p = 0.285_714_3 + z * 0.222_222_22;
    let p = 0.4 + z * p;
    let p = 0.666_666_7 + z * p;
    let h = 0.5 * f * f;
    k * LN_2_HIGH - ((h - (s * (h + z * p) + k * LN_2_LOW)) - f)
}

/// A standard normal number from 24 of the bits, within 5.42 of zero.
///
/// The polynomials are those of M. Giles, "Approximating the erfinv function", GPU Computing Gems, 2011.
#[device_fn]
pub fn normal(bits: u32) -> f32 {
    let tails = ((bits & 0x7f_ffff) as f32 + 0.5) * (1.0 / 8_388_608.0);
    let w = -branchless_ln(tails * (2.0 - tails));
    let p = if w < 5.0 {
        let w = w - 2.5;
        let p = 3.432_739_4e-7 + w * 2.810_226_4e-8;
        let p = -3.523_387_7e-6 + w * p;
        let p = -4.391_506_5e-6 + w * p;
        let p = 2.185_808_7e-4 + w * p;
        let p = -1.253_725e-3 + w * p;
        let p = -4.177_681_6e-3 + w * p;
        let p = 0.246_640_73 + w * p;
        1.501_409_4 + w * p
    } else {
        let w = w.sqrt() - 3.0;
        let p = 1.009_505_6e-4 + w * -2.002_142_6e-4;
        let p = 1.349_343_2e-3 + w * p;
        let p = -3.673_428_4e-3 + w * p;
        let p = 5.739_507_7e-3 + w * p;
        let p = -7.622_461_3e-3 + w * p;
        let p = 9.438_870_5e-3 + w * p;
        let p = 1.001_674 + w * p;
        2.832_976_8 + w * p
    };
    let size = p * (1.0 - tails) * 1.414_213_5;
    if bits & 0x8000_0000 == 0 { size } else { -size }
}

/// A path so far.
#[plain]
struct Path {
    /// The sum of its normal numbers.
    walk: f32,
    /// The first of them.
    first: f32,
    /// Sums over its steps: of the price, its logarithm, the price times the walk, and the price times the step's number.
    prices: f32,
    logs: f32,
    walked: f32,
    timed: f32,
}

const START: Path = Path { walk: 0.0, first: 0.0, prices: 0.0, logs: 0.0, walked: 0.0, timed: 0.0 };

#[device_fn]
fn advance(path: &mut Path, contract: &Contract, step: f32, number: f32) {
    let walk = path.walk + number;
    let log = contract.drift * step + contract.diffusion * walk;
    let price = branchless_exp(log);
    if step == 1.0 {
        path.first = number;
    }
    path.walk = walk;
    path.prices += price;
    path.logs += log;
    path.walked += price * walk;
    path.timed += price * step;
}

/// A finished path's weighted payoff, five unscaled Greeks, the control variate, and the weighted square of the payoff.
#[device_fn]
fn outcome(path: &Path, contract: &Contract) -> [f32; 8] {
    let (sign, steps, shift) = (contract.sign, contract.steps as f32, contract.shift);
    let share = 1.0 / steps;
    let average = path.prices * share;
    let gain = sign * (average - contract.strike);
    let weight = if shift == 0.0 { 1.0 } else { branchless_exp(shift * (0.5 * steps * shift - path.walk)) };
    let control = if contract.steps == 1 {
        average
    } else {
        (sign * (branchless_exp(path.logs * share) - contract.strike)).max(0.0)
    };
    let paid = if gain > 0.0 { weight } else { 0.0 };
    let (walked, timed) = (contract.diffusion * path.walked * share, path.timed * share);
    [
        paid * gain,
        paid * average,
        paid * path.first,
        paid * (walked - contract.diffusion * contract.diffusion * timed),
        paid * (sign * timed * share - gain),
        paid * (contract.interest * gain - sign * (contract.drift * timed + 0.5 * walked)),
        weight * control,
        paid * gain * gain,
    ]
}

/// Simulates [`PAIRS`] antithetic pairs, each of which is one sample.
///
/// The sums are: the first seven values of `outcome`; their squares; the payoff times the control; and the last value of `outcome`.
#[device_fn]
pub fn paths(contract: &Contract, counter: [u32; 3], key: [u32; 2]) -> [f32; SUMS] {
    let mut sums = [0.0_f32; SUMS];
    let (mut up, mut down, mut step) = (START, START, 0.0_f32);
    for block in 0..contract.steps {
        let words = philox([counter[0], counter[1], counter[2], block], key);
        for word in words {
            let number = normal(word);
            step += 1.0;
            advance(&mut up, contract, step, contract.shift + number);
            advance(&mut down, contract, step, contract.shift - number);
            if step == contract.steps as f32 {
                let a = outcome(&up, contract);
                let b = outcome(&down, contract);
                for at in 0..7 {
                    let value = 0.5 * (a[at] + b[at]);
                    sums[at] += value;
                    sums[7 + at] += value * value;
                }
                sums[14] += 0.5 * (a[0] + b[0]) * (0.5 * (a[6] + b[6]));
                sums[15] += 0.5 * (a[7] + b[7]);
                up = START;
                down = START;
                step = 0.0;
            }
        }
    }
    sums
}

/// Simulates one scenario.
///
/// The sums are: its weight, for each threshold that its loss exceeds; and for the lowest threshold, the square of that, the weighted excess,
/// and the square of that.
#[device_fn]
pub fn scenario(model: &Loss, counter: [u32; 3], key: [u32; 2]) -> [f32; SUMS] {
    let mut loss = model.constant;
    for block in 0..model.blocks {
        let words = philox([counter[0], counter[1], counter[2], block], key);
        for at in 0..4 {
            let (number, factor) = (normal(words[at]), 4 * block as usize + at);
            loss += number * (model.linear[factor] + model.quadratic[factor] * number);
        }
    }
    let mut sums = [0.0_f32; SUMS];
    if loss > model.threshold {
        let weight = branchless_exp(model.offset - model.twist * loss);
        for at in 0..THRESHOLDS {
            if loss > model.threshold + model.spacing * at as f32 {
                sums[at] = weight;
            }
        }
        let excess = weight * (loss - model.threshold);
        sums[8] = weight * weight;
        sums[9] = excess;
        sums[10] = excess * excess;
    }
    sums
}

#[cfg(test)]
mod tests {
    use ringfleet_actor::math::f32::{exp, ln};

    use super::{branchless_exp, branchless_ln};

    #[test]
    fn the_branchless_functions_have_the_bits_of_the_library() {
        let edges = [89.0, 88.7, -104.0, -103.9, 1.0, f32::INFINITY, f32::NEG_INFINITY];
        let near_root = (0x3f35_04f0..0x3f35_04f8).map(f32::from_bits);
        for x in (0..=u32::MAX).step_by(40_009).map(f32::from_bits).chain(edges).chain(near_root) {
            let ours = branchless_exp(x).run().expect("no fault");
            assert!(ours.to_bits() == exp(x).to_bits() || (x.is_nan() && ours.is_nan()), "exp({x})");
            if x.is_normal() && x > 0.0 {
                assert_eq!(branchless_ln(x).run().expect("no fault").to_bits(), ln(x).to_bits(), "ln({x})");
            }
        }
    }
}
