//! The phases of a switch, and the expiry of versions. Both follow from the state after a record, whatever its command was.

use super::readers::{participants, readers};
use super::{Context, Switch, Tables};
use crate::changes::Part;
use crate::groups::Groups;
use crate::placement::{Placement, SetRecord};
use ringfleet_control::tables::{SwitchPhase, VERSIONS_KEPT};
use std::collections::BTreeSet;

impl Tables {
    pub(crate) fn advance(&mut self, cx: &mut Context<'_>) {
        for name in self.by_name.keys().cloned().collect::<Vec<_>>() {
            while self.advance_switch(&name, cx) {}
            self.expire_versions(&name, cx.groups);
        }
    }

    /// Returns whether the switch has entered another phase.
    fn advance_switch(&mut self, name: &str, cx: &mut Context<'_>) -> bool {
        let table = &self.by_name[name];
        let Some(switch) = table.switch else { return false };
        let failure = participants(cx.placement, name).find_map(|(_, member)| {
            let reason = member.placement.tables.failed.get(&switch.to.ticket)?;
            Some(format!("node {} cannot load it: {reason}", member.name))
        });
        if let Some(failure) = failure.filter(|_| table.staged().is_some()) {
            self.abandon_switch(name, 0);
            self.by_name.entry(name.to_owned()).or_default().refused = Some((switch.to.ticket, failure));
            cx.changes.note(cx.index, Part::Tables);
            return false;
        }
        if !switch.awaited(name, cx.placement, cx.groups).is_empty() {
            return false;
        }
        let next = match switch.phase {
            SwitchPhase::Loading => Some(SwitchPhase::CheckpointBefore),
            SwitchPhase::CheckpointBefore => Some(SwitchPhase::Switching),
            SwitchPhase::Switching => Some(SwitchPhase::CheckpointAfter),
            _ => None,
        };
        let table = self.by_name.entry(name.to_owned()).or_default();
        table.switch = next.map(|phase| Switch { phase, since: cx.index, ..switch });
        match next {
            None => table.finished = switch.to.ticket,
            Some(SwitchPhase::Switching) => {
                table.current = Some(switch.to);
                cx.changes.note(cx.index, Part::Tables);
            }
            Some(_) => {
                // Also a group whose first checkpoint is under way: it is awaited once that commits.
                readers(cx.placement, name).filter_map(SetRecord::group).for_each(|group| cx.groups.want_cut(group));
            }
        }
        next.is_some()
    }

    fn expire_versions(&mut self, name: &str, groups: &Groups) {
        let table = &self.by_name[name];
        let older = table.versions.len().saturating_sub(VERSIONS_KEPT);
        if older == 0 {
            return;
        }
        let mut kept = pinned(groups, name);
        kept.extend(table.held().map(|held| held.version));
        let versions = &mut self.by_name.entry(name.to_owned()).or_default().versions;
        let expired: Vec<_> = versions.extract_if(..older, |version| !kept.contains(&version.version)).collect();
        self.discard(expired);
    }
}

impl Switch {
    /// What keeps a switch in its phase.
    pub(super) fn awaited(self, name: &str, placement: &Placement, groups: &Groups) -> BTreeSet<String> {
        let mut awaited = BTreeSet::new();
        // A node that got a shard during the first checkpoint must load the version too.
        for (set, member) in participants(placement, name) {
            let (held, entry) = (&member.placement.tables, (set.set, self.to.ticket));
            let is_awaited = match self.phase {
                SwitchPhase::Loading | SwitchPhase::CheckpointBefore => !held.loaded.contains(&entry),
                SwitchPhase::Switching => !held.bound.contains(&entry),
                _ => false,
            };
            awaited.extend(is_awaited.then(|| format!("node {}", member.name)));
        }
        if matches!(self.phase, SwitchPhase::CheckpointBefore | SwitchPhase::CheckpointAfter) {
            for set in readers(placement, name) {
                // A set that no checkpoint holds has not accepted a message yet.
                let group = groups.of(set).filter(|group| group.stores(set.set) && group.committed() < self.since);
                let (Some(group), Some(name)) = (group, set.group()) else { continue };
                let step = if group.is_recovering() { "the recovery" } else { "a checkpoint" };
                awaited.insert(format!("{step} of group {name}"));
            }
        }
        awaited
    }
}

/// The versions that retained checkpoints, or one in progress, need.
pub(super) fn pinned(groups: &Groups, name: &str) -> BTreeSet<u32> {
    groups.pins(name).map(|(_, version)| version).collect()
}
