//! The rig of `bench device`. It drives one device through the same `trait Device` and the same process as an agent, and checks
//! the workers' own counters.

mod measure;
mod peers;
mod rig;
mod skew;
pub(crate) mod tiers;

pub use measure::{Plan, run};
pub use peers::peer_rows;
pub use rig::{BenchError, Rig};
use serde::Serialize;

use crate::latency::Latencies;

/// Begins the check of a row that this machine cannot measure.
const SKIPPED: &str = "skipped";

/// One line of the result.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// What was measured.
    pub what: String,
    /// Actors that took part.
    pub actors: Option<u64>,
    /// Messages, asks or launches that were measured.
    pub count: u64,
    /// Messages a second.
    pub per_second: Option<f64>,
    /// Microseconds that half of them took at most; of a hop, the mean.
    pub p50_us: Option<f64>,
    /// Microseconds that 99 of 100 took at most.
    pub p99_us: Option<f64>,
    /// `ok`, why it was skipped, or what does not add up.
    pub check: String,
}

impl Row {
    /// Whether it adds up.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.check == "ok" || self.check.starts_with(SKIPPED)
    }

    fn rate(what: &str, actors: u64, count: u64, per_second: f64, check: String) -> Self {
        Self { count, per_second: Some(per_second), ..Self::times(what, Some(actors), Vec::new(), check) }
    }

    /// Of times in microseconds, in any order.
    #[must_use]
    pub fn times(what: &str, actors: Option<u64>, times_us: Vec<f64>, check: String) -> Self {
        let mut latencies = Latencies::new();
        times_us.iter().for_each(|&time_us| latencies.record_us(time_us));
        let (p50_us, p99_us) = (latencies.quantile_us(0.5), latencies.quantile_us(0.99));
        let count = times_us.len() as u64;
        Self { what: what.into(), actors, count, per_second: None, p50_us, p99_us, check }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_those_of_the_sorted_times() {
        let row = Row::times("x", None, (1..=1000).rev().map(f64::from).collect(), "ok".into());
        assert_eq!((row.count, row.p50_us, row.p99_us, row.is_ok()), (1000, Some(500.0), Some(990.0), true));
        assert_eq!(Row::times("x", None, Vec::new(), "none".into()).p50_us, None);
    }
}
