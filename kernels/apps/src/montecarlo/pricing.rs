//! One option: the contract to simulate, and its price and Greeks from the sums.
//!
//! Delta, vega, rho and theta are pathwise derivatives. Gamma is the likelihood-ratio derivative of the chance of exercise.

use ringfleet_actor::math::{exp, ln};

use super::book::Terms;
use super::samples::Contract;
use super::statistics::{Estimate, normal_cdf};
use super::stream::Sums;
use super::valuation::Priced;

/// Importance sampling begins this many standard deviations out of the money.
const SHIFT_MIN: f64 = 0.5;
/// It moves a path by at most this many, so that the squares of weights fit an `f32`.
const SHIFT_MAX: f64 = 7.0;

fn sign(terms: &Terms) -> f64 {
    if terms.is_call { 1.0 } else { -1.0 }
}

/// The mean and the standard deviation of one step's log return.
fn step(terms: &Terms) -> (f64, f64) {
    let years = terms.years / f64::from(terms.fixings);
    ((terms.rate - terms.dividend - 0.5 * terms.volatility * terms.volatility) * years, terms.volatility * years.sqrt())
}

pub(super) fn contract(terms: &Terms, spot: f64) -> Contract {
    let ((drift, diffusion), steps) = (step(terms), f64::from(terms.fixings));
    // The shift of the whole path that brings its geometric average to the strike.
    let distance = (ln(terms.strike / spot) / (0.5 * (steps + 1.0)) - drift) / diffusion * steps.sqrt();
    let shift = if sign(terms) * distance > SHIFT_MIN { distance.clamp(-SHIFT_MAX, SHIFT_MAX) } else { 0.0 };
    Contract {
        strike: (terms.strike / spot) as f32,
        sign: sign(terms) as f32,
        drift: drift as f32,
        diffusion: diffusion as f32,
        shift: (shift / steps.sqrt()) as f32,
        interest: (terms.rate * terms.years) as f32,
        steps: terms.fixings,
    }
}

/// The exact mean of the control variate: the final price for a European option, and the payoff on the geometric average for an Asian one.
fn control_mean(terms: &Terms, spot: f64) -> Option<f64> {
    let ((drift, diffusion), steps) = (step(terms), f64::from(terms.fixings));
    let mean = drift * 0.5 * (steps + 1.0);
    let deviation = diffusion * ((steps + 1.0) * (2.0 * steps + 1.0) / (6.0 * steps)).sqrt();
    let forward = exp(mean + 0.5 * deviation * deviation);
    if terms.fixings == 1 {
        // Shifted paths say little about the mean of the final price.
        return (contract(terms, spot).shift == 0.0).then_some(forward);
    }
    let (sign, strike) = (sign(terms), terms.strike / spot);
    let d = (mean - ln(strike)) / deviation;
    Some(sign * (forward * normal_cdf(sign * (d + deviation)) - strike * normal_cdf(sign * d)))
}

/// From the sums over so many antithetic pairs.
pub(super) fn priced(terms: &Terms, spot: f64, sums: &Sums, pairs: f64) -> Priced {
    let [mut payoff, delta, gamma, vega, rho, theta, control] =
        std::array::from_fn(|at| Estimate::mean(sums.of[at], sums.of[7 + at], pairs));
    let plain_error = Estimate::mean(2.0 * sums.of[0], 2.0 * sums.of[15], 2.0 * pairs).error;
    if let Some(exact) = control_mean(terms, spot).filter(|_| control.error > 0.0) {
        let covariance = (sums.of[14] / pairs - payoff.value * control.value) / (pairs - 1.0);
        let slope = covariance / (control.error * control.error);
        payoff.value -= slope * (control.value - exact);
        payoff.error = (payoff.error * payoff.error - slope * covariance).max(0.0).sqrt();
    }
    // Paths are in `f32`, whose rounding does not average out below this.
    payoff.error = payoff.error.max(f64::from(f32::EPSILON) * delta.value);
    let (discount, sign) = (exp(-terms.rate * terms.years), sign(terms));
    let gain = plain_error / payoff.error;
    Priced {
        price: payoff.times(discount * spot),
        delta: delta.times(discount * sign),
        gamma: gamma.times(discount * sign * terms.strike / (spot * spot * step(terms).1)),
        vega: vega.times(discount * sign * spot / terms.volatility),
        rho: rho.times(discount * spot * terms.years),
        theta: theta.times(discount * spot / terms.years),
        variance_ratio: if gain.is_finite() { gain * gain } else { 1.0 },
    }
}
