//! What the services ask about the state (C1). The caller has made sure that the state is current.

use super::ClusterState;
use crate::backpressure;
use crate::changes::Part;
use crate::groups::{GroupCounts, Shutdown};
use crate::placement::{Member, Planning, SetRecord, ShardRecord};
use crate::query::{Liveness, member_view, set_view, shard_view};
use crate::rules::Rules;
use crate::security::{Session, Sessions};
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Incarnation, NodeId, SessionId, SetId, ShardId};
use ringfleet_control::audit::{AuditLog, AuditPage, Link};
use ringfleet_control::credentials::{CredentialView, Revocation};
use ringfleet_control::document::TENANT_DEFAULT;
use ringfleet_control::durability::{GroupEvent, GroupInfo, GroupProgress, GroupView};
use ringfleet_control::tables::{TableInfo, TableReport, TableView};
use ringfleet_control::tenants::{BorderViews, Scope, TenantInfo, tenant_of};
use ringfleet_control::topics::{TopicInfo, TopicLog, TopicViews};
use ringfleet_control::{
    AdminAnswer, ClusterStatus, CoordinatorView, DrainStatus, KeyColumn, KeyType, MigrationInfo, MigrationView,
    NodeView, Refusal, SetDetail, SetInfo, SetState, ViewChange,
};

impl ClusterState {
    /// Whether rules 4 are in effect, and every live node implements their features.
    #[cfg(test)]
    pub(crate) fn check_upgraded(&self, feature: &str) -> Result<(), Refusal> {
        self.placement.members().check_upgraded(feature, self.rules)
    }

    /// Refuses `feature` unless the coordinators and all live nodes implement the `needed` rules.
    ///
    /// # Errors
    /// It names the nodes that must be upgraded.
    pub fn check_implemented(&self, feature: &str, needed: Rules) -> Result<(), Refusal> {
        self.placement.members().check_implemented(feature, needed, self.rules)
    }

    // ---- views ----

    /// What nodes and clients need to route and to fence.
    #[must_use]
    pub fn node_view(&self) -> NodeView {
        self.view_of(|_| true)
    }

    fn view_of(&self, is_shown: impl Fn(&SetRecord) -> bool) -> NodeView {
        let sets = || self.sets().filter(|set| is_shown(set));
        let shards = sets().flat_map(|set| self.shards_of(SetId(set.set)));
        NodeView {
            index: self.view_index(),
            migrations: self.migration_views(),
            groups: self.group_views(),
            coordinators: self.coordinator_views(),
            members: self.alive().map(member_view).collect(),
            sets: sets().map(set_view).collect(),
            shards: shards.map(|(shard, record)| shard_view(shard, record)).collect(),
        }
    }

    fn coordinator_views(&self) -> Vec<CoordinatorView> {
        let mut views: Vec<CoordinatorView> = self.coordinators.values().cloned().collect();
        views.sort_by(|a, b| a.name.cmp(&b.name));
        views
    }

    /// What changed since the view of `from_index`, and the `digest` of the view now, which all who ask share. `None`: the whole view is
    /// needed, because there was none or too much is forgotten.
    #[must_use]
    pub fn view_change(&self, from_index: u64, digest: u64) -> Option<ViewChange> {
        let mut parts = self.changes.since(from_index).filter(|_| from_index > 0)?;
        if is_on(Mutant::ChangeUntold) {
            parts.pop_last();
        }
        let mut change = ViewChange { from_index, index: self.view_index(), digest, ..ViewChange::default() };
        for part in parts {
            match part {
                Part::Coordinators => change.coordinators = Some(self.coordinator_views()),
                Part::Migrations => change.migrations = Some(self.migration_views()),
                Part::Tables | Part::Topics | Part::Borders => {}
                Part::Groups => change.groups = Some(self.group_views()),
                Part::Member(node) => match self.member(NodeId(node)).filter(|member| member.is_alive()) {
                    Some(member) => change.members.push(member_view(member)),
                    None => change.members_gone.push(node),
                },
                Part::Set(set) => match self.placement.sets().get(set) {
                    Some(record) => change.sets.push(set_view(record)),
                    None => change.sets_gone.push(set),
                },
                Part::Shard(packed) => match self.shard(ShardId::unpack(packed)) {
                    Some(record) => change.shards.push(shard_view(ShardId::unpack(packed), record)),
                    None => change.shards_gone.push(packed),
                },
            }
        }
        Some(change)
    }

    /// Whether the view of `from_index` is current except for its migrations, so that it still routes every message.
    #[must_use]
    pub fn only_migrations_changed(&self, from_index: u64) -> bool {
        self.changes.is_only_since(from_index, Part::Migrations)
    }

    /// The directory as a scope sees it.
    #[must_use]
    pub fn directory_in(&self, scope: &Scope) -> NodeView {
        let view = self.view_of(|set| self.is_reached_in(scope, set.set));
        self.security.tenants().confine(scope, view, self.placement.sets())
    }

    /// [`ClusterState::view_change`] for a scope, with the `digest` of its directory. Of other tenants it has only ids that are gone.
    #[must_use]
    pub fn directory_change_in(&self, scope: &Scope, from_index: u64, digest: u64) -> Option<ViewChange> {
        self.security.tenants().confine_change(scope, self.view_change(from_index, digest)?, self.placement.sets())
    }

    // ---- what travels beside the released views ----

    /// What nodes need to know, unless they have this version of it.
    #[must_use]
    pub fn topic_views(&self, have: u64) -> Option<TopicViews> {
        self.topics.views(have)
    }

    /// What nodes need to know, unless they have this version of it.
    #[must_use]
    pub fn border_views(&self, have: u64) -> Option<BorderViews> {
        self.security.tenants().border_views(have, self.placement.sets())
    }

    /// The sets that have `spec.provenance`, each with it in milliseconds.
    #[must_use]
    pub fn provenance_sets(&self) -> Vec<(u16, u64)> {
        self.sets().filter_map(|set| Some((set.set, set.definition.provenance_ms?))).collect()
    }

    /// The sets that have `spec.expire_after`, each with it in milliseconds.
    #[must_use]
    pub fn expiring_sets(&self) -> Vec<(u16, u64)> {
        self.sets().filter_map(|set| Some((set.set, set.definition.expire_after_ms?))).collect()
    }

    /// The key type of each set, by id, for older clients. They would misread keys that have columns, so they do not find such a set.
    #[must_use]
    pub fn key_types(&self) -> Vec<(u16, KeyType)> {
        let known = self.sets().filter(|set| set.definition.key_columns.is_empty());
        known.map(|set| (set.set, set.definition.key_type)).collect()
    }

    /// The key type and key columns of each set, by id, as its policy has them.
    #[must_use]
    pub fn key_columns(&self) -> Vec<(u16, KeyType, Vec<KeyColumn>)> {
        let sets = self.sets().map(|set| (set.set, &set.definition));
        sets.map(|(id, set)| {
            (id, if set.key_columns.is_empty() { set.key_type } else { KeyType::Number }, set.key_columns.clone())
        })
        .collect()
    }

    // ---- placement ----

    /// Members whose lease lives, as far as the log knows, by id.
    pub fn alive(&self) -> impl Iterator<Item = &Member> {
        self.placement.members().alive()
    }

    /// All members that are remembered, by id.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.placement.members().all()
    }

    /// A member by id.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.placement.members().get(node.0)
    }

    /// The live member with this incarnation; `None` means that it is fenced (C2).
    #[must_use]
    pub fn live(&self, incarnation: Incarnation) -> Option<&Member> {
        self.placement.members().live(incarnation)
    }

    /// The last join, while pending shards wait for more of them.
    #[must_use]
    pub const fn gathering(&self) -> Option<u64> {
        self.placement.gathering()
    }

    /// All sets, by id.
    pub fn sets(&self) -> impl Iterator<Item = &SetRecord> {
        self.placement.sets().all()
    }

    /// The set of this name.
    #[must_use]
    pub fn set_named(&self, name: &str) -> Option<&SetRecord> {
        self.placement.sets().named(name)
    }

    /// The refusal for a set that is not there.
    #[must_use]
    pub fn no_set(&self, name: &str) -> Refusal {
        self.placement.sets().unknown(name)
    }

    /// All shards, by set and index.
    pub fn shards(&self) -> impl Iterator<Item = (ShardId, &ShardRecord)> {
        self.placement.shards().all()
    }

    /// The shards of a set, by index.
    pub fn shards_of(&self, set: SetId) -> impl Iterator<Item = (ShardId, &ShardRecord)> {
        self.placement.shards().of(set)
    }

    /// One shard.
    #[must_use]
    pub fn shard(&self, shard: ShardId) -> Option<&ShardRecord> {
        self.placement.shards().get(shard)
    }

    /// How many resident shards have lost their state with their node or device.
    #[must_use]
    pub const fn shards_lost(&self) -> u64 {
        self.placement.shards().lost()
    }

    /// Migrations in progress, by id.
    #[must_use]
    pub fn migration_views(&self) -> Vec<MigrationView> {
        self.placement.migrations().views()
    }

    /// How many migrations have finished in the life of the cluster, and the remembered ones, newest first.
    pub fn finished_migrations(&self) -> (u64, impl Iterator<Item = &MigrationInfo>) {
        self.placement.migrations().finished()
    }

    /// One migration, or all current and recent ones, by id.
    ///
    /// # Errors
    /// `unknown_migration`.
    pub fn migration_infos(&self, id: Option<u64>) -> Result<Vec<MigrationInfo>, Refusal> {
        self.placement.migrations().infos(id)
    }

    /// Whether this incarnation is draining itself.
    #[must_use]
    pub fn is_stopping(&self, incarnation: u64) -> bool {
        self.live(Incarnation(incarnation)).is_some_and(|member| member.placement.stopping)
    }

    /// How far the drain of a node or device has come.
    ///
    /// # Errors
    /// `unknown_node`, or `bad_request` for a device that the node does not have.
    pub fn drain_status(&self, name: &str, device: Option<u16>) -> Result<DrainStatus, Refusal> {
        Planning::new(&self.placement, &self.constraints()).drain_status(name, device)
    }

    /// The moves that a rebalance of one set, or of all, would make now.
    ///
    /// # Errors
    /// `unknown_set` or `set_deleting`.
    pub fn rebalance_plan(&self, set: Option<&str>) -> Result<AdminAnswer, Refusal> {
        Planning::new(&self.placement, &self.constraints()).rebalance_plan(set)
    }

    /// All sets, by id.
    #[must_use]
    pub fn set_infos(&self, live: &Liveness<'_>) -> Vec<SetInfo> {
        let mut infos: Vec<_> = self.sets().map(|record| self.set_info(record, live)).collect();
        Planning::new(&self.placement, &self.constraints()).add_status(&mut infos);
        infos
    }

    /// One set in full.
    ///
    /// # Errors
    /// `unknown_set`.
    pub fn set_detail(&self, name: &str, live: &Liveness<'_>) -> Result<SetDetail, Refusal> {
        let record = self.set_named(name).ok_or_else(|| self.no_set(name))?;
        let mut info = self.set_info(record, live);
        Planning::new(&self.placement, &self.constraints()).add_status(std::slice::from_mut(&mut info));
        // Not in lists: those who wait for migrations take a problem there for a failure.
        if info.pending == 0 || self.groups.is_recovering(record) {
            info.placement_problem = self.why_announced(record.set, live.leases).or(info.placement_problem);
        }
        if info.placement_problem.is_none() && record.state == SetState::Active {
            info.placement_problem = backpressure::reason(record, self.placement.members(), &self.security, live);
        }
        Ok(SetDetail {
            info,
            builds: self.placement.build_infos(record),
            layout: record.layout.clone(),
            shards: self.shard_views(Some(name))?,
        })
    }

    /// The cluster in one page; what the Raft group knows (leader, term, last index, voters) is the caller's to fill in.
    #[must_use]
    pub fn status(&self, live: &Liveness<'_>) -> ClusterStatus {
        let counts = self.shard_counts(None, live);
        let alive = self.alive().count();
        let loads = self.alive().filter_map(|member| live.leases.node(member.incarnation)).map(|node| node.load);
        ClusterStatus {
            cluster: self.cluster.clone(),
            leader: String::new(),
            term: 0,
            last_index: self.applied_index,
            index: self.view_index(),
            coordinators: 0,
            nodes_alive: alive as u32,
            nodes_gone: (self.members().count() - alive) as u32,
            sets: self.sets().count() as u32,
            shards_pending: counts.pending,
            shards_resident: counts.resident,
            shards_releasing: counts.releasing,
            shards_in_effect: counts.in_effect,
            shards_failed: loads.map(|load| load.shards_failed).sum(),
            lease_ms: self.lease_ms,
        }
    }

    // ---- groups ----

    /// The recovery groups, by name.
    #[must_use]
    pub fn group_views(&self) -> Vec<GroupView> {
        self.groups.views()
    }

    /// The recovery groups, by name.
    #[must_use]
    pub fn group_infos(&self) -> Vec<GroupInfo> {
        self.groups.infos(&self.placement, self.packages.named_sets())
    }

    /// Whether a node is stopping that may need a final checkpoint.
    #[must_use]
    pub fn shutdown(&self) -> Shutdown {
        self.groups.shutdown(&self.placement)
    }

    /// The group of a set, if deleting the set would lose something until a checkpoint commits that began with the record `since` or later.
    #[must_use]
    pub fn uncommitted_group(&self, set: &str, since: u64) -> Option<String> {
        let set = self
            .set_named(set)
            .filter(|set| self.groups.has_uncommitted(set, since, &self.placement, &self.topics.groups()));
        set?.group().map(str::to_owned)
    }

    /// The counts of a group; zero if there is none of this name.
    #[must_use]
    pub fn group_counts(&self, name: &str) -> GroupCounts {
        self.groups.counts(name)
    }

    /// Whether a report may change the state. Nodes poll with some, and those need no record.
    #[must_use]
    pub fn is_group_news(&self, incarnation: u64, name: &str, event: &GroupEvent) -> bool {
        self.groups.is_news(incarnation, name, event, &self.placement)
    }

    /// The answer to a node's report about a group.
    #[must_use]
    pub fn group_progress(&self, incarnation: u64, name: &str, event: &GroupEvent) -> GroupProgress {
        self.groups.progress(incarnation, name, event, &self.cluster, &self.placement)
    }

    // ---- tables ----

    /// The tables that exist or that a live node declares, by name; or only the one with this name.
    #[must_use]
    pub fn table_infos(&self, only: Option<&str>) -> Vec<TableInfo> {
        self.table_infos_for(only.map_or(TENANT_DEFAULT, tenant_of), only)
    }

    /// The same, with the declared tables as those of `tenant`.
    #[must_use]
    pub fn table_infos_for(&self, tenant: &str, only: Option<&str>) -> Vec<TableInfo> {
        self.tables.infos(tenant, only, &self.placement, &self.groups)
    }

    /// What nodes must hold, may store, and may delete.
    #[must_use]
    pub fn table_view(&self) -> TableView {
        self.tables.view(&self.placement)
    }

    /// Whether a report would change the state.
    #[must_use]
    pub fn is_table_news(&self, incarnation: u64, report: &TableReport) -> bool {
        self.tables.is_news(incarnation, report, &self.placement)
    }

    // ---- topics ----

    /// The durable topics, by name.
    #[must_use]
    pub fn topic_infos(&self) -> Vec<TopicInfo> {
        self.topics.infos(&self.placement, &self.groups)
    }

    /// One topic with its log.
    #[must_use]
    pub fn topic_log(&self, name: &str) -> Option<(TopicInfo, TopicLog)> {
        self.topics.log(name, &self.placement, &self.groups)
    }

    /// The offset of a topic's next message.
    #[must_use]
    pub fn topic_end(&self, name: &str) -> Option<u64> {
        self.topics.end(name)
    }

    // ---- security ----

    /// Whose a session is; `None` if it was never opened, or is closed or forgotten.
    #[must_use]
    pub fn session(&self, session: SessionId) -> Option<&Session> {
        self.security.session(session)
    }

    /// Whether a session in use has to be kept by a record of the log: others have made it old. Most never need one.
    #[must_use]
    pub fn is_old(&self, session: &Session) -> bool {
        self.security.is_old(session)
    }

    /// All sessions.
    #[must_use]
    pub const fn sessions(&self) -> &Sessions {
        self.security.sessions()
    }

    /// The last session number given.
    #[must_use]
    pub const fn last_session(&self) -> u32 {
        self.security.last_session()
    }

    /// What nodes and gateways enforce.
    #[must_use]
    pub const fn credential_view(&self) -> &CredentialView {
        self.security.credentials().view()
    }

    /// The revocations, by holder.
    #[must_use]
    pub fn revocations(&self) -> Vec<Revocation> {
        self.security.credentials().revocations()
    }

    /// The last entry of a log that was dropped, and its newest one.
    #[must_use]
    pub fn audit_range(&self, log: AuditLog) -> (Link, Link) {
        self.security.audit().range(log)
    }

    /// The entries behind the one numbered `after`, or the oldest ones that are kept.
    #[must_use]
    pub fn audit_page(&self, log: AuditLog, after: u64) -> AuditPage {
        self.security.audit().page(log, after)
    }

    /// Whether there has ever been another tenant than `default`.
    #[must_use]
    pub const fn is_shared(&self) -> bool {
        self.security.tenants().is_shared()
    }

    /// Whether a tenant exists.
    ///
    /// # Errors
    /// `unsupported_tenant`.
    pub fn check_tenant(&self, name: &str) -> Result<(), Refusal> {
        self.security.tenants().check_exists(name)
    }

    /// When the last tenant of this name was deleted under rules 4, if none has the name now.
    #[must_use]
    pub fn tenant_vacant_since_ms(&self, name: &str) -> Option<u64> {
        self.security.tenants().vacant_since_ms(name)
    }

    /// The tenants: `default`, and then the others by name.
    #[must_use]
    pub fn tenant_infos(&self) -> Vec<TenantInfo> {
        self.security.tenants().infos(&self.placement, &self.tables.sizes())
    }

    /// Whether the set with this id is one of the scope's own.
    #[must_use]
    pub fn is_read_in(&self, scope: &Scope, set: u16) -> bool {
        self.placement.sets().get(set).is_some_and(|set| scope.may_read(set.name()))
    }

    /// Whether the scope may send to the set with this id: it is its own, or granted to it.
    #[must_use]
    pub fn is_reached_in(&self, scope: &Scope, set: u16) -> bool {
        self.security.tenants().is_reached_in(scope, set, self.placement.sets())
    }
}
