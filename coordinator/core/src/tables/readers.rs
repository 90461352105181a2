//! Which sets and nodes read a table, and what those nodes hold.

use super::{Table, Tables};
use crate::placement::{Member, NodeTables, Placement, SetRecord, Sets, TableConstraints, TableLoad};
use ringfleet_abi::{Incarnation, SetId};
use ringfleet_control::tables::{TableReport, TableSchema};
use ringfleet_control::tenants::{local_name, tenant_of};
use std::collections::{BTreeMap, BTreeSet};

/// Characters of a node's text that are kept.
const REASON_CHARS_MAX: usize = 300;

/// Whether a build of the set's type reads the table. While no live node has the type, those that are gone count.
pub(super) fn reads(placement: &Placement, set: &SetRecord, name: &str) -> bool {
    if set.tenant() != tenant_of(name) {
        return false;
    }
    let (actor_type, name) = (&set.definition.actor_type, local_name(name));
    let is_carried = placement.members().alive().any(|member| member.actor_type(actor_type).is_some());
    let members = placement.members().all().filter(|member| member.is_alive() || !is_carried);
    let mut types = members.flat_map(|member| member.placement.tables.declared.iter());
    types.any(|ty| ty.actor_type == *actor_type && ty.tables.iter().any(|table| table.name == name))
}

pub(super) fn readers<'a>(placement: &'a Placement, name: &'a str) -> impl Iterator<Item = &'a SetRecord> {
    let mut by_type = BTreeMap::new();
    placement
        .sets()
        .all()
        .filter(move |set| set.tenant() == tenant_of(name))
        .filter(move |&set| *by_type.entry(&set.definition.actor_type).or_insert_with(|| reads(placement, set, name)))
}

/// Each reading set with each live node that runs it or is about to.
pub(super) fn participants<'a>(
    placement: &'a Placement,
    name: &'a str,
) -> impl Iterator<Item = (&'a SetRecord, &'a Member)> {
    readers(placement, name).flat_map(move |set| {
        let owners = placement.shards().of(SetId(set.set)).filter_map(|(_, shard)| shard.owner);
        let migrations = placement.migrations().active().filter(|it| it.plan.shard_id().set.0 == set.set);
        let nodes: BTreeSet<_> =
            owners.chain(migrations.map(|it| it.plan.target)).map(|it| (it.node, it.incarnation)).collect();
        let members = nodes.into_iter().filter_map(|(node, incarnation)| {
            placement.members().get(node).filter(|member| member.is_alive() && member.incarnation == incarnation)
        });
        members
            .filter(move |member| member.placement.tables.schema_for(set, name).is_some())
            .map(move |member| (set, member))
    })
}

/// What a new version must hold: what running actors expect, or else what the node that joined last does.
pub(super) fn table_schema<'a>(placement: &'a Placement, name: &'a str) -> Option<&'a TableSchema> {
    let running = participants(placement, name).find_map(|(set, member)| member.placement.tables.schema_for(set, name));
    running.or_else(|| {
        let declared =
            declared_tables(placement, tenant_of(name)).filter(|(_, schema)| schema.name == local_name(name));
        declared.max_by_key(|(member, _)| member.incarnation).map(|(_, schema)| schema)
    })
}

/// Those of the types that `tenant` may use.
pub(super) fn declared_tables<'a>(
    placement: &'a Placement,
    tenant: &'a str,
) -> impl Iterator<Item = (&'a Member, &'a TableSchema)> {
    placement.members().alive().flat_map(move |member| {
        let types = member.placement.tables.declared.iter().filter(move |ty| member.offers(&ty.actor_type, tenant));
        types.flat_map(|ty| &ty.tables).map(move |schema| (member, schema))
    })
}

impl Tables {
    pub(crate) fn constraints(&self) -> TableConstraints<'_> {
        let load = |table: &Table| TableLoad {
            ticket: table.current.map(|current| current.ticket),
            bytes: table.held().filter_map(|held| table.version(held.version)).map(|version| version.bytes).sum(),
        };
        TableConstraints(self.by_name.iter().map(|(name, table)| (name.as_str(), load(table))).collect())
    }

    /// What a node has said, without that about tickets or sets that are gone.
    fn merged(&self, known: &NodeTables, report: &TableReport, sets: &Sets) -> NodeTables {
        let tickets: BTreeSet<u64> = self.by_name.values().flat_map(Table::held).map(|held| held.ticket).collect();
        let is_live = |(set, ticket): &(u16, u64)| sets.get(*set).is_some() && tickets.contains(ticket);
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
    pub(crate) fn is_news(&self, incarnation: u64, report: &TableReport, placement: &Placement) -> bool {
        let Some(known) = placement.members().live(Incarnation(incarnation)).map(|member| &member.placement.tables)
        else {
            return false;
        };
        self.merged(known, report, placement.sets()) != self.merged(known, &TableReport::default(), placement.sets())
            || self.garbage.iter().any(|(_, folder)| report.collected.contains(folder))
    }

    /// Applies a node's report. Returns whether the node can take shards of more sets now, or `None` if it is gone.
    pub(crate) fn reported(
        &mut self,
        incarnation: u64,
        report: &TableReport,
        placement: &mut Placement,
    ) -> Option<bool> {
        let (known, sets) = (&placement.members().live(Incarnation(incarnation))?.placement.tables, placement.sets());
        let merged = self.merged(known, report, sets);
        let tables = self.constraints();
        let closed = |node: &NodeTables| sets.all().filter(|set| tables.missing(node, set).is_some()).count();
        let has_gained = closed(&merged) < closed(known);
        *placement.node_tables_mut(incarnation)? = merged;
        self.garbage.retain(|(_, folder)| !report.collected.contains(folder));
        Some(has_gained)
    }
}
