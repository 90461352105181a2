//! The life cycle of a resident shard: assignment, pause and release (C2, C8). The parent module has the state diagram.

use ringfleet_abi::{Control, DeviceIndex, Epoch, RouteTarget, ShardId, WorkerIndex};
use ringfleet_proto::durable::ShardImage;
use ringfleet_proto::now::Now;
use ringfleet_proto::outbound::Outbound;

use super::{Placed, Residence, Resident, State};
use crate::action::{Action, RestoreTimers};
use crate::effects::Effects;
use crate::inbound::Inbound;

impl Residence {
    /// Takes the next step of one shard towards what the view says. Returns its slot if it leaves unannounced: the caller must then
    /// send its queued messages back.
    #[must_use]
    pub fn reconcile(
        &mut self,
        shard: ShardId,
        is_migrating: bool,
        is_recovering: bool,
        effects: &mut Effects,
    ) -> Option<u32> {
        let placed = self.placement.of(shard).copied().unwrap_or_default();
        let is_own = placed.incarnation == self.incarnation;
        let slot = self.resident_of.of(shard).copied().unwrap_or(0);
        let Some(slot) = slot.checked_sub(1) else {
            // A shard that lived on a lost device is settled by the report of that loss.
            if !is_own || self.is_on_lost(&placed) || is_migrating {
                return None;
            }
            if placed.resident && !is_recovering {
                self.assign(shard, placed, effects);
            } else if placed.releasing {
                self.report_never_assigned(shard, placed.epoch, effects);
            }
            return None;
        };
        let resident = self.at(slot)?;
        let stays = is_own && placed.resident && placed.epoch == resident.epoch;
        if stays || !matches!(resident.state, State::Assigning | State::Opening { .. } | State::Live) {
            return None;
        }
        let report = is_own && placed.releasing && placed.epoch == resident.epoch;
        self.begin_release(slot, report, effects);
        (!report).then_some(slot)
    }

    fn assign(&mut self, shard: ShardId, placed: Placed, effects: &mut Effects) {
        let Some((device, worker)) = self.worker_of(placed.member, placed.worker) else {
            let device = DeviceIndex(placed.member as u16);
            effects.push(Action::AssignFailed { device, shard, epoch: placed.epoch });
            return;
        };
        self.devices[usize::from(device.0)].assigning += 1;
        self.add_resident(shard, placed.epoch, placed.member, (device, worker), State::Assigning, effects);
    }

    /// Assigns a shard to a worker.
    pub fn add_resident(
        &mut self,
        shard: ShardId,
        epoch: Epoch,
        member: usize,
        (device, worker): (DeviceIndex, WorkerIndex),
        state: State,
        effects: &mut Effects,
    ) {
        let device_epoch = self.next_device_epoch(shard, epoch);
        let resident = Resident {
            shard,
            device,
            member,
            worker,
            epoch,
            device_epoch,
            state,
            outstanding: 0,
            gate_until: None,
            routed: false,
            was_given_timers: false,
            report: false,
        };
        let slot = match self.residents_free.pop() {
            Some(slot) => {
                self.residents[slot as usize] = Some(resident);
                slot
            }
            None => {
                self.residents.push(Some(resident));
                (self.residents.len() - 1) as u32
            }
        };
        if let Some(of) = self.resident_of.of_mut(shard) {
            *of = slot + 1;
        }
        self.end_holds(device, effects);
        let port = &mut self.devices[usize::from(device.0)];
        port.workers[usize::from(worker.0)].shards += 1;
        self.submit(device, Control::Assign { shard, epoch: device_epoch, worker }, effects);
    }

    /// Assigns a paused shard that its device has released to the same worker.
    pub fn assign_again(&mut self, shard: ShardId, effects: &mut Effects) {
        let Some((slot, resident)) = self.resident(shard) else { return };
        self.reserve_device_epoch(shard, resident.device_epoch);
        let epoch = self.next_device_epoch(shard, resident.device_epoch);
        self.residents[slot as usize] = Some(Resident { device_epoch: epoch, ..resident });
        self.submit(resident.device, Control::Assign { shard, epoch, worker: resident.worker }, effects);
    }

    /// The shards of a set that the view has on this node.
    pub fn own_shards(&self, set: ringfleet_abi::SetId) -> Vec<ShardId> {
        let is_own =
            |shard: &ShardId| self.placed(*shard).is_some_and(|it| it.resident && it.incarnation == self.incarnation);
        let shards = 0..self.set(set).map_or(0, |it| it.shards);
        shards.map(|index| ShardId::new(set, ringfleet_abi::ShardIndex(index))).filter(is_own).collect()
    }

    /// The epoch under which a device gets a shard. Devices accept each epoch once, and aborted migrations use some up.
    fn next_device_epoch(&mut self, shard: ShardId, epoch: Epoch) -> Epoch {
        let Some(last) = self.device_epochs.get_mut(&shard) else { return epoch };
        *last = epoch.max(last.next());
        *last
    }

    /// Turns the routes away from a shard that is not to stay.
    pub(super) fn begin_release(&mut self, slot: u32, report: bool, effects: &mut Effects) {
        let Some(mut resident) = self.residents[slot as usize] else { return };
        match resident.state {
            State::Assigning => self.devices[usize::from(resident.device.0)].assigning -= 1,
            State::Opening { .. } => self.devices[usize::from(resident.device.0)].opening -= 1,
            _ => {}
        }
        self.has_stopped = true;
        self.end_holds(resident.device, effects);
        let device = &mut self.devices[usize::from(resident.device.0)];
        device.detours.remove(slot);
        // All shards that leave with this view share one commit: the next version.
        resident.state = State::Flushing { version: device.version + 1 };
        resident.report = report;
        resident.routed = false;
        device.urgent = true;
        self.residents[slot as usize] = Some(resident);
        self.route(resident.device, resident.shard, RouteTarget::Egress, effects);
        self.devices[usize::from(resident.device.0)].routes_changed = true;
    }

    fn slot_at(&self, device: DeviceIndex, shard: ShardId, epoch: Epoch) -> Option<u32> {
        let (slot, resident) = self.resident(shard)?;
        (resident.device == device && resident.device_epoch == epoch).then_some(slot)
    }

    pub fn assigned(&mut self, device: DeviceIndex, shard: ShardId, epoch: Epoch) {
        let Some(slot) = self.slot_at(device, shard, epoch) else { return };
        if let Some(resident) = &mut self.residents[slot as usize]
            && resident.state == State::Assigning
        {
            let port = &mut self.devices[usize::from(device.0)];
            port.assigning -= 1;
            if !port.new_sets.is_empty() {
                resident.state = State::Opening { version: 0 };
                port.opening += 1;
            } else if let Some(&(_, version)) = port.unflushed_sets.last() {
                resident.state = State::Opening { version };
                port.opening += 1;
                port.detours.add(slot);
            } else {
                resident.state = State::Live;
                port.detours.add(slot);
            }
        }
    }

    pub fn assign_failed(
        &mut self,
        device: DeviceIndex,
        shard: ShardId,
        epoch: Epoch,
        inbound: &mut Inbound,
        effects: &mut Effects,
    ) {
        let Some(slot) = self.slot_at(device, shard, epoch) else { return };
        // The failure does not matter if the shard is to be released by now.
        if let Some(resident) = self.residents[slot as usize]
            && resident.state == State::Assigning
        {
            effects.push(Action::AssignFailed {
                device: DeviceIndex(resident.member as u16),
                shard,
                epoch: resident.epoch,
            });
            self.devices[usize::from(device.0)].assigning -= 1;
            inbound.forget_shard(shard);
            self.drop_resident(slot, resident);
        }
    }

    pub fn flushed(&mut self, device: DeviceIndex, flushed: u64, now: Now, outbound: &Outbound, effects: &mut Effects) {
        let port = &mut self.devices[usize::from(device.0)];
        port.flushed = flushed;
        port.unflushed_sets.retain(|&(_, version)| version > flushed);
        for slot in 0..self.residents.len() as u32 {
            let Some(resident) = self.residents[slot as usize].as_mut().filter(|resident| resident.device == device)
            else {
                continue;
            };
            match resident.state {
                State::Flushing { version } if version <= flushed => {
                    resident.state = State::Draining;
                    self.drained(slot, effects);
                }
                State::Opening { version } if version > 0 && version <= flushed => {
                    resident.state = State::Live;
                    self.devices[usize::from(device.0)].opening -= 1;
                }
                _ => {}
            }
        }
        self.holds_flushed(device, flushed, now, outbound);
        self.leaving_flushed(device, flushed, outbound);
    }

    /// Releases a draining shard once its worker is done with everything that was accepted for it.
    pub(super) fn drained(&mut self, slot: u32, effects: &mut Effects) {
        if let Some(resident) = &mut self.residents[slot as usize]
            && resident.state == State::Draining
            && resident.outstanding == 0
        {
            resident.state = State::Releasing;
            let (device, shard, epoch) = (resident.device, resident.shard, resident.device_epoch);
            self.submit(device, Control::Release { shard, epoch }, effects);
        }
    }

    /// Returns the shard's epoch, or `None` if the status is stale.
    pub fn released(
        &mut self,
        device: DeviceIndex,
        shard: ShardId,
        epoch: Epoch,
        now: Now,
        inbound: &mut Inbound,
        effects: &mut Effects,
    ) -> Option<Epoch> {
        let slot = self.slot_at(device, shard, epoch)?;
        let resident = self.at(slot).filter(|resident| resident.state == State::Releasing)?;
        inbound.forget_shard(shard);
        self.drop_resident(slot, resident);
        if resident.report {
            self.leave(&resident, now, effects);
        }
        Some(resident.epoch)
    }

    /// Forgets a shard whose filters have been forgotten.
    pub fn drop_resident(&mut self, slot: u32, resident: Resident) {
        assert!(resident.outstanding == 0, "C8: a shard is dropped only after everything accepted for it is done");
        self.is_complete = false;
        if let Some(of) = self.resident_of.of_mut(resident.shard) {
            *of = 0;
        }
        self.gated.retain(|&gated| gated != slot);
        let device = &mut self.devices[usize::from(resident.device.0)];
        device.detours.remove(slot);
        device.workers[usize::from(resident.worker.0)].shards -= 1;
        self.residents[slot as usize] = None;
        self.residents_free.push(slot);
    }

    /// Whether every shard is resident that the view has here. While that lasts, the answer takes no search.
    pub fn is_complete(&mut self) -> bool {
        self.is_complete = self.is_complete || self.absent().next().is_none();
        self.is_complete
    }

    fn absent(&self) -> impl Iterator<Item = (ShardId, &Placed)> {
        let is_here = move |shard| self.resident_of.of(shard).is_some_and(|slot| *slot != 0);
        let is_own = move |placed: &Placed| placed.resident && placed.incarnation == self.incarnation;
        self.placement.iter().filter(move |&(shard, placed)| is_own(placed) && !is_here(shard))
    }

    /// Counts the shards that the view has here and that are neither resident nor awaited.
    pub fn shards_failed(&self, is_awaited: impl Fn(ShardId) -> bool) -> usize {
        // A shard that is placed on a lost device waits for the coordinators to hear of the loss.
        self.absent().filter(|&(shard, placed)| !is_awaited(shard) && !self.is_on_lost(placed)).count()
    }

    /// Has the device of a resident shard restore an image.
    pub fn restore_image(&mut self, shard: ShardId, image: ShardImage, timers: RestoreTimers, effects: &mut Effects) {
        let Some((slot, resident)) = self.resident(shard) else { return };
        let was_given_timers = resident.was_given_timers || image.timers > 0;
        self.residents[slot as usize] = Some(Resident { was_given_timers, ..resident });
        let Resident { device, device_epoch: epoch, .. } = resident;
        effects.push(Action::Restore { device, shard, epoch, image, timers });
    }

    /// Makes every later assignment of the shard use a device epoch above `epoch`.
    pub fn reserve_device_epoch(&mut self, shard: ShardId, epoch: Epoch) {
        self.device_epochs.entry(shard).or_insert(epoch);
    }

    /// Takes a running shard out of service and routes it through the agent. Returns the route version whose flush empties its rings.
    pub fn pause(&mut self, slot: u32, resident: Resident, effects: &mut Effects) -> u64 {
        self.residents[slot as usize] = Some(Resident { state: State::Paused, routed: false, ..resident });
        self.has_stopped = true;
        let version = self.request_flush(resident.device, effects);
        let port = &mut self.devices[usize::from(resident.device.0)];
        port.detours.remove(slot);
        port.barrier = version;
        self.route(resident.device, resident.shard, RouteTarget::Egress, effects);
        version
    }

    /// Puts a paused shard into service. Its direct route opens later (`detours`).
    pub fn unpause(&mut self, slot: u32, resident: Resident) {
        self.residents[slot as usize] = Some(Resident { state: State::Live, ..resident });
        self.devices[usize::from(resident.device.0)].detours.add(slot);
    }
}
