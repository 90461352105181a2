//! What a node enforces on each certificate: its tenant, its revocation and its rate limits (C11).
//!
//! The last two arrive with the renewals of the lease, ahead of the lease itself. So a node that executes anything has every change that is older
//! than one lease.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringfleet_env::Env;
use ringfleet_link::Connection;
use ringfleet_proto::control::Role;
use ringfleet_proto::control::audit::Refused;
use ringfleet_proto::control::credentials::{Credential, CredentialView, Holder};
use ringfleet_proto::control::pace::Pace;
use ringfleet_proto::control::refusals::RefusalMeter;
use ringfleet_proto::control::tenants::{Claims, Scope};
use ringfleet_proto::wire::{self, Frame};
use tokio::sync::watch;

/// Who can have a rate limit.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Payer {
    /// The certificates of one name.
    Holder(Holder),
    /// All clients of a tenant.
    Tenant(String),
}

impl Payer {
    fn rate(&self, view: &CredentialView) -> Option<u64> {
        match self {
            Self::Holder(holder) => view.rate_limit(holder),
            Self::Tenant(tenant) => view.tenant_rate(tenant),
        }
    }
}

/// What a holder or tenant with a rate limit has used of this node.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct RateUsage {
    pub(crate) pace: Pace,
    pub(crate) messages: u64,
    pub(crate) waited: Duration,
}

/// Shared by all links of a node, and kept over its incarnations.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    /// `None` until the first renewal.
    view: watch::Sender<Option<Arc<CredentialView>>>,
    usage: Mutex<BTreeMap<Payer, RateUsage>>,
    refusals: Mutex<RefusalMeter>,
}

/// The certificate at the other end.
pub(crate) fn credential(connection: &Connection) -> Credential {
    let peer = connection.peer();
    // Both crates know the same roles. The one with the fewest rights stands in for any other.
    let role = Role::from_name(peer.role().as_str()).unwrap_or(Role::Viewer);
    Credential { holder: Holder { role, name: peer.full_name() }, key: connection.peer_key().map(str::to_owned) }
}

/// C11: what the certificate at the other end reaches when it acts for `tenant`; `None` if it may not.
///
/// Every call on a node starts here, and then asks [`Scope::may_read`] for a set or [`Scope::may_subscribe`] for a topic.
pub(crate) fn scope_in(connection: &Connection, tenant: &str) -> Option<Scope> {
    let tenancy = connection.peer().tenancy().clone();
    let scope = Scope { tenant: tenancy.tenant().to_owned(), sets: tenancy.sets, topics: tenancy.topics };
    let claims = Claims { scope, is_for_all: tenancy.is_for_all, issued_ms: connection.peer_issued_ms() };
    claims.scope_in(credential(connection).holder.role, tenant)
}

impl Gate {
    pub(crate) fn version(&self) -> u64 {
        self.view.borrow().as_ref().map_or(0, |view| view.version)
    }

    /// A renewal was granted, with a view if this node's is another.
    pub(crate) fn renewed(&self, view: Option<CredentialView>) {
        if view.is_none() && self.view.borrow().is_some() {
            return;
        }
        let view = view.unwrap_or_default();
        let mut usage = self.usage();
        usage.retain(|payer, _| payer.rate(&view).is_some());
        let holders = view.rate_limits.iter().map(|(holder, rate)| (Payer::Holder(holder.clone()), rate));
        let tenants = view.tenant_rates.iter().map(|(tenant, rate)| (Payer::Tenant(tenant.clone()), rate));
        for (payer, rate) in holders.chain(tenants) {
            let pace = Pace::new(*rate);
            let used = usage.entry(payer).or_insert(RateUsage { pace, messages: 0, waited: Duration::ZERO });
            if used.pace.messages_per_s() != *rate {
                used.pace = pace;
            }
        }
        drop(usage);
        self.view.send_replace(Some(Arc::new(view)));
    }

    pub(crate) fn usage(&self) -> MutexGuard<'_, BTreeMap<Payer, RateUsage>> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn refusals(&self) -> MutexGuard<'_, RefusalMeter> {
        self.refusals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has a refusal recorded, and returns its reason.
    pub(crate) fn deny(&self, env: &Env, credential: &Credential, reason: String) -> String {
        self.refusals().note(Refused::of(credential, env.wall_ms(), "connect", &reason));
        reason
    }

    /// Has a refusal at the border recorded.
    pub(crate) fn note_trespass(&self, env: &Env, credential: &Credential, action: &str, target: &str) {
        let refused =
            Refused::of(credential, env.wall_ms(), action, "it is outside the certificate's tenant or limits");
        self.refusals().note(Refused { target: target.to_owned(), ..refused }.clipped());
    }

    /// Why the certificate at the other end is refused: it is revoked, or of a deleted tenant.
    pub(crate) fn refusal(&self, connection: &Connection) -> Option<String> {
        self.view.borrow().as_ref()?.refusal(&credential(connection), connection.peer_issued_ms())
    }

    /// The id of the present tenant of a name that was deleted before; 0 if there is none.
    pub(crate) fn successor_id(&self, tenant: &str) -> Option<u64> {
        self.view.borrow().as_ref()?.deleted_tenant(tenant).map(|identity| identity.id)
    }

    /// Completes once the node knows which certificates are revoked.
    pub(crate) async fn known(&self) {
        // The sender is in `self`, so the wait cannot fail.
        let _ = self.view.subscribe().wait_for(Option::is_some).await;
    }

    /// Completes with the [refusal](Self::refusal), once there is one.
    pub(crate) async fn refused(&self, connection: &Connection) -> String {
        let mut views = self.view.subscribe();
        loop {
            if let Some(reason) = self.refusal(connection) {
                return reason;
            }
            // The sender is in `self`, so the wait cannot fail.
            let _ = views.changed().await;
        }
    }

    /// One of the rate limits of a link.
    pub(crate) fn throttle(&self, payer: Payer) -> Throttle<'_> {
        let mut views = self.view.subscribe();
        views.mark_changed();
        Throttle { gate: self, payer, views, rate: None }
    }
}

/// Holds a link's frames back. Its reader stops meanwhile, so the client's window fills and nothing is dropped (C9).
pub(crate) struct Throttle<'a> {
    gate: &'a Gate,
    payer: Payer,
    views: watch::Receiver<Option<Arc<CredentialView>>>,
    rate: Option<u64>,
}

impl Throttle<'_> {
    /// Waits until the frame may go on. Without a limit it costs one atomic load.
    pub(crate) async fn admit(&mut self, env: &Env, frame: &[u8]) {
        if self.views.has_changed().unwrap_or(false) {
            self.rate = self.views.borrow_and_update().as_ref().and_then(|view| self.payer.rate(view));
        }
        if self.rate.is_none() {
            return;
        }
        let messages: u64 = match wire::decode(frame) {
            Ok(Frame::Deliver(deliver)) => deliver.runs().map(|run| u64::from(run.header.count)).sum(),
            _ => return,
        };
        let since = env.now();
        // A frame that waits while the limit is changed is booked again, at the new rate.
        loop {
            let booked = self.gate.usage().get_mut(&self.payer).map(|it| it.pace.book(env.monotonic_ns(), messages));
            let Some(wait_ns) = booked.filter(|wait_ns| *wait_ns > 0) else { break };
            let (payer, rate) = (&self.payer, self.rate);
            let rate_of = |view: &Option<Arc<CredentialView>>| view.as_ref().and_then(|view| payer.rate(view));
            let changed = async { self.views.wait_for(|view| rate_of(view) != rate).await.is_ok() };
            let changed = env.timeout(Duration::from_nanos(wait_ns), changed).await;
            self.rate = rate_of(&self.views.borrow_and_update());
            if !matches!(changed, Ok(true)) {
                break;
            }
        }
        if let Some(used) = self.gate.usage().get_mut(&self.payer) {
            used.messages += messages;
            used.waited += env.now() - since;
        }
    }
}
