//! What nodes, tenants and administrators are told about tenants, and each tenant's part of the directory (C11).

use crate::query::{member_view, set_view, shard_view};
use crate::sets::SetRecord;
use crate::state::ClusterState;
use ringfleet_abi::SetId;
use ringfleet_abi::hash::fnv1a32;
use ringfleet_control::credentials::Holder;
use ringfleet_control::document::TENANT_DEFAULT;
use ringfleet_control::durability::GroupView;
use ringfleet_control::tenants::{
    BorderView, BorderViews, Quota, Scope, TenantInfo, TenantSpec, guest_name, local_name, tenant_of,
};
use ringfleet_control::{MigrationView, NodeView, SetView, ViewChange};

fn confine_groups(scope: &Scope, groups: &mut Vec<GroupView>) {
    groups.retain(|group| scope.owns(&group.name));
    groups.iter_mut().for_each(|group| group.name = local_name(&group.name).to_owned());
}

impl ClusterState {
    /// What nodes need to know, unless they have this version of it.
    #[must_use]
    pub fn border_views(&self, have: u64) -> Option<BorderViews> {
        let view = |set: &SetRecord| {
            let guests = Vec::from_iter(self.tenants.grants.get(&set.set).into_iter().flatten().cloned());
            let share = set.placement.policy.max_actors.map(|all| all / u64::from(set.document.spec.shards));
            let actors_per_shard = share.map(|share| u32::try_from(share).unwrap_or(u32::MAX));
            (share.is_some() || !guests.is_empty()).then_some(BorderView { set: set.set, guests, actors_per_shard })
        };
        let version = self.tenants.version;
        (version > have).then(|| BorderViews { version, sets: self.sets().filter_map(view).collect() })
    }

    /// The tenants: `default`, and then the others by name.
    #[must_use]
    pub fn tenant_infos(&self) -> Vec<TenantInfo> {
        let others = self.tenants.by_name.keys().map(String::as_str).filter(|name| *name != TENANT_DEFAULT);
        [TENANT_DEFAULT].into_iter().chain(others).map(|name| self.tenant_info(name)).collect()
    }

    fn tenant_info(&self, name: &str) -> TenantInfo {
        let unlimited = || TenantSpec { name: name.to_owned(), ..TenantSpec::default() };
        let grants = self.tenants.grants.iter().filter_map(|(set, guests)| Some((self.sets.get(set)?, guests)));
        let grants = Vec::from_iter(grants.flat_map(|(set, guests)| guests.iter().map(move |guest| (set, guest))));
        let given = grants.iter().filter(|(set, _)| set.tenant() == name);
        let quotas = self.tenants.quotas.iter().filter(|(holder, _)| tenant_of(&holder.name) == name);
        let credential =
            |(holder, quota): &(Holder, Quota)| (holder.clone(), *quota, self.reserved(self.sets_of_creator(holder)));
        TenantInfo {
            spec: self.tenants.by_name.get(name).cloned().unwrap_or_else(unlimited),
            reserved: self.reserved_in(name),
            grants: given.map(|(set, guest)| (local_name(set.name()).to_owned(), (*guest).clone())).collect(),
            granted: grants.iter().filter(|(_, guest)| *guest == name).map(|(set, _)| guest_name(set.name())).collect(),
            credentials: quotas.map(credential).collect(),
        }
    }

    /// Whether the set with this id is one of the scope's own.
    #[must_use]
    pub fn is_read_in(&self, scope: &Scope, set: u16) -> bool {
        self.sets.get(&set).is_some_and(|set| scope.may_read(set.name()))
    }

    /// Whether the scope may send to the set with this id: it is its own, or granted to it.
    #[must_use]
    pub fn is_reached_in(&self, scope: &Scope, set: u16) -> bool {
        let is_granted = || self.tenants.grants.get(&set).is_some_and(|guests| guests.contains(&scope.tenant));
        self.is_read_in(scope, set) || !scope.is_limited() && is_granted()
    }

    /// The directory as a scope sees it.
    #[must_use]
    pub fn directory_in(&self, scope: &Scope) -> NodeView {
        let sets = || self.sets().filter(|set| self.is_reached_in(scope, set.set));
        let shards = sets().flat_map(|set| self.shards_of(SetId(set.set)));
        let mut view = NodeView {
            index: self.view_index,
            migrations: self.migration_views(),
            groups: self.group_views(),
            coordinators: self.coordinator_views(),
            members: self.alive().map(member_view).collect(),
            sets: sets().map(set_view).collect(),
            shards: shards.map(|(shard, record)| shard_view(shard, record)).collect(),
        };
        view.members.iter_mut().for_each(|member| member.http_addr.clear());
        self.confine_sets(scope, &mut view.sets);
        self.confine_migrations(scope, &mut view.migrations);
        confine_groups(scope, &mut view.groups);
        view
    }

    /// [`ClusterState::view_change`] for a scope, with the `digest` of its directory. Of other tenants it has only ids that are gone.
    #[must_use]
    pub fn directory_change_in(&self, scope: &Scope, from_index: u64, digest: u64) -> Option<ViewChange> {
        // A grant adds or removes a set that has not changed.
        let mut change = self.view_change(from_index, digest).filter(|_| self.tenants.version <= from_index)?;
        change.members.iter_mut().for_each(|member| member.http_addr.clear());
        change.shards.retain(|shard| self.is_reached_in(scope, shard.set));
        self.confine_sets(scope, &mut change.sets);
        change.migrations.iter_mut().for_each(|migrations| self.confine_migrations(scope, migrations));
        change.groups.iter_mut().for_each(|groups| confine_groups(scope, groups));
        Some(change)
    }

    fn confine_sets(&self, scope: &Scope, sets: &mut Vec<SetView>) {
        sets.retain(|set| self.is_reached_in(scope, set.set));
        for set in sets {
            set.name = if scope.owns(&set.name) { local_name(&set.name).to_owned() } else { guest_name(&set.name) };
            set.tag = fnv1a32(set.name.as_bytes());
        }
    }

    fn confine_migrations(&self, scope: &Scope, migrations: &mut Vec<MigrationView>) {
        migrations.retain(|migration| self.is_reached_in(scope, migration.shard_id().set.0));
    }
}
