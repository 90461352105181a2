//! Latency percentiles.

use hdrhistogram::Histogram;

/// Steps of 10 ns, the precision of the reports.
const STEPS_PER_US: f64 = 100.0;
/// One minute. Longer times count as this.
const STEPS_MAX: u64 = 6_000_000_000;

/// A histogram of times in microseconds.
pub(crate) struct Latencies(Histogram<u32>);

impl Latencies {
    pub(crate) fn new() -> Self {
        Self(Histogram::new_with_max(STEPS_MAX, 5).expect("constant, valid bounds"))
    }

    pub(crate) fn record_us(&mut self, time_us: f64) {
        self.0.saturating_record((time_us * STEPS_PER_US).round() as u64);
    }

    pub(crate) fn record(&mut self, time: std::time::Duration) {
        self.record_us(time.as_secs_f64() * 1e6);
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.len()
    }

    /// `None` if nothing was recorded.
    pub(crate) fn quantile_us(&self, quantile: f64) -> Option<f64> {
        (!self.0.is_empty()).then(|| self.0.value_at_quantile(quantile) as f64 / STEPS_PER_US)
    }
}
