//! The stages that do one thing at a time, and so limit the rate however many cores there are.

use std::collections::BTreeMap;

use ringfleet_commands::metrics::Metrics;
use serde::Serialize;

/// In the order of an event's way.
pub(super) const SERIAL_STAGES: [&str; 6] = ["producer", "loop", "journal", "pump", "output", "reader"];

/// How near one stage is to its limit.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Load {
    /// Of the time until the last result was read.
    pub(super) busy_share: f64,
    /// The events per second at which it would be busy all the time.
    pub(super) saturates_per_second: f64,
}

/// By stage. A stage that the node does not time has no load.
pub(super) type Loads = BTreeMap<&'static str, Option<Load>>;

/// What was measured of one run.
pub(super) struct Run<'a> {
    pub(super) events: f64,
    pub(super) seconds: f64,
    /// The CPU seconds of the busiest thread that has called a producer.
    pub(super) producer: f64,
    /// The same of the thread that has read the topic.
    pub(super) reader: f64,
    /// Each node's metrics before and after. A stage's load is that of the node where it is busiest.
    pub(super) pages: [&'a [Metrics]; 2],
}

impl Run<'_> {
    pub(super) fn loads(&self) -> Loads {
        let load = |busy: f64| Load { busy_share: busy / self.seconds, saturates_per_second: self.events / busy };
        SERIAL_STAGES.map(|stage| (stage, self.busy_seconds(stage).filter(|busy| *busy > 0.0).map(load))).into()
    }

    fn busy_seconds(&self, stage: &str) -> Option<f64> {
        let name = match stage {
            "producer" => return Some(self.producer),
            "reader" => return Some(self.reader),
            "loop" => "ringfleet_agent_loop_busy_seconds_total",
            "journal" => "ringfleet_node_journal_write_seconds_total",
            _ => "ringfleet_stage_busy_seconds_total",
        };
        let seconds = |page: &Metrics| {
            let own = page.named(name).filter(|sample| sample.label("stage").is_none_or(|label| label == stage));
            own.map(|sample| sample.value).reduce(|sum, value| sum + value)
        };
        let nodes = self.pages[0].iter().zip(self.pages[1]);
        nodes.filter_map(|(before, after)| Some(seconds(after)? - seconds(before).unwrap_or(0.0))).reduce(f64::max)
    }
}

/// The stage that would saturate first.
pub(super) fn busiest(loads: &Loads) -> Option<&'static str> {
    let shares = loads.iter().filter_map(|(stage, load)| Some((*stage, load.as_ref()?.busy_share)));
    shares.max_by(|one, other| one.1.total_cmp(&other.1)).map(|(stage, _)| stage)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_that_is_busy_half_the_time_saturates_at_twice_the_rate_and_an_untimed_one_has_no_figure() {
        let before = Metrics::parse("ringfleet_agent_loop_busy_seconds_total 1\n");
        let after = Metrics::parse(
            "ringfleet_agent_loop_busy_seconds_total 2\n\
             ringfleet_node_journal_write_seconds_total{group=\"default\"} 4\n\
             ringfleet_stage_busy_seconds_total{stage=\"pump\"} 2\n",
        );
        let quieter = Metrics::parse("ringfleet_agent_loop_busy_seconds_total 0.5\n");
        let pages = [&[before, Metrics::default()][..], &[after, quieter]];
        let loads = Run { events: 800.0, seconds: 8.0, producer: 0.5, reader: 2.0, pages }.loads();
        let found = SERIAL_STAGES.map(|stage| loads[stage].map(|load| (load.busy_share, load.saturates_per_second)));
        let quarter = Some((0.25, 400.0));
        assert_eq!(found, [Some((0.0625, 1600.0)), Some((0.125, 800.0)), Some((0.5, 200.0)), quarter, None, quarter]);
        assert_eq!((busiest(&loads), busiest(&Loads::new())), (Some("journal"), None));
    }
}
