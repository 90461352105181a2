//! Drains a node that cannot write its journal, from [`Rules::V3`] on.
//!
//! A shard migrates only once its messages are durable, which they never become there. The group is rolled back instead, and the node
//! releases its shards. Its clients still have all that was not acknowledged, so `journal` sets lose nothing.

use super::Group;
use crate::membership::Member;
use crate::rules::Rules;
use crate::state::ClusterState;
use ringfleet_abi::{Incarnation, SetId};
use ringfleet_control::{Cordon, CordonMode, Durability};

impl ClusterState {
    /// The node with a problem, if there is only one. With more, the store itself may have failed.
    pub(super) fn lone_troubled(&self, group: &Group) -> Option<&Member> {
        let incarnation = group.problems.keys().next().filter(|_| group.problems.len() == 1)?;
        self.live(Incarnation(*incarnation))
    }

    /// Whether a rollback loses nothing that was acknowledged.
    pub(super) fn is_all_journaled(&self, group: &Group) -> bool {
        self.sets_of(group).all(|set| set.document.spec.durability == Durability::Journal)
    }

    /// The incarnation that may be evacuated now, and how many of the group's shards it has.
    pub(super) fn evacuee(&self, group: &Group) -> Option<(u64, u32)> {
        let member = self.lone_troubled(group)?;
        let is_drained = member.placement.cordons.contains(&Cordon { device: None, mode: CordonMode::Drain });
        if self.rules < Rules::V3 || !is_drained || group.is_recovering() || !self.is_all_journaled(group) {
            return None;
        }
        let shards = *self.owners_of(group).shards.get(&member.incarnation)?;
        let has_room = self.drain_status(&member.name, None).is_ok_and(|status| status.stuck == 0);
        has_room.then_some((member.incarnation, shards))
    }

    pub(super) fn evacuate(&mut self, index: u64, name: &str, incarnation: u64) {
        let is_due = |group: &&Group| self.evacuee(group).is_some_and(|(evacuee, _)| evacuee == incarnation);
        let (Some(group), Some(member)) = (self.groups.get(name).filter(is_due), self.live(Incarnation(incarnation)))
        else {
            return;
        };
        let cause = format!("node {} was drained and could not write to the store", member.name);
        let resident = group.sets.iter().flat_map(|&set| self.resident(SetId(set)));
        let own: Vec<_> = resident.filter(|(_, owner)| owner.incarnation == incarnation).collect();
        // C2: they get their next owner only when this one has let go of them.
        own.into_iter().for_each(|(shard, _)| self.release(index, shard));
        self.groups.entry(name.to_owned()).and_modify(|group| group.roll_back(index, cause));
    }
}
