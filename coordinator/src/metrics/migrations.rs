//! Metrics of live migration. Only the leader counts events, so a sum over all coordinators has each once.

use super::register;
use prometheus::{Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, Opts, Registry, exponential_buckets};
use ringfleet_control::{MigrationInfo, MigrationPhase};

pub(crate) struct MigrationMetrics {
    pub(super) active: IntGauge,
    completed: IntCounter,
    aborted: IntCounter,
    bytes: IntCounter,
    pause: Histogram,
    pub(crate) shards_lost: IntCounter,
}

impl MigrationMetrics {
    pub(super) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let finished = Opts::new("ringfleet_coordinator_migrations_total", "Finished migrations by result.");
        let finished = register(registry, IntCounterVec::new(finished, &["result"]))?;
        let pause = HistogramOpts::new(
            "ringfleet_coordinator_migration_pause_seconds",
            "How long a migrated shard was paused.",
        );
        let counter = |name: &str, help: &str| register(registry, IntCounter::new(name, help));
        Ok(Self {
            active: register(registry, IntGauge::new("ringfleet_coordinator_migrations", "Migrations in progress."))?,
            completed: finished.with_label_values(&["completed"]),
            aborted: finished.with_label_values(&["aborted"]),
            bytes: counter("ringfleet_coordinator_migration_bytes_total", "Bytes of migrated shard images.")?,
            pause: register(registry, Histogram::with_opts(pause.buckets(exponential_buckets(0.001, 2.0, 16)?)))?,
            shards_lost: counter(
                "ringfleet_coordinator_shards_lost_total",
                "Shards whose state was lost with their node or device.",
            )?,
        })
    }

    pub(crate) fn count(&self, finished: &MigrationInfo) {
        if finished.phase != MigrationPhase::Committed {
            return self.aborted.inc();
        }
        self.completed.inc();
        self.bytes.inc_by(finished.stats.bytes);
        self.pause.observe(finished.stats.pause_us as f64 / 1e6);
    }
}
