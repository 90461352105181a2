//! The members of a node's devices, and their generations (C2, C10). `node::lost` explains how a loss is handled.

use std::ops::Range;

use ringfleet_abi::{DeviceIndex, ShardId, WorkerIndex};
use ringfleet_control::NodeView;
use ringfleet_proto::now::Now;

use super::{DeviceState, HANDOVER_NS, Placed, Residence, Resident};
use crate::action::Action;
use crate::config::DeviceConfig;
use crate::effects::Effects;
use crate::ledger::DeviceAccount;
use crate::worker_queue::WorkerQueue;

/// The unit that is lost and comes back as a whole: a device, as coordinators know it.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) device: DeviceIndex,
    /// The member's workers among those of its device.
    workers: Range<u16>,
    /// The number of the member's latest start within this incarnation, from 1.
    generation: u32,
    /// Whether that generation is running. If not, it was lost.
    is_present: bool,
    /// The generation that the view in use shows as up; 0 if there is none.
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
                is_present: true,
                in_view: 0,
                report_ns: None,
            }));
        }
        all
    }

    /// Whether the member is running, and the view in use has its current generation.
    fn takes_shards(&self) -> bool {
        self.is_present && self.in_view == self.generation
    }

    /// Whether the shards that the view places on the member belong to a generation that is lost.
    pub(super) fn is_stale(&self) -> bool {
        !self.takes_shards()
    }
}

impl Residence {
    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// The devices that are not lost as a whole.
    pub fn devices_here(&self) -> Vec<DeviceIndex> {
        (0..)
            .map(DeviceIndex)
            .zip(&self.devices)
            .filter(|(_, port)| port.is_present)
            .map(|(device, _)| device)
            .collect()
    }

    pub fn device_of(&self, member: usize) -> Option<DeviceIndex> {
        Some(self.members.get(member)?.device)
    }

    /// A member's worker, as its device numbers it.
    pub fn worker_of(&self, member: usize, nth: u16) -> Option<(DeviceIndex, WorkerIndex)> {
        let member = self.members.get(member)?;
        Some((member.device, WorkerIndex(member.workers.clone().nth(nth.into())?)))
    }

    /// Whether the member is here, and the view has its current generation.
    pub fn takes_shards(&self, member: usize) -> bool {
        self.members.get(member).is_some_and(Member::takes_shards)
    }

    /// Whether every member takes shards.
    pub fn has_all_members(&self) -> bool {
        self.members.iter().all(Member::takes_shards)
    }

    /// Whether a shard of this node is placed on a member that has been lost since.
    pub fn is_on_lost(&self, placed: &Placed) -> bool {
        self.members.get(placed.member).is_some_and(Member::is_stale)
    }

    /// Marks a member as lost. Returns its workers.
    pub fn mark_lost(&mut self, member: usize) -> Range<u16> {
        let member = &mut self.members[member];
        assert!(member.is_present, "C2: a device is lost once");
        (member.is_present, member.report_ns) = (false, None);
        member.workers.clone()
    }

    /// Begins the wait for the clocks that precedes the report of a loss (C6).
    pub fn mark_closed(&mut self, member: usize, now: Now) {
        self.members[member].report_ns = Some(now.mono_ns + HANDOVER_NS);
    }

    /// Begins a lost member's next generation. Returns its workers.
    pub fn mark_back(&mut self, member: usize, now: Now) -> Range<u16> {
        let member = &mut self.members[member];
        assert!(!member.is_present, "C2: only a device that was lost comes back");
        (member.is_present, member.generation) = (true, member.generation + 1);
        member.report_ns.get_or_insert(now.mono_ns);
        member.workers.clone()
    }

    /// The shards on a member, with their slots.
    pub fn residents_of(&self, member: usize) -> Vec<(u32, Resident)> {
        let of_it =
            |(slot, resident): (u32, &Option<Resident>)| Some((slot, resident.filter(|it| it.member == member)?));
        (0..).zip(&self.residents).filter_map(of_it).collect()
    }

    /// Forgets a shard of a lost member, whose queues have been given up.
    pub fn drop_lost(&mut self, slot: u32, resident: Resident, effects: &mut Effects) {
        self.begin_release(slot, false, effects);
        self.drop_resident(slot, Resident { outstanding: 0, ..resident });
    }

    /// Forgets all that a device was told. Returns its account.
    pub fn reset_device(&mut self, device: DeviceIndex, is_present: bool) -> DeviceAccount {
        let port = &mut self.devices[usize::from(device.0)];
        let fresh = DeviceState { is_present, ..DeviceState::new(&port.config) };
        std::mem::replace(port, fresh).account
    }

    /// Gives a lost member new queues. Returns how many messages its workers had finished.
    pub fn reset_queues(&mut self, member: usize) -> u64 {
        let capacity = self.devices[usize::from(self.members[member].device.0)].config.ingress_capacity;
        let renew = |queue: &mut WorkerQueue| std::mem::replace(queue, WorkerQueue::new(capacity)).messages_done;
        self.workers_of(member).iter_mut().map(renew).sum()
    }

    /// Whether any member of any device is here.
    pub fn has_workers(&self) -> bool {
        self.members.iter().any(|member| member.is_present)
    }

    pub fn member_at(&self, device: DeviceIndex, nth: u16) -> usize {
        assert!(nth < self.devices[usize::from(device.0)].config.members, "C2: a member that its device has");
        self.members.partition_point(|member| member.device.0 < device.0) + usize::from(nth)
    }

    pub fn workers_of(&mut self, member: usize) -> &mut [WorkerQueue] {
        let Member { device, workers, .. } = &self.members[member];
        &mut self.devices[usize::from(device.0)].workers[workers.start.into()..workers.end.into()]
    }

    /// Notes which generation of each member of this node a view shows as up.
    pub(super) fn adopt_devices(&mut self, view: &NodeView) {
        let own = view.members.iter().find(|member| member.incarnation == self.incarnation);
        for (member, seen) in self.members.iter_mut().zip(own.iter().flat_map(|node| &node.devices)) {
            member.in_view = if seen.up { seen.generation } else { 0 };
        }
    }

    /// Whether the view in use has this shard on a member of this device that is gone.
    pub fn is_lost_in(&self, device: DeviceIndex, shard: ShardId) -> bool {
        let placed = self.placement.of(shard).filter(|placed| placed.incarnation == self.incarnation);
        let member = placed.and_then(|placed| self.members.get(placed.member));
        member.is_some_and(|member| member.device == device && !member.takes_shards())
    }

    /// Whether the view in use has a shard on a device of this node that is gone.
    pub(super) fn is_stranded(&self) -> bool {
        let incarnation = self.incarnation;
        !self.has_all_members()
            && self.placement.iter().any(|(_, placed)| placed.incarnation == incarnation && self.is_on_lost(placed))
    }

    /// Tells the coordinator of losses and returns, as soon as the next owners of what was lost may begin.
    pub(super) fn report_devices(&mut self, now: Now, effects: &mut Effects) {
        for at in 0..self.members.len() {
            if self.report_due_ns(at).is_some_and(|due_ns| due_ns <= now.mono_ns) {
                let Member { generation, is_present: up, .. } = self.members[at];
                self.members[at].report_ns = None;
                effects.push(Action::ReportDevice { device: DeviceIndex(at as u16), generation, up });
            }
        }
    }

    fn report_due_ns(&self, member: usize) -> Option<u64> {
        let report_ns = self.members[member].report_ns.filter(|_| !self.is_leaving_with(member))?;
        Some(report_ns.max(self.quiet_ns))
    }

    /// When [`Residence::report_devices`] has something to do by the clock alone.
    pub(super) fn devices_due_ns(&self) -> Option<u64> {
        (0..self.members.len()).filter_map(|member| self.report_due_ns(member)).min()
    }
}
