//! What nodes, tenants and administrators are told about tenants, and each tenant's part of the directory (C11).

use super::Tenants;
use super::quotas::{TableSizes, reserved, reserved_in};
use crate::placement::{Placement, SetRecord, Sets};
use ringfleet_abi::hash::fnv1a32;
use ringfleet_control::credentials::Holder;
use ringfleet_control::document::TENANT_DEFAULT;
use ringfleet_control::durability::GroupView;
use ringfleet_control::tenants::{
    BorderView, BorderViews, Quota, Scope, TenantInfo, TenantSpec, guest_name, local_name, tenant_of,
};
use ringfleet_control::{NodeView, SetView, ViewChange};

fn confine_groups(scope: &Scope, groups: &mut Vec<GroupView>) {
    groups.retain(|group| scope.owns(&group.name));
    groups.iter_mut().for_each(|group| group.name = local_name(&group.name).to_owned());
}

fn rename_sets(scope: &Scope, sets: &mut [SetView]) {
    for set in sets {
        set.name = if scope.owns(&set.name) { local_name(&set.name).to_owned() } else { guest_name(&set.name) };
        set.tag = fnv1a32(set.name.as_bytes());
    }
}

impl Tenants {
    /// What nodes need to know, unless they have this version of it.
    pub(crate) fn border_views(&self, have: u64, sets: &Sets) -> Option<BorderViews> {
        let view = |set: &SetRecord| {
            let guests = Vec::from_iter(self.grants.get(&set.set).into_iter().flatten().cloned());
            let share = set.definition.max_actors.map(|all| all / u64::from(set.definition.shards));
            let actors_per_shard = share.map(|share| u32::try_from(share).unwrap_or(u32::MAX));
            (share.is_some() || !guests.is_empty()).then_some(BorderView { set: set.set, guests, actors_per_shard })
        };
        let version = self.version;
        let lineages = sets.all().map(|set| (set.set, set.definition.lineage)).filter(|(_, it)| !it.is_default());
        let tenant_ids = self.by_name.keys().map(|name| (name.clone(), self.id_of(name))).filter(|(_, id)| *id != 0);
        (version > have).then(|| BorderViews {
            version,
            sets: sets.all().filter_map(view).collect(),
            lineages: lineages.collect(),
            tenant_ids: tenant_ids.collect(),
        })
    }

    /// The tenants: `default`, and then the others by name.
    pub(crate) fn infos(&self, placement: &Placement, tables: &TableSizes<'_>) -> Vec<TenantInfo> {
        let others = self.by_name.keys().map(String::as_str).filter(|name| *name != TENANT_DEFAULT);
        [TENANT_DEFAULT].into_iter().chain(others).map(|name| self.info(name, placement, tables)).collect()
    }

    fn info(&self, name: &str, placement: &Placement, tables: &TableSizes<'_>) -> TenantInfo {
        let unlimited = || TenantSpec { name: name.to_owned(), ..TenantSpec::default() };
        let grants = self.grants.iter().filter_map(|(set, guests)| Some((placement.sets().get(*set)?.name(), guests)));
        let grants = grants.chain(self.awaited_grants.iter().map(|(set, guests)| (set.as_str(), guests)));
        let grants = Vec::from_iter(grants.flat_map(|(set, guests)| guests.iter().map(move |guest| (set, guest))));
        let given = grants.iter().filter(|(set, _)| tenant_of(set) == name);
        let quotas = self.quotas.iter().filter(|(holder, _)| tenant_of(&holder.name) == name);
        let credential = |(holder, quota): &(Holder, Quota)| {
            (holder.clone(), *quota, reserved(self.sets_of_creator(holder, placement.sets()), placement.members()))
        };
        TenantInfo {
            spec: self.by_name.get(name).cloned().unwrap_or_else(unlimited),
            reserved: reserved_in(name, placement, tables, None),
            grants: given.map(|(set, guest)| (local_name(set).to_owned(), (*guest).clone())).collect(),
            granted: grants.iter().filter(|(_, guest)| *guest == name).map(|(set, _)| guest_name(set)).collect(),
            credentials: quotas.map(credential).collect(),
            predecessors: self.predecessors(name),
        }
    }

    /// Whether the scope may send to the set with this id: it is its own, or granted to it.
    pub(crate) fn is_reached_in(&self, scope: &Scope, set: u16, sets: &Sets) -> bool {
        let is_granted = || self.grants.get(&set).is_some_and(|guests| guests.contains(&scope.tenant));
        sets.get(set).is_some_and(|set| scope.may_read(set.name())) || !scope.is_limited() && is_granted()
    }

    /// Makes a scope's directory of a view that has only the sets and shards that the scope reaches.
    pub(crate) fn confine(&self, scope: &Scope, mut view: NodeView, sets: &Sets) -> NodeView {
        view.members.iter_mut().for_each(|member| member.http_addr.clear());
        rename_sets(scope, &mut view.sets);
        view.migrations.retain(|migration| self.is_reached_in(scope, migration.set, sets));
        confine_groups(scope, &mut view.groups);
        view
    }

    /// The same for a change of the whole view, of which it keeps of other tenants only ids that are gone. `None`: the whole
    /// directory is needed.
    pub(crate) fn confine_change(&self, scope: &Scope, mut change: ViewChange, sets: &Sets) -> Option<ViewChange> {
        // A grant adds or removes a set that has not changed.
        if self.version > change.from_index {
            return None;
        }
        let is_reached = |set| self.is_reached_in(scope, set, sets);
        change.members.iter_mut().for_each(|member| member.http_addr.clear());
        change.shards.retain(|shard| is_reached(shard.set));
        change.sets.retain(|set| is_reached(set.set));
        rename_sets(scope, &mut change.sets);
        change.migrations.iter_mut().for_each(|migrations| migrations.retain(|migration| is_reached(migration.set)));
        change.groups.iter_mut().for_each(|groups| confine_groups(scope, groups));
        Some(change)
    }
}
