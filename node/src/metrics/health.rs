//! Readiness, lease, clock, certificates, DNS and logging.

use std::sync::atomic::Ordering;

use ringfleet_env::LOG_LINES_DROPPED;

use super::{Page, Result, gauge};
use crate::shared::Snapshot;

pub(super) fn render(page: &Page, snapshot: &Snapshot) -> Result<()> {
    page.now("ringfleet_node_ready", "1 while /readyz answers 200", snapshot.ready.into())?;
    let clock = snapshot.clock;
    for (name, help, seconds) in [
        ("ringfleet_node_lease_remaining_seconds", "Time until the lease expires", snapshot.lease_left.as_secs_f64()),
        ("ringfleet_node_clock_offset_seconds", "This node's clock minus the leader's", clock.offset_ms as f64 / 1e3),
        ("ringfleet_node_clock_error_seconds", "Uncertainty of the clock offset", f64::from(clock.error_ms) / 1e3),
    ] {
        page.float_gauge(name, help, &[])?.with_label_values::<&str>(&[]).set(seconds);
    }
    let dropped = LOG_LINES_DROPPED.load(Ordering::Relaxed);
    page.total("ringfleet_log_dropped_lines_total", "Log lines dropped because stderr was blocked", dropped)?;
    let Some(link) = &snapshot.link_health else { return Ok(()) };
    let expiry = page.gauge(
        "ringfleet_certificate_expiry_timestamp_seconds",
        "Unix time at which a certificate expires",
        &["certificate"],
    )?;
    expiry.with_label_values(&["own"]).set(gauge(link.certificate_expiry_s));
    expiry.with_label_values(&["ca"]).set(gauge(link.ca_expiry_s));
    let failed = link.reload_error.is_some().into();
    page.now("ringfleet_certificate_reload_failed", "1 while the certificate files cannot be used", failed)?;
    page.total("ringfleet_dns_failures_total", "Failed host name lookups", link.dns_failures)
}
