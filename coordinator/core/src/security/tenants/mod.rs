//! Tenants (C11), from [`Rules::V3`](crate::Rules) on. See `docs/internals/tenants.md`.
//!
//! | module | job |
//! |---|---|
//! | `requests` | tenants, grants and the quotas of credentials |
//! | `identities` | what tells a tenant from earlier ones of its name |
//! | `quotas` | what sets and tables reserve, and whether more fits |
//! | `backup` | into a security backup, and out of one |
//! | `status` | what nodes, tenants and administrators are told |
//!
//! Nodes of earlier releases know no border, so none of them is a member while anything here is in use.

mod backup;
mod identities;
mod quotas;
mod requests;
mod status;

pub(crate) use quotas::{Growth, TableSizes};

use crate::changes::{Changes, Part};
use crate::placement::{SetRecord, Sets, TenantConstraints};
use ringfleet_control::credentials::Holder;
use ringfleet_control::document::TENANT_DEFAULT;
use ringfleet_control::identity::TenantIdentity;
use ringfleet_control::tenants::{Quota, TenantSpec};
use ringfleet_control::{Refusal, RefusalCode};
use std::collections::{BTreeMap, BTreeSet};

record! {
    /// All tenants. `default` is here only once it has limits.
    #[derive(Default)]
    pub(crate) struct Tenants {
        by_name: BTreeMap<String, TenantSpec>,
        /// The tenant of each node that is reserved.
        nodes: BTreeMap<String, String>,
        /// By set, the tenants that it is granted to.
        grants: BTreeMap<u16, BTreeSet<String>>,
        /// Those of operators, sorted.
        quotas: Vec<(Holder, Quota)>,
        /// By set, the operator with a quota who has created it.
        creators: BTreeMap<u16, Holder>,
        /// Tenants that were ever created.
        created: u16,
        /// The last record that changed a grant, a bound on actors or an identity.
        version: u64,
        /// By name, also of tenants that are deleted. Empty before rules 4.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        identities: BTreeMap<String, TenantIdentity>,
        /// Imported grants and creators of sets that do not exist yet, by the set's name.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        awaited_grants: BTreeMap<String, BTreeSet<String>>,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        awaited_creators: BTreeMap<String, Holder>,
    }
}

impl Tenants {
    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) const fn constraints(&self) -> TenantConstraints<'_> {
        TenantConstraints { by_name: &self.by_name, nodes: &self.nodes, is_shared: self.is_shared() }
    }

    fn quota_of(&self, holder: &Holder) -> Option<Quota> {
        self.quotas.iter().find(|(limited, _)| limited == holder).map(|(_, quota)| *quota)
    }

    /// The tenant of each node that is reserved.
    pub(crate) const fn reservations(&self) -> &BTreeMap<String, String> {
        &self.nodes
    }

    /// Whether there has ever been another tenant than `default`.
    pub(crate) const fn is_shared(&self) -> bool {
        self.created > 0
    }

    /// Whether a tenant exists.
    pub(crate) fn check_exists(&self, name: &str) -> Result<(), Refusal> {
        if name == TENANT_DEFAULT || self.by_name.contains_key(name) {
            return Ok(());
        }
        let name: String = name.escape_debug().take(100).collect();
        let message = format!("there is no tenant `{name}`; an administrator creates it with `ringfleet tenant apply`");
        Err(Refusal::new(RefusalCode::UnsupportedTenant, message))
    }

    /// Refuses a node that would not keep tenants apart.
    pub(super) fn check_join(&self, node: &str, is_current: bool, sets: &Sets) -> Result<(), Refusal> {
        let is_bounded = |set: &SetRecord| set.definition.max_actors.is_some();
        if is_current || self.by_name.is_empty() && !sets.all().any(is_bounded) {
            return Ok(());
        }
        let message = format!("the cluster has tenants or spec.max_actors, which node `{node}` ignores; upgrade it");
        Err(Refusal::new(RefusalCode::UpgradeRequired, message))
    }

    /// Nodes hear of the change before they see the view of this record.
    pub(crate) fn borders_changed(&mut self, index: u64, changes: &mut Changes) {
        self.version = index;
        changes.note(index, Part::Borders);
    }

    /// The tenants that the set of this name is granted to, or will be when it is created.
    pub(crate) fn guests_of(&self, name: &str, sets: &Sets) -> Option<&BTreeSet<String>> {
        sets.named(name).and_then(|set| self.grants.get(&set.set)).or_else(|| self.awaited_grants.get(name))
    }

    /// A set that a deployment has recreated keeps its grants and its creator.
    pub(crate) fn inherit(&mut self, old: u16, new: u16) {
        let (guests, creator) = (self.grants.remove(&old), self.creators.remove(&old));
        self.grants.extend(guests.map(|guests| (new, guests)));
        self.creators.extend(creator.map(|creator| (new, creator)));
    }

    /// Forgets what is known of sets that are gone.
    pub(crate) fn sweep(&mut self, sets: &Sets) {
        self.grants.retain(|set, _| sets.get(*set).is_some());
        self.creators.retain(|set, _| sets.get(*set).is_some());
    }
}
