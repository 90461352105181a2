//! The source pauses a shard, captures it and recalls the messages that it sent (C3, C8).

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Control, DeviceIndex, Envelope, RouteTarget, WorkerIndex};

use super::{Migration, Step};
use crate::control::migration::{MigrationEvent, MigrationPhase};
use crate::node::NodeProto;
use crate::node::leaving::sender;
use crate::node::residence::{Resident, State};
use crate::wire::transfer::TRANSFER_SINCE;

/// Smaller images are not reported: the report extends the coordinator's timeout, but delays those behind it.
const REPORTED_BYTES_MIN: u64 = 16 << 20;

impl NodeProto {
    pub(super) fn pause(&mut self, migration: &mut Migration) -> Option<Step> {
        match migration.view.phase {
            MigrationPhase::Committed | MigrationPhase::Aborted => return Some(Step::Finished),
            // A node holds one copy of a shard, so a move within it takes its room after the capture.
            MigrationPhase::Preparing if migration.is_target => return self.report_prepared(migration),
            MigrationPhase::Transferring if !migration.failed => {}
            _ => return None,
        }
        let Some((slot, resident)) = self.resident(migration.shard()) else {
            self.actions.extend(migration.fail("the shard is not running on the source".to_owned(), false));
            return None;
        };
        let link = self.nodes.get(&migration.view.target.incarnation);
        let is_reachable = migration.is_target || link.is_some_and(|&link| self.version_of(link) >= TRANSFER_SINCE);
        if !is_reachable || resident.state != State::Live || resident.epoch.0 != migration.view.epoch {
            return None;
        }
        migration.times.paused = Some(self.now.mono_ns);
        self.residents[slot as usize] = Some(Resident { state: State::Paused, routed: false, ..resident });
        let version = self.request_flush(resident.device);
        let port = &mut self.devices[usize::from(resident.device.0)];
        port.detours.remove(slot);
        port.barrier = version;
        self.route(resident.device, resident.shard, RouteTarget::Egress);
        Some(Step::Pausing(version))
    }

    pub(super) fn capture(&mut self, migration: &mut Migration, version: u64) -> Option<Step> {
        // Also before resuming: messages that now come through the agent must not overtake those still in rings.
        let resident = self.flushed_resident(migration, version)?;
        if migration.view.phase.is_decided() {
            return self.open(migration);
        }
        let is_drained =
            resident.outstanding == 0 && resident.gate_until.is_none() && !self.awaits_journal(resident.shard);
        if migration.failed || !is_drained {
            return None;
        }
        self.submit_capture(migration, resident);
        Some(Step::Capturing)
    }

    /// The target's worker, if it is on another member of the source's group.
    pub(super) fn peer_of(&self, migration: &Migration) -> Option<WorkerIndex> {
        let (source, target) = (migration.view.source, migration.view.target);
        let (device, worker) = self.members.get(usize::from(target.device))?.worker(target.worker)?;
        let is_peer = source.incarnation == target.incarnation && source.device != target.device;
        (is_peer && self.members.get(usize::from(source.device))?.device == device).then_some(worker)
    }

    pub(super) fn submit_capture(&mut self, migration: &Migration, resident: Resident) {
        let (shard, epoch) = (resident.shard, resident.device_epoch);
        let control = match migration.slot.zip(self.peer_of(migration)) {
            Some((slot, peer)) => Control::Stage { shard, epoch, peer, slot, token: migration.view.id },
            None => Control::Capture { shard, epoch },
        };
        self.submit(resident.device, control);
    }

    pub(super) fn flush_captured(&mut self, migration: &Migration) -> Option<Step> {
        let (_, resident) = self.resident(migration.shard()).filter(|_| migration.image.is_some())?;
        Some(Step::Flushing(self.request_flush(resident.device)))
    }

    pub(super) fn begin_recall(&mut self, migration: &mut Migration, version: u64) -> Option<Step> {
        let shard = self.flushed_resident(migration, version)?.shard;
        if !is_on(Mutant::MigrationLeavesMessages) {
            let select = |envelope: &Envelope| (sender(&self.sets, envelope) == Some(shard)).then_some(0);
            self.outbound.last_of_each(1, select, |_, mark| migration.marks.push(mark));
        }
        Some(Step::Recalling)
    }

    /// A paused receiver refuses what it has not accepted, so shards that send to each other never wait for each other here.
    pub(super) fn recall(&mut self, migration: &mut Migration) -> Option<Step> {
        let (shard, waiting) = (migration.shard(), migration.marks.len());
        let select = |envelope: &Envelope| sender(&self.sets, envelope) == Some(shard);
        migration.marks.retain_mut(|mark| {
            self.outbound.recall(*mark, select, &mut migration.messages).inspect(|last| *mark = *last).is_some()
        });
        if migration.marks.len() < waiting {
            migration.progress_ns = self.now.mono_ns;
        }
        if !migration.marks.is_empty() && !migration.view.phase.is_decided() {
            return None;
        }
        migration.marks.clear();
        migration.times.captured = Some(self.now.mono_ns);
        let bytes = migration.image.as_ref()?.bytes.len() as u64;
        if bytes >= REPORTED_BYTES_MIN {
            self.actions.push_back(migration.report(MigrationEvent::Captured { bytes }));
        }
        if !migration.is_target {
            self.begin_upload(migration);
        }
        Some(Step::Empty)
    }

    /// Asks for a route commit without holds, and returns its version.
    pub(in crate::node) fn request_flush(&mut self, device: DeviceIndex) -> u64 {
        self.end_holds(device);
        let port = &mut self.devices[usize::from(device.0)];
        (port.routes_changed, port.urgent) = (true, true);
        port.version + 1
    }

    fn flushed_resident(&self, migration: &Migration, version: u64) -> Option<Resident> {
        let (_, resident) = self.resident(migration.shard())?;
        (self.devices[usize::from(resident.device.0)].flushed >= version).then_some(resident)
    }
}
