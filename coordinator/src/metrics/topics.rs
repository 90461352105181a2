//! Metrics of durable topics. They come from the replicated state, so every coordinator reports the same.

use prometheus::{GaugeVec, IntCounterVec, Opts, Registry};
use ringfleet_coordinator_core::ClusterState;

use super::register;

pub(super) struct TopicMetrics {
    start: GaugeVec,
    end: GaugeVec,
    bytes: GaugeVec,
    lag: GaugeVec,
    expired: IntCounterVec,
}

impl TopicMetrics {
    pub(super) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let gauge = |name: &str, help: &str, labels| register(registry, GaugeVec::new(Opts::new(name, help), labels));
        Ok(Self {
            start: gauge("ringfleet_coordinator_topic_start_offset", "The oldest retained offset.", &["topic"])?,
            end: gauge("ringfleet_coordinator_topic_end_offset", "The offset of the next message.", &["topic"])?,
            bytes: gauge("ringfleet_coordinator_topic_bytes", "Size of the retained messages.", &["topic"])?,
            lag: gauge(
                "ringfleet_coordinator_topic_lag_messages",
                "Messages beyond a named subscriber's committed offset.",
                &["topic", "subscriber"],
            )?,
            expired: register(
                registry,
                IntCounterVec::new(
                    Opts::new(
                        "ringfleet_coordinator_topic_expired_unread_total",
                        "Messages that expired before a named subscriber committed them.",
                    ),
                    &["topic", "subscriber"],
                ),
            )?,
        })
    }

    /// Replaces every series, so that those of a deleted topic or subscriber disappear.
    pub(super) fn update(&self, state: &ClusterState) {
        [&self.start, &self.end, &self.bytes, &self.lag].iter().for_each(|gauge| gauge.reset());
        self.expired.reset();
        for topic in state.topic_infos() {
            let name = topic.spec.name.as_str();
            for (gauge, value) in [(&self.start, topic.start), (&self.end, topic.end), (&self.bytes, topic.bytes)] {
                gauge.with_label_values(&[name]).set(value as f64);
            }
            for subscriber in &topic.subscribers {
                let lag = topic.end.saturating_sub(subscriber.offset);
                self.lag.with_label_values(&[name, subscriber.name.as_str()]).set(lag as f64);
                self.expired.with_label_values(&[name, subscriber.name.as_str()]).inc_by(subscriber.expired);
            }
        }
    }
}
