//! Tenants, grants and quotas on their way into a security backup, and out of one.
//!
//! A backup names sets, and most of them do not exist when it is imported. Their grants and creators wait for the first set of that name.

use super::Tenants;
use crate::changes::Changes;
use crate::names::list;
use crate::placement::{SetRecord, Sets};
use crate::security::credentials::check_holder;
use crate::security::{Context, Credentials};
use crate::validate;
use ringfleet_abi::border::{GRANTS_MAX, GUESTS_MAX};
use ringfleet_control::backup::Policy;
use ringfleet_control::limits::SETS_AT_ONCE_MAX;
use ringfleet_control::tenants::{Quota, TenantChange, TenantSpec, tenant_of};
use ringfleet_control::{Refusal, RefusalCode, SetState};
use std::collections::BTreeSet;

fn merged(own: Quota, old: Quota) -> Quota {
    Quota {
        sets: own.sets.or(old.sets),
        actors: own.actors.or(old.actors),
        memory_bytes: own.memory_bytes.or(old.memory_bytes),
    }
}

impl Tenants {
    /// The parts of the policy that are kept here.
    pub(in crate::security) fn policy(&self, sets: &Sets) -> Policy {
        let name = |set: &u16| Some(sets.get(*set).filter(|set| set.state == SetState::Active)?.name().to_owned());
        let grants = self.grants.iter().filter_map(|(set, guests)| Some((name(set)?, guests)));
        let grants = grants.chain(self.awaited_grants.iter().map(|(set, guests)| (set.clone(), guests)));
        let creators = self.creators.iter().filter_map(|(set, holder)| Some((name(set)?, holder.clone())));
        Policy {
            tenants: self.by_name.values().cloned().collect(),
            identities: self.identities.values().cloned().collect(),
            grants: grants.flat_map(|(set, guests)| guests.iter().map(move |to| (set.clone(), to.clone()))).collect(),
            quotas: self.quotas.clone(),
            creators: creators.chain(self.awaited_creators.clone()).collect(),
            ..Policy::default()
        }
    }

    /// Adds a policy. Where this cluster has a limit already, that one stays. The caller undoes all on a refusal.
    pub(in crate::security) fn import(
        &mut self,
        policy: &Policy,
        credentials: &mut Credentials,
        cx: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        self.check_none_deleted_since(policy)?;
        for old in &policy.tenants {
            let spec = self.merged_spec(old, cx)?;
            let about = |it: Refusal| Refusal::new(it.code, format!("tenant `{}`: {}", old.name, it.message));
            self.change(&TenantChange::Apply(spec), credentials, cx).map_err(about)?;
        }
        self.import_identities(policy, credentials, cx)?;
        for (holder, old) in &policy.quotas {
            if self.check_exists(tenant_of(&holder.name)).is_ok() {
                let quota = merged(self.quota_of(holder).unwrap_or_default(), *old);
                self.change(&TenantChange::Quota { holder: holder.clone(), quota }, credentials, cx)?;
            }
        }
        for (set, to) in &policy.grants {
            validate::full_name("set name", set)?;
            if tenant_of(set) != to && self.check_exists(tenant_of(set)).and(self.check_exists(to)).is_ok() {
                self.awaited_grants.entry(set.clone()).or_default().insert(to.clone());
            }
        }
        for (set, holder) in &policy.creators {
            validate::full_name("set name", set).and(check_holder(holder))?;
            if self.check_exists(tenant_of(set)).is_ok() {
                self.awaited_creators.insert(set.clone(), holder.clone());
            }
        }
        self.attach_awaited(cx.index, cx.placement.sets(), cx.changes);
        let too_many = self.grants.values().chain(self.awaited_grants.values()).any(|it| it.len() > GUESTS_MAX);
        if too_many || self.grant_count() > GRANTS_MAX || self.awaited_creators.len() > SETS_AT_ONCE_MAX {
            let message = "with those of the backup, the cluster would have more grants or sets than it may";
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
        Ok(())
    }

    /// An import must not bring back a tenant that this cluster has deleted, or give its grants to a later one of that name.
    fn check_none_deleted_since(&self, policy: &Policy) -> Result<(), Refusal> {
        let granted = policy.grants.iter().flat_map(|(set, to)| [tenant_of(set), to.as_str()]);
        let known = |name: &str| policy.identities.iter().find(|old| old.name == name).map_or(0, |old| old.deletions);
        let mut named = policy.tenants.iter().map(|spec| spec.name.as_str()).chain(granted);
        let Some(name) = named.find(|name| self.predecessors(name) > known(name)) else { return Ok(()) };
        let message = format!(
            "this cluster has deleted a tenant `{name}` that the backup still has; give --without tenants,grants"
        );
        Err(Refusal::new(RefusalCode::BadRequest, message))
    }

    /// A tenant of the backup gets its id back, unless it has sets here already. No deletion is forgotten.
    fn import_identities(
        &mut self,
        policy: &Policy,
        credentials: &mut Credentials,
        cx: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        for spec in &policy.tenants {
            let id = policy.identities.iter().find(|old| old.name == spec.name).map_or(0, |old| old.id);
            if id != self.id_of(&spec.name) && cx.placement.sets().all().all(|set| set.tenant() != spec.name) {
                self.identity_mut(&spec.name).id = id;
                self.borders_changed(cx.index, cx.changes);
            }
        }
        for old in policy.identities.iter().filter(|old| old.deletions > 0) {
            validate::tenant(&old.name)?;
            if self.by_name.contains_key(&old.name) {
                cx.placement.members().check_upgraded("reusing the name of a deleted tenant", cx.rules)?;
            }
            let own = self.identity_mut(&old.name);
            (own.deletions, own.deleted_ms) = (own.deletions.max(old.deletions), own.deleted_ms.max(old.deleted_ms));
        }
        self.announce_deleted(credentials, cx.index);
        Ok(())
    }

    fn merged_spec(&self, old: &TenantSpec, cx: &Context<'_>) -> Result<TenantSpec, Refusal> {
        let is_unknown = |node: &&str| cx.placement.members().all().all(|member| member.name != *node);
        let unknown: BTreeSet<&str> = old.nodes.iter().map(String::as_str).filter(is_unknown).collect();
        let Some(own) = self.by_name.get(&old.name) else {
            if unknown.is_empty() {
                return Ok(old.clone());
            }
            let message = format!(
                "tenant `{0}` had reserved nodes that this cluster lacks: {1}; start them, or decide with `ringfleet tenant apply {0} [--nodes LIST]`",
                old.name,
                list(unknown)
            );
            return Err(Refusal::new(RefusalCode::UnknownNode, message));
        };
        let mut spec = own.clone();
        (spec.quota, spec.messages_per_s) = (merged(own.quota, old.quota), own.messages_per_s.or(old.messages_per_s));
        if own.nodes.is_empty() && unknown.is_empty() {
            spec.nodes.clone_from(&old.nodes);
        }
        Ok(spec)
    }

    pub(super) fn grant_count(&self) -> usize {
        self.grants.values().chain(self.awaited_grants.values()).map(BTreeSet::len).sum()
    }

    /// Gives the sets that exist now what has waited for them.
    pub(crate) fn attach_awaited(&mut self, index: u64, sets: &Sets, changes: &mut Changes) {
        let id = |name: &str| sets.named(name).filter(|it| it.state == SetState::Active).map(|it: &SetRecord| it.set);
        for (name, holder) in std::mem::take(&mut self.awaited_creators) {
            match id(&name) {
                Some(set) => _ = self.creators.entry(set).or_insert(holder),
                None => _ = self.awaited_creators.insert(name, holder),
            }
        }
        for (name, guests) in std::mem::take(&mut self.awaited_grants) {
            match id(&name) {
                Some(set) => {
                    self.grants.entry(set).or_default().extend(guests);
                    self.borders_changed(index, changes);
                }
                None => _ = self.awaited_grants.insert(name, guests),
            }
        }
    }

    /// Drops the waiting grants that `is_gone` names by set and guest. Returns whether there were any.
    pub(super) fn drop_awaited(&mut self, is_gone: impl Fn(&str, &str) -> bool) -> bool {
        let before = self.grant_count();
        self.awaited_grants.retain(|set, guests| {
            guests.retain(|guest| !is_gone(set, guest));
            !guests.is_empty()
        });
        self.grant_count() != before
    }
}
