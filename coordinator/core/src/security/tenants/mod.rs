//! Tenants (C11), from [`Rules::V3`](crate::Rules) on. See `docs/internals/tenants.md`.
//!
//! | module | job |
//! |---|---|
//! | `requests` | tenants, grants and the quotas of credentials |
//! | `quotas` | what sets and tables reserve, and whether more fits |
//! | `status` | what nodes, tenants and administrators are told |
//!
//! Nodes of earlier releases know no border, so none of them is a member while anything here is in use.

mod quotas;
mod requests;
mod status;

use crate::changes::Part;
use crate::membership::Member;
use crate::sets::{SetRecord, list};
use crate::state::ClusterState;
use ringfleet_control::credentials::Holder;
use ringfleet_control::document::TENANT_DEFAULT;
use ringfleet_control::tenants::{Quota, TenantSpec, tenant_of};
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
        /// The last record that changed a grant or a bound on actors.
        version: u64,
    }
}

impl Tenants {
    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a node is closed to a set, because either is reserved.
    pub(crate) fn excludes(&self, set: &SetRecord, member: &Member) -> bool {
        if self.nodes.is_empty() {
            return false;
        }
        match self.nodes.get(&member.name) {
            Some(tenant) => tenant != set.tenant(),
            None => self.by_name.get(set.tenant()).is_some_and(|tenant| !tenant.nodes.is_empty()),
        }
    }

    fn quota_of(&self, holder: &Holder) -> Option<Quota> {
        self.quotas.iter().find(|(limited, _)| limited == holder).map(|(_, quota)| *quota)
    }
}

/// Lists those of `names` that are of the same tenant as `name`, for a refusal that its tenant reads.
pub(crate) fn list_beside<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> String {
    list(names.filter(|other| tenant_of(other) == tenant_of(name)).collect())
}

impl SetRecord {
    pub(crate) fn tenant(&self) -> &str {
        &self.document.spec.tenant
    }
}

impl ClusterState {
    /// Whether there has ever been another tenant than `default`.
    #[must_use]
    pub const fn is_shared(&self) -> bool {
        self.tenants.created > 0
    }

    /// Whether a tenant exists.
    ///
    /// # Errors
    /// `unsupported_tenant`.
    pub fn check_tenant(&self, name: &str) -> Result<(), Refusal> {
        if name == TENANT_DEFAULT || self.tenants.by_name.contains_key(name) {
            return Ok(());
        }
        let name: String = name.escape_debug().take(100).collect();
        let message = format!("there is no tenant `{name}`; an administrator creates it with `ringfleet tenant apply`");
        Err(Refusal::new(RefusalCode::UnsupportedTenant, message))
    }

    /// Refuses unless every live node enforces borders and limits.
    pub(crate) fn check_enforced(&self) -> Result<(), Refusal> {
        let old = self.alive().filter(|member| !member.placement.packed_journal);
        let old: BTreeSet<&str> = old.map(|member| member.name.as_str()).collect();
        if old.is_empty() {
            return Ok(());
        }
        let message = format!(
            "every node must be upgraded, and started after the coordinators were, to enforce this; waiting for {}",
            list(old)
        );
        Err(Refusal::new(RefusalCode::UpgradeRequired, message))
    }

    /// Refuses a node that would not keep tenants apart.
    pub(crate) fn check_tenant_join(&self, node: &str, is_current: bool) -> Result<(), Refusal> {
        let is_bounded = |set: &SetRecord| set.placement.policy.max_actors.is_some();
        if is_current || self.tenants.by_name.is_empty() && !self.sets().any(is_bounded) {
            return Ok(());
        }
        let message = format!("the cluster has tenants or spec.max_actors, which node `{node}` ignores; upgrade it");
        Err(Refusal::new(RefusalCode::UpgradeRequired, message))
    }

    /// Nodes hear of the change before they see the view of this record.
    pub(crate) fn borders_changed(&mut self, index: u64) {
        self.tenants.version = index;
        self.note(index, Part::Borders);
    }

    /// Forgets what is known of sets that are gone.
    pub(crate) fn sweep_tenants(&mut self) {
        self.tenants.grants.retain(|set, _| self.sets.contains_key(set));
        self.tenants.creators.retain(|set, _| self.sets.contains_key(set));
    }
}
