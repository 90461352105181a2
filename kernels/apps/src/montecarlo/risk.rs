//! Value at risk and expected shortfall of a book's delta-gamma-theta approximation, with normal returns.
//!
//! A rotation makes the loss `constant + sum(linear z + quadratic z^2)` in independent normal `z`. Scenarios come from the exponential twist
//! of that loss, which puts about half of them beyond the quantile. Several jobs test thresholds on the same scenarios, each within the
//! interval that the one before has found. A last one takes the moments at the quantile.

use ringfleet_actor::math::ln;

use super::book::{Book, TRADING_DAYS};
use super::samples::{Loss, THRESHOLDS};
use super::statistics::{Estimate, bisect, eigen, normal_cdf};
use super::stream::Sums;
use super::valuation::{Priced, Risk};

/// The jobs that narrow the interval, each to a ninth.
const NARROWINGS: usize = 5;
/// All jobs.
pub(super) const JOBS: usize = NARROWINGS + 1;
/// The density comes from the closest thresholds that have this share of the tail between them. Closer ones have too few scenarios.
const FALL_MIN: f64 = 0.02;
/// The first interval extends this many standard deviations of the twisted loss from its mean.
const REACH: f64 = 4.0;

/// The search for the quantile. Losses are `centre + scale * x`, and the streams see `x`.
#[derive(Clone, Debug)]
pub(super) struct Search {
    model: Loss,
    centre: f64,
    scale: f64,
    /// The chance of a loss beyond the quantile.
    tail: f64,
    low: f64,
    width: f64,
    density: f64,
    jobs: usize,
}

/// The loss over so many days: its constant, and the two coefficients of each factor.
fn loss(book: &Book, priced: &[Priced], days: f64) -> (f64, Vec<(f64, f64)>) {
    let (size, years) = (book.underlyings.len(), days / TRADING_DAYS);
    let (mut constant, mut linear, mut quadratic) = (0.0, vec![0.0; size], vec![0.0; size]);
    for (position, priced) in book.positions.iter().zip(priced) {
        let underlying = &book.underlyings[position.underlying];
        let deviation = underlying.spot * underlying.volatility * years.sqrt();
        constant -= position.quantity * priced.theta.value * years;
        linear[position.underlying] -= position.quantity * priced.delta.value * deviation;
        quadratic[position.underlying] -= position.quantity * priced.gamma.value * 0.5 * deviation * deviation;
    }
    let dot = |a: &[f64], b: &[f64]| a.iter().zip(b).map(|(a, b)| a * b).sum::<f64>();
    // How each independent number moves the underlyings.
    let (variances, mut moves) = eigen(book.correlations.clone());
    for (moves, variance) in moves.iter_mut().zip(variances) {
        moves.iter_mut().for_each(|value| *value *= variance.max(0.0).sqrt());
    }
    let slopes: Vec<f64> = moves.iter().map(|moves| dot(moves, &linear)).collect();
    let curvature = |a: &[f64], b: &[f64]| a.iter().zip(b).zip(&quadratic).map(|((a, b), q)| a * b * q).sum::<f64>();
    let (curvatures, axes) = eigen(moves.iter().map(|a| moves.iter().map(|b| curvature(a, b)).collect()).collect());
    (constant, axes.iter().map(|axis| dot(axis, &slopes)).zip(curvatures).collect())
}

/// The cumulant generating function of the loss without its constant, and its first two derivatives.
fn cumulants(factors: &[(f64, f64)], twist: f64) -> [f64; 3] {
    factors.iter().fold([0.0; 3], |[value, mean, variance], &(a, q)| {
        let spread = 1.0 / (1.0 - 2.0 * twist * q);
        let centre = twist * a * spread;
        let slope = a + 2.0 * q * centre;
        [
            value + 0.5 * (twist * a * centre + ln(spread)),
            mean + centre * (a + q * centre) + q * spread,
            variance + spread * (slope * slope + 2.0 * q * q * spread),
        ]
    })
}

impl Search {
    /// The search, or the loss if that is certain.
    pub(super) fn new(book: &Book, priced: &[Priced], days: f64, confidence: f64) -> Result<Self, f64> {
        let (constant, factors) = loss(book, priced, days);
        let deviation = cumulants(&factors, 0.0)[2].sqrt();
        if deviation == 0.0 {
            return Err(constant);
        }
        // The saddle point at which the tail is about that of the normal quantile.
        let normal = bisect(0.0, 9.0, |x| normal_cdf(x) >= confidence);
        let steepest = factors.iter().fold(0.0, |most: f64, (_, q)| most.max(*q));
        let twist = bisect(0.0, (1e9 / deviation).min(0.5 / steepest.abs()), |twist| {
            let [value, mean, _] = cumulants(&factors, twist);
            twist * mean - value >= 0.5 * normal * normal
        });
        let [value, mean, variance] = cumulants(&factors, twist);
        let scale = variance.sqrt();
        let mut model = Loss {
            offset: (value - twist * mean) as f32,
            twist: (twist * scale) as f32,
            blocks: factors.len().div_ceil(4) as u32,
            ..Loss::default()
        };
        let mut quadratic_mean = 0.0;
        for (at, &(a, q)) in factors.iter().enumerate() {
            let spread = 1.0 / (1.0 - 2.0 * twist * q);
            model.linear[at] = (a * spread * spread.sqrt() / scale) as f32;
            model.quadratic[at] = (q * spread / scale) as f32;
            quadratic_mean += q * spread / scale;
        }
        model.constant = -quadratic_mean as f32;
        let (centre, tail) = (constant + mean, 1.0 - confidence);
        Ok(Self { model, centre, scale, tail, low: -REACH, width: 2.0 * REACH, density: 0.0, jobs: 0 })
    }

    fn spacing(&self) -> f64 {
        self.width / (THRESHOLDS + 1) as f64
    }

    /// What the next job samples.
    pub(super) fn model(&self) -> Loss {
        let above = if self.jobs < NARROWINGS { self.spacing() } else { 0.5 * self.width };
        Loss { threshold: (self.low + above) as f32, spacing: self.spacing() as f32, ..self.model }
    }

    /// Takes that job's sums. After the last, it gives the result.
    pub(super) fn record(&mut self, sums: &Sums, scenarios: f64) -> Option<Risk> {
        if self.jobs == NARROWINGS {
            return Some(self.risk(sums, scenarios));
        }
        let (tails, spacing) = (&sums.of[..THRESHOLDS], self.spacing());
        let below = tails.iter().filter(|sum| **sum > self.tail * scenarios).count();
        let at = below.clamp(1, THRESHOLDS - 1);
        // The logarithm of the tail is nearly straight, which matters if the quantile lies outside these two thresholds.
        let (inner, outer) = (tails[at - 1], tails[at]);
        let fall = if outer > 0.0 { ln(inner / outer) } else { 1.0 };
        if self.jobs == 0 || fall >= FALL_MIN {
            self.density = self.tail * fall.max(FALL_MIN) / spacing;
        }
        (self.low, self.width) = (self.low + spacing * below as f64, spacing);
        self.jobs += 1;
        None
    }

    fn risk(&self, sums: &Sums, scenarios: f64) -> Risk {
        let quantile = self.centre + self.scale * f64::from(self.model().threshold);
        let tail = Estimate::mean(sums.of[0], sums.of[8], scenarios);
        let excess = Estimate::mean(sums.of[9], sums.of[10], scenarios).times(self.scale / self.tail);
        let error = self.scale * (tail.error / self.density).max(0.5 * self.width);
        Risk {
            value_at_risk: Estimate { value: quantile, error },
            expected_shortfall: Estimate { value: quantile + excess.value, error: excess.error },
            variance_ratio: self.tail * (1.0 - self.tail) / scenarios / (tail.error * tail.error),
        }
    }
}
