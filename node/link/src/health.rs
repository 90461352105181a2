//! What an endpoint reports to health checks, metrics and error messages.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak, atomic::Ordering},
    time::Duration,
};

use ringfleet_env::Instant;

use crate::{ConnectError, Endpoint, endpoint::Inner};

/// How long a failed dial is remembered.
const DIAL_ERROR_LIFETIME: Duration = Duration::from_secs(10);

/// The state of an endpoint's certificates and name lookups.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LinkHealth {
    /// Unix time at which the first certificate of the endpoint's chain expires.
    pub certificate_expiry_s: u64,
    /// Unix time at which the first trusted CA certificate expires.
    pub ca_expiry_s: u64,
    /// Why the certificate files cannot be used, if they cannot.
    pub reload_error: Option<String>,
    /// Failed host name lookups.
    pub dns_failures: u64,
}

impl LinkHealth {
    /// Why peers cannot connect at this time, if they cannot.
    pub fn problem(&self, wall_ms: u64) -> Option<String> {
        let seconds = (wall_ms / 1000).checked_sub(self.certificate_expiry_s).filter(|seconds| *seconds > 0)?;
        let remedy = self.reload_error.as_deref().unwrap_or("replace the certificate files (no restart is needed)");
        Some(format!("the certificate expired {seconds} s ago, so new connections fail: {remedy}"))
    }
}

/// Reads an endpoint's health without keeping its socket open.
#[derive(Clone, Debug)]
pub struct LinkMonitor(Weak<Inner>);

impl LinkMonitor {
    /// `None` once the endpoint has been dropped.
    pub fn health(&self) -> Option<LinkHealth> {
        let inner = self.0.upgrade()?;
        let identity = inner.identity();
        Some(LinkHealth {
            certificate_expiry_s: identity.chain_expiry_s,
            ca_expiry_s: identity.roots_expiry_s,
            reload_error: inner.reload_error.lock().unwrap_or_else(PoisonError::into_inner).clone(),
            dns_failures: inner.resolver.failures.load(Ordering::Relaxed),
        })
    }
}

/// The latest failure per node address. Data links redial in the background, where no caller sees the error.
#[derive(Default)]
pub(crate) struct DialErrors(Mutex<BTreeMap<String, (Instant, String)>>);

impl DialErrors {
    /// Until it ends, a dial counts as unanswered: its caller may give up first.
    pub fn started(&self, now: Instant, host_port: &str) {
        let mut errors = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        errors.retain(|_, (at, _)| now < *at + DIAL_ERROR_LIFETIME);
        errors.entry(host_port.to_owned()).or_insert_with(|| (now, format!("no answer from {host_port}")));
    }

    pub fn ended(&self, now: Instant, host_port: &str, error: Option<&ConnectError>) {
        let mut errors = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let previous = errors.remove(host_port);
        let Some(error) = error else { return };
        let text = error.to_string();
        let is_certificate =
            matches!(error, ConnectError::PeerCertificate { .. } | ConnectError::OwnCertificate { .. });
        if is_certificate && previous.is_none_or(|(_, previous)| previous != text) {
            tracing::warn!(%error, "cannot connect to a node");
        }
        errors.insert(host_port.to_owned(), (now, text));
    }
}

impl Endpoint {
    /// A handle for health checks and metrics.
    pub fn monitor(&self) -> LinkMonitor {
        LinkMonitor(Arc::downgrade(&self.inner))
    }

    /// Why nodes that were dialled in the last ten seconds are not connected: one line per address.
    pub fn dial_errors(&self) -> Vec<String> {
        let now = self.inner.env.now();
        let errors = self.inner.dial_errors.0.lock().unwrap_or_else(PoisonError::into_inner);
        errors.values().filter(|(at, _)| now < *at + DIAL_ERROR_LIFETIME).map(|(_, text)| text.clone()).collect()
    }
}
