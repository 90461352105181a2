//! Which sets and nodes read a table, and what those nodes hold.

use super::{NodeTables, Table};
use crate::membership::Member;
use crate::placement::Obstacle;
use crate::sets::{SetRecord, allows};
use crate::shards::ShardRecord;
use crate::state::ClusterState;
use ringfleet_abi::{Incarnation, SetId};
use ringfleet_control::TypeReport;
use ringfleet_control::tables::{TableReport, TableSchema, TypeTables};
use ringfleet_control::tenants::{full_name, local_name, tenant_of};
use std::collections::{BTreeMap, BTreeSet};

/// Characters of a node's text that are kept.
const REASON_CHARS_MAX: usize = 300;

impl Member {
    /// The tables that its build of a type reads.
    fn declared(&self, actor_type: &str) -> &[TableSchema] {
        self.placement.tables.declared.iter().find(|ty| ty.actor_type == actor_type).map_or(&[], |ty| &ty.tables)
    }

    fn schema_for(&self, set: &SetRecord, name: &str) -> Option<&TableSchema> {
        self.declared(&set.document.spec.actor_type).iter().find(|table| table.name == local_name(name))
    }
}

impl ClusterState {
    /// Records what a joining node declares, also for nodes with the same code that have joined before rules 3.
    pub(crate) fn declare_tables(&mut self, types: &[TypeReport], tables: &[TypeTables]) {
        for ty in tables {
            let code = types.iter().find(|report| report.name == ty.actor_type).map(|report| report.code_hash);
            for member in self.members.values_mut().filter(|member| member.is_alive()) {
                let is_twin = member.actor_type(&ty.actor_type).is_some_and(|report| Some(report.code_hash) == code);
                if is_twin && member.declared(&ty.actor_type).is_empty() {
                    member.placement.tables.declared.push(ty.clone());
                }
            }
        }
    }

    /// Whether a build of the set's type reads the table. While no live node has the type, those that are gone count.
    pub(super) fn reads(&self, set: &SetRecord, name: &str) -> bool {
        if set.tenant() != tenant_of(name) {
            return false;
        }
        let (actor_type, name) = (&set.document.spec.actor_type, local_name(name));
        let is_carried = self.alive().any(|member| member.actor_type(actor_type).is_some());
        let members = self.members().filter(|member| member.is_alive() || !is_carried);
        let mut types = members.flat_map(|member| member.placement.tables.declared.iter());
        types.any(|ty| ty.actor_type == *actor_type && ty.tables.iter().any(|table| table.name == name))
    }

    pub(super) fn readers<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a SetRecord> {
        let mut by_type = BTreeMap::new();
        self.sets()
            .filter(move |set| set.tenant() == tenant_of(name))
            .filter(move |&set| *by_type.entry(&set.document.spec.actor_type).or_insert_with(|| self.reads(set, name)))
    }

    /// Each reading set with each live node that runs it or is about to.
    pub(super) fn participants<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a SetRecord, &'a Member)> {
        self.readers(name).flat_map(move |set| {
            let owners = self.shards_of(SetId(set.set)).filter_map(|(_, shard)| shard.owner);
            let migrations = self.migrations.active.values().filter(|it| it.plan.shard_id().set.0 == set.set);
            let nodes: BTreeSet<_> =
                owners.chain(migrations.map(|it| it.plan.target)).map(|it| (it.node, it.incarnation)).collect();
            let members = nodes.into_iter().filter_map(|(node, incarnation)| {
                self.members.get(&node).filter(|member| member.is_alive() && member.incarnation == incarnation)
            });
            members.filter(move |member| member.schema_for(set, name).is_some()).map(move |member| (set, member))
        })
    }

    /// What a new version must hold: what running actors expect, or else what the node that joined last does.
    pub(super) fn table_schema<'a>(&'a self, name: &'a str) -> Option<&'a TableSchema> {
        self.participants(name).find_map(|(set, member)| member.schema_for(set, name)).or_else(|| {
            let declared = self.declared_tables().filter(|(_, schema)| schema.name == local_name(name));
            declared.max_by_key(|(member, _)| member.incarnation).map(|(_, schema)| schema)
        })
    }

    pub(super) fn declared_tables(&self) -> impl Iterator<Item = (&Member, &TableSchema)> {
        self.alive().flat_map(|member| {
            let types = member.placement.tables.declared.iter();
            types.flat_map(|ty| &ty.tables).map(move |schema| (member, schema))
        })
    }

    /// The tables that a node holds for a set.
    fn tables_on<'a>(&'a self, member: &'a Member, set: &SetRecord) -> impl Iterator<Item = (&'a String, &'a Table)> {
        let declared =
            if self.tables.by_name.is_empty() { &[] } else { member.declared(&set.document.spec.actor_type) };
        declared.iter().filter_map(|schema| self.tables.by_name.get_key_value(&full_name(set.tenant(), &schema.name)))
    }

    /// The first current version that a node lacks for a set, with the node's reason if it has given one.
    fn missing_table<'a>(&'a self, member: &'a Member, set: &SetRecord) -> Option<Obstacle<'a>> {
        let held = &member.placement.tables;
        self.tables_on(member, set).find_map(|(name, table)| {
            let ticket = table.current?.ticket;
            let failure = held.failed.get(&ticket).map(String::as_str);
            (!held.loaded.contains(&(set.set, ticket))).then_some(Obstacle::NoTable { name, failure })
        })
    }

    /// A node gets shards only once it holds their tables. When a set is new, or all its nodes have restarted, it waits for every node
    /// that is loading, or the first to finish would get all its shards. A failover does not wait.
    pub(crate) fn table_obstacle<'a>(&'a self, set: &SetRecord, member: &'a Member) -> Option<Obstacle<'a>> {
        self.tables_on(member, set).next()?;
        self.missing_table(member, set).or_else(|| {
            let has_run = |(_, shard): (_, &ShardRecord)| {
                shard.owner.is_some() || (shard.epoch > 0 && shard.since_index > member.incarnation)
            };
            if self.shards_of(SetId(set.set)).any(has_run) {
                return None;
            }
            let is_loading = |other: &&Member| {
                matches!(self.missing_table(other, set), Some(Obstacle::NoTable { failure: None, .. }))
                    && allows(&set.document.spec.placement, other)
            };
            self.alive().find(is_loading).map(|other| Obstacle::OtherLoads { node: &other.name })
        })
    }

    /// The memory that tables take on each device of a node.
    pub(crate) fn table_bytes(&self, member: &Member) -> u64 {
        if self.tables.by_name.is_empty() {
            return 0;
        }
        let tables: BTreeMap<_, _> = self.sets().flat_map(|set| self.tables_on(member, set)).collect();
        let versions = tables.values().flat_map(|table| table.held().filter_map(|held| table.version(held.version)));
        versions.map(|version| version.bytes).sum()
    }

    /// What a node has said, without that about tickets or sets that are gone.
    fn merged(&self, known: &NodeTables, report: &TableReport) -> NodeTables {
        let tickets: BTreeSet<u64> =
            self.tables.by_name.values().flat_map(Table::held).map(|held| held.ticket).collect();
        let is_live = |(set, ticket): &(u16, u64)| self.sets.contains_key(set) && tickets.contains(ticket);
        let loaded: BTreeSet<_> = known.loaded.iter().chain(&report.loaded).copied().filter(is_live).collect();
        let shown = |reason: &str| {
            reason.chars().map(|c| if c.is_control() { ' ' } else { c }).take(REASON_CHARS_MAX).collect()
        };
        // The first reason stays, so that a text that changes at every attempt does not fill the log.
        let failed = report.failed.iter().map(|(ticket, reason)| (*ticket, shown(reason))).chain(known.failed.clone());
        let is_failing =
            |ticket: &u64| tickets.contains(ticket) && report.loaded.iter().all(|(_, loaded)| loaded != ticket);
        NodeTables {
            declared: known.declared.clone(),
            bound: known.bound.iter().chain(&report.bound).copied().filter(is_live).collect(),
            failed: failed.filter(|(ticket, _)| is_failing(ticket)).collect(),
            loaded,
        }
    }

    /// Whether a report would change the state.
    #[must_use]
    pub fn is_table_news(&self, incarnation: u64, report: &TableReport) -> bool {
        let Some(known) = self.live(Incarnation(incarnation)).map(|member| &member.placement.tables) else {
            return false;
        };
        self.merged(known, report) != self.merged(known, &TableReport::default())
            || self.tables.garbage.iter().any(|(_, folder)| report.collected.contains(folder))
    }

    pub(super) fn tables_reported(&mut self, index: u64, incarnation: u64, report: &TableReport) {
        let Some(member) = self.live(Incarnation(incarnation)) else { return };
        let (node, merged) = (member.node, self.merged(&member.placement.tables, report));
        let closed =
            |state: &Self| state.sets().filter(|set| state.missing_table(&state.members[&node], set).is_some()).count();
        let closed_before = closed(self);
        self.members.entry(node).and_modify(|member| member.placement.tables = merged);
        self.tables.garbage.retain(|(_, folder)| !report.collected.contains(folder));
        if closed(self) < closed_before {
            self.capacity_added(index);
        }
        self.place_pending(index);
    }
}
