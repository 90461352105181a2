//! The source pauses a shard, captures it and recalls the messages that it sent (C3, C8).

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Control, Envelope, WorkerIndex};
use ringfleet_control::migration::{MigrationEvent, MigrationPhase};
use ringfleet_proto::durable::ShardImage;
use ringfleet_proto::now::NS_PER_MS;
use ringfleet_proto::wire::transfer::{PIECES_SINCE, UNREAD_SINCE};

use super::throttle::LoadSample;
use super::transfer::Upload;
use super::{Context, Migration, Step};
use crate::limits::TURN_WAIT_MS_MAX;
use crate::residence::{Resident, State};

/// Smaller images are not reported: the report extends the coordinator's timeout, but delays those behind it.
const REPORTED_BYTES_MIN: u64 = 16 << 20;

impl Migration {
    pub(super) fn pause(&mut self, cx: &mut Context<'_>) -> Option<Step> {
        match self.view.phase {
            MigrationPhase::Committed | MigrationPhase::Aborted => return Some(Step::Finished),
            // A node holds one copy of a shard, so a move within it takes its room after the capture.
            MigrationPhase::Preparing if self.is_target => return self.report_prepared(),
            MigrationPhase::Transferring if !self.failed => {}
            _ => return None,
        }
        let Some((slot, resident)) = cx.residence.resident(self.shard()) else {
            cx.effects.extend(self.fail("the shard is not running on the source".to_owned(), false));
            return None;
        };
        let link = self.link_to_target(cx.links);
        if !self.is_target && link.is_none() || resident.state != State::Live || resident.epoch.0 != self.view.epoch {
            return None;
        }
        if !self.is_target && !self.is_due(cx.now, self.turn_ns.min(self.progress_ns + TURN_WAIT_MS_MAX * NS_PER_MS)) {
            return None;
        }
        self.began = Some(LoadSample::of(cx));
        self.piece_bytes.take_if(|_| link.is_some_and(|link| cx.links.version_of(link) < PIECES_SINCE));
        self.carries_unread = self.is_target || link.is_some_and(|link| cx.links.version_of(link) >= UNREAD_SINCE);
        self.times.paused = Some(cx.now.mono_ns);
        Some(Step::Pausing(cx.residence.pause(slot, resident, cx.effects)))
    }

    pub(super) fn capture(&mut self, version: u64, cx: &mut Context<'_>) -> Option<Step> {
        // An abort waits for the flush too: messages that now come through the agent must not overtake those still in rings.
        let resident = self.flushed_resident(version, cx)?;
        if self.view.phase.is_decided() {
            return self.open(cx);
        }
        let is_drained =
            resident.outstanding == 0 && resident.gate_until.is_none() && !cx.durable.awaits_journal(resident.shard);
        if self.failed || !is_drained {
            return None;
        }
        if !self.carries_unread {
            cx.inbound.refuse_unread(resident.shard);
        }
        self.upload = (!self.is_target).then(Upload::default);
        self.submit_capture(resident, self.piece_bytes, cx);
        Some(Step::Capturing)
    }

    /// A piece may leave before the flush, because the target does nothing with it that counts until it has the last one.
    pub(super) fn continue_capture(&mut self, piece: ShardImage, cx: &mut Context<'_>) {
        self.upload.iter_mut().for_each(|upload| upload.push_piece(piece.bytes.clone()));
        self.pieces.push(piece);
        if let Some((_, resident)) = cx.residence.resident(self.shard()) {
            self.submit_capture(resident, self.piece_bytes, cx);
        }
    }

    /// The target's worker, if it is on another member of the source's group.
    pub(super) fn peer_of(&self, cx: &Context<'_>) -> Option<WorkerIndex> {
        let (source, target) = (self.view.source, self.view.target);
        let (device, worker) = cx.residence.worker_of(target.device.into(), target.worker)?;
        let is_peer = source.incarnation == target.incarnation && source.device != target.device;
        (is_peer && cx.residence.device_of(source.device.into())? == device).then_some(worker)
    }

    pub(super) fn submit_capture(&self, resident: Resident, piece_bytes: Option<u32>, cx: &mut Context<'_>) {
        let (shard, epoch) = (resident.shard, resident.device_epoch);
        let control = match (self.slot.zip(self.peer_of(cx)), piece_bytes) {
            (Some((slot, peer)), _) if self.pieces.is_empty() => {
                Control::Stage { shard, epoch, peer, slot, token: self.view.id }
            }
            (_, Some(bytes)) => Control::CapturePiece { shard, epoch, bytes },
            (_, None) => Control::Capture { shard, epoch },
        };
        cx.residence.submit(resident.device, control, cx.effects);
    }

    pub(super) fn flush_captured(&mut self, cx: &mut Context<'_>) -> Option<Step> {
        let (_, resident) = cx.residence.resident(self.shard()).filter(|_| self.image.is_some())?;
        self.times.emptied = Some(cx.now.mono_ns);
        Some(Step::Flushing(cx.residence.request_flush(resident.device, cx.effects)))
    }

    pub(super) fn begin_recall(&mut self, version: u64, cx: &mut Context<'_>) -> Option<Step> {
        let shard = self.flushed_resident(version, cx)?.shard;
        // C5: once the shard has left, no checkpoint waits for this node, and its loss rolls nothing back.
        if !self.is_target {
            self.published = cx.durable.flush_published(shard.set, cx.residence, cx.dictionaries);
            self.provenance = cx.durable.provenance_mark(shard.set);
        }
        if !is_on(Mutant::MigrationLeavesMessages) {
            let select = |envelope: &Envelope| (cx.residence.sender(envelope) == Some(shard)).then_some(0);
            cx.outbound.last_of_each(1, select, |_, mark| self.marks.push(mark));
        }
        Some(Step::Recalling)
    }

    /// A paused receiver refuses what it has not accepted, so shards that send to each other never wait for each other here.
    pub(super) fn recall(&mut self, cx: &mut Context<'_>) -> Option<Step> {
        let (shard, waiting) = (self.shard(), self.marks.len());
        let select = |envelope: &Envelope| cx.residence.sender(envelope) == Some(shard);
        self.marks.retain_mut(|mark| {
            cx.outbound.recall(*mark, select, &mut self.messages).inspect(|last| *mark = *last).is_some()
        });
        if self.marks.len() < waiting {
            self.progress_ns = cx.now.mono_ns;
        }
        let is_done = self.marks.is_empty()
            && cx.durable.has_stored(shard.set, self.published)
            && cx.durable.has_stored_provenance(self.provenance);
        if !is_done && !self.view.phase.is_decided() {
            return None;
        }
        self.marks.clear();
        self.times.captured = Some(cx.now.mono_ns);
        // The wait for receivers and the store counts for timers, as it does for idle actors.
        let waited_ms = self.times.emptied.map_or(0, |since_ns| cx.now.mono_ns.saturating_sub(since_ns) / NS_PER_MS);
        if let Some(age) = self.age_image.filter(|_| waited_ms > 0) {
            self.image = self.image.take().map(|image| age(image, waited_ms.try_into().unwrap_or(u32::MAX)));
        }
        let bytes = self.image_bytes() + cx.dictionaries.list(shard).len() as u64;
        if bytes >= REPORTED_BYTES_MIN {
            cx.effects.push(self.report(MigrationEvent::Captured { bytes }));
        }
        self.complete_upload(cx);
        Some(Step::Empty)
    }

    fn flushed_resident(&self, version: u64, cx: &Context<'_>) -> Option<Resident> {
        let (_, resident) = cx.residence.resident(self.shard())?;
        (cx.residence.flushed_version(resident.device) >= version).then_some(resident)
    }
}
