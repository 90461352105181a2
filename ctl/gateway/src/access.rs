//! Who may do what (C11): by role in `ringfleet gateway`, and by [`Permit`] in a program that has mounted the routes.

use axum::http::request::Parts;
use ringfleet_proto::control::{Role, Verb, allowed};

use crate::error::{ApiResult, Code};
use crate::routes::GatewayState;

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
    fn verb(self) -> Verb {
        match self {
            Self::Tell => Verb::Tell,
            Self::Ask | Self::Read | Self::Subscribe => Verb::Ask,
            Self::Describe => Verb::Types,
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

enum Caller<'a> {
    Role(Role),
    Permit(&'a Permit),
}

impl GatewayState {
    fn caller<'a>(&self, request: &'a Parts) -> ApiResult<Caller<'a>> {
        if self.is_mounted {
            let missing = || Code::Forbidden.because("the service has given this request no permit");
            return request.extensions.get().map(Caller::Permit).ok_or_else(missing);
        }
        self.credentials.borrow().role(&self.options, request).map(Caller::Role)
    }

    pub(crate) fn authenticate(&self, request: &Parts) -> ApiResult<()> {
        self.caller(request).map(drop)
    }

    /// Goes by the credentials that are valid now, so that a stream which asks again notices a revocation.
    pub(crate) fn authorize(&self, request: &Parts, action: Action, name: &str) -> ApiResult<()> {
        let cause = match self.caller(request)? {
            Caller::Role(role) if allowed(role, action.verb()) => return Ok(()),
            Caller::Permit(permit) if permit.allows(action, name) => return Ok(()),
            Caller::Role(role) => format!("the role {role} may not make this request"),
            Caller::Permit(_) => format!("the request's permit does not allow {} `{name}`", action.words()),
        };
        Err(Code::Forbidden.because(cause))
    }
}
