//! The tenant in a certificate (C11).
//!
//! It follows the name in the URI: `/tenant/T`, then any `/set/S` and `/topic/T`; or `/all-tenants`. Releases without tenants refuse such
//! a certificate, and so never take its holder for one of `default`.

use std::fmt;

use crate::{Role, check_name};

const TENANT_DEFAULT: &str = "default";
/// Sets and topics that one certificate can be limited to.
const LISTED_MAX: usize = 32;

/// Whose a certificate is, and what it may reach there. The default is all of the tenant `default`.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Tenancy {
    /// Absent for `default`.
    pub tenant: Option<String>,
    /// If this or `topics` has any name, only these sets.
    pub sets: Vec<String>,
    /// The same for topics.
    pub topics: Vec<String>,
    /// Whether it may act for any tenant, as a gateway does.
    pub is_for_all: bool,
}

impl Tenancy {
    /// All of a tenant.
    pub fn of(tenant: &str) -> Self {
        Self { tenant: (tenant != TENANT_DEFAULT).then(|| tenant.to_owned()), ..Self::default() }
    }

    /// The name of its tenant.
    pub fn tenant(&self) -> &str {
        self.tenant.as_deref().unwrap_or(TENANT_DEFAULT)
    }

    /// Whether it lists sets or topics.
    pub fn is_limited(&self) -> bool {
        !self.sets.is_empty() || !self.topics.is_empty()
    }

    pub(crate) fn parse<'a>(mut parts: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mut tenancy = Self::default();
        while let Some(part) = parts.next() {
            // In one order, so that an identity has one spelling.
            match part {
                "all-tenants" if tenancy == Self::default() => tenancy.is_for_all = true,
                "tenant" if tenancy == Self::default() => tenancy.tenant = Some(parts.next()?.to_owned()),
                "set" if tenancy.topics.is_empty() => tenancy.sets.push(parts.next()?.to_owned()),
                "topic" => tenancy.topics.push(parts.next()?.to_owned()),
                _ => return None,
            }
        }
        Some(tenancy)
    }

    /// Whether a certificate of this role can have it.
    pub fn check(&self, role: Role) -> Result<(), String> {
        let listed = self.sets.iter().chain(&self.topics).map(|name| name.to_ascii_lowercase());
        listed.chain(self.tenant.clone()).try_for_each(|name| check_name(&name)).map_err(|error| error.to_string())?;
        Err(if role.listens() && *self != Self::default() {
            format!("a {role} belongs to no tenant")
        } else if self.tenant.as_deref() == Some(TENANT_DEFAULT) {
            format!("the tenant `{TENANT_DEFAULT}` is not written")
        } else if self.is_for_all && (self.tenant.is_some() || self.is_limited() || role != Role::Client) {
            "only a client without a tenant, sets or topics can act for all tenants".to_owned()
        } else if self.is_limited() && role != Role::Client {
            "only a client can be limited to sets or topics".to_owned()
        } else if self.sets.len() + self.topics.len() > LISTED_MAX {
            format!("a certificate lists at most {LISTED_MAX} sets and topics")
        } else {
            return Ok(());
        })
    }
}

impl fmt::Display for Tenancy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tenant.iter().try_for_each(|tenant| write!(f, "/tenant/{tenant}"))?;
        self.sets.iter().try_for_each(|set| write!(f, "/set/{set}"))?;
        self.topics.iter().try_for_each(|topic| write!(f, "/topic/{topic}"))?;
        f.write_str(if self.is_for_all { "/all-tenants" } else { "" })
    }
}
