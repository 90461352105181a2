//! A cut by [shadow](ringfleet_abi::shadow) (C5): the devices halt, copy the group in their own memory, and run on while that is read.
//!
//! Routes stay as they are, and messages between workers stay where they are: the shadow has a copy of them. The cut waits only for what
//! its duplicate filters call handled, and for what the workers have sent to egress, which the channels must have.

use ringfleet_abi::{Control, DeviceIndex, SetId, ShadowStep, ShardId};
use ringfleet_control::durability::GroupEvent;
use ringfleet_proto::now::NS_PER_MS;

use super::{Context, Durable, Group, Phase};
use crate::jobs::ShadowCut;
use crate::limits::INGRESS_TIMEOUT_MS;

/// How long a cut waits for workers to finish what was accepted. The node sets the rest aside well before that (`backlog`).
const SETTLE_MS: u64 = 6 * INGRESS_TIMEOUT_MS;
/// How long a cut then waits for the workers to halt. After either timeout it drains the devices instead.
const HALT_TIMEOUT_MS: u64 = 250;
/// The timeout of the halt for a final cut. A halt waits for one slow handler, and a drain for one in each of its steps.
const FINAL_HALT_TIMEOUT_MS: u64 = 5_000;

/// A shadow that this node has asked its devices for, and not dropped.
#[derive(Debug)]
pub(super) struct Shadow {
    ticket: u64,
    prefix: String,
    checkpoint: u64,
    devices: Vec<DeviceIndex>,
    /// The step that was last given to all of them, and those that have not answered it.
    step: ShadowStep,
    unanswered: Vec<DeviceIndex>,
    is_refused: bool,
    is_lost: bool,
}

impl Shadow {
    fn give(&mut self, step: ShadowStep, cx: &mut Context<'_>) {
        let control = Control::Shadow { ticket: self.ticket, step };
        self.devices.iter().for_each(|&device| cx.residence.submit(device, control, cx.effects));
        (self.step, self.unanswered) = (step, self.devices.clone());
    }

    fn halts(&self) -> bool {
        matches!(self.step, ShadowStep::Halt | ShadowStep::Copy)
    }

    fn discard(mut self, cx: &mut Context<'_>) {
        if self.halts() {
            self.give(ShadowStep::Proceed, cx);
        }
        self.give(ShadowStep::Drop, cx);
    }

    fn is_wanted_by(&self, group: &Group) -> bool {
        let is_current = group.view.prefix == self.prefix && group.view.cutting && group.view.cut == self.checkpoint;
        is_current && (!self.halts() || matches!(group.phase, Phase::Shadowing(_)))
    }
}

/// The next step of a cut by shadow.
pub(super) enum Next {
    Wait,
    Enter(Phase),
    /// The devices have copied, and are told to proceed. Nothing that they send from now on has reached the channels.
    Record(ShadowCut),
    /// The cut drains the devices instead, for this reason.
    Drain(&'static str),
}

impl Durable {
    pub fn set_shadows(&mut self, are_used: bool) {
        self.uses_shadows = are_used;
    }

    /// Whether devices stand still for a copy of their rings.
    pub fn is_halting(&self) -> bool {
        self.shadows.iter().any(Shadow::halts)
    }

    /// Halts the group's devices once they have handled all that was accepted for it. A node has one halt at a time.
    pub(super) fn settle(&mut self, group: &Group, since_ns: u64, cx: &mut Context<'_>) -> Next {
        let is_settled = |&shard: &ShardId| {
            cx.residence.resident(shard).is_some_and(|(_, it)| it.outstanding == 0 && it.gate_until.is_none())
        };
        // Messages that a device is returning are neither in its rings nor in a channel.
        if self.is_halting() || cx.residence.is_any_returning() || !group.shards.iter().all(is_settled) {
            let is_late = self.has_passed(cx.now, since_ns + SETTLE_MS * NS_PER_MS);
            return if is_late { Next::Drain("workers did not finish their input in time") } else { Next::Wait };
        }
        self.last_ticket += 1;
        let mut shadow = Shadow {
            ticket: self.last_ticket,
            prefix: group.view.prefix.clone(),
            checkpoint: group.view.cut,
            devices: cx.devices_of(&group.shards),
            step: ShadowStep::Halt,
            unanswered: Vec::new(),
            is_refused: false,
            is_lost: false,
        };
        shadow.give(ShadowStep::Halt, cx);
        self.shadows.push(shadow);
        Next::Enter(Phase::Shadowing(cx.now.mono_ns))
    }

    /// Follows the devices' answers from the halt to the copy.
    pub(super) fn follow_shadow(&mut self, group: &Group, since_ns: u64, cx: &mut Context<'_>) -> Next {
        let Some(at) = self.shadows.iter().position(|shadow| shadow.halts() && shadow.is_wanted_by(group)) else {
            return Next::Drain("its shadow was dropped");
        };
        let timeout_ms = if group.is_closing() { FINAL_HALT_TIMEOUT_MS } else { HALT_TIMEOUT_MS };
        let shadow = &mut self.shadows[at];
        let reason = if shadow.is_refused || shadow.is_lost {
            "a device has no room for a copy, is in safe mode, or has lost a GPU"
        } else if shadow.step == ShadowStep::Halt && shadow.unanswered.is_empty() {
            group.view.sets.iter().for_each(|&set| shadow.give(ShadowStep::Include(SetId(set)), cx));
            shadow.give(ShadowStep::Copy, cx);
            return Next::Wait;
        } else if shadow.unanswered.is_empty() {
            shadow.give(ShadowStep::Proceed, cx);
            let home = |&shard: &ShardId| Some((shard, cx.residence.resident(shard)?.1.device));
            let keys = |&set: &u16| cx.residence.set(SetId(set)).map(|it| (SetId(set), (it.keys, it.shards)));
            let (homes, sets) = (group.shards.iter().filter_map(home), group.view.sets.iter().filter_map(keys));
            return Next::Record(ShadowCut { ticket: shadow.ticket, homes: homes.collect(), sets: sets.collect() });
        } else if shadow.step == ShadowStep::Halt && self.has_passed(cx.now, since_ns + timeout_ms * NS_PER_MS) {
            "workers did not halt in time"
        } else {
            return Next::Wait;
        };
        self.shadows.remove(at).discard(cx);
        Next::Drain(reason)
    }

    pub(super) fn shadow_answered(&mut self, device: DeviceIndex, ticket: u64, step: ShadowStep, is_done: bool) {
        if let Some(shadow) = self.shadows.iter_mut().find(|shadow| (shadow.ticket, shadow.step) == (ticket, step)) {
            shadow.unanswered.retain(|&other| other != device);
            shadow.is_refused |= !is_done;
        }
    }

    /// Asks a device for a part of a shadow. Returns false if the shadow is gone.
    pub fn read_shadow(&self, ticket: u64, device: DeviceIndex, shard: Option<ShardId>, cx: &mut Context<'_>) -> bool {
        let is_kept = self.shadows.iter().any(|shadow| shadow.ticket == ticket && !shadow.is_lost);
        if is_kept {
            cx.residence.submit(device, Control::Shadow { ticket, step: ShadowStep::Read(shard) }, cx.effects);
        }
        is_kept
    }

    pub fn drop_shadow(&mut self, ticket: u64, cx: &mut Context<'_>) {
        self.shadows.extract_if(.., |shadow| shadow.ticket == ticket).for_each(|shadow| shadow.discard(cx));
    }

    /// Marks the shadows on a device as lost, because one of its members is gone.
    pub fn lose_shadows_on(&mut self, device: DeviceIndex) {
        self.shadows.iter_mut().for_each(|shadow| shadow.is_lost |= shadow.devices.contains(&device));
    }

    /// Drops the shadows of cuts that have ended, and fails the checkpoint of one that was lost before it was read.
    pub(super) fn drop_ended_shadows(&mut self, cx: &mut Context<'_>) {
        for shadow in std::mem::take(&mut self.shadows) {
            match self.groups.iter_mut().find(|group| shadow.is_wanted_by(group)) {
                Some(group) if shadow.is_lost => {
                    let reason = "a device was lost before its copy was read".to_owned();
                    self.jobs.push_back(group.report(GroupEvent::Failed { checkpoint: shadow.checkpoint, reason }));
                    group.upload = None;
                    shadow.discard(cx);
                }
                Some(_) => self.shadows.push(shadow),
                None => shadow.discard(cx),
            }
        }
    }
}
