//! From a library's `f64` thresholds to the `f32` bounds that handlers compare with, and what is lost on the way.

use super::forest::{Node, Test};
use super::trained::{Doubt, Trained};
use super::{ModelOptions, Precision};

/// From here on, `f32` lacks some whole numbers.
const WHOLE_MAX: f64 = 16_777_216.0;
/// The share of a feature's span that one step of `f32` may take. Steps of a feature that begins near zero take a twentieth of this.
const STEP_SHARE_MAX: f64 = 2.5e-6;

/// The thresholds of one feature, in ascending order.
#[derive(Clone, Default)]
pub(super) struct Cuts {
    pub thresholds: Vec<f64>,
    /// For each, the least `f32` that counts as above it.
    pub bounds: Vec<f32>,
}

impl Cuts {
    /// Of one of its thresholds.
    pub(super) fn bound(&self, threshold: f64) -> f32 {
        self.bounds[self.thresholds.partition_point(|it| *it < threshold)]
    }

    /// Whether rounding takes a value across a threshold.
    pub(super) fn misleads(&self, value: f64) -> bool {
        self.thresholds.partition_point(|it| *it < value) != self.bounds.partition_point(|it| *it <= value as f32)
    }

    /// Whether values that the model tells apart are likely to share an `f32`.
    fn is_unresolved(&self, span: Option<f64>) -> bool {
        // LightGBM's stand-ins for zero and infinity are no values of the data.
        let real: Vec<f64> = self.thresholds.iter().copied().filter(|it| (1e-30..1e38).contains(&it.abs())).collect();
        let span = span.or_else(|| Some(real.last()? - real.first()?)).filter(|span| *span > 0.0);
        let is_coarse = |threshold: &f64| {
            let (size, nearest) = (threshold.abs(), threshold.abs() as f32);
            let is_between_integers = (size * 2.0 - (size * 2.0).round()).abs() <= size * 1e-14;
            let step = f64::from(nearest.next_up() - nearest);
            size >= WHOLE_MAX || !is_between_integers && span.is_some_and(|span| step > span * STEP_SHARE_MAX)
        };
        real.iter().any(is_coarse) || real.windows(2).any(|pair| above(pair[0], f64::from) == above(pair[1], f64::from))
    }

    /// Whether a threshold is a short decimal, such as 0.15 between 0.1 and 0.2, whose `f32` is on its other side.
    fn has_stray_decimal(&self) -> bool {
        let is_stray = |it: &f64| {
            (decimal(*it as f32) - it).abs() <= it.abs() * 1e-14 && above(*it, decimal) != above(*it, f64::from)
        };
        self.thresholds.iter().any(is_stray)
    }
}

fn decimal(value: f32) -> f64 {
    value.to_string().parse().unwrap_or(value.into())
}

/// The least `f32` that stands for a number above the threshold.
fn above(threshold: f64, meaning: fn(f32) -> f64) -> f32 {
    let nearest = threshold as f32;
    if meaning(nearest) > threshold { nearest } else { nearest.next_up() }
}

/// The cuts of each feature.
pub(super) fn cuts(model: &Trained, options: &ModelOptions) -> Vec<Cuts> {
    let mut all = vec![Cuts::default(); model.features.len()];
    for node in model.nodes() {
        if let Node::Split { feature, test: Test::Above(threshold), .. } = node {
            all[*feature].thresholds.push(threshold + 0.0);
        }
    }
    let is_decimal = model.compares_f64 && options.precision == Some(Precision::F64);
    for Cuts { thresholds, bounds } in &mut all {
        thresholds.sort_by(f64::total_cmp);
        thresholds.dedup();
        for threshold in thresholds.iter() {
            let bound = above(*threshold, if is_decimal { decimal } else { f64::from });
            let before = bounds.last().copied().filter(|_| model.compares_f64 && options.is_encoded);
            bounds.push(before.map_or(bound, |before| bound.max(before.next_up())));
        }
    }
    all
}

pub(super) fn add_doubts(model: &mut Trained, cuts: &[Cuts], options: &ModelOptions) {
    if !model.compares_f64 || options.is_encoded || options.precision == Some(Precision::F32) {
        return;
    }
    let (unresolved, rest): (Vec<usize>, Vec<usize>) =
        (0..cuts.len()).partition(|at| cuts[*at].is_unresolved(model.features[*at].span));
    if !unresolved.is_empty() {
        let text = format!(
            "`f32` cannot resolve the thresholds of {}, so values near them take the wrong branch; \
             subtract an offset in training and in the handler, or train on float32",
            model.labels(unresolved)
        );
        model.doubts.push((Doubt::Other, text));
    }
    let stray: Vec<usize> = rest.into_iter().filter(|at| cuts[*at].has_stray_decimal()).collect();
    if !stray.is_empty() && options.precision.is_none() {
        let text = format!(
            "a value right on a threshold of {} takes one branch as float32 and the other as float64; \
             set the option `precision` to f64 if the library gets float64",
            model.labels(stray)
        );
        model.doubts.push((Doubt::Other, text));
    }
}
