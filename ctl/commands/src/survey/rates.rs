//! Sums, rates and quantiles over the last two scrapes of some nodes. `None` means that no node has the figure.

use std::collections::BTreeMap;

use super::sample::Scrape;
use crate::metrics::Sample;

/// The previous scrape of a node, if there is one, and the latest.
pub(crate) type Window<'a> = (Option<&'a Scrape>, &'a Scrape);

/// The series of some nodes that carry all of some labels.
#[derive(Clone)]
pub(crate) struct Selection<'a> {
    windows: &'a [Window<'a>],
    labels: Vec<(&'a str, &'a str)>,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(windows: &'a [Window<'a>]) -> Self {
        Self { windows, labels: Vec::new() }
    }

    pub(crate) fn with(&self, label: &'a str, value: &'a str) -> Self {
        let mut narrowed = self.clone();
        narrowed.labels.push((label, value));
        narrowed
    }

    fn series(&self, scrape: &'a Scrape, name: &'a str) -> impl Iterator<Item = &'a Sample> {
        let matches = |sample: &&Sample| self.labels.iter().all(|(label, value)| sample.label(label) == Some(value));
        scrape.metrics.named(name).filter(matches)
    }

    /// The latest value of each series.
    pub(crate) fn values(&self, name: &'a str) -> impl Iterator<Item = f64> {
        self.windows.iter().flat_map(move |(_, now)| self.series(now, name)).map(|sample| sample.value)
    }

    pub(crate) fn sum(&self, name: &'a str) -> Option<u64> {
        total(self.values(name)).map(|sum| sum as u64)
    }

    /// A counter's increase per second on each node.
    pub(crate) fn rates(&self, name: &'a str) -> impl Iterator<Item = f64> {
        let sum = move |scrape| total(self.series(scrape, name).map(|sample| sample.value));
        self.windows.iter().filter_map(move |&(before, now)| {
            let before = before.filter(|before| before.at < now.at)?;
            let increase = sum(now)? - sum(before).unwrap_or(0.0);
            Some(increase.max(0.0) / (now.at - before.at).as_secs_f64())
        })
    }

    pub(crate) fn rate(&self, name: &'a str) -> Option<f64> {
        total(self.rates(name))
    }

    /// The 99th percentile of the observations between the scrapes, interpolated within its bucket as Prometheus does.
    pub(crate) fn p99(&self, buckets: &'a str) -> Option<f64> {
        // The bit patterns of positive floats sort like their values.
        let mut cumulative = BTreeMap::<u64, f64>::new();
        let scrapes = self.windows.iter().filter_map(|&(before, now)| Some([(before?, -1.0), (now, 1.0)]));
        for (scrape, sign) in scrapes.flatten() {
            for sample in self.series(scrape, buckets) {
                let bound: f64 = sample.label("le")?.parse().ok()?;
                *cumulative.entry(bound.to_bits()).or_default() += sign * sample.value;
            }
        }
        let rank = 0.99 * cumulative.values().next_back().filter(|count| **count > 0.0)?;
        let (mut lower, mut below) = (0.0, 0.0);
        let bounds = cumulative.into_iter().map(|(bits, count)| (f64::from_bits(bits), count));
        for (upper, count) in bounds.filter(|(upper, _)| upper.is_finite()) {
            if count >= rank {
                return Some(lower + (upper - lower) * (rank - below) / (count - below));
            }
            (lower, below) = (upper, count);
        }
        Some(lower)
    }
}

fn total(values: impl Iterator<Item = f64>) -> Option<f64> {
    values.reduce(|sum, value| sum + value)
}

#[cfg(test)]
mod tests {
    use ringfleet_env::Instant;

    use super::*;
    use crate::metrics::Metrics;

    fn scrape(second: u64, text: &str) -> Scrape {
        Scrape { at: Instant::from_ns(second * 1_000_000_000), metrics: Metrics::parse(text) }
    }

    #[test]
    fn rates_use_each_nodes_own_interval_and_skip_new_nodes_and_resets() {
        let pages = [(0, 100), (2, 300), (1, 0), (5, 40), (5, 9_999), (6, 3)];
        let [a0, a1, b0, b1, new, reset] =
            pages.map(|(at, count)| scrape(at, &format!("n{{set=\"x\"}} {count}\nn{{set=\"y\"}} {at}\n")));
        let windows = [(Some(&a0), &a1), (Some(&b0), &b1), (None, &new), (Some(&new), &reset)];
        let rate = |set| Selection::new(&windows).with("set", set).rate("n");
        assert_eq!([rate("x"), rate("y"), rate("z")], [Some(110.0), Some(3.0), None]);
    }

    #[test]
    fn the_percentile_covers_only_the_interval() {
        let page = |at, [a, b, c]: [u32; 3]| {
            scrape(at, &format!("h{{le=\"2\"}} {a}\nh{{le=\"10\"}} {b}\nh{{le=\"+Inf\"}} {c}\n"))
        };
        let before = page(0, [0, 0, 500]);
        let p99 = |counts| Selection::new(&[(Some(&before), &page(1, counts))]).p99("h");
        assert_eq!([p99([98, 100, 600]), p99([0, 0, 501]), p99([0, 0, 500])], [Some(6.0), Some(10.0), None]);
    }
}
