//! Metrics of recovery groups. They come from the replicated state, so every coordinator reports the same.

use prometheus::{GaugeVec, IntCounterVec, Opts, Registry};
use ringfleet_coordinator_core::ClusterState;

use super::register;

pub(super) struct GroupMetrics {
    timestamp: GaugeVec,
    interval: GaugeVec,
    bytes: GaugeVec,
    written_bytes: GaugeVec,
    serving: GaugeVec,
    problems: GaugeVec,
    checkpoints: IntCounterVec,
    recoveries: IntCounterVec,
}

impl GroupMetrics {
    pub(super) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let gauge = |name: &str, help: &str| register(registry, GaugeVec::new(Opts::new(name, help), &["group"]));
        let counter =
            |name: &str, help: &str, labels| register(registry, IntCounterVec::new(Opts::new(name, help), labels));
        Ok(Self {
            timestamp: gauge(
                "ringfleet_coordinator_checkpoint_timestamp_seconds",
                "Unix time of the last committed checkpoint's cut.",
            )?,
            interval: gauge(
                "ringfleet_coordinator_checkpoint_interval_seconds",
                "Configured time between checkpoints.",
            )?,
            bytes: gauge("ringfleet_coordinator_checkpoint_bytes", "Size of the state in the last checkpoint.")?,
            written_bytes: gauge(
                "ringfleet_coordinator_checkpoint_written_bytes",
                "Bytes written to the store for the last checkpoint.",
            )?,
            serving: gauge("ringfleet_coordinator_group_serving", "1 while all its sets accept client messages.")?,
            problems: gauge(
                "ringfleet_coordinator_group_problems",
                "Problems that keep the group from checkpointing, journaling or recovering.",
            )?,
            checkpoints: counter(
                "ringfleet_coordinator_checkpoints_total",
                "Finished checkpoints by result.",
                &["group", "result"],
            )?,
            recoveries: counter("ringfleet_coordinator_recoveries_total", "Rollbacks to a checkpoint.", &["group"])?,
        })
    }

    /// Replaces every series, so that those of a deleted group disappear.
    pub(super) fn update(&self, state: &ClusterState) {
        let gauges = [&self.timestamp, &self.interval, &self.bytes, &self.written_bytes, &self.serving, &self.problems];
        gauges.iter().for_each(|gauge| gauge.reset());
        self.checkpoints.reset();
        self.recoveries.reset();
        for group in state.group_infos() {
            let name = group.name.as_str();
            let set = |gauge: &GaugeVec, value: f64| gauge.with_label_values(&[name]).set(value);
            set(&self.interval, f64::from(group.interval_ms) / 1e3);
            set(&self.serving, u8::from(group.serving).into());
            set(&self.problems, group.problems.len() as f64);
            if let Some(last) = group.checkpoints.last() {
                set(&self.timestamp, last.checkpoint.time_ms as f64 / 1e3);
                set(&self.bytes, last.bytes as f64);
                set(&self.written_bytes, last.written_bytes as f64);
            }
            let counts = state.group_counts(name);
            self.checkpoints.with_label_values(&[name, "committed"]).inc_by(counts.checkpoints);
            self.checkpoints.with_label_values(&[name, "failed"]).inc_by(counts.checkpoints_failed);
            self.recoveries.with_label_values(&[name]).inc_by(counts.recoveries);
        }
    }
}
