//! The rate limit of each credential and tenant on this gateway.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus::IntCounter;
use ringfleet_control::pace::Pace;

use crate::call::Call;
use crate::error::{ApiResult, Code};

/// Credentials that have used their limit lately. A further one gets 429.
const PACES_MAX: usize = 65_536;
/// How often a waiting upload looks at its credential again.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// By credential or tenant, and rate, so that a new rate starts afresh.
type Paces = HashMap<(Arc<str>, u64), Pace>;

#[derive(Default)]
pub struct Rates(Mutex<Paces>);

impl Rates {
    fn paces(&self) -> MutexGuard<'_, Paces> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn forget_rested(&self, now_ns: u64) {
        self.paces().retain(|_, pace| !pace.is_rested(now_ns));
    }

    /// Books the messages on all these limits, or on none. The error is the first limit that has no room, and how long that lasts.
    fn take(&self, limits: &[Limit], now_ns: u64, messages: u64) -> Result<(), (usize, Duration)> {
        let mut paces = self.paces();
        for (at, limit) in limits.iter().enumerate() {
            match paces.get(&limit.key).map(|pace| pace.wait_ns(now_ns)) {
                None if paces.len() >= PACES_MAX => return Err((at, WAIT_MAX)),
                None | Some(0) => {}
                Some(wait_ns) => return Err((at, Duration::from_nanos(wait_ns))),
            }
        }
        for Limit { key, .. } in limits {
            paces.entry(key.clone()).or_insert_with(|| Pace::new(key.1)).book(now_ns, messages);
        }
        Ok(())
    }
}

/// One of a caller's limits.
struct Limit {
    whose: &'static str,
    key: (Arc<str>, u64),
    taken: IntCounter,
    throttled: IntCounter,
}

impl Call {
    fn limits(&self) -> ApiResult<Vec<Limit>> {
        let (gateway, mut limits) = (&self.shared, Vec::new());
        let metrics = &gateway.metrics;
        if !gateway.is_mounted && gateway.options.needs_credentials() {
            let principal = gateway.principal(&self.parts)?;
            // Subjects are not bounded, so they share a series.
            let label = [if principal.who.starts_with("oidc/") { "oidc" } else { &*principal.who }];
            limits.extend(principal.grant.messages_per_second.map(|rate| Limit {
                whose: "credential",
                key: (principal.who.clone(), rate),
                taken: metrics.rated.with_label_values(&label),
                throttled: metrics.throttled.with_label_values(&label),
            }));
        }
        let tenant = self.tenant.client.tenant();
        limits.extend(gateway.security.tenant_rate(tenant).map(|rate| Limit {
            whose: "tenant",
            // Every credential's name has a slash, and no tenant's.
            key: (tenant.into(), rate),
            taken: metrics.tenant_rated.with_label_values(&[tenant]),
            throttled: metrics.tenant_throttled.with_label_values(&[tenant]),
        }));
        Ok(limits)
    }

    /// The limit that is hit and how long the caller has to wait, if the messages may not pass now.
    fn try_spend(&self, messages: usize) -> ApiResult<Option<(Limit, Duration)>> {
        let mut limits = self.limits()?;
        if limits.is_empty() {
            return Ok(None);
        }
        let Err((at, wait)) = self.shared.rates.take(&limits, self.shared.env.monotonic_ns(), messages as u64) else {
            limits.iter().for_each(|limit| limit.taken.inc_by(messages as u64));
            return Ok(None);
        };
        limits[at].throttled.inc();
        Ok(Some((limits.swap_remove(at), wait)))
    }

    /// Counts messages against the rate limits of the caller and its tenant, or refuses them all.
    pub(crate) fn spend(&self, messages: usize) -> ApiResult<()> {
        self.try_spend(messages)?.map_or(Ok(()), |(Limit { whose, key: (_, rate), .. }, wait)| {
            let wait_ms = wait.as_millis() + 1;
            let cause = format!("this {whose} is limited to {rate} messages per second; retry in {wait_ms} ms");
            Err(Code::Busy.because(cause))
        })
    }

    /// The same for an upload, which waits instead.
    pub(crate) async fn spend_waiting(&self, messages: usize) -> ApiResult<()> {
        while let Some((_, wait)) = self.try_spend(messages)? {
            if self.shared.env.timeout(wait.min(WAIT_MAX), self.shared.stopped()).await.is_ok() {
                return Err(Code::Unavailable.because("the gateway is stopping"));
            }
        }
        Ok(())
    }
}
