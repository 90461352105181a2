//! What operators and nodes are told about tables.

use super::readers::{declared_tables, readers, table_schema};
use super::switch::pinned;
use super::{Table, Tables};
use crate::groups::Groups;
use crate::placement::Placement;
use ringfleet_control::tables::{HeldTable, SwitchInfo, TableInfo, TableView};
use ringfleet_control::tenants::{full_name, tenant_of};
use std::collections::BTreeSet;

impl Tables {
    /// The tables that exist, and as those of `tenant` the ones that a live node declares; or `only` one.
    pub(crate) fn infos(
        &self,
        tenant: &str,
        only: Option<&str>,
        placement: &Placement,
        groups: &Groups,
    ) -> Vec<TableInfo> {
        let declared = declared_tables(placement, tenant).map(|(_, schema)| full_name(tenant, &schema.name));
        let names: BTreeSet<String> = self.by_name.keys().cloned().chain(declared).collect();
        let names = names.iter().filter(|name| only.is_none_or(|only| only == *name));
        names
            .map(|name| self.info(name, self.by_name.get(name).unwrap_or(&Table::default()), placement, groups))
            .collect()
    }

    fn info(&self, name: &str, table: &Table, placement: &Placement, groups: &Groups) -> TableInfo {
        let mut info = TableInfo::default();
        info.name = name.to_owned();
        info.schema = table_schema(placement, name).cloned();
        if let Some(schema) = &mut info.schema {
            let others = declared_tables(placement, tenant_of(name)).map(|(_, it)| it);
            let others =
                Vec::from_iter(others.filter(|it| it.name == schema.name && it.layout_hash == schema.layout_hash));
            // A model with several outputs has an encoding of its own, so all nodes must be able to load it.
            schema.outputs = others.iter().map(|it| it.outputs).min().flatten();
            for (path, default) in others.iter().flat_map(|it| &it.defaults) {
                let known = schema.defaults.entry(path.clone()).or_insert_with(|| default.clone());
                if known != default {
                    known.clear();
                }
            }
        }
        info.version = table.current.map_or(0, |current| current.version);
        info.versions = table.versions.clone();
        info.pinned = pinned(groups, name).into_iter().collect();
        info.sets = readers(placement, name).map(|set| set.name().to_owned()).collect();
        info.switch = table.switch.map(|switch| {
            let mut info = SwitchInfo::default();
            (info.version, info.ticket, info.phase) = (switch.to.version, switch.to.ticket, Some(switch.phase));
            info.waiting_for = switch.awaited(name, placement, groups).into_iter().collect();
            info
        });
        (info.finished, info.refused) = (table.finished, table.refused.clone());
        let problems = placement.members().alive().filter_map(|member| {
            let reason = member.placement.tables.failed.get(&table.current?.ticket)?;
            Some(format!("node {} cannot load version {}: {reason}", member.name, info.version))
        });
        info.problems = problems.collect();
        info
    }

    /// What nodes must hold, may store, and may delete.
    pub(crate) fn view(&self, placement: &Placement) -> TableView {
        let mut held = Vec::new();
        for (name, table) in &self.by_name {
            let sets: Vec<u16> = readers(placement, name).map(|set| set.set).collect();
            held.extend(table.held().filter(|_| !sets.is_empty()).filter_map(|it| {
                let (name, version, sets) = (name.clone(), table.version(it.version)?.clone(), sets.clone());
                Some(HeldTable { ticket: it.ticket, name, version, sets, is_current: table.current == Some(it) })
            }));
        }
        held.sort_by_key(|held| held.ticket);
        let tenant =
            |(name, table): (&String, &Table)| Some((table.upload.as_ref()?.0, name.split_once('/')?.0.to_owned()));
        TableView {
            held,
            upload_tenants: self.by_name.iter().filter_map(tenant).collect(),
            uploads: self.by_name.values().filter_map(|table| table.upload.clone()).collect(),
            garbage: self.garbage.iter().cloned().collect(),
        }
    }
}
