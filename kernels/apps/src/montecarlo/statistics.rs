//! Estimates, and the numerical methods that pricing and risk share. They use Ringfleet's `exp`, so jobs have the same bits on every machine.

use ringfleet_actor::math::exp;

/// A value from simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Estimate {
    /// The value.
    pub value: f64,
    /// Its standard error.
    pub error: f64,
}

impl Estimate {
    /// The mean of `count` independent samples.
    pub(super) fn mean(sum: f64, squares: f64, count: f64) -> Self {
        let value = sum / count;
        Self { value, error: ((squares / count - value * value).max(0.0) / (count - 1.0)).sqrt() }
    }

    pub(super) fn exact(value: f64) -> Self {
        Self { value, error: 0.0 }
    }

    pub(super) fn times(self, factor: f64) -> Self {
        Self { value: self.value * factor, error: self.error * factor.abs() }
    }
}

/// The standard normal distribution function, within 1e-15.
pub(super) fn normal_cdf(x: f64) -> f64 {
    if x.abs() > 9.0 {
        return if x > 0.0 { 1.0 } else { 0.0 };
    }
    let (mut sum, mut term) = (x, x);
    for odd in (3..400).step_by(2) {
        term *= x * x / f64::from(odd);
        sum += term;
    }
    (0.5 + sum * exp(-0.5 * x * x) / std::f64::consts::TAU.sqrt()).clamp(0.0, 1.0)
}

/// The point between `low` and `high` from which `holds` is true.
pub(super) fn bisect(mut low: f64, mut high: f64, holds: impl Fn(f64) -> bool) -> f64 {
    for _ in 0..80 {
        let middle = 0.5 * (low + high);
        if holds(middle) { high = middle } else { low = middle }
    }
    low
}

/// The eigenvalues of a symmetric matrix, and an eigenvector for each, by Jacobi's rotations.
pub(super) fn eigen(mut matrix: Vec<Vec<f64>>) -> (Vec<f64>, Vec<Vec<f64>>) {
    const SWEEPS: usize = 20;
    let size = matrix.len();
    let mut vectors: Vec<Vec<f64>> = (0..size).map(|a| (0..size).map(|b| f64::from(a == b)).collect()).collect();
    let pairs = (0..size).flat_map(|q| (0..q).map(move |p| (p, q)));
    for (p, q) in std::iter::repeat_n(pairs, SWEEPS).flatten() {
        if matrix[p][q] == 0.0 {
            continue;
        }
        let ratio = (matrix[q][q] - matrix[p][p]) / (2.0 * matrix[p][q]);
        let tangent = ratio.signum() / (ratio.abs() + (ratio * ratio + 1.0).sqrt());
        let cosine = 1.0 / (tangent * tangent + 1.0).sqrt();
        let rotate = |a: f64, b: f64| (cosine * (a - tangent * b), cosine * (tangent * a + b));
        for row in &mut matrix {
            (row[p], row[q]) = rotate(row[p], row[q]);
        }
        for rows in [&mut matrix, &mut vectors] {
            let (low, high) = rows.split_at_mut(q);
            low[p].iter_mut().zip(&mut high[0]).for_each(|(a, b)| (*a, *b) = rotate(*a, *b));
        }
    }
    (matrix.iter().enumerate().map(|(at, row)| row[at]).collect(), vectors)
}
