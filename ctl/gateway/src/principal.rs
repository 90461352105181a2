//! An authenticated caller of `ringfleet gateway`, and what its credential grants.

use std::sync::Arc;

use ringfleet_control::Role;

use crate::access::Action;
use crate::error::ApiError;

/// What a token, a rule for OIDC tokens or a certificate allows.
#[derive(Debug)]
pub struct Grant {
    pub role: Role,
    /// Absent: that of the gateway's own certificate.
    pub tenant: Option<String>,
    /// Which of the tenants of that name it is for, from 1. Absent for a certificate, whose age tells.
    pub generation: Option<u32>,
    /// With either list, only the sets and topics that are listed.
    pub sets: Option<Vec<String>>,
    pub topics: Option<Vec<String>>,
    pub messages_per_second: Option<u64>,
}

impl Grant {
    pub const fn of(role: Role) -> Self {
        Self { role, tenant: None, generation: None, sets: None, topics: None, messages_per_second: None }
    }

    /// The error continues a sentence about the token or rule.
    pub fn check(&self) -> Result<(), &'static str> {
        if !is_for_users(self.role) {
            Err("must have the role client, viewer or operator")
        } else if self.tenant.as_deref().is_some_and(|tenant| ringfleet_link::check_name(tenant).is_err()) {
            Err("must have a tenant of 1 to 63 lower-case letters, digits, `.`, `-` or `_`")
        } else if self.is_limited() && self.role != Role::Client {
            Err("lists sets or topics, so it must have the role client")
        } else if self.messages_per_second == Some(0) {
            Err("must allow at least 1 message per second")
        } else {
            Ok(())
        }
    }

    const fn is_limited(&self) -> bool {
        self.sets.is_some() || self.topics.is_some()
    }

    pub fn covers(&self, action: Action, name: &str) -> bool {
        let listed = match action {
            Action::Tell | Action::Ask | Action::Read => &self.sets,
            Action::Subscribe => &self.topics,
            Action::Describe => return true,
        };
        !self.is_limited() || listed.iter().flatten().any(|listed| listed == name)
    }
}

pub const fn is_for_users(role: Role) -> bool {
    matches!(role, Role::Client | Role::Viewer | Role::Operator)
}

/// Who makes a request.
#[derive(Clone, Debug)]
pub struct Principal {
    /// As the audit log names it: `token/NAME`, `oidc/SUBJECT`, or `ROLE/NAME` for a certificate.
    pub who: Arc<str>,
    /// The digest of a certificate's key.
    pub key: Option<String>,
    pub grant: Arc<Grant>,
}

impl Principal {
    pub fn new(who: impl Into<Arc<str>>, grant: Arc<Grant>) -> Self {
        Self { who: who.into(), key: None, grant }
    }

    pub fn deny(&self, error: ApiError) -> Denial {
        Denial { who: self.who.to_string(), key: self.key.clone(), error }
    }
}

/// A refusal, and whose.
#[derive(Debug)]
pub struct Denial {
    pub who: String,
    pub key: Option<String>,
    pub error: ApiError,
}

/// Of a caller who has proved nothing.
impl From<ApiError> for Denial {
    fn from(error: ApiError) -> Self {
        Self { who: "anonymous".to_owned(), key: None, error }
    }
}
