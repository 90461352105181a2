//! Which shards live here, and what the devices must be told so that it is so (C1, C2, C8).
//!
//! ```text
//!   view: mine, set known     Assign --Assigned--> Live --`detours`--> Route(worker), RouteCommit
//!   view: mine, set new       Assign --Assigned--> Opening --all Assigned--> Route(every shard), RouteCommit(v) --RouteFlushed(v)--> Live
//!   view: Releasing           Live --Route(egress), RouteCommit(v)--> Flushing --RouteFlushed(v)--> Draining
//!                             Draining --worker done with all of it--> Release --Released--> gone; `leaving` reports
//!   view: not mine            the same, but what no worker has seen yet goes back to its senders (Moved), and nothing is reported
//! ```
//!
//! **A new set opens when its routes are adopted.** Until then its shards answer `Busy`: what they sent would be dead-lettered. And no routes
//! of a new set are told while anything is being assigned to the device: what its actors send to a set that came before, and has no
//! routes there yet, would be dead-lettered, too. So a set waits for those before it, also where their code is being compiled for seconds.
//!
//! **Routes are flushed before a release.** Workers that still send under the old route table do so until they have adopted the
//! new one; `RouteFlushed` says that all of that has been consumed. What comes through the agent is drained next. So a released
//! shard has handled everything that was accepted for it, and its filters can go.
//!
//! **A release is reported late (C3, C6):** `leaving` says when and why.
//!
//! **A direct route is opened late** where actors of the same device may have sent to the shard before: `detours` says how.

use ringfleet_abi::{Control, DeviceIndex, Epoch, RouteTarget, SetId, ShardId, Status, WorkerIndex};

use super::NodeProto;
use super::lost::Member;
use crate::action::Action;
use crate::control::NodeView;
use crate::control::view::{SetState, ShardState, ShardView};
use crate::now::Now;
use crate::wire::Answer;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The device has been told.
    Assigning,
    /// It is resident; the routes of its set, new to the device, are being adopted.
    Opening {
        /// The route table that has them; 0: not told yet.
        version: u64,
    },
    /// It takes messages.
    Live,
    /// A migration controls it, and it takes no messages.
    Paused,
    /// The device's workers adopt routes that lead away from it.
    Flushing {
        /// The route table.
        version: u64,
    },
    /// What was accepted for it is being handled.
    Draining,
    /// The device has been told to drop it.
    Releasing,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Resident {
    pub shard: ShardId,
    pub device: DeviceIndex,
    /// Which of the node's members has its worker.
    pub member: usize,
    pub worker: WorkerIndex,
    pub epoch: Epoch,
    /// The epoch that its device knows it by; see `next_device_epoch`.
    pub device_epoch: Epoch,
    pub state: State,
    /// Messages accepted for it, and gate markers, that its worker is not done with.
    pub outstanding: u64,
    /// Messages of clients are refused until the worker's ingress is done to this position and a marker has been pushed.
    pub gate_until: Option<u64>,
    /// Whether its device routes it to its worker.
    pub routed: bool,
    /// Whether an image has brought timers. They may be those of earlier code.
    pub was_given_timers: bool,
    /// Whether the coordinator waits for the release.
    pub report: bool,
}

/// What the view says of a shard.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Placed {
    pub node: u32,
    pub incarnation: u64,
    pub epoch: Epoch,
    /// What coordinators call its device.
    pub member: usize,
    /// Of that member.
    pub worker: u16,
    pub resident: bool,
    pub releasing: bool,
}

impl Placed {
    fn of(shard: &ShardView) -> Self {
        Self {
            node: shard.node,
            incarnation: shard.incarnation,
            epoch: shard.epoch(),
            member: shard.device.into(),
            worker: shard.worker,
            resident: shard.state == ShardState::Resident,
            releasing: shard.state == ShardState::Releasing,
        }
    }

    /// Whether it is to live on one of these members of its node that has been lost since.
    pub(super) fn is_on_lost(&self, members: &[Member]) -> bool {
        members.get(self.member).is_some_and(|member| !member.takes_shards())
    }
}

impl NodeProto {
    /// Brings sets and shards to what the view says.
    pub(super) fn place(&mut self, view: &NodeView) {
        self.see_devices(view);
        self.placement = Default::default();
        for set in &view.sets {
            self.placement.add_set(set.set_id(), set.shards, Placed::default());
            self.add_set(set);
        }
        for shard in &view.shards {
            if let Some(placed) = self.placement.of_mut(shard.shard_id()) {
                *placed = Placed::of(shard);
            }
        }
        // Shards that leave first: their routes must lead away before anything new is routed.
        for slot in 0..self.residents.len() as u32 {
            if let Some(resident) = self.residents[slot as usize] {
                self.reconcile(resident.shard);
            }
        }
        // Before anything is assigned: a set that is gone may make the place for one whose shards are to live here now.
        self.remove_sets();
        self.tell_sets();
        for shard in &view.shards {
            if shard.incarnation == self.config.incarnation.0 {
                self.reconcile(shard.shard_id());
            }
        }
        self.commit_routes();
        self.report_applied();
    }

    fn add_set(&mut self, set: &crate::control::view::SetView) {
        let id = set.set_id();
        let at = id.0 as usize;
        if self.sets.len() <= at {
            self.sets.resize(at + 1, None);
        }
        let deleting = set.state == SetState::Deleting;
        if let Some(known) = &mut self.sets[at] {
            known.deleting = deleting;
            // Said again, it changes the policy of a set that devices know.
            if known.failures != set.failures {
                known.failures = set.failures;
                let knows = |device: &DeviceIndex| self.devices[usize::from(device.0)].knows(id);
                let devices: Vec<_> = (0..self.devices.len() as u16).map(DeviceIndex).filter(knows).collect();
                devices.into_iter().for_each(|device| self.tell_set(device, id));
            }
            return;
        }
        let type_index = self.config.types.iter().position(|name| *name == set.actor_type);
        self.sets[at] = Some(super::SetEntry {
            tag: set.tag,
            type_index: type_index.and_then(|index| u16::try_from(index).ok()),
            keys: set.keys.into(),
            shards: set.shards,
            failures: set.failures,
            deleting,
        });
        self.resident_of.add_set(id, set.shards, 0);
    }

    /// Tells devices of the sets that they do not know and can know. Ids grow, so what a device knows is never in the way of an older set.
    pub(super) fn tell_sets(&mut self) {
        for at in 0..self.devices.len() {
            let sets = (0..).zip(&self.sets).filter_map(|(id, set)| Some((SetId(id), set.as_ref()?.shards)));
            let port = &self.devices[at];
            let oldest = sets.take(self.config.devices[at].sets_max);
            let new: Vec<_> = oldest.filter(|(id, _)| port.here && !port.knows(*id)).collect();
            for (id, shards) in new {
                let port = &mut self.devices[at];
                port.routes.add_set(id, shards, RouteTarget::None);
                port.new_sets.push(id);
                self.tell_set(DeviceIndex(at as u16), id);
            }
        }
    }

    fn tell_set(&mut self, device: DeviceIndex, id: SetId) {
        let Some(set) = self.sets.get(usize::from(id.0)).copied().flatten() else { return };
        let control = Control::AddSet {
            set: id,
            tag: set.tag,
            type_index: set.type_index,
            keys: set.keys,
            shards: set.shards,
            actors_per_shard: self.config.actors_per_shard,
            restart: set.failures.mode(),
        };
        self.submit(device, control);
    }

    /// Forgets sets that the view does not have and that have no shard here any more. Others may take their places.
    pub(super) fn remove_sets(&mut self) {
        let mut is_any_gone = false;
        for at in 1..self.sets.len() {
            let set = SetId(at as u16);
            let Some(entry) = self.sets[at] else { continue };
            let shard = |index| ShardId::new(set, ringfleet_abi::ShardIndex(index));
            let is_in_view = self.placement.of(shard(0)).is_some();
            let is_here = |index| self.resident_of.of(shard(index)).is_some_and(|slot| *slot != 0);
            if is_in_view || (0..entry.shards).any(is_here) {
                continue;
            }
            is_any_gone = true;
            self.sets[at] = None;
            self.resident_of.remove_set(set);
            self.device_epochs.retain(|shard, _| shard.set != set);
            for device in 0..self.devices.len() as u16 {
                self.end_holds(DeviceIndex(device));
                self.devices[usize::from(device)].routes.remove_set(set);
                self.devices[usize::from(device)].new_sets.retain(|new| *new != set);
                self.submit(DeviceIndex(device), Control::RemoveSet { set });
            }
        }
        if is_any_gone {
            self.tell_sets();
        }
    }

    /// Takes the next step of one shard towards what the view says.
    pub(super) fn reconcile(&mut self, shard: ShardId) {
        let placed = self.placement.of(shard).copied().unwrap_or_default();
        let mine = placed.incarnation == self.config.incarnation.0;
        let slot = self.resident_of.of(shard).copied().unwrap_or(0);
        let Some(slot) = slot.checked_sub(1) else {
            // What lived on a device that was lost is settled by the report of its loss.
            if !mine || placed.is_on_lost(&self.members) || self.is_migrating(shard) {
                return;
            }
            if placed.resident && !self.durable.is_recovering(shard.set) {
                self.assign(shard, placed);
            } else if placed.releasing {
                self.leave_unheard(shard, placed.epoch);
            }
            return;
        };
        let Some(resident) = self.residents[slot as usize] else { return };
        let stays = mine && placed.resident && placed.epoch == resident.epoch;
        if stays || !matches!(resident.state, State::Assigning | State::Opening { .. } | State::Live) {
            return;
        }
        let report = mine && placed.releasing && placed.epoch == resident.epoch;
        self.begin_release(slot, report);
    }

    fn assign(&mut self, shard: ShardId, placed: Placed) {
        let Some((device, worker)) = self.members.get(placed.member).and_then(|member| member.worker(placed.worker))
        else {
            let device = DeviceIndex(placed.member as u16);
            self.actions.push_back(Action::AssignFailed { device, shard, epoch: placed.epoch });
            return;
        };
        self.devices[usize::from(device.0)].assigning += 1;
        self.add_resident(shard, placed.epoch, placed.member, (device, worker), State::Assigning);
    }

    /// Assigns a shard to a worker.
    pub(super) fn add_resident(
        &mut self,
        shard: ShardId,
        epoch: Epoch,
        member: usize,
        (device, worker): (DeviceIndex, WorkerIndex),
        state: State,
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
        self.end_holds(device);
        let port = &mut self.devices[usize::from(device.0)];
        port.workers[usize::from(worker.0)].shards += 1;
        self.submit(device, Control::Assign { shard, epoch: device_epoch, worker });
    }

    /// Turns the routes away from a shard that is not to stay.
    pub(super) fn begin_release(&mut self, slot: u32, report: bool) {
        let Some(mut resident) = self.residents[slot as usize] else { return };
        match resident.state {
            State::Assigning => self.devices[usize::from(resident.device.0)].assigning -= 1,
            State::Opening { .. } => self.devices[usize::from(resident.device.0)].opening -= 1,
            _ => {}
        }
        self.end_holds(resident.device);
        let device = &mut self.devices[usize::from(resident.device.0)];
        device.detours.remove(slot);
        // One commit for all shards that leave with this view: the next version.
        resident.state = State::Flushing { version: device.version + 1 };
        resident.report = report;
        resident.routed = false;
        device.urgent = true;
        self.residents[slot as usize] = Some(resident);
        self.route(resident.device, resident.shard, RouteTarget::Egress);
        self.devices[usize::from(resident.device.0)].routes_changed = true;
        if !report {
            self.send_back(slot);
        }
    }

    /// Gives everything that no worker has seen back to its senders.
    fn send_back(&mut self, slot: u32) {
        let Some(resident) = self.residents[slot as usize] else { return };
        let placed = self.placement.of(resident.shard).copied().unwrap_or_default();
        let queue = &mut self.devices[usize::from(resident.device.0)].workers[usize::from(resident.worker.0)];
        for run in queue.withdraw(|run| run.resident == slot && run.what != super::worker::What::Marker) {
            let moved = |shard, generation, attempt, at| Answer::Moved {
                shard,
                generation,
                attempt,
                at,
                certain: true,
                epoch: placed.epoch,
                hint: ringfleet_abi::NodeId(placed.node),
            };
            self.withdrawn(&run, moved);
        }
    }

    pub(super) fn route(&mut self, device: DeviceIndex, shard: ShardId, target: RouteTarget) {
        let port = &mut self.devices[usize::from(device.0)];
        if let Some(route) = port.routes.of_mut(shard)
            && *route != target
        {
            *route = target;
            port.routes_changed = true;
            self.submit(device, Control::Route { shard, target });
        }
    }

    /// Commits changed routes of devices on which no assignment is under way; at once where a shard leaves.
    pub(super) fn commit_routes(&mut self) {
        for at in 0..self.devices.len() {
            let device = DeviceIndex(at as u16);
            if self.devices[at].assigning == 0 {
                self.route_new_sets(device);
            }
            let port = &self.devices[at];
            if port.routes_changed && (port.assigning == 0 || port.urgent) {
                if port.urgent || port.flushed < port.version {
                    self.end_holds(device);
                }
                let port = &mut self.devices[at];
                port.routes_changed = false;
                port.urgent = false;
                port.version += 1;
                let version = port.version;
                self.leaving_commit(device, version);
                self.submit(device, Control::RouteCommit { version });
            }
        }
    }

    /// Tells a device every route of the sets that are new to it.
    fn route_new_sets(&mut self, device: DeviceIndex) {
        for set in std::mem::take(&mut self.devices[usize::from(device.0)].new_sets) {
            let Some(entry) = self.sets.get(set.0 as usize).copied().flatten() else { continue };
            let port = &mut self.devices[usize::from(device.0)];
            port.barrier = port.version + 1;
            for index in 0..entry.shards {
                let shard = ShardId::new(set, ringfleet_abi::ShardIndex(index));
                let slot = self.resident_of.of(shard).and_then(|slot| slot.checked_sub(1));
                let version = self.devices[usize::from(device.0)].version + 1;
                let here = slot
                    .and_then(|slot| self.residents[slot as usize].as_mut())
                    .filter(|resident| resident.device == device && matches!(resident.state, State::Opening { .. }));
                let target = match here {
                    Some(resident) => {
                        resident.routed = true;
                        resident.state = State::Opening { version };
                        RouteTarget::Worker(resident.worker)
                    }
                    None => RouteTarget::Egress,
                };
                self.route(device, shard, target);
            }
        }
    }

    pub(super) fn status(&mut self, now: Now, device: DeviceIndex, status: Status) {
        match status {
            Status::Assigned { shard, epoch, .. } => self.assigned(device, shard, epoch),
            Status::AssignFailed { shard, epoch } => self.assign_failed(device, shard, epoch),
            Status::RouteFlushed { version } => self.flushed(device, version),
            Status::Released { shard, epoch } => self.released(device, shard, epoch),
            // No migration waits for these any more.
            Status::Captured { .. } | Status::Restored { .. } | Status::TransferFailed { .. } => {}
            // Logged and counted by the shell; nothing to decide.
            Status::Started { .. }
            | Status::ActorFailed { .. }
            | Status::ActorFailedAt { .. }
            | Status::Fenced
            | Status::Unfenced
            | Status::WorkerLost { .. }
            | Status::WorkerStalled { .. }
            | Status::WorkerResumed { .. }
            | Status::Backlog { .. }
            | Status::Blocked { .. }
            | Status::DeadLetters(_)
            | Status::Stopped => {}
        }
        self.now = now;
        self.settle_routes();
        self.commit_routes();
        self.report_applied();
    }

    fn slot_at(&self, device: DeviceIndex, shard: ShardId, epoch: Epoch) -> Option<u32> {
        let slot = self.resident_of.of(shard)?.checked_sub(1)?;
        let resident = self.residents[slot as usize]?;
        (resident.device == device && resident.device_epoch == epoch).then_some(slot)
    }

    fn assigned(&mut self, device: DeviceIndex, shard: ShardId, epoch: Epoch) {
        let Some(slot) = self.slot_at(device, shard, epoch) else { return };
        if let Some(resident) = &mut self.residents[slot as usize]
            && resident.state == State::Assigning
        {
            let port = &mut self.devices[usize::from(device.0)];
            port.assigning -= 1;
            if port.new_sets.contains(&shard.set) {
                resident.state = State::Opening { version: 0 };
                port.opening += 1;
            } else {
                resident.state = State::Live;
                port.detours.add(slot);
            }
        }
    }

    fn assign_failed(&mut self, device: DeviceIndex, shard: ShardId, epoch: Epoch) {
        let Some(slot) = self.slot_at(device, shard, epoch) else { return };
        // One that is to be released again by now: nothing has failed that anybody waits for.
        if let Some(resident) = self.residents[slot as usize]
            && resident.state == State::Assigning
        {
            self.actions.push_back(Action::AssignFailed {
                device: DeviceIndex(resident.member as u16),
                shard,
                epoch: resident.epoch,
            });
            self.devices[usize::from(device.0)].assigning -= 1;
            self.inbound.forget_shard(shard);
            self.drop_resident(slot, resident);
        }
    }

    fn flushed(&mut self, device: DeviceIndex, flushed: u64) {
        self.devices[usize::from(device.0)].flushed = flushed;
        for slot in 0..self.residents.len() as u32 {
            let Some(resident) = self.residents[slot as usize].as_mut().filter(|resident| resident.device == device)
            else {
                continue;
            };
            match resident.state {
                State::Flushing { version } if version <= flushed => {
                    resident.state = State::Draining;
                    self.drained(slot);
                }
                State::Opening { version } if version > 0 && version <= flushed => {
                    resident.state = State::Live;
                    self.devices[usize::from(device.0)].opening -= 1;
                }
                _ => {}
            }
        }
        self.holds_flushed(device, flushed);
        self.leaving_flushed(device, flushed);
    }

    /// Releases a draining shard once its worker is done with everything that was accepted for it.
    pub(super) fn drained(&mut self, slot: u32) {
        if let Some(resident) = &mut self.residents[slot as usize]
            && resident.state == State::Draining
            && resident.outstanding == 0
        {
            resident.state = State::Releasing;
            let (device, shard, epoch) = (resident.device, resident.shard, resident.device_epoch);
            self.submit(device, Control::Release { shard, epoch });
        }
    }

    fn released(&mut self, device: DeviceIndex, shard: ShardId, epoch: Epoch) {
        let Some(slot) = self.slot_at(device, shard, epoch) else { return };
        let Some(resident) = self.residents[slot as usize] else { return };
        if resident.state != State::Releasing {
            return;
        }
        self.inbound.forget_shard(shard);
        self.drop_resident(slot, resident);
        if resident.report {
            self.leave(&resident);
        }
        // The view may want it here again, at a later epoch.
        if self.placement.of(shard).is_some_and(|placed| placed.epoch != resident.epoch) {
            self.reconcile(shard);
        }
        self.remove_sets();
    }

    /// Forgets a shard whose filters have been forgotten.
    pub(super) fn drop_resident(&mut self, slot: u32, resident: Resident) {
        assert!(resident.outstanding == 0, "C8: a shard is dropped only after everything accepted for it is done");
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

    /// Shards that the view has here and that no device could take: what came of their assignments, until they are placed elsewhere.
    #[must_use]
    pub fn shards_failed(&self) -> usize {
        let is_awaited = |shard: ShardId| self.is_migrating(shard) || self.durable.is_recovering(shard.set);
        let is_taken = |shard| is_awaited(shard) || self.resident_of.of(shard).is_some_and(|slot| *slot != 0);
        // What is placed on a device that was lost waits for the coordinators to hear of that.
        let is_lost = |placed: &Placed| placed.is_on_lost(&self.members);
        let mine = |placed: &Placed| placed.resident && placed.incarnation == self.config.incarnation.0;
        self.placement.iter().filter(|&(shard, placed)| mine(placed) && !is_taken(shard) && !is_lost(placed)).count()
    }

    /// Says that the view is in effect, once nothing is being assigned, every route has been told, and no shard is to live on a device
    /// that was lost.
    pub(super) fn report_applied(&mut self) {
        let told = self.devices.iter().all(|device| {
            device.assigning == 0 && device.opening == 0 && !device.routes_changed && device.new_sets.is_empty()
        });
        if told && self.view_index > self.applied_index && !self.is_stranded() {
            self.applied_index = self.view_index;
            self.actions.push_back(Action::ReportApplied { index: self.applied_index });
        }
    }
}
