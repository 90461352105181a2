//! The border between tenants, for every request of a client, viewer or operator (C11). See `docs/internals/tenants.md`.
//!
//! ```text
//!   certificate, request --> scope --> requests: full names, or refused --> the state --> replies: only the scope's, by its own names
//! ```
//! No match in `requests` or `replies` has a wildcard, so a new request or answer does not compile until it has a rule.

mod replies;
mod requests;

pub(super) use replies::confine;

use super::{Caller, Service};
use ringfleet_control::credentials::SecurityVerb;
use ringfleet_control::document::TENANT_DEFAULT;
use ringfleet_control::tenants::Scope;
use ringfleet_control::{AdminRequest, AdminVerb, Failure, Role};
use ringfleet_coordinator_core::{ClusterState, Rules};

/// The scope that an answer must be cut to. A cluster that was never shared has nothing to hide from all of `default`.
pub(super) fn cutting<'a>(state: &ClusterState, scope: Option<&'a Scope>) -> Option<&'a Scope> {
    scope.filter(|scope| state.is_shared() || **scope != Scope::default())
}

impl Service {
    /// Gives a request its full names, and returns what it may reach; `None` is the whole cluster.
    pub(super) async fn cross_border(
        &self,
        caller: &Caller,
        request: &mut AdminRequest,
    ) -> Result<Option<Scope>, Failure> {
        let (claims, action) = (&caller.claims, request.access().name());
        let deny = |target: &str, why: String| {
            self.metrics.denied.inc();
            self.deny(caller, action, target, format!("{} `{}` {why}", caller.role, caller.name))
        };
        let asks_for_credentials = (&request.tables, &request.topics, &request.verb)
            == (&None, &None, &AdminVerb::Types)
            && request.packages.is_none()
            && matches!(request.security.as_deref(), Some(SecurityVerb::View { .. }));
        let sees_all = claims.is_administrator(caller.role)
            || caller.role == Role::Coordinator
            || claims.is_for_all && asks_for_credentials;
        if sees_all && request.tenant.is_none() {
            if self.group.published().state().rules() >= Rules::V3 {
                requests::complete(request);
            }
            return Ok(None);
        }
        let tenant = request.tenant.as_deref().unwrap_or(&claims.scope.tenant);
        let Some(scope) = claims.scope_in(caller.role, tenant) else {
            let tenant: String = tenant.escape_debug().take(100).collect();
            return Err(deny(&tenant, format!("may not act for tenant `{tenant}`")));
        };
        if scope.tenant != TENANT_DEFAULT && self.group.published().state().check_tenant(&scope.tenant).is_err() {
            // A refusal is final, so it needs a current state.
            self.confirm(self.deadline(request.deadline_ms), action).await?;
            self.group.published().state().check_tenant(&scope.tenant)?;
        }
        match requests::admit(&scope, request) {
            Ok(()) => Ok(Some(scope)),
            Err(requests::Trespass { target, why }) => Err(deny(&target, why)),
        }
    }
}
