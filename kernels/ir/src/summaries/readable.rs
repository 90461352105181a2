//! What `describe actor` and exports show in place of a summary's state.

use super::alarm::Alarm;
use super::buckets::Buckets;
use super::decay::Decay;
use super::distinct::Distinct;
use super::last::Last;
use super::map::Map;
use super::quantiles::Quantiles;
use super::results::Stats;
use super::rolling::Rolling;
use super::sliding::Window;
use super::top::Top;
use super::{Kind, Spec};

/// One result of a summary.
#[derive(Clone, Debug, PartialEq)]
pub enum Reading {
    /// A count, a key or a time.
    Whole(u64),
    /// Any other number.
    Number(f64),
    /// A bool.
    Flag(bool),
    /// A list of at most [`Spec::size`] pairs of an integer and a float, with the names of the two.
    Numbers([&'static str; 2], Vec<(u64, f64)>),
    /// A list of at most [`Spec::size`] pairs of integers, with the names of the two.
    Wholes([&'static str; 2], Vec<(u64, u64)>),
}

impl Spec {
    /// The results of a state, by name. The results of a window or a decay are as of the latest event.
    ///
    /// # Panics
    /// If `state` is shorter than [`Spec::bytes`].
    #[must_use]
    pub fn readings(self, state: &[u8]) -> Vec<(&'static str, Reading)> {
        use Reading::{Flag, Number, Numbers, Whole, Wholes};
        match self.kind {
            Kind::Window => {
                let it = Window::read(self, state);
                let at_ms = it.end_ms() - 1;
                vec![
                    ("end_ms", Whole(it.end_ms())),
                    ("count", Whole(it.count(at_ms))),
                    ("sum", Number(it.sum(at_ms))),
                    ("mean", Number(it.mean(at_ms))),
                    ("variance", Number(it.variance(at_ms))),
                    ("minimum", Number(it.minimum(at_ms))),
                    ("maximum", Number(it.maximum(at_ms))),
                ]
            }
            Kind::Decay => {
                let it = Decay::read(self, state);
                let numbers = [("sum", it.sum(0)), ("weight", it.weight(0)), ("mean", it.mean())];
                [("end_ms", Whole(it.end_ms()))].into_iter().chain(numbers.map(|(name, x)| (name, Number(x)))).collect()
            }
            Kind::Last => {
                let it = Last::read(self, state);
                let entries = (0..it.count()).map(|age| (it.time_ms(age), it.value(age)));
                vec![("entries", Numbers(["time_ms", "value"], entries.collect()))]
            }
            Kind::Distinct => vec![("estimate", Number(Distinct::read(self, state).estimate()))],
            Kind::Quantiles => {
                let it = Quantiles::read(self, state);
                let shares = [("minimum", 0.0), ("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("maximum", 1.0)];
                let quantiles = shares.map(|(name, q)| (name, Number(it.quantile(q))));
                [("count", Whole(it.count()))].into_iter().chain(quantiles).collect()
            }
            Kind::Top => {
                let it = Top::read(self, state);
                let entries = (0..it.count()).map(|rank| (it.key(rank), it.weight(rank)));
                vec![("entries", Wholes(["key", "weight"], entries.collect()))]
            }
            Kind::Map => {
                let it = Map::read(self, state);
                let entries = (0..it.count()).map(|at| (it.key(at), it.value(at)));
                vec![("entries", Numbers(["key", "value"], entries.collect()))]
            }
            Kind::Alarm => {
                let it = Alarm::read(self, state);
                vec![("is_set", Flag(it.is_set())), ("time_ms", Whole(it.time_ms()))]
            }
            Kind::Rolling => {
                let it = Rolling::read(self, state);
                let (at_ms, span_ms) = (it.end_ms(), self.length_ms().unwrap_or(0));
                let mut readings = self.kept(at_ms, &it.stats(at_ms, span_ms, 0));
                readings.push(("distinct", Whole(it.distinct(at_ms, span_ms, 0))));
                readings.push(("covered", Flag(it.covers(at_ms, span_ms, 0))));
                readings
            }
            Kind::Buckets => {
                let it = Buckets::read(self, state);
                self.kept(it.end_ms(), &it.stats(it.end_ms() - 1, self.length_ms().unwrap_or(0), 0))
            }
        }
    }

    fn kept(self, end_ms: u64, it: &Stats) -> Vec<(&'static str, Reading)> {
        use Reading::{Number, Whole};
        let mut readings = vec![
            ("end_ms", Whole(end_ms)),
            ("count", Whole(it.count)),
            ("sum", Number(it.sum)),
            ("mean", Number(it.mean)),
            ("variance", Number(it.variance)),
            ("minimum", Number(it.minimum)),
            ("maximum", Number(it.maximum)),
        ];
        readings.retain(|(name, _)| self.keeps(name));
        readings
    }
}
