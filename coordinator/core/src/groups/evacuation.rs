//! Drains a node that cannot write its journal, from [`Rules::V3`] on.
//!
//! A shard migrates only once its messages are durable, which they never become there. The group is rolled back instead, and the node
//! releases its shards. Its clients still have all that was not acknowledged, so `journal` sets lose nothing.

use super::{Context, Group, Groups};
use crate::placement::{Member, Placement, Planning};
use crate::rules::Rules;
use ringfleet_abi::{Incarnation, SetId};
use ringfleet_control::{Cordon, CordonMode, Durability};

impl Group {
    /// The node with a problem, if there is only one. With more, the store itself may have failed.
    pub(super) fn lone_troubled<'a>(&self, placement: &'a Placement) -> Option<&'a Member> {
        let incarnation = self.problems.keys().next().filter(|_| self.problems.len() == 1)?;
        placement.members().live(Incarnation(*incarnation))
    }

    /// Whether a rollback loses nothing that was acknowledged.
    pub(super) fn is_all_journaled(&self, placement: &Placement) -> bool {
        self.records(placement).all(|set| set.definition.durability == Durability::Journal)
    }

    /// The incarnation that may be evacuated now, and how many of the group's shards it has.
    pub(super) fn evacuee(&self, planning: Planning<'_>, rules: Rules) -> Option<(u64, u32)> {
        let placement = planning.placement();
        let member = self.lone_troubled(placement)?;
        let is_drained = member.placement.cordons.contains(&Cordon { device: None, mode: CordonMode::Drain });
        if rules < Rules::V3 || !is_drained || self.is_recovering() || !self.is_all_journaled(placement) {
            return None;
        }
        let shards = *self.owners(placement).shards.get(&member.incarnation)?;
        let has_room = planning.drain_status(&member.name, None).is_ok_and(|status| status.stuck == 0);
        has_room.then_some((member.incarnation, shards))
    }
}

impl Groups {
    pub(crate) fn may_evacuate(&self, name: &str, incarnation: u64, planning: Planning<'_>, rules: Rules) -> bool {
        self.get(name).and_then(|group| group.evacuee(planning, rules)).is_some_and(|(due, _)| due == incarnation)
    }

    /// Call it only if [`Self::may_evacuate`].
    pub(crate) fn evacuate(&mut self, name: &str, incarnation: u64, cx: &mut Context<'_>) {
        let member = cx.placement.members().live(Incarnation(incarnation));
        let (Some(group), Some(member)) = (self.by_name.get_mut(name), member) else { return };
        let cause = format!("node {} was drained and could not write to the store", member.name);
        let resident = group.sets.iter().flat_map(|&set| cx.placement.shards().resident(SetId(set)));
        let own: Vec<_> = resident.filter(|(_, owner)| owner.incarnation == incarnation).collect();
        // C2: they get their next owner only when this one has let go of them.
        own.into_iter().for_each(|(shard, _)| cx.placement.release_shard(cx.index, shard, cx.changes));
        group.roll_back(cx.index, cause);
    }
}
