//! What operators and nodes are told about tables.

use super::Table;
use crate::state::ClusterState;
use ringfleet_control::document::TENANT_DEFAULT;
use ringfleet_control::tables::{HeldTable, SwitchInfo, TableInfo, TableView};
use ringfleet_control::tenants::{full_name, tenant_of};
use std::collections::BTreeSet;

impl ClusterState {
    /// The tables that exist or that a live node declares, by name; or only the one with this name.
    #[must_use]
    pub fn table_infos(&self, only: Option<&str>) -> Vec<TableInfo> {
        self.table_infos_for(only.map_or(TENANT_DEFAULT, tenant_of), only)
    }

    /// The same, with the declared tables as those of `tenant`.
    #[must_use]
    pub fn table_infos_for(&self, tenant: &str, only: Option<&str>) -> Vec<TableInfo> {
        let declared = self.declared_tables().map(|(_, schema)| full_name(tenant, &schema.name));
        let names: BTreeSet<String> = self.tables.by_name.keys().cloned().chain(declared).collect();
        let names = names.iter().filter(|name| only.is_none_or(|only| only == *name));
        names.map(|name| self.table_info(name, self.tables.by_name.get(name).unwrap_or(&Table::default()))).collect()
    }

    fn table_info(&self, name: &str, table: &Table) -> TableInfo {
        let mut info = TableInfo::default();
        info.name = name.to_owned();
        info.schema = self.table_schema(name).cloned();
        info.version = table.current.map_or(0, |current| current.version);
        info.versions = table.versions.clone();
        info.pinned = self.pinned(name).into_iter().collect();
        info.sets = self.readers(name).map(|set| set.name().to_owned()).collect();
        info.switch = table.switch.map(|switch| {
            let mut info = SwitchInfo::default();
            (info.version, info.ticket, info.phase) = (switch.to.version, switch.to.ticket, Some(switch.phase));
            info.waiting_for = self.awaited(name, switch).into_iter().collect();
            info
        });
        (info.finished, info.refused) = (table.finished, table.refused.clone());
        let problems = self.alive().filter_map(|member| {
            let reason = member.placement.tables.failed.get(&table.current?.ticket)?;
            Some(format!("node {} cannot load version {}: {reason}", member.name, info.version))
        });
        info.problems = problems.collect();
        info
    }

    /// What nodes must hold, may store, and may delete.
    #[must_use]
    pub fn table_view(&self) -> TableView {
        let mut held = Vec::new();
        for (name, table) in &self.tables.by_name {
            let sets: Vec<u16> = self.readers(name).map(|set| set.set).collect();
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
            upload_tenants: self.tables.by_name.iter().filter_map(tenant).collect(),
            uploads: self.tables.by_name.values().filter_map(|table| table.upload.clone()).collect(),
            garbage: self.tables.garbage.iter().cloned().collect(),
        }
    }
}
