//! Quotas and their use. They come from the replicated state, so every coordinator reports the same.

use prometheus::{GaugeVec, Opts, Registry};
use ringfleet_control::tenants::{Quota, Reserved};
use ringfleet_coordinator_core::ClusterState;

use super::register;

/// Each pair is the use and the limit.
pub(super) struct TenantMetrics {
    tenants: [GaugeVec; 2],
    credentials: [GaugeVec; 2],
}

fn show([used, limits]: &[GaugeVec; 2], owner: &str, quota: &Quota, reserved: &Reserved) {
    for (resource, value, limit) in quota.resources(reserved) {
        used.with_label_values(&[owner, resource]).set(value as f64);
        limit.into_iter().for_each(|limit| limits.with_label_values(&[owner, resource]).set(limit as f64));
    }
}

impl TenantMetrics {
    pub(super) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let gauge = |name: &str, help: &str, owner| {
            register(registry, GaugeVec::new(Opts::new(name, help), &[owner, "resource"]))
        };
        Ok(Self {
            tenants: [
                gauge("ringfleet_coordinator_tenant_usage", "What a tenant's sets and tables reserve.", "tenant")?,
                gauge("ringfleet_coordinator_tenant_quota", "The most that they may reserve.", "tenant")?,
            ],
            credentials: [
                gauge("ringfleet_coordinator_credential_usage", "What an operator's sets reserve.", "credential")?,
                gauge("ringfleet_coordinator_credential_quota", "The most that they may reserve.", "credential")?,
            ],
        })
    }

    /// Replaces every series, so that those of a deleted tenant or quota disappear.
    pub(super) fn update(&self, state: &ClusterState) {
        self.tenants.iter().chain(&self.credentials).for_each(GaugeVec::reset);
        for tenant in state.tenant_infos() {
            show(&self.tenants, &tenant.spec.name, &tenant.spec.quota, &tenant.reserved);
            for (holder, quota, reserved) in &tenant.credentials {
                show(&self.credentials, &holder.to_string(), quota, reserved);
            }
        }
    }
}
