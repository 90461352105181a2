//! Who may do what (C11): by role in `ringfleet gateway`, and by [`Permit`] in a program that has mounted the routes.

use std::sync::Arc;

use axum::http::request::Parts;
use ringfleet_control::audit::Refused;
use ringfleet_control::document::TENANT_DEFAULT;
use ringfleet_control::{Role, Verb, allowed};

use crate::error::{ApiError, ApiResult, Code};
use crate::principal::{Denial, Principal};
use crate::routes::GatewayState;
use crate::tenants::Tenant;

/// What a request does with a set or topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Sends messages to a set.
    Tell,
    /// Sends a message to a set, and sees the reply.
    Ask,
    /// Reads the states of a set.
    Read,
    /// Reads a topic.
    Subscribe,
    /// Reads the names and layouts of all sets.
    Describe,
}

impl Action {
    pub(crate) fn verb(self) -> Verb {
        match self {
            Self::Tell => Verb::Tell,
            Self::Ask | Self::Read | Self::Subscribe => Verb::Ask,
            Self::Describe => Verb::Types,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Tell => "tell",
            Self::Ask => "ask",
            Self::Read => "read",
            Self::Subscribe => "subscribe",
            Self::Describe => "describe",
        }
    }

    fn words(self) -> &'static str {
        match self {
            Self::Tell => "tells to",
            Self::Ask => "asks to",
            Self::Read => "reading the states of",
            Self::Subscribe => "subscribing to",
            Self::Describe => "describing",
        }
    }
}

/// What one request may do on mounted routes. Your middleware authenticates the caller, and adds a permit to the request's extensions.
///
/// A request without one gets 403. A permit for a set covers all its actors and messages.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Permit {
    allows_all: bool,
    grants: Vec<(Action, String)>,
}

impl Permit {
    /// Allows nothing yet.
    pub fn none() -> Self {
        Self::default()
    }

    /// Allows every request to every set and topic.
    pub fn all() -> Self {
        Self { allows_all: true, grants: Vec::new() }
    }

    /// Also allows tells and batches to this set.
    pub fn tell(self, set: impl Into<String>) -> Self {
        self.with(Action::Tell, set.into())
    }

    /// Also allows asks to this set. Any message can be asked, so they can change its state too.
    pub fn ask(self, set: impl Into<String>) -> Self {
        self.with(Action::Ask, set.into())
    }

    /// Also allows reading the state of this set's actors.
    pub fn read(self, set: impl Into<String>) -> Self {
        self.with(Action::Read, set.into())
    }

    /// Also allows subscribing to this topic.
    pub fn subscribe(self, topic: impl Into<String>) -> Self {
        self.with(Action::Subscribe, topic.into())
    }

    fn with(mut self, action: Action, name: String) -> Self {
        self.grants.push((action, name));
        self
    }

    fn allows(&self, action: Action, name: &str) -> bool {
        self.allows_all || self.grants.iter().any(|(granted, to)| *granted == action && to == name)
    }
}

/// The end of a refusal for the caller's role.
pub(crate) fn needs(verb: Verb) -> String {
    let roles = [Role::Client, Role::Viewer, Role::Operator].into_iter().filter(|role| allowed(*role, verb));
    format!("which needs the role {}", Vec::from_iter(roles.map(Role::name)).join(" or "))
}

enum Caller<'a> {
    Principal(Principal),
    Permit(&'a Permit),
}

impl GatewayState {
    fn caller<'a>(&self, request: &'a Parts) -> ApiResult<Caller<'a>> {
        if self.is_mounted {
            let missing = || Code::Forbidden.because("the service has given this request no permit");
            return request.extensions.get().map(Caller::Permit).ok_or_else(missing);
        }
        self.principal(request).map(Caller::Principal)
    }

    /// Who makes a request to `ringfleet gateway`.
    pub(crate) fn principal(&self, request: &Parts) -> ApiResult<Principal> {
        let credentials = self.credentials.borrow().clone();
        let principal = credentials.identify(self, request).and_then(|principal| self.check_generation(principal));
        principal.map_err(|denial| self.deny(denial, "authenticate", ""))
    }

    /// C11: a token of a deleted tenant must not open a later one of the same name.
    fn check_generation(&self, principal: Principal) -> Result<Principal, Denial> {
        let tenant = principal.grant.tenant.as_deref().unwrap_or(self.tenants.own.client.tenant());
        let Some(given) = principal.grant.generation.filter(|_| tenant != TENANT_DEFAULT) else { return Ok(principal) };
        let generation = self.security.view(self.env.now())?.deleted_tenant(tenant).map_or(1, |it| it.generation());
        if given == generation {
            return Ok(principal);
        }
        let cause = if given < generation {
            format!(
                "the token is for a tenant `{tenant}` that was deleted; one for a new tenant of that name needs `tenant_generation: {generation}`"
            )
        } else {
            format!("the token has `tenant_generation: {given}`, and tenant `{tenant}` has generation {generation}")
        };
        Err(principal.deny(Code::Unauthenticated.because(cause)))
    }

    /// Has a refusal of access recorded in the cluster's audit log.
    pub(crate) fn deny(&self, Denial { who, key, error }: Denial, action: &str, target: &str) -> ApiError {
        if matches!(error.code, Code::Unauthenticated | Code::Forbidden) {
            let (time_ms, key, reason) = (self.env.wall_ms(), key.unwrap_or_default(), error.message.clone());
            let (action, target) = (action.to_owned(), target.to_owned());
            self.security.refusals().note(Refused { time_ms, who, key, action, target, reason, count: 1 });
        }
        error
    }

    /// Returns the caller's tenant.
    pub(crate) fn authenticate(&self, request: &Parts) -> ApiResult<Arc<Tenant>> {
        match self.caller(request)? {
            Caller::Principal(principal) => self.tenants.get(principal.grant.tenant.as_deref()),
            Caller::Permit(_) => self.tenants.get(None),
        }
    }

    /// Refuses a caller whose role allows the action on no set or topic at all.
    pub(crate) fn authorize_role(&self, request: &Parts, action: Action) -> ApiResult<()> {
        match self.caller(request)? {
            Caller::Principal(principal) if allowed(principal.grant.role, action.verb()) => Ok(()),
            _ => self.authorize_in(&*self.authenticate(request)?, request, action, ""),
        }
    }

    /// Goes by the credentials that are valid now, so that a stream which asks again notices a revocation.
    pub(crate) fn authorize_in(&self, tenant: &Tenant, request: &Parts, action: Action, name: &str) -> ApiResult<()> {
        let not_allowed = |what| match name {
            "" => format!("{what} does not allow {} all sets", action.words()),
            _ => format!("{what} does not allow {} `{name}`", action.words()),
        };
        let principal = match self.caller(request)? {
            Caller::Principal(principal) => principal,
            Caller::Permit(permit) if permit.allows(action, name) => return Ok(()),
            Caller::Permit(_) => return Err(Code::Forbidden.because(not_allowed("the request's permit"))),
        };
        let cause = if !allowed(principal.grant.role, action.verb()) {
            format!("the role {} may not make this request, {}", principal.grant.role, needs(action.verb()))
        } else if principal.grant.tenant.as_deref().unwrap_or(self.tenants.own.client.tenant())
            != tenant.client.tenant()
        {
            "the credential has moved to another tenant".to_owned()
        } else if !principal.grant.covers(action, name) {
            not_allowed("the token")
        } else {
            return Ok(());
        };
        Err(self.deny(principal.deny(Code::Forbidden.because(cause)), action.name(), name))
    }
}
