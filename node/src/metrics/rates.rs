//! Credentials and tenants with a rate limit.

use std::collections::BTreeMap;

use super::{Page, Result, gauge};
use crate::gate::{Payer, RateUsage};

pub(super) fn render(page: &Page, usage: &BTreeMap<Payer, RateUsage>) -> Result<()> {
    let (taken, waited) = ("Messages counted against a rate limit", "Time that links waited for a limit");
    let by = &["credential"];
    let of_credentials = (
        page.gauge("ringfleet_credential_rate_limit", "Messages per second that a credential may send", by)?,
        page.counter("ringfleet_credential_messages_total", taken, by)?,
        page.float_counter("ringfleet_credential_throttled_seconds_total", waited, by)?,
    );
    let by = &["tenant"];
    let of_tenants = (
        page.gauge("ringfleet_tenant_rate_limit", "Messages per second that a tenant may send", by)?,
        page.counter("ringfleet_tenant_messages_total", taken, by)?,
        page.float_counter("ringfleet_tenant_throttled_seconds_total", waited, by)?,
    );
    for (payer, used) in usage {
        let ((limits, taken, waited), name) = match payer {
            Payer::Holder(holder) => (&of_credentials, holder.to_string()),
            Payer::Tenant(tenant) => (&of_tenants, tenant.clone()),
        };
        limits.with_label_values(&[&name]).set(gauge(used.pace.messages_per_s()));
        taken.with_label_values(&[&name]).inc_by(used.messages);
        waited.with_label_values(&[&name]).inc_by(used.waited.as_secs_f64());
    }
    Ok(())
}
