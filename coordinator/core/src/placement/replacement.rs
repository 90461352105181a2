//! A set that a deployment recreates. It is deleted, but keeps its record, and so its name and its share of the limits, until its
//! successor takes its place.

use super::inventory::Inventory;
use super::{Context, Obstacle, Placement, Planning, Residence, SetRecord, Sets};
use crate::changes::Part;
use ringfleet_abi::SetId;
use ringfleet_abi::limits::SETS_MAX;
use ringfleet_control::{Refusal, RefusalCode, SetDefinition, SetState, ShardState};
use std::collections::BTreeSet;

impl SetRecord {
    pub(crate) const fn is_replaced(&self) -> bool {
        self.placement.successor_shards.is_some()
    }
}

impl Sets {
    /// The shards of each successor that is yet to be created.
    pub(super) fn successor_shards(&self) -> impl Iterator<Item = usize> {
        self.all().filter_map(|set| set.placement.successor_shards).map(usize::from)
    }

    /// A deleted set has no shard left.
    pub(super) fn emptied(&mut self, set: u16) {
        if self.get(set).is_some_and(|set| !set.is_replaced()) {
            self.by_id.remove(&set);
        }
    }
}

impl Placement {
    /// Whether so many more sets can get an id.
    pub(crate) fn check_set_ids(&self, count: usize) -> Result<(), Refusal> {
        if usize::from(self.sets.last_id) + self.sets.successor_shards().count() + count <= usize::from(SETS_MAX) {
            return Ok(());
        }
        let message = format!("the cluster has used all {SETS_MAX} set ids; ids are never reused");
        Err(Refusal::new(RefusalCode::LimitExceeded, message))
    }

    /// Deletes a set whose successor will have so many shards.
    pub(crate) fn begin_replacement(&mut self, set: u16, shards: u16, cx: &mut Context<'_>) -> Result<(), Refusal> {
        self.sets.by_id.entry(set).and_modify(|set| set.placement.successor_shards = Some(shards));
        let name = self.sets[set].name().to_owned();
        self.delete_set(&name, cx).map(drop)
    }

    /// As if the owners had released all shards of the replaced sets of a type, for a rehearsal.
    pub(crate) fn release_replaced(&mut self, actor_type: &str, cx: &mut Context<'_>) {
        let sets = self.sets.all().filter(|set| set.is_replaced() && set.definition.actor_type == actor_type);
        let shards = Vec::from_iter(sets.flat_map(|set| self.shards.of(SetId(set.set))).map(|(shard, _)| shard));
        shards.into_iter().for_each(|shard| self.vacate(shard, cx));
    }

    pub(crate) fn remove_replaced(&mut self, set: u16, cx: &mut Context<'_>) -> SetRecord {
        let Some(record) = self.sets.by_id.remove(&set) else { panic!("C1: the replaced set {set} has no record") };
        cx.note(Part::Set(set));
        record
    }

    /// The record for [`Self::create_set`]. `old` is bound to the current version of its type, like every set of an uploaded one.
    pub(crate) fn successor_of(&self, old: &SetRecord, definition: SetDefinition, index: u64) -> SetRecord {
        let (set, state, (rollout, placement)) = (self.sets.last_id + 1, SetState::Active, Default::default());
        SetRecord { set, definition, state, since_index: index, rollout, placement, ..old.clone() }
    }
}

impl Planning<'_> {
    /// Refuses the sets that `is_new` selects if their pending shards would find no worker, even after the nodes have loaded their tables.
    pub(crate) fn check_room(self, is_new: impl Fn(&SetRecord) -> bool) -> Result<(), Refusal> {
        let mut inventory = Inventory::of(self);
        for set in self.sets.all().filter(|set| is_new(set)) {
            let mut pending = self.shards.of(SetId(set.set)).filter(|(_, it)| it.state == ShardState::Pending).count();
            let mut used = BTreeSet::from_iter(self.shards.resident(SetId(set.set)).map(|(_, owner)| owner));
            let mut devices = Vec::from_iter(inventory.devices.values());
            devices.sort_by_key(|device| std::cmp::Reverse(device.room(set)));
            let workers = devices.into_iter().flat_map(|it| (0..it.report.workers).map(|worker| it.worker(worker)));
            for worker in Vec::from_iter(workers) {
                while pending > 0
                    && (used.contains(&worker) || used.len() < set.bound() as usize)
                    && inventory.could_take(set, worker)
                {
                    inventory.reserve(set, worker);
                    used.insert(worker);
                    pending -= 1;
                }
            }
            if pending > 0 {
                let why = inventory.why_no_room(set, false, |_| false);
                let message = format!("the shards of set `{}` would not fit: {why}", set.name());
                return Err(Refusal::new(RefusalCode::LimitExceeded, message));
            }
        }
        Ok(())
    }
}

impl Inventory<'_> {
    fn could_take(&self, set: &SetRecord, worker: Residence) -> bool {
        let Some(device) = self.device(worker) else { return false };
        let passes = |obstacle| {
            matches!(
                obstacle,
                Obstacle::NoTable { failure: None, .. }
                    | Obstacle::NoPackage { failure: None }
                    | Obstacle::OtherLoads { .. }
                    | Obstacle::Held { .. }
            )
        };
        self.planning.obstacle(set, device.member, worker.device).is_none_or(passes)
            && device.room(set) > 0
            && device.worker_room(set, worker.worker) > 0
    }
}
