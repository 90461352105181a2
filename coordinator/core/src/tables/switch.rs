//! The phases of a switch, and the expiry of versions. Both follow from the state after a record, whatever its command was.

use super::Switch;
use crate::changes::Part;
use crate::state::ClusterState;
use ringfleet_control::tables::{SwitchPhase, VERSIONS_KEPT};
use std::collections::BTreeSet;

impl ClusterState {
    pub(crate) fn advance_tables(&mut self, index: u64) {
        for name in self.tables.by_name.keys().cloned().collect::<Vec<_>>() {
            while self.advance_switch(index, &name) {}
            self.expire_versions(&name);
        }
    }

    /// The recovery groups whose checkpoints hold a set that reads the table. Any other set has not accepted a message yet.
    fn reading_groups(&self, name: &str) -> BTreeSet<String> {
        let stored = self.readers(name).filter(|set| self.group_of(set.set).is_some_and(|group| group.stores(set.set)));
        stored.filter_map(|set| set.group().map(str::to_owned)).collect()
    }

    /// What keeps a switch in its phase.
    pub(super) fn awaited(&self, name: &str, switch: Switch) -> BTreeSet<String> {
        let mut awaited = BTreeSet::new();
        // A node that got a shard during the first checkpoint must load the version too.
        for (set, member) in self.participants(name) {
            let (held, entry) = (&member.placement.tables, (set.set, switch.to.ticket));
            let is_awaited = match switch.phase {
                SwitchPhase::Loading | SwitchPhase::CheckpointBefore => !held.loaded.contains(&entry),
                SwitchPhase::Switching => !held.bound.contains(&entry),
                _ => false,
            };
            awaited.extend(is_awaited.then(|| format!("node {}", member.name)));
        }
        if matches!(switch.phase, SwitchPhase::CheckpointBefore | SwitchPhase::CheckpointAfter) {
            let groups =
                self.reading_groups(name).into_iter().filter(|group| self.groups[group].committed() < switch.since);
            let step = |group: &str| if self.groups[group].is_recovering() { "the recovery" } else { "a checkpoint" };
            awaited.extend(groups.map(|group| format!("{} of group {group}", step(&group))));
        }
        awaited
    }

    /// Returns whether the switch has entered another phase.
    fn advance_switch(&mut self, index: u64, name: &str) -> bool {
        let table = &self.tables.by_name[name];
        let Some(switch) = table.switch else { return false };
        let failure = self.participants(name).find_map(|(_, member)| {
            let reason = member.placement.tables.failed.get(&switch.to.ticket)?;
            Some(format!("node {} cannot load it: {reason}", member.name))
        });
        if let Some(failure) = failure.filter(|_| table.staged().is_some()) {
            self.abandon_switch(name, 0);
            self.tables.by_name.entry(name.to_owned()).or_default().refused = Some((switch.to.ticket, failure));
            self.note(index, Part::Tables);
            return false;
        }
        if !self.awaited(name, switch).is_empty() {
            return false;
        }
        let next = match switch.phase {
            SwitchPhase::Loading => Some(SwitchPhase::CheckpointBefore),
            SwitchPhase::CheckpointBefore => Some(SwitchPhase::Switching),
            SwitchPhase::Switching => Some(SwitchPhase::CheckpointAfter),
            _ => None,
        };
        let table = self.tables.by_name.entry(name.to_owned()).or_default();
        table.switch = next.map(|phase| Switch { phase, since: index, ..switch });
        match next {
            None => table.finished = switch.to.ticket,
            Some(SwitchPhase::Switching) => {
                table.current = Some(switch.to);
                self.note(index, Part::Tables);
            }
            Some(_) => {
                // Also a group whose first checkpoint is under way: it is awaited once that commits.
                let groups: Vec<_> = self.readers(name).filter_map(|set| set.group().map(str::to_owned)).collect();
                self.groups
                    .iter_mut()
                    .filter(|(name, _)| groups.contains(name))
                    .for_each(|(_, group)| group.want_cut());
            }
        }
        next.is_some()
    }

    /// The versions that retained checkpoints, or one in progress, need.
    pub(super) fn pinned(&self, name: &str) -> BTreeSet<u32> {
        self.groups.values().flat_map(|group| group.pinned(name)).collect()
    }

    fn expire_versions(&mut self, name: &str) {
        let table = &self.tables.by_name[name];
        let older = table.versions.len().saturating_sub(VERSIONS_KEPT);
        if older == 0 {
            return;
        }
        let mut kept = self.pinned(name);
        kept.extend(table.held().map(|held| held.version));
        let versions = &mut self.tables.by_name.entry(name.to_owned()).or_default().versions;
        let expired: Vec<_> = versions.extract_if(..older, |version| !kept.contains(&version.version)).collect();
        self.tables.discard(expired);
    }
}
