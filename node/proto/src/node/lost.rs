//! Devices that are lost while their node lives, and that come back (C2, C3, C4, C6, C7, C9, C10).
//!
//! ```text
//!   here, g --device_lost--> gone, g --nothing of it under way--> ReportDevice{g, down}
//!                             |                                        |
//!                             +---------------device_back--------------+
//!                                             v
//!                                        here, g + 1 --nothing of g under way--> ReportDevice{g + 1, up}
//!                                                    --a view that has it--> takes shards
//! ```
//! The shell calls [`NodeProto::device_lost`] when a device is gone and everything that it had published was handed over; it takes nothing
//! more from it. So the device does nothing any more that anybody takes notice of, and what is left is what it had done before:
//!
//! * **Its shards (C2).** They are forgotten at once, without a release. Whoever sends to them is told `Moved`, and waits for a view in
//!   which they have another epoch. Nothing is assigned to the place of a lost device before a view has the generation that is there.
//! * **What was accepted for them (C3, C4, C7).** What no worker was done with is not acknowledged, and its filters are gone: by the new
//!   epoch every sender's channel breaks, and it is told what may have been executed. What clients sent counts as lost here, what nodes
//!   sent counts as lost there.
//! * **What they had sent (C3, C6).** Their actors go on elsewhere, empty, as soon as the coordinator knows; what they send there must
//!   not overtake what they sent here, and must have higher stamps. So the loss is reported as a release is (`leaving`): after everything
//!   has been handled, or was reported lost, and not before every clock is past every stamp given here.
//! * **Bounds (C9, C10).** Receivers are waited for no longer than [`LOST_MS_MAX`]. Then the channels in which something waits are broken,
//!   with all in them that may have been executed, also of other devices. A frame that is under way then may still arrive, but is refused
//!   when the lease has ended under which it was sent: so until then this node reports no loss and no release, of whichever device. That is
//!   as long as a lost node takes. What was sent to shards that are lost with the same device, or with another one of this node, is given up
//!   at once: nobody would take it. (A receiver that had accepted such a message and is even further behind may handle it after the
//!   successor's, as with a lost node and with [`OPEN_MS_MAX`](super::leaving::OPEN_MS_MAX).)
//!
//! The node's other devices go on meanwhile: their shards, their channels and their queues are not touched.
//!
//! **Members.** Of a device that several GPUs form each may be lost by itself, and is a device to the coordinators; any other device is its
//! own only member. All of the above holds for each. The rest of its device goes on and is told routes that lead away from it. Its peers may
//! take what it has sent them until they have closed their rings: the wait for the clocks begins then (C2, C3, C6).
//!
//! Deliberately absent: a loss that is taken back. A device that is here again is another one, which knows nothing.

use std::ops::Range;

use ringfleet_abi::{DeviceIndex, LostReason, ShardId, WorkerIndex};

use super::leaving::HANDOVER_NS;
use super::residence::{Resident, State};
use super::worker::WorkerQueue;
use super::{DeviceConfig, DevicePort, NodeProto};
use crate::action::Action;
use crate::control::NodeView;
use crate::now::Now;

/// How long the report of a lost device waits for its messages to be handled.
pub(super) const LOST_MS_MAX: u64 = 1_000;

/// What the agent has given to one device and taken from it, in messages: with the counters of its workers it says what was lost with it
/// (C7).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviceAccount {
    /// Messages that its workers were done with: the device's part of [`crate::Ledger::ingress_done`].
    pub ingress_done: u64,
    /// Messages that were taken from its egress: its part of [`crate::Ledger::egress_in`].
    pub egress_in: u64,
    /// Its part of [`crate::Ledger::timers_captured`].
    pub timers_captured: u64,
    /// Its part of [`crate::Ledger::timers_restored`].
    pub timers_restored: u64,
}

impl DeviceAccount {
    /// Adds another device's.
    pub fn add(&mut self, other: &Self) {
        self.ingress_done += other.ingress_done;
        self.egress_in += other.egress_in;
        self.timers_captured += other.timers_captured;
        self.timers_restored += other.timers_restored;
    }
}

/// What is lost and comes back as one: a device, as coordinators know it.
#[derive(Debug)]
pub(super) struct Member {
    pub device: DeviceIndex,
    /// Its workers among those of its device.
    workers: Range<u16>,
    /// Its start within this incarnation, from 1; of the last one while none is here.
    generation: u32,
    /// Whether that one is here. If not, it was lost.
    here: bool,
    /// The generation that is up by the view in use; 0: none.
    in_view: u32,
    /// When the coordinator is told of the last loss or return, at the earliest; `None`: it knows, or the loss is not complete.
    report_ns: Option<u64>,
}

impl Member {
    pub(super) fn all_of(devices: &[DeviceConfig]) -> Vec<Self> {
        let mut all = Vec::new();
        for (device, config) in (0..).map(DeviceIndex).zip(devices) {
            assert!(config.members > 0 && config.workers.is_multiple_of(config.members), "C9: members are alike");
            let each = config.workers / config.members;
            let workers = (0..config.members).map(|nth| nth * each..(nth + 1) * each);
            all.extend(workers.map(|workers| Self {
                device,
                workers,
                generation: 1,
                here: true,
                in_view: 0,
                report_ns: None,
            }));
        }
        all
    }

    /// Whether what the view in use has here is of the generation that is here.
    pub(super) fn takes_shards(&self) -> bool {
        self.here && self.in_view == self.generation
    }

    /// One of its workers, as its device numbers it.
    pub(super) fn worker(&self, nth: u16) -> Option<(DeviceIndex, WorkerIndex)> {
        Some((self.device, WorkerIndex(self.workers.clone().nth(nth.into())?)))
    }
}

impl NodeProto {
    /// A device with one member is gone with everything that was on it. All that it had published must have been handed over, and nothing
    /// of it may be afterwards.
    pub fn device_lost(&mut self, now: Now, device: DeviceIndex) -> DeviceAccount {
        self.now = now;
        let (at, member) = (usize::from(device.0), self.member_at(device, 0));
        assert!(self.config.devices[at].members == 1, "C2: members are lost one by one");
        self.vacate(member);
        // What it has not been told yet is not for its successor.
        self.actions.retain(|action| !matches!(action, Action::Device { device: of, .. } | Action::Restore { device: of, .. } if *of == device));
        let gone = DevicePort { here: false, ..DevicePort::new(&self.config.devices[at]) };
        let account = std::mem::replace(&mut self.devices[at], gone).account;
        self.go_on_without();
        self.member_closed(now, device, 0);
        account
    }

    /// A member of a device is gone with everything that was on it, and nothing more of it will be handed over. Gives the messages that its
    /// workers were done with (C7).
    pub fn member_lost(&mut self, now: Now, device: DeviceIndex, nth: u16) -> u64 {
        self.now = now;
        let member = self.member_at(device, nth);
        self.vacate(member);
        let capacity = self.config.devices[usize::from(device.0)].ingress_capacity;
        let renew = |queue: &mut WorkerQueue| std::mem::replace(queue, WorkerQueue::new(capacity)).messages_done;
        let done = self.workers_of(member).iter_mut().map(renew).sum();
        self.go_on_without();
        done
    }

    /// The peers of a lost member take nothing more from it.
    pub fn member_closed(&mut self, now: Now, device: DeviceIndex, nth: u16) {
        self.now = now;
        let member = self.member_at(device, nth);
        self.members[member].report_ns = Some(now.mono_ns + HANDOVER_NS);
        self.report_left();
    }

    /// A new device, of the same size, has taken the place of one that was lost.
    pub fn device_back(&mut self, now: Now, device: DeviceIndex) {
        self.now = now;
        let at = usize::from(device.0);
        self.devices[at] = DevicePort::new(&self.config.devices[at]);
        self.tell_lease(device);
        self.tell_sets();
        self.commit_routes();
        self.member_back(now, device, 0);
    }

    /// A new member has taken the place of one that was closed. Its device tells it what the others know.
    pub fn member_back(&mut self, now: Now, device: DeviceIndex, nth: u16) {
        self.now = now;
        let at = self.member_at(device, nth);
        let member = &mut self.members[at];
        assert!(!member.here, "C2: only a device that was lost comes back");
        (member.here, member.generation) = (true, member.generation + 1);
        member.report_ns.get_or_insert(now.mono_ns);
        self.reset_flow(device, self.members[at].workers.clone());
        self.report_left();
    }

    /// Whether any member of any device is here.
    #[must_use]
    pub fn has_workers(&self) -> bool {
        self.members.iter().any(|member| member.here)
    }

    fn member_at(&self, device: DeviceIndex, nth: u16) -> usize {
        assert!(nth < self.config.devices[usize::from(device.0)].members, "C2: a member that its device has");
        self.members.partition_point(|member| member.device.0 < device.0) + usize::from(nth)
    }

    pub(super) fn workers_of(&mut self, member: usize) -> &mut [WorkerQueue] {
        let Member { device, workers, .. } = &self.members[member];
        &mut self.devices[usize::from(device.0)].workers[workers.start.into()..workers.end.into()]
    }

    /// Forgets the shards of a member that is gone, and what was accepted for them.
    fn vacate(&mut self, member: usize) {
        assert!(self.members[member].here, "C2: a device is lost once");
        (self.members[member].here, self.members[member].report_ns) = (false, None);
        self.reset_flow(self.members[member].device, self.members[member].workers.clone());
        self.give_up_pending(member, LostReason::ShardRestarted);
        self.topics.note_loss();
        let Self { inbound, resident_of, residents, .. } = self;
        let resident = |shard| resident_of.of(shard).and_then(|slot| residents[slot.checked_sub(1)? as usize]);
        // A migration keeps the filters of its shard, which may yet resume on another device.
        let is_gone = |resident: Resident| resident.member == member && resident.state != State::Paused;
        inbound.forget_shards(|shard| resident(shard).is_some_and(is_gone));
        let mut shards = Vec::new();
        for slot in 0..self.residents.len() as u32 {
            if let Some(mut resident) = self.residents[slot as usize].filter(|resident| resident.member == member) {
                if resident.state == State::Paused {
                    self.migration_lost(resident.shard);
                }
                self.begin_release(slot, false);
                resident.outstanding = 0;
                self.drop_resident(slot, resident);
                shards.push((resident.shard, resident.epoch));
            }
        }
        self.leave_with(member, &shards);
    }

    /// Does what waited for shards that were lost.
    fn go_on_without(&mut self) {
        self.remove_sets();
        self.commit_routes();
        self.report_left();
        self.report_applied();
    }

    /// Which devices of this node are up by a view.
    pub(super) fn see_devices(&mut self, view: &NodeView) {
        let own = view.members.iter().find(|member| member.incarnation == self.config.incarnation.0);
        for (member, seen) in self.members.iter_mut().zip(own.iter().flat_map(|node| &node.devices)) {
            member.in_view = if seen.up { seen.generation } else { 0 };
        }
    }

    /// Whether the view in use has this shard on a member of this device that is gone.
    pub(super) fn is_lost_in(&self, device: DeviceIndex, shard: ShardId) -> bool {
        let placed = self.placement.of(shard).filter(|placed| placed.incarnation == self.config.incarnation.0);
        let member = placed.and_then(|placed| self.members.get(placed.member));
        member.is_some_and(|member| member.device == device && !member.takes_shards())
    }

    /// Whether the view in use has a shard on a device of this node that is gone.
    pub(super) fn is_stranded(&self) -> bool {
        let incarnation = self.config.incarnation.0;
        !self.members.iter().all(Member::takes_shards)
            && self
                .placement
                .iter()
                .any(|(_, placed)| placed.incarnation == incarnation && placed.is_on_lost(&self.members))
    }

    /// Tells the coordinator of losses and returns, as soon as the next owners of what was lost may begin.
    pub(super) fn report_devices(&mut self) {
        for at in 0..self.members.len() {
            if self.report_due_ns(at).is_some_and(|due_ns| due_ns <= self.now.mono_ns) {
                let Member { generation, here: up, .. } = self.members[at];
                self.members[at].report_ns = None;
                self.actions.push_back(Action::ReportDevice { device: DeviceIndex(at as u16), generation, up });
            }
        }
    }

    fn report_due_ns(&self, member: usize) -> Option<u64> {
        let report_ns = self.members[member].report_ns.filter(|_| !self.is_leaving_with(member))?;
        Some(report_ns.max(self.quiet_ns))
    }

    /// When [`NodeProto::report_devices`] has something to do by the clock alone.
    pub(super) fn devices_due_ns(&self) -> Option<u64> {
        (0..self.members.len()).filter_map(|member| self.report_due_ns(member)).min()
    }
}
