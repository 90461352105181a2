//! Holds a node that keeps failing back from shards, from [`Rules::V3`] on: each of its crashes would roll a group back, or empty shards.
//!
//! The log counts a node's losses, and the leader times their consequences. A hold yields whenever shards have no other place.

use super::balancer::{SECOND_NS, Timers};
use super::{Member, MemberState, Members, Obstacle, PlacementCommand, Planning, SetRecord};
use crate::rules::Rules;

/// The hold after the second loss. It doubles with each further one.
const HOLD_FIRST_NS: u64 = 30 * SECOND_NS;
const DOUBLINGS_MAX: u32 = 4;
/// How long a node must run without a hold for its losses to be forgotten.
const FORGET_NS: u64 = 600 * SECOND_NS;

record! {
    /// How often a node's lease has expired since it last ran for long, or stopped in order.
    #[derive(Copy, PartialOrd, Ord)]
    pub(super) struct Losses {
        count: u32,
        is_held: bool,
    }
}

impl Member {
    /// The losses that its next incarnation starts with.
    pub(super) fn losses_after_restart(&self, rules: Rules) -> Option<Losses> {
        let count = self.placement.losses.map_or(1, |losses| losses.count.saturating_add(1));
        (rules >= Rules::V3 && self.state == MemberState::Lost).then_some(Losses { count, is_held: count >= 2 })
    }

    /// How often it was lost, if it is held back for that.
    pub(crate) fn held_after(&self) -> Option<u32> {
        self.placement.losses.filter(|losses| losses.is_held && self.is_alive()).map(|losses| losses.count)
    }
}

impl super::NodePlacement {
    pub(super) fn end_hold(&mut self) {
        self.losses.iter_mut().for_each(|losses| losses.is_held = false);
    }
}

impl Planning<'_> {
    /// The hold on a node, if a node without one could take the set instead.
    pub(super) fn hold(&self, set: &SetRecord, member: &Member) -> Option<Obstacle<'static>> {
        let losses = member.held_after()?;
        let is_open =
            |other: &Member| other.devices.iter().any(|device| self.obstacle(set, other, device.index).is_none());
        self.members
            .alive()
            .any(|other| other.held_after().is_none() && is_open(other))
            .then_some(Obstacle::Held { losses })
    }

    /// The nodes whose holds keep these sets from a device.
    pub(super) fn held_from(&self, sets: &[u16]) -> Vec<u32> {
        let is_kept_from = |member: &Member, set: &u16| {
            let mut obstacles =
                member.devices.iter().map(|device| self.obstacle(&self.sets[*set], member, device.index));
            obstacles.any(|obstacle| matches!(obstacle, Some(Obstacle::Held { .. })))
        };
        let held = self.members.alive().filter(|member| member.held_after().is_some());
        let needed = held.filter(|member| sets.iter().any(|set| is_kept_from(member, set)));
        needed.map(|member| member.node).collect()
    }
}

/// The leader's timers for holds.
#[derive(Debug, Default)]
pub(super) struct HoldTimers(Timers<(u64, Losses)>);

impl HoldTimers {
    pub(super) fn next(&mut self, members: &Members, now_ns: u64) -> Option<PlacementCommand> {
        let lost = members.alive().filter_map(|member| Some((member.incarnation, member.placement.losses?)));
        self.0.ages(now_ns, lost).find_map(|((incarnation, losses), age_ns)| {
            if losses.is_held {
                let hold_ns = HOLD_FIRST_NS << losses.count.saturating_sub(2).min(DOUBLINGS_MAX);
                (age_ns >= hold_ns).then_some(PlacementCommand::EndHold { incarnation })
            } else {
                (age_ns >= FORGET_NS).then_some(PlacementCommand::ForgetLosses { incarnation })
            }
        })
    }
}
