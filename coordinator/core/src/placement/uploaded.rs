//! Uploaded types in placement. Every live node carries the current version of each, and takes shards once it has loaded it.

use super::inventory::Inventory;
use super::{Member, Obstacle, Placement, Planning, SetRecord};
use crate::changes::{Changes, Part};
use ringfleet_abi::SetId;
use ringfleet_control::TypeReport;
use ringfleet_control::packages::Description;
use std::collections::{BTreeMap, BTreeSet};

impl Member {
    /// Whether a tenant may know of one of the node's types.
    pub(crate) fn offers(&self, actor_type: &str, tenant: &str) -> bool {
        self.placement.reserved_types.get(actor_type).is_none_or(|only| only == tenant)
    }
}

impl Planning<'_> {
    /// Why a device could not hold its shards of a type under another version, which reads `tables` of so many bytes.
    pub(crate) fn lack_for(self, name: &str, next: &Description, tables: &BTreeMap<String, u64>) -> Option<String> {
        let (inventory, mut growth) = (Inventory::of(self), BTreeMap::new());
        for set in self.sets.all().filter(|set| set.definition.actor_type == name) {
            for owner in self.shards.of(SetId(set.set)).filter_map(|(_, shard)| shard.owner) {
                let Some(device) = inventory.device(owner) else { continue };
                let more: &mut u64 = growth.entry((owner.node, owner.device)).or_default();
                let then = device.bytes_with(set, next.report.state_bytes, next.draws);
                *more = more.saturating_add(then.saturating_sub(device.shard_bytes(set)));
            }
        }
        growth.into_iter().find_map(|(at, more)| {
            let (device, member) = (&inventory.devices[&at], inventory.devices[&at].member);
            let mut new =
                tables.iter().filter(|(table, _)| !self.constraints.tables.is_held_on(table, member, self.sets));
            let (more, free) =
                (new.clone().fold(more, |sum, (_, bytes)| sum.saturating_add(*bytes)), device.free_bytes());
            if let Some((table, _)) = new.next().filter(|_| member.store().is_none()) {
                return Some(format!("node {} has no store to load table `{table}` from", member.name));
            }
            (device.report.memory_bytes > 0 && more > free).then(|| {
                format!("device {} of node {} would need {more} more bytes, and has {free} free", at.1, member.name)
            })
        })
    }
}

impl Placement {
    /// Makes this the build of all nodes and sets. `lack` says whether an incarnation has not loaded it, with the reason if that has
    /// failed. Returns whether a node has stopped loading it.
    pub(crate) fn carry_uploaded(
        &mut self,
        name: &str,
        Description { report, tables, draws, .. }: &Description,
        lack: impl Fn(u64) -> Option<Option<String>>,
        index: u64,
        changes: &mut Changes,
    ) -> bool {
        let mut has_gained = false;
        for member in self.members.by_id.values_mut().filter(|member| member.is_alive()) {
            // The same code may come with other earlier layouts of its messages.
            let differs = |known: &TypeReport| {
                known.code_hash != report.code_hash || !known.shapes.keys().eq(report.shapes.keys())
            };
            if member.actor_type(name).is_none_or(differs) {
                member.types.retain(|known| known.name != name);
                member.types.push(report.clone());
                member.placement.tables.declare_type(name, tables);
                changes.note(index, Part::Tables);
                has_gained = true;
            }
            let random_types = &mut member.placement.profile.random_types;
            if random_types.iter().any(|known| known == name) != *draws {
                random_types.retain(|known| known != name);
                random_types.extend(draws.then(|| name.to_owned()));
            }
            let lacking = &mut member.placement.lacking_types;
            let before = match lack(member.incarnation) {
                Some(reason) => lacking.insert(name.to_owned(), reason),
                None => lacking.remove(name),
            };
            has_gained |= before.is_some() && before.as_ref() != lacking.get(name);
        }
        for set in self.sets.by_id.values_mut().filter(|set| set.definition.actor_type == name) {
            if (set.code_hash, set.layout_hash) != (report.code_hash, report.layout_hash) {
                (set.code_hash, set.layout_hash, set.layout) =
                    (report.code_hash, report.layout_hash, report.layout.clone());
                set.rollout = Default::default();
                changes.note(index, Part::Set(set.set));
            }
        }
        has_gained
    }

    /// Hides a type from all but one tenant.
    pub(crate) fn reserve_uploaded(&mut self, name: &str, tenant: Option<&str>) {
        let Some(tenant) = tenant else { return };
        for member in self.members.by_id.values_mut().filter(|it| !it.placement.reserved_types.contains_key(name)) {
            member.placement.reserved_types.insert(name.to_owned(), tenant.to_owned());
        }
    }

    pub(crate) fn drop_uploaded(&mut self, name: &str) {
        for member in self.members.by_id.values_mut() {
            member.types.retain(|known| known.name != name);
            member.placement.tables.declare_type(name, &[]);
            member.placement.profile.random_types.retain(|known| known != name);
            member.placement.lacking_types.remove(name);
            member.placement.reserved_types.remove(name);
        }
    }

    /// No shard of these sets may move, and those of all others may.
    pub(crate) fn fix_sets(&mut self, fixed: &BTreeSet<u16>) {
        self.sets.by_id.values_mut().for_each(|set| set.placement.is_fixed = fixed.contains(&set.set));
    }

    /// When all nodes of a set have restarted, it waits for every node that is loading, or the first would get all its shards.
    pub(super) fn type_obstacle<'a>(&'a self, set: &SetRecord, member: &'a Member) -> Option<Obstacle<'a>> {
        let lack = |member: &'a Member| member.placement.lacking_types.get(&set.definition.actor_type);
        if let Some(failure) = lack(member) {
            return Some(Obstacle::NoPackage { failure: failure.as_deref() });
        }
        let mut loading = self.members.alive().filter(|other| lack(other) == Some(&None) && set.allows(other));
        let other = loading.next()?;
        let has_run = self.shards.has_run(SetId(set.set), member.incarnation);
        (!has_run).then_some(Obstacle::OtherLoads { node: &other.name })
    }
}
