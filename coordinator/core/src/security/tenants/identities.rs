//! What tells a tenant from earlier ones of its name (C11), from [`Rules::V4`] on. See `docs/internals/tenants.md`.

use super::Tenants;
use crate::rules::Rules;
use crate::security::{Context, Credentials};
use ringfleet_control::identity::TenantIdentity;
use ringfleet_control::tenants::TENANTS_MAX;
use ringfleet_control::{Refusal, RefusalCode};
use std::cmp::Reverse;

impl Tenants {
    /// The id of a tenant; 0 if it has none.
    pub(crate) fn id_of(&self, name: &str) -> u64 {
        self.identities.get(name).map_or(0, |identity| identity.id)
    }

    pub(super) fn predecessors(&self, name: &str) -> u32 {
        self.identities.get(name).map_or(0, |identity| identity.deletions)
    }

    /// When the last tenant of this name was deleted, if none has the name now.
    pub(crate) fn vacant_since_ms(&self, name: &str) -> Option<u64> {
        let identity = self.identities.get(name).filter(|_| !self.by_name.contains_key(name))?;
        Some(identity.deleted_ms)
    }

    /// Older nodes would take the certificates of a deleted tenant for those of the new one.
    pub(super) fn check_name_reusable(&self, name: &str, cx: &Context<'_>) -> Result<(), Refusal> {
        if self.vacant_since_ms(name).is_none() {
            return Ok(());
        }
        cx.placement.members().check_upgraded("reusing the name of a deleted tenant", cx.rules)
    }

    /// For the same reason, refuses such a node while a name is reused.
    pub(crate) fn check_knows_generations(&self, node: &str, is_upgraded: bool) -> Result<(), Refusal> {
        let reused = self.by_name.keys().find(|name| !is_upgraded && self.predecessors(name) > 0);
        reused.map_or(Ok(()), |name| {
            let message =
                format!("node `{node}` cannot tell tenant `{name}` from the deleted one of that name; upgrade it");
            Err(Refusal::new(RefusalCode::UpgradeRequired, message))
        })
    }

    /// A tenant has just been created.
    pub(super) fn begin_identity(&mut self, name: &str, credentials: &mut Credentials, cx: &Context<'_>) {
        if !cx.placement.members().are_upgraded(cx.rules) {
            return;
        }
        let identity = self.identity_mut(name);
        identity.id = cx.placement.members().unique(cx.index, cx.request_ms).max(1);
        if identity.deletions > 0 {
            credentials.forget_tenant(cx.index, name, identity.deleted_ms);
        }
        self.announce_deleted(credentials, cx.index);
    }

    /// A tenant has just been deleted.
    pub(super) fn end_identity(&mut self, name: &str, credentials: &mut Credentials, cx: &Context<'_>) {
        if cx.rules < Rules::V4 {
            return;
        }
        let identity = self.identity_mut(name);
        // The clock of another leader may be behind.
        (identity.id, identity.deleted_ms) = (0, identity.deleted_ms.max(cx.request_ms));
        identity.deletions = identity.deletions.saturating_add(1);
        self.announce_deleted(credentials, cx.index);
    }

    pub(super) fn identity_mut(&mut self, name: &str) -> &mut TenantIdentity {
        let new = || TenantIdentity { name: name.to_owned(), ..TenantIdentity::default() };
        self.identities.entry(name.to_owned()).or_insert_with(new)
    }

    /// Tells nodes and gateways of the names that are reused, and of the latest others, whose connections may still be open. The
    /// coordinators refuse the rest, because there is no such tenant.
    pub(crate) fn announce_deleted(&self, credentials: &mut Credentials, index: u64) {
        let mut deleted = Vec::from_iter(self.identities.values().filter(|identity| identity.deletions > 0));
        deleted.sort_by_key(|identity| (!self.by_name.contains_key(&identity.name), Reverse(identity.deleted_ms)));
        deleted.truncate(2 * TENANTS_MAX);
        deleted.sort_by_key(|&identity| &identity.name);
        credentials.set_deleted_tenants(index, deleted.into_iter().cloned().collect());
    }
}
