//! Whether the gateway can serve requests. A session outlives its cluster, so having one proves nothing.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ringfleet_client::{CallError, Session};
use ringfleet_control::{AdminVerb, RefusalCode};
use ringfleet_env::Instant;

use crate::error::{ApiResult, Code};
use crate::routes::Shared;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an answer from the cluster counts. It outlasts an election, which must not take every gateway out of service.
const VALIDITY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Readiness {
    ready_until_ns: AtomicU64,
}

impl Readiness {
    pub fn holds(&self, now: Instant) -> bool {
        now.as_ns() < self.ready_until_ns.load(Ordering::Relaxed)
    }

    /// A node has answered. That is proof enough: nodes serve without coordinators until their leases end.
    pub fn confirm(&self, now: Instant) {
        self.ready_until_ns.fetch_max((now + VALIDITY).as_ns(), Ordering::Relaxed);
    }

    /// The coordinators know `session`. The gateway is ready if they also know a live node.
    pub fn confirm_session(&self, now: Instant, session: &Session) -> ApiResult<()> {
        if session.directory().members.is_empty() {
            self.revoke();
            return Err(Code::Unavailable.because("the cluster has no live node"));
        }
        self.confirm(now);
        Ok(())
    }

    fn revoke(&self) {
        self.ready_until_ns.store(0, Ordering::Relaxed);
    }
}

/// Checks the cluster for as long as the gateway runs, so that probes cost it nothing, and logs each change.
pub async fn monitor(shared: Shared) {
    let mut was_ready = true;
    loop {
        match check(&shared).await {
            Ok(()) if !was_ready => {
                was_ready = true;
                tracing::info!("the gateway is ready");
            }
            Err(error) if was_ready && !shared.readiness.holds(shared.env.now()) => {
                was_ready = false;
                tracing::warn!(cause = error.message, "the gateway is not ready");
            }
            _ => {}
        }
        shared.env.sleep(CHECK_INTERVAL).await;
    }
}

async fn check(shared: &Shared) -> ApiResult<()> {
    let session = shared.tenants.own.sessions.shared(CHECK_TIMEOUT).await?;
    // The leader answers this from memory, once a quorum has confirmed that it leads.
    match shared.tenants.own.client.call(AdminVerb::KeepSession { session: session.id().0 }, CHECK_TIMEOUT).await {
        Ok(_) => shared.readiness.confirm_session(shared.env.now(), &session),
        Err(CallError::Refused(refusal)) if refusal.code == RefusalCode::UnknownSession => {
            shared.readiness.revoke();
            shared.tenants.own.sessions.discard().await;
            Err(Code::Unavailable.because("the cluster has forgotten the gateway's session; opening another"))
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_counts_for_five_seconds() {
        let (readiness, at) = (Readiness::default(), |ms: u64| Instant::from_ns(ms * 1_000_000));
        assert!(!readiness.holds(at(0)));
        readiness.confirm(at(1000));
        readiness.confirm(at(900));
        assert_eq!([5999, 6000].map(|ms| readiness.holds(at(ms))), [true, false]);
    }
}
