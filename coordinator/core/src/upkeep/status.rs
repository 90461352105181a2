//! What needs which store, and which stores get the security backup.

use super::{Parts, Upkeep};
use crate::groups::Groups;
use ringfleet_control::backup::Ancestry;
use ringfleet_control::durability::StoreReport;
use ringfleet_control::upkeep::StoreInfo;
use std::collections::BTreeMap;

fn entry<'a>(all: &'a mut BTreeMap<String, StoreInfo>, id: &str, location: &str) -> &'a mut StoreInfo {
    let store = || StoreReport { id: id.to_owned(), location: location.to_owned() };
    all.entry(id.to_owned()).or_insert_with(|| StoreInfo { store: store(), ..StoreInfo::default() })
}

impl Upkeep {
    /// The cluster's id, the last record that changed its folders or stores, and its ancestry.
    pub(crate) const fn identity(&self) -> (u64, u64, &Ancestry) {
        (self.id, self.revision, &self.ancestry)
    }

    /// The stores that may have checkpoints of this cluster, each with the one that the cluster has left it for.
    pub(crate) fn stores<'a>(
        &'a self,
        groups: &'a Groups,
    ) -> impl Iterator<Item = (&'a StoreReport, Option<&'a StoreReport>)> {
        self.stores.iter().map(|known| (&known.store, known.successor(groups)))
    }

    /// Every store that the state names, by identity. The state of their backups is the leader's to fill in.
    pub(crate) fn infos(&self, parts: Parts<'_>) -> Vec<StoreInfo> {
        let mut all = BTreeMap::new();
        for (name, store) in parts.groups.stores() {
            let info = entry(&mut all, &store.id, &store.location);
            info.groups.push(name.to_owned());
            info.has_had_groups = true;
        }
        for (store, successor) in self.stores(parts.groups) {
            let info = entry(&mut all, &store.id, &store.location);
            (info.has_had_groups, info.moved_to) = (true, successor.map(|to| to.location.clone()));
        }
        for pending in &self.transfers {
            let info = entry(&mut all, &pending.from.id, &pending.from.location);
            info.is_transferring |= pending.failure.is_none();
            info.failure = info.failure.take().or_else(|| pending.failure.clone());
        }
        for member in parts.placement.members().alive() {
            if let Some(store) = member.store() {
                entry(&mut all, &store.id, &store.location).nodes.push(member.name.clone());
            }
        }
        for (name, version, is_current) in parts.tables.versions() {
            entry(&mut all, &version.store, "").tables.push((name.to_owned(), version.version, is_current));
        }
        for (name, home) in parts.topics.homes() {
            entry(&mut all, &home.store, "").topics.push(name.to_owned());
        }
        all.into_values().collect()
    }
}
