//! Metrics of the audit logs and of revocations. They come from the replicated state, so every coordinator reports the same.

use prometheus::{Gauge, GaugeVec, Opts, Registry};
use ringfleet_control::audit::AuditLog;
use ringfleet_coordinator_core::ClusterState;

use super::register;

pub(super) struct AuditMetrics {
    first: GaugeVec,
    last: GaugeVec,
    revocations: Gauge,
}

impl AuditMetrics {
    pub(super) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let by_log = |name: &str, help: &str| register(registry, GaugeVec::new(Opts::new(name, help), &["log"]));
        Ok(Self {
            first: by_log("ringfleet_coordinator_audit_first_entry", "The number of the oldest retained entry.")?,
            last: by_log("ringfleet_coordinator_audit_last_entry", "The number of the newest entry.")?,
            revocations: register(registry, Gauge::new("ringfleet_coordinator_revocations", "Revoked credentials."))?,
        })
    }

    pub(super) fn update(&self, state: &ClusterState) {
        for log in AuditLog::ALL {
            let (base, head) = state.audit_range(log);
            self.first.with_label_values(&[log.name()]).set((base.seq + 1) as f64);
            self.last.with_label_values(&[log.name()]).set(head.seq as f64);
        }
        self.revocations.set(state.credential_view().revoked.len() as f64);
    }
}
