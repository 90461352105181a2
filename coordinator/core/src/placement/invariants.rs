//! What holds for the placement after every record. An error is the sentence that does not hold, with its contract label.

use super::{Constraints, Placement, Residence};
use ringfleet_abi::{SetId, ShardId};
use ringfleet_control::{SetState, ShardState};
use std::collections::BTreeSet;

impl Placement {
    pub(crate) fn check(&self, view_index: u64) -> Result<(), String> {
        self.check_members(view_index)?;
        self.migrations.check(&self.shards)?;
        for (shard, record) in self.shards.all() {
            let context = || format!("shard {shard}: {record:?}");
            let Some(set) = self.sets.get(shard.set.0) else {
                return Err(format!("C1: a shard without a set, {}", context()));
            };
            if (record.state == ShardState::Pending) != record.owner.is_none() {
                return Err(format!("C2: pending means no owner, {}", context()));
            }
            if record.owner.is_some() && record.epoch == 0 {
                return Err(format!("C2: a residence has an epoch, {}", context()));
            }
            if set.state == SetState::Deleting && record.state != ShardState::Releasing {
                return Err(format!("C1: a deleting set only releases, {}", context()));
            }
            if record.since_index > view_index {
                return Err(format!("C1: a change beyond the placement index, {}", context()));
            }
            let Some(owner) = record.owner else { continue };
            let Some(member) = self.members.alive().find(|member| member.incarnation == owner.incarnation) else {
                return Err(format!("C2: an owner that is not alive, {}", context()));
            };
            let device = member.device_states.get(usize::from(owner.device));
            if !device.is_some_and(|device| device.up && device.since_index <= record.since_index) {
                return Err(format!("C2: an owner on a device that was lost, {}", context()));
            }
            let workers = member.devices.get(usize::from(owner.device)).map_or(0, |device| device.workers);
            let report = member.actor_type(&set.definition.actor_type);
            let carries = report.is_some_and(|report| set.runs_on(report));
            // With live migration, placement and worker limit are goals that shards move towards.
            if record.state == ShardState::Resident && !set.allows(member) && !set.placement.live {
                return Err(format!("C1: an owner that the set's placement does not name, {}", context()));
            }
            if member.node != owner.node || owner.worker >= workers || !carries {
                return Err(format!("C1: an owner that cannot run the shard, {}", context()));
            }
        }
        self.check_sets()
    }

    fn check_members(&self, view_index: u64) -> Result<(), String> {
        let names: BTreeSet<_> = self.members.all().map(|member| &member.name).collect();
        let incarnations: BTreeSet<_> = self.members.all().map(|member| member.incarnation).collect();
        if names.len() != self.members.by_id.len() || incarnations.len() != self.members.by_id.len() {
            return Err("C2: names and incarnations are unique".to_owned());
        }
        match self.members.all().find(|member| member.node > self.members.last_id || member.incarnation > view_index) {
            Some(member) => Err(format!("C2: an id that was never given, {member:?}")),
            None => Ok(()),
        }
    }

    fn check_sets(&self) -> Result<(), String> {
        let tags: BTreeSet<_> = self.sets.all().map(|set| (set.tenant(), set.tag)).collect();
        if tags.len() != self.sets.by_id.len() {
            return Err("C1: tags are unique in each tenant".to_owned());
        }
        for set in self.sets.all() {
            let shards = self.shards.of(SetId(set.set)).count();
            let fits = match set.state {
                SetState::Active => shards == usize::from(set.definition.shards),
                SetState::Deleting => shards <= usize::from(set.definition.shards) && (shards > 0 || set.is_replaced()),
            };
            if !fits {
                return Err(format!("C1: set {} has {shards} shards", set.name()));
            }
            let used: BTreeSet<_> = self
                .shards
                .of(SetId(set.set))
                .filter(|(_, record)| record.state == ShardState::Resident)
                .filter_map(|(_, record)| record.owner)
                .collect();
            if used.len() > set.bound() as usize && !set.placement.live {
                return Err(format!("C9: set {} occupies {} workers of {}", set.name(), used.len(), set.bound()));
            }
        }
        Ok(())
    }

    /// What must hold between a placement and a later one.
    pub(crate) fn check_since(&self, before: &Self, constraints: &Constraints<'_>) -> Result<(), String> {
        if self.sets.last_id < before.sets.last_id || self.members.last_id < before.members.last_id {
            return Err("C1: a counter went back".to_owned());
        }
        for (shard, record) in self.shards.all() {
            let Some(old) = before.shards.get(shard) else { continue };
            if record.epoch < old.epoch {
                return Err(format!("C2: the epoch of {shard} fell from {} to {}", old.epoch, record.epoch));
            }
            let both_owned = record.owner.is_some() && old.owner.is_some();
            if record.epoch == old.epoch && both_owned && record.owner != old.owner {
                return Err(format!("C2: {shard} has two owners in epoch {}", record.epoch));
            }
            let kept_away = |owner: &Residence| {
                let quarantined = |placement: &Self| {
                    placement.members.alive().any(|m| m.incarnation == owner.incarnation && m.quarantine_ms.is_some())
                };
                quarantined(before) && quarantined(self)
            };
            // A recovery raises the epochs of shards that stay where they are.
            let stays = record.owner == old.owner
                && self.sets.get(shard.set.0).is_some_and(|set| constraints.is_recovering(set));
            if record.epoch > old.epoch && !stays && record.owner.as_ref().is_some_and(kept_away) {
                return Err(format!("C6: {shard} was placed on a quarantined node"));
            }
            if record.epoch == old.epoch && old.owner.is_none() && record.owner.is_some() {
                return Err(format!("C2: {shard} got an owner without a new epoch"));
            }
        }
        if let Some((shard, _)) =
            self.shards.all().find(|(shard, _)| shard.set.0 > before.sets.last_id && shard.set.0 > self.sets.last_id)
        {
            return Err(format!("C1: a set id that was never given, {}", ShardId::pack(shard)));
        }
        Ok(())
    }
}
