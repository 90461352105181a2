//! What follows for the groups from a record, whatever its command was.
//!
//! Cuts and migrations take turns. A cut waits for migrations that have paused their shard, and the others wait in `Preparing` until it
//! has ended. So every shard has one owner throughout a cut, and neither starves the other.

use super::{Context, Cut, Group, Groups, Staged};
use crate::placement::{Event, Member, Placement};
use crate::rules::Rules;
use ringfleet_abi::Incarnation;
use ringfleet_control::durability::StreamRef;
use ringfleet_control::{MigrationPhase, ShardState};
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

impl Groups {
    /// Follows what placement has done to a durable set.
    pub(crate) fn handle(&mut self, index: u64, set: u16, event: Event) {
        let Some(group) = self.by_name.values_mut().find(|group| group.sets.contains(&set)) else { return };
        match event {
            // A set that no checkpoint contains yet is placed again without rolling back the others.
            Event::ShardFailed { .. } if group.is_recovering() || !group.stores(set) => group.placement_changed(index),
            Event::ShardFailed { cause } | Event::ShardLost { cause } => group.roll_back(index, cause),
            Event::Vacated { shard, incarnation } => group.remember_owner(shard, incarnation),
            Event::Deleted => {
                group.sets.retain(|&other| other != set);
                group.base.sets.retain(|&(_, other)| other != set);
                group.deleting.remove(&set);
                group.placement_changed(index);
                // A group ends with its last set.
                self.by_name.retain(|_, group| !group.sets.is_empty());
            }
        }
    }

    /// Gives every shard of a group whose recovery begins in this record a new epoch. Runs before and after migrations are swept: it
    /// aborts some, and others free room for pending shards.
    pub(crate) fn fence(&mut self, cx: &mut Context<'_>) {
        let index = cx.index;
        for group in self.by_name.values_mut().filter(|group| group.is_recovering()) {
            if group.owners(cx.placement).changed == index {
                group.placement_changed(index);
            }
            if group.recovery.as_ref().is_none_or(|recovery| recovery.id != index) {
                continue;
            }
            let shards = group.shards(cx.placement);
            let shards = shards.filter(|(_, record)| record.state == ShardState::Resident);
            let stale = shards.filter(|(_, record)| record.since_index < index || record.moves > 0);
            let stale: Vec<_> = stale.filter_map(|(shard, record)| Some((shard, record.owner?))).collect();
            for (shard, owner) in stale {
                cx.placement.renew_shard(index, shard, owner, cx.changes);
            }
        }
    }

    /// Ends recoveries, opens journal streams, and begins cuts.
    pub(crate) fn advance(&mut self, cx: &mut Context<'_>) {
        let index = cx.index;
        for group in self.by_name.values_mut() {
            let owners = group.owners(cx.placement);
            let is_live = |incarnation: &u64| cx.placement.members().live(Incarnation(*incarnation)).is_some();
            group.problems.retain(|incarnation, _| is_live(incarnation));
            group.writers.retain(|incarnation, _| is_live(incarnation));
            group.stopping.retain(|incarnation| owners.shards.contains_key(incarnation));
            // A full store takes no checkpoint, so a lower `keep` must not wait for one.
            if cx.rules >= Rules::V3 {
                let expired = group.checkpoints.len().saturating_sub(group.keep(cx.placement));
                group.checkpoints.drain(..expired);
            }
            group.end_recovery(&owners);
            // A cut in the old store may never end. After a failure in the new one, the leader's backoff applies.
            if group.can_move(cx.placement) && group.cut.as_ref().map_or(group.failure.is_none(), |cut| !cut.is_moving)
            {
                group.cut_again(index);
            }
            if !group.is_recovering() && group.cut.is_none() {
                group.between_cuts(&owners, cx);
            }
            if group.open().is_empty() {
                group.closed_since.get_or_insert(index);
            } else {
                (group.closed_since, group.saved) = (None, false);
            }
        }
    }

    /// The cuts that [`Self::advance`] has begun in this record, for the caller to add their tables, packages and topics. Each comes
    /// after its group's name and sets, and the store and folder that it goes to.
    pub(crate) fn new_cuts(&mut self, index: u64) -> impl Iterator<Item = (&str, &[u16], [&str; 2], &mut Cut)> {
        self.by_name.iter_mut().filter(move |(_, group)| group.last_cut == index).filter_map(|(name, group)| {
            let cut = group.cut.as_mut()?;
            let store = group.moving_to.as_ref().filter(|_| cut.is_moving).unwrap_or(&group.store);
            Some((name.as_str(), &group.sets[..], [store.id.as_str(), &group.prefix], cut))
        })
    }
}

impl Group {
    pub(super) fn owners(&self, placement: &Placement) -> Owners {
        let mut owners = Owners::default();
        for (_, shard) in self.shards(placement) {
            owners.changed = owners.changed.max(shard.since_index);
            owners.pending += u32::from(shard.state != ShardState::Resident);
            if let Some(owner) = shard.owner {
                *owners.shards.entry(owner.incarnation).or_default() += 1;
            }
        }
        owners
    }

    pub(super) fn live_owners<'a>(&self, placement: &'a Placement) -> impl Iterator<Item = &'a Member> {
        self.owners(placement).shards.into_keys().filter_map(|owner| placement.members().live(Incarnation(owner)))
    }

    /// Whether a shard of the group may be paused or in two places.
    fn is_migrating(&self, placement: &Placement) -> bool {
        let mut migrations = placement.migrations().active();
        migrations.any(|migration| {
            self.sets.contains(&migration.plan.shard_id().set.0) && migration.info.phase != MigrationPhase::Preparing
        })
    }

    fn between_cuts(&mut self, owners: &Owners, cx: &mut Context<'_>) {
        let index = cx.index;
        let journals = self.has_journal(cx.placement);
        for &incarnation in owners.shards.keys().filter(|_| journals) {
            self.writers.entry(incarnation).or_insert_with(|| {
                self.base.streams.push(StreamRef { prefix: self.prefix.clone(), id: index, incarnation, from: 0 });
                index
            });
        }
        let may_cut = self.cut_wanted && owners.pending == 0 && self.hold != Some(super::Hold::ClientsAndCuts);
        if !may_cut || self.cut_ended == index {
            cx.placement.release_migrations(index, &self.sets, cx.changes);
        }
        if !may_cut || self.is_migrating(cx.placement) {
            return;
        }
        // The cut covers the whole stream of a node that has given all its shards away.
        self.writers.retain(|incarnation, _| journals && owners.shards.contains_key(incarnation));
        let sets = self.records(cx.placement).map(|set| set.definition.clone().into_stored(set.set)).collect();
        self.cut = Some(Cut {
            sets,
            is_moving: self.can_move(cx.placement),
            topics: Vec::new(),
            moved: Staged::new(),
            packages: Vec::new(),
            tables: Vec::new(),
            uploads: owners.shards.keys().map(|&owner| (owner, None)).collect(),
        });
        (self.last_cut, self.cut_wanted) = (index, false);
    }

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
