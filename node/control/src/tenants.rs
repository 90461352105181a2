//! Tenants: their names, what a caller may reach, and quotas (C11). See `docs/internals/tenants.md`.
//!
//! Inside the cluster a set, recovery group, topic, table or certificate has its *full name*: `TENANT/NAME`, or `NAME` in the tenant
//! `default`. So nothing that was stored before there were tenants changes its meaning.

use super::Role;
use super::credentials::Holder;
use super::document::TENANT_DEFAULT;
use super::encoding::{from_cbor, to_cbor};
use super::identity::Lineage;

/// Tenants of a cluster at a time. One more is refused.
pub const TENANTS_MAX: usize = 256;

/// The tenant of a full name.
#[must_use]
pub fn tenant_of(name: &str) -> &str {
    name.split_once('/').map_or(TENANT_DEFAULT, |(tenant, _)| tenant)
}

/// A full name as its own tenant knows it.
#[must_use]
pub fn local_name(name: &str) -> &str {
    name.split_once('/').map_or(name, |(_, local)| local)
}

/// The full name of what `tenant` calls `name`. A name that has a tenant stays as it is.
#[must_use]
pub fn full_name(tenant: &str, name: &str) -> String {
    if tenant == TENANT_DEFAULT || name.contains('/') { name.to_owned() } else { format!("{tenant}/{name}") }
}

/// The name of a set in the tenants that it is granted to. It always has its tenant, also if that is `default`.
#[must_use]
pub fn guest_name(name: &str) -> String {
    format!("{}/{}", tenant_of(name), local_name(name))
}

/// The owner of a session that the certificate of this full name opens for `tenant`. No certificate's name has an `@`.
#[must_use]
pub fn session_owner(name: &str, tenant: &str) -> String {
    if tenant_of(name) == tenant { name.to_owned() } else { format!("{name}@{tenant}") }
}

/// The inverse of [`session_owner`].
#[must_use]
pub fn split_session_owner(owner: &str) -> (&str, &str) {
    owner.split_once('@').unwrap_or((owner, tenant_of(owner)))
}

/// What a request or a session may reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    /// Only what belongs to this tenant, or is granted to it.
    pub tenant: String,
    /// If this or `topics` has any name, only these sets of the tenant.
    pub sets: Vec<String>,
    /// The same for topics.
    pub topics: Vec<String>,
}

impl Default for Scope {
    fn default() -> Self {
        Self::of(TENANT_DEFAULT)
    }
}

impl Scope {
    /// All of a tenant.
    #[must_use]
    pub fn of(tenant: &str) -> Self {
        Self { tenant: tenant.to_owned(), sets: Vec::new(), topics: Vec::new() }
    }

    /// Whether it is only a part of its tenant.
    #[must_use]
    pub const fn is_limited(&self) -> bool {
        !self.sets.is_empty() || !self.topics.is_empty()
    }

    /// Whether a full name is of this tenant.
    #[must_use]
    pub fn owns(&self, name: &str) -> bool {
        tenant_of(name) == self.tenant
    }

    /// C11: whether it may see the states, keys and messages of the set with this full name. A grant does not allow that.
    #[must_use]
    pub fn may_read(&self, set: &str) -> bool {
        self.covers(&self.sets, set)
    }

    /// Whether it may read the topic with this full name.
    #[must_use]
    pub fn may_subscribe(&self, topic: &str) -> bool {
        self.covers(&self.topics, topic)
    }

    fn covers(&self, listed: &[String], name: &str) -> bool {
        self.owns(name) && (!self.is_limited() || listed.iter().any(|listed| listed == local_name(name)))
    }
}

/// What a certificate says besides its role and name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims {
    /// Its own scope.
    pub scope: Scope,
    /// Whether it may act for any tenant, as a gateway does.
    pub is_for_all: bool,
    /// When it was issued at the earliest, in milliseconds since 1970. A simulator's lanes have no certificate.
    pub issued_ms: Option<u64>,
}

impl Claims {
    /// The operators and viewers of `default` look after the cluster, and so see the sets of all tenants.
    #[must_use]
    pub fn is_administrator(&self, role: Role) -> bool {
        self.scope == Scope::default() && matches!(role, Role::Operator | Role::Viewer)
    }

    /// C11: what it reaches when it acts for `tenant`; `None` if it may not.
    #[must_use]
    pub fn scope_in(&self, role: Role, tenant: &str) -> Option<Scope> {
        if tenant == self.scope.tenant {
            return Some(self.scope.clone());
        }
        (self.is_for_all || self.is_administrator(role)).then(|| Scope::of(tenant))
    }
}

wire! {
    /// The most that sets may reserve. What is absent has no limit.
    #[derive(Copy, Default)]
    pub struct Quota {
        /// Sets.
        pub sets: Option<u64>,
        /// Actors that they can hold.
        pub actors: Option<u64>,
        /// The memory of those actors, and of a tenant's tables.
        pub memory_bytes: Option<u64>,
    }
}

wire! {
    /// What counts against a [`Quota`].
    #[derive(Copy, Default)]
    pub struct Reserved {
        /// Sets.
        pub sets: u64,
        /// The keys of dense sets, and `spec.max_actors` of hashed ones.
        pub actors: u64,
        /// Bytes.
        pub memory_bytes: u64,
    }
}

impl Quota {
    /// The name of each resource, with its use and its limit.
    #[must_use]
    pub const fn resources(&self, used: &Reserved) -> [(&'static str, u64, Option<u64>); 3] {
        [
            ("sets", used.sets, self.sets),
            ("actors", used.actors, self.actors),
            ("memory_bytes", used.memory_bytes, self.memory_bytes),
        ]
    }
}

wire! {
    /// A tenant as an administrator declares it.
    #[derive(Default)]
    pub struct TenantSpec {
        /// Its name.
        pub name: String,
        /// What its sets and tables may reserve.
        pub quota: Quota,
        /// What each node, and each gateway, takes from all its clients together.
        pub messages_per_s: Option<u64>,
        /// If there are any, its shards run only on these nodes, and no other tenant's do.
        pub nodes: Vec<String>,
    }
}

wire! {
    /// What an administrator changes about tenants.
    #[allow(missing_docs, reason = "each variant describes its fields")]
    pub enum TenantChange {
        /// Create a tenant, or replace its limits.
        Apply(TenantSpec),
        /// Delete a tenant that has nothing.
        Delete { name: String },
        /// Let the tenant `to` send to a set and get its replies, or end that.
        Grant { set: String, to: String, is_granted: bool },
        /// Limit the sets that an operator creates from now on. The default quota lifts the limit.
        Quota { holder: Holder, quota: Quota },
    }
}

wire! {
    /// A tenant in a list.
    pub struct TenantInfo {
        /// As it was declared.
        pub spec: TenantSpec,
        /// What counts against its quota.
        pub reserved: Reserved,
        /// Its sets that are granted, each with a tenant that it is granted to.
        pub grants: Vec<(String, String)>,
        /// The sets of others that are granted to it.
        pub granted: Vec<String>,
        /// Its operators that have a quota of their own.
        pub credentials: Vec<(Holder, Quota, Reserved)>,
        /// How many earlier tenants have had its name.
        #[serde(default, skip_serializing_if = "super::placement::is_default")]
        pub predecessors: u32,
    }
}

wire! {
    /// What nodes need to know of a set beyond its tenant.
    pub struct BorderView {
        /// The set.
        pub set: u16,
        /// The tenants that it is granted to.
        pub guests: Vec<String>,
        /// Its share of `spec.max_actors`.
        pub actors_per_shard: Option<u32>,
    }
}

wire! {
    /// The sets that are granted or bounded, and the identities of sets and tenants. A node gets them before any view that is as new.
    #[derive(Default)]
    pub struct BorderViews {
        /// The last log record that changed them, other than by deleting a set; 0 if none has.
        pub version: u64,
        /// By set.
        pub sets: Vec<BorderView>,
        /// By set, unless it has the default.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub lineages: Vec<(u16, Lineage)>,
        /// The tenants that have an [id](super::identity::TenantIdentity::id), by name.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub tenant_ids: Vec<(String, u64)>,
    }
}

impl BorderViews {
    /// That of the set with this id.
    #[must_use]
    pub fn lineage(&self, set: u16) -> Lineage {
        self.lineages.iter().find(|(id, _)| *id == set).map(|(_, lineage)| *lineage).unwrap_or_default()
    }

    /// The id of a tenant; 0 if it has none.
    #[must_use]
    pub fn tenant_id(&self, tenant: &str) -> u64 {
        self.tenant_ids.iter().find(|(name, _)| name == tenant).map_or(0, |(_, id)| *id)
    }
}

wire! {
    /// Asks a node for one tenant's part of a page of its health port, as a call on the ALPN `ringfleet-control`: `RFP1` and CBOR.
    /// The reply is `+` and the page, or `-` and why there is none.
    pub struct PageCall {
        /// The tenant.
        pub tenant: String,
        /// Such as `/metrics`.
        pub path: String,
    }
}

impl PageCall {
    /// The first bytes of a request.
    pub const MAGIC: &[u8] = b"RFP1";

    /// The request.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [Self::MAGIC, &to_cbor(self).unwrap_or_default()].concat()
    }

    /// `None` if the request is no such call.
    #[must_use]
    pub fn decode(request: &[u8]) -> Option<Self> {
        from_cbor(request.strip_prefix(Self::MAGIC)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_administrators_and_gateways_act_for_other_tenants() {
        let claims = |tenant, is_for_all| Claims { scope: Scope::of(tenant), is_for_all, issued_ms: None };
        for (claims, role, may) in [
            (claims("default", false), Role::Operator, true),
            (claims("default", false), Role::Viewer, true),
            (claims("default", true), Role::Client, true),
            (claims("default", false), Role::Client, false),
            (claims("risk", false), Role::Operator, false),
            (claims("shop", false), Role::Client, true),
        ] {
            assert_eq!(claims.scope_in(role, "shop"), may.then(|| Scope::of("shop")), "{claims:?} {role}");
        }
    }

    #[test]
    fn a_limited_scope_reads_only_what_it_lists_of_its_own_tenant() {
        let scope = Scope { sets: vec!["a".into()], ..Scope::of("shop") };
        assert_eq!(["shop/a", "shop/b", "a", "risk/a"].map(|set| scope.may_read(set)), [true, false, false, false]);
        assert!(!scope.may_subscribe("shop/a") && Scope::of("shop").may_subscribe("shop/a"));
    }
}
