//! What follows for the groups from a record, whatever its command was.
//!
//! Cuts and migrations take turns. A cut waits for migrations that have paused their shard, and the others wait in `Preparing` until it
//! has ended. So every shard has one owner throughout a cut, and neither starves the other.

use super::{Cut, Group};
use crate::rules::Rules;
use crate::shards::Residence;
use crate::state::ClusterState;
use ringfleet_abi::{Incarnation, SetId, ShardId};
use ringfleet_control::durability::{StoredSet, StreamRef};
use ringfleet_control::{Durability, MigrationPhase, ShardState};
use std::collections::BTreeMap;

/// Where a group's shards are.
#[derive(Default)]
pub(super) struct Owners {
    /// How many each incarnation owns.
    pub(super) shards: BTreeMap<u64, u32>,
    /// Shards without an owner, or whose owner is releasing them.
    pub(super) pending: u32,
    /// The last record that gave one an owner or took it away.
    changed: u64,
}

impl ClusterState {
    pub(super) fn owners_of(&self, group: &Group) -> Owners {
        let mut owners = Owners::default();
        for (_, shard) in group.sets.iter().flat_map(|&set| self.shards_of(SetId(set))) {
            owners.changed = owners.changed.max(shard.since_index);
            owners.pending += u32::from(shard.state != ShardState::Resident);
            if let Some(owner) = shard.owner {
                *owners.shards.entry(owner.incarnation).or_default() += 1;
            }
        }
        owners
    }

    /// A shard has lost its state with its node or device. Returns whether its group recovers it.
    pub(crate) fn recover_shard(&mut self, index: u64, shard: ShardId, owner: Residence) -> bool {
        let member = &self.members[&owner.node];
        let cause = match member.state {
            crate::MemberState::Alive => format!("device {}/{} was lost", member.name, owner.device),
            crate::MemberState::Lost => format!("node {} was lost", member.name),
            crate::MemberState::Left => format!("node {} stopped", member.name),
        };
        self.group_of_mut(shard.set.0).map(|group| group.roll_back(index, cause)).is_some()
    }

    /// A device could not take a shard. A set that no checkpoint contains yet is placed again without rolling back the others.
    pub(crate) fn durable_shard_failed(&mut self, index: u64, shard: ShardId, owner: Residence) {
        let cause = format!("device {}/{} could not take a shard", self.members[&owner.node].name, owner.device);
        let Some(group) = self.group_of_mut(shard.set.0) else { return };
        if group.is_recovering() || group.base.sets.iter().all(|&(_, set)| set != shard.set.0) {
            group.placement_changed(index);
        } else {
            group.roll_back(index, cause);
        }
    }

    /// Gives every shard of a group whose recovery begins in this record a new epoch. Runs before and after migrations are swept: it
    /// aborts some, and others free room for pending shards.
    pub(crate) fn fence_groups(&mut self, index: u64) {
        let mut groups = std::mem::take(&mut self.groups);
        for group in groups.values_mut().filter(|group| group.is_recovering()) {
            if self.owners_of(group).changed == index {
                group.placement_changed(index);
            }
            if group.recovery.as_ref().is_none_or(|recovery| recovery.id != index) {
                continue;
            }
            let shards = group.sets.iter().flat_map(|&set| self.shards_of(SetId(set)));
            let shards = shards.filter(|(_, record)| record.state == ShardState::Resident);
            let stale = shards.filter(|(_, record)| record.since_index < index || record.moves > 0);
            let stale: Vec<_> = stale.filter_map(|(shard, record)| Some((shard, record.owner?))).collect();
            for (shard, owner) in stale {
                self.vacate(index, shard);
                self.settle(index, shard, owner);
            }
        }
        self.groups = groups;
    }

    /// Ends recoveries, opens journal streams, and begins cuts.
    pub(crate) fn advance_groups(&mut self, index: u64) {
        let mut groups = std::mem::take(&mut self.groups);
        for (name, group) in &mut groups {
            let owners = self.owners_of(group);
            let is_live = |incarnation: &u64| self.live(Incarnation(*incarnation)).is_some();
            group.problems.retain(|incarnation, _| is_live(incarnation));
            group.writers.retain(|incarnation, _| is_live(incarnation));
            group.stopping.retain(|incarnation| owners.shards.contains_key(incarnation));
            // A full store takes no checkpoint, so a lower `keep` must not wait for one.
            if self.rules >= Rules::V3 {
                let expired = group.checkpoints.len().saturating_sub(self.keep(group));
                group.checkpoints.drain(..expired);
            }
            group.end_recovery(&owners);
            // A cut in the old store may never end. After a failure in the new one, the leader's backoff applies.
            if self.can_move(group) && group.cut.as_ref().map_or(group.failure.is_none(), |cut| !cut.is_moving) {
                group.cut_again(index);
            }
            if !group.is_recovering() && group.cut.is_none() {
                self.between_cuts(index, name, group, &owners);
            }
            if group.open().is_empty() {
                group.closed_since.get_or_insert(index);
            } else {
                (group.closed_since, group.saved) = (None, false);
            }
        }
        self.groups = groups;
    }

    fn between_cuts(&mut self, index: u64, name: &str, group: &mut Group, owners: &Owners) {
        let journals = self.sets_of(group).any(|set| set.document.spec.durability == Durability::Journal);
        for &incarnation in owners.shards.keys().filter(|_| journals) {
            group.writers.entry(incarnation).or_insert_with(|| {
                group.base.streams.push(StreamRef { prefix: group.prefix.clone(), id: index, incarnation, from: 0 });
                index
            });
        }
        let may_cut = group.cut_wanted && owners.pending == 0;
        if !may_cut || group.cut_ended == index {
            self.release_migrations(index, &group.sets);
        }
        if !may_cut || self.is_migrating(group) {
            return;
        }
        // The cut covers the whole stream of a node that has given all its shards away.
        group.writers.retain(|incarnation, _| journals && owners.shards.contains_key(incarnation));
        let stored = |set: &crate::SetRecord| StoredSet {
            set: set.set,
            document: set.document.clone(),
            policy: set.placement.policy.clone(),
        };
        let sets = self.sets_of(group).map(stored).collect();
        let is_moving = self.can_move(group);
        let store = group.moving_to.as_ref().filter(|_| is_moving).unwrap_or(&group.store);
        group.cut = Some(Cut {
            sets,
            is_moving,
            topics: self.topics.at_cut(name, &store.id, &group.prefix),
            moved: crate::topics::Staged::new(),
            tables: self.tables_read_by(&group.sets),
            uploads: owners.shards.keys().map(|&owner| (owner, None)).collect(),
        });
        (group.last_cut, group.cut_wanted) = (index, false);
    }

    /// Whether a shard of the group may be paused or in two places.
    fn is_migrating(&self, group: &Group) -> bool {
        let mut migrations = self.migrations.active.values();
        migrations.any(|migration| {
            group.sets.contains(&migration.plan.shard_id().set.0) && migration.info.phase != MigrationPhase::Preparing
        })
    }
}

impl Group {
    fn end_recovery(&mut self, owners: &Owners) {
        let is_done = |recovered: &mut BTreeMap<u64, u64>| {
            owners.pending == 0 && owners.shards.keys().all(|owner| recovered.contains_key(owner))
        };
        if let Some(recovered) = self.recovered.take_if(is_done)
            && let Some(recovery) = &mut self.recovery
        {
            recovery.finished_ms = recovered.into_values().max();
        }
    }
}
