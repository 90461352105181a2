//! Live migration on a node, by stop-and-copy of one shard (C8). The protocol is explained in `docs/internals/migration.md`.
//!
//! ```text
//!   `capture`   Serving -> Pausing -> Capturing -> Flushing -> Recalling
//!                                                                  v
//!   `restore`                  Absent -> Assigning ------------> Empty -> Loading -> Loaded -> Finished (no timers)
//!                                 ^----- Releasing <-------------' | ^--- Unloading <--'
//!                                                                  '----> Starting ----------> Finished
//! ```
//! An image comes in pieces. The source sends each as soon as it is captured, and the target loads it (`LoadingPiece`, then `Empty` again).
//! The last piece has the timers, and leaves only after the recall.
//!
//! The source starts at `Serving` and a remote target at `Absent`. After the capture both run the same code, which moves the node's copy
//! of the shard towards a goal that follows from the view alone. So commit, abort and moves within a node need no separate paths.
//!
//! Migrations go in batches: `throttle` says when the next may pause, and `reports` lets them share log records.

mod capture;
mod reports;
mod restore;
mod throttle;
mod transfer;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ringfleet_abi::control::STAGING_SLOTS;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{DeviceIndex, Envelope, LostReason, ShardId, Status, TransferError};
use ringfleet_control::NodeView;
use ringfleet_control::limits::MIGRATION_BATCH_MAX;
use ringfleet_control::migration::{MigrationEvent, MigrationPhase, MigrationReport, MigrationView};
use ringfleet_proto::durable::ShardImage;
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::outbound::{Mark, Outbound};
use ringfleet_proto::peer::Source;
use ringfleet_proto::wire::RunHeader;
use ringfleet_runs::image_buffers;

use self::reports::Reports;
use self::throttle::{LoadSample, Throttle};
use self::transfer::Upload;
use crate::action::Action;
use crate::dead_letters::DeadLetterLog;
use crate::durability::Durable;
use crate::effects::Effects;
use crate::inbound::Inbound;
use crate::key_texts::Dictionaries;
use crate::ledger::Ledger;
use crate::limits::{MIGRATION_RETRY_MS, MIGRATION_STALL_MS, TRANSFER_PIECE_BYTES};
use crate::links::Links;
use crate::producers::Producers;
use crate::residence::{Residence, State, explain};

/// The state of this node's copy of the shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The source still runs the shard.
    Serving,
    /// The shard accepts nothing new. The step waits for this route version, and until accepted messages are handled or
    /// set aside (`backlog`).
    Pausing(u64),
    Capturing,
    /// The step waits for this route version, after which all that the shard sent is handled or in this node's channels.
    Flushing(u64),
    /// The step waits until each message that the shard sent is acknowledged or recalled.
    Recalling,
    /// The shard is on no device of this node.
    Absent,
    Assigning,
    /// The shard is resident without actors, or closed with the first pieces of its image.
    Empty,
    LoadingPiece,
    Loading,
    /// The shard is resident with its actors and parked timers. No message can reach it.
    Loaded,
    /// A capture removes the parked timers, which a release would count as dead letters.
    Unloading,
    /// The shard is being restored with running timers.
    Starting,
    Releasing,
    Finished,
}

/// When each milestone was reached, in monotonic ns.
#[derive(Debug, Default)]
struct Times {
    paused: Option<u64>,
    /// When the source's device gave the last piece.
    emptied: Option<u64>,
    captured: Option<u64>,
    sent: Option<u64>,
    /// When the last piece began to arrive.
    arriving: Option<u64>,
    received: Option<u64>,
    loaded: Option<u64>,
    decided: Option<u64>,
}

/// A migration of which this node is the source, the target or both.
#[derive(Debug)]
struct Migration {
    view: MigrationView,
    is_source: bool,
    is_target: bool,
    step: Step,
    /// The pieces of the image before its last.
    pieces: Vec<ShardImage>,
    /// How many of those pieces the device has restored.
    pieces_loaded: usize,
    /// The size of the pieces to capture; `None` for a target that takes only whole images.
    piece_bytes: Option<u32>,
    age_image: Option<fn(ShardImage, u32) -> ShardImage>,
    /// Whether the target takes the clients' unread messages. If not, they go back to their clients.
    carries_unread: bool,
    /// The last piece, with the count of all actors.
    image: Option<ShardImage>,
    /// Messages that the shard sent and that travel with it.
    messages: VecDeque<Envelope>,
    /// Whether this node's ledger counts those messages and the image's timers as in flight (C7).
    in_custody: bool,
    /// Messages of the shard in our channels that the current step waits for.
    marks: Vec<Mark>,
    /// The last segment of a durable topic that may have messages of the shard.
    published: u64,
    /// The last segment of provenance that may have records of the shard.
    provenance: u64,
    /// Senders that were refused during the pause, with the generations of their channels.
    refused: BTreeMap<Source, u32>,
    /// The staging slot of a move between two members of a group.
    slot: Option<u8>,
    upload: Option<Upload>,
    /// The bytes that have arrived of the next piece, and the size of the pieces before it.
    download: Vec<u8>,
    downloaded: usize,
    /// The earliest time at which the source may pause a shard that leaves the node.
    turn_ns: u64,
    /// When the source paused the shard, or its first chunk came to the target.
    began: Option<LoadSample>,
    /// The events that the migration has yet to report with its batch.
    events: Vec<MigrationEvent>,
    prepared: bool,
    failed: bool,
    /// When a device that refused the shard may be asked again.
    retry_ns: Option<u64>,
    /// The last progress, for the stall timeout.
    progress_ns: u64,
    /// When the current step wants to be polled again.
    wake_ns: Option<u64>,
    times: Times,
}

impl Migration {
    fn new(view: MigrationView, incarnation: u64, now_ns: u64) -> Self {
        let is_source = view.source.incarnation == incarnation;
        Self {
            view,
            is_source,
            is_target: view.target.incarnation == incarnation,
            step: if is_source { Step::Serving } else { Step::Absent },
            pieces: Vec::new(),
            pieces_loaded: 0,
            piece_bytes: None,
            age_image: None,
            carries_unread: false,
            image: None,
            messages: VecDeque::new(),
            in_custody: is_source,
            marks: Vec::new(),
            published: 0,
            provenance: 0,
            refused: BTreeMap::new(),
            slot: None,
            upload: None,
            download: Vec::new(),
            downloaded: 0,
            turn_ns: 0,
            began: None,
            events: Vec::new(),
            prepared: false,
            failed: false,
            retry_ns: None,
            progress_ns: now_ns,
            wake_ns: None,
            times: Times::default(),
        }
    }

    fn shard(&self) -> ShardId {
        self.view.shard_id()
    }

    /// Whether this migration, and not ordinary placement, controls the shard on this node.
    fn controls(&self, shard: ShardId) -> bool {
        self.shard() == shard && !matches!(self.step, Step::Serving | Step::Finished)
    }

    fn timers(&self) -> u64 {
        self.image.as_ref().map_or(0, |image| image.timers.into())
    }

    fn image_bytes(&self) -> u64 {
        self.pieces.iter().chain(&self.image).map(|piece| piece.bytes.len() as u64).sum()
    }

    /// Messages and timers that travel with the shard.
    fn carried(&self) -> u64 {
        self.messages.len() as u64 + self.timers()
    }

    /// Whether the deadline has passed. If not, the migration is polled again then.
    fn is_due(&mut self, now: Now, deadline_ns: u64) -> bool {
        if now.mono_ns < deadline_ns {
            self.wake_ns = Some(self.wake_ns.map_or(deadline_ns, |wake_ns| wake_ns.min(deadline_ns)));
        }
        now.mono_ns >= deadline_ns
    }

    fn report(&self, event: MigrationEvent) -> Action {
        Action::ReportMigration(MigrationReport { id: self.view.id, event })
    }

    /// Asks the coordinator to abort, once. Only the view says whether it did.
    fn fail(&mut self, reason: String, no_room: bool) -> Option<Action> {
        let is_news = !self.view.phase.is_decided() && !std::mem::replace(&mut self.failed, true);
        is_news.then(|| self.report(MigrationEvent::Failed { reason, no_room }))
    }

    /// A device refused the shard. Before the decision that aborts the migration; afterwards the node keeps the image and retries.
    fn device_refused(&mut self, now: Now, why: &str, no_room: bool) -> Option<Action> {
        if self.retry_ns.replace(now.mono_ns + MIGRATION_RETRY_MS * NS_PER_MS).is_none() {
            tracing::warn!(shard = %self.shard(), why, "a device refused a migrating shard");
        }
        if self.is_target { self.fail(format!("the target's device refused the shard: {why}"), no_room) } else { None }
    }

    fn next_step(&mut self, cx: &mut Context<'_>) -> Option<Step> {
        match self.step {
            Step::Serving => self.pause(cx),
            Step::Pausing(version) => self.capture(version, cx),
            Step::Capturing => self.flush_captured(cx),
            Step::Flushing(version) => self.begin_recall(version, cx),
            Step::Recalling => self.recall(cx),
            Step::Absent | Step::Empty | Step::Loaded => self.pursue_goal(cx),
            // The image is dropped when the device confirms the restore.
            Step::Starting if self.image.is_none() => self.open(cx),
            Step::Assigning
            | Step::LoadingPiece
            | Step::Loading
            | Step::Unloading
            | Step::Starting
            | Step::Releasing
            | Step::Finished => None,
        }
    }

    /// Bounds the pause when the source waits for other nodes or for a backlog (C9).
    fn check_stall(&mut self, cx: &mut Context<'_>) {
        let cause = match self.step {
            _ if self.view.phase != MigrationPhase::Transferring || self.failed => return,
            Step::Serving => "the shard is not running or the target is unreachable",
            Step::Pausing(_) | Step::Flushing(_) => "the source's device did not drain its queues",
            Step::Recalling if self.marks.is_empty() => {
                "the store did not take what the shard has published, or its provenance"
            }
            Step::Recalling => "a receiver did not acknowledge the shard's messages",
            Step::Capturing => return,
            _ if self.upload.is_some() => "the target did not acknowledge the image",
            _ => return,
        };
        if self.is_due(cx.now, self.progress_ns + MIGRATION_STALL_MS * NS_PER_MS) {
            let reason = format!("no progress for {} s: {cause}", MIGRATION_STALL_MS / 1000);
            cx.effects.extend(self.fail(reason, false));
        }
    }

    fn finish(&mut self, cx: &mut Context<'_>) {
        let Times { paused, captured, sent, received, loaded, decided, .. } = self.times;
        let now = Some(cx.now.mono_ns);
        let us =
            |from: Option<u64>, to: Option<u64>| from.zip(to).map_or(0, |(from, to)| to.saturating_sub(from) / 1000);
        let is_committed = self.view.phase == MigrationPhase::Committed;
        let mut events = std::mem::take(&mut self.events);
        if self.is_source {
            events.push(MigrationEvent::SourceDone {
                capture_us: us(paused, captured),
                transfer_us: us(captured, sent.or(decided.filter(|_| !self.is_target))),
                pause_us: us(paused, if is_committed { decided } else { now }),
            });
        }
        if self.is_target {
            events.push(MigrationEvent::TargetDone {
                restore_us: us(received.or(captured), loaded),
                commit_us: us(loaded, decided),
                activate_us: us(decided.filter(|_| is_committed), now),
            });
        }
        if self.in_custody {
            cx.ledger.lost[LostReason::ShardRestarted as usize] += self.carried();
        }
        // The entry stays until the view drops it, so that it is not started again.
        let pieces = std::mem::take(&mut self.pieces).into_iter().chain(self.image.take());
        *self = Migration { step: Step::Finished, events, ..Migration::new(self.view, 0, 0) };
        pieces.filter_map(|piece| Arc::into_inner(piece.bytes)).for_each(image_buffers::give);
    }

    /// Lets a paused shard take messages.
    fn open(&mut self, cx: &mut Context<'_>) -> Option<Step> {
        let (slot, resident) = cx.residence.resident(self.shard())?;
        cx.residence.unpause(slot, resident);
        if is_on(Mutant::MigrationForgetsFilters) {
            cx.inbound.forget_shard(resident.shard);
        }
        for (&source, &generation) in &self.refused {
            cx.inbound.invite_retry(source, resident.shard, generation);
        }
        Some(Step::Finished)
    }
}

/// The parts of the node that migration borrows.
pub(crate) struct Context<'a> {
    pub now: Now,
    pub links: &'a Links,
    /// A shard is not captured while its journal has pending writes, and does not leave before what it has published is stored.
    pub durable: &'a mut Durable,
    pub residence: &'a mut Residence,
    pub inbound: &'a mut Inbound,
    pub outbound: &'a mut Outbound,
    pub ledger: &'a mut Ledger,
    pub dead_letters: &'a mut DeadLetterLog,
    pub dictionaries: &'a mut Dictionaries,
    pub producers: &'a mut Producers,
    pub effects: &'a mut Effects,
}

/// The migrations from or to this node.
#[derive(Debug, Default)]
pub(crate) struct Migrations {
    /// The migrations, oldest first.
    all: Vec<Migration>,
    throttle: Throttle,
    reports: Reports,
    /// A size of pieces that replaces [`TRANSFER_PIECE_BYTES`].
    piece_bytes: Option<u32>,
    /// A function that takes so many milliseconds off the delays of an image's timers.
    age_image: Option<fn(ShardImage, u32) -> ShardImage>,
}

impl Migrations {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty() && self.reports.is_empty()
    }

    pub fn set_piece_bytes(&mut self, bytes: u32) {
        self.piece_bytes = Some(bytes);
    }

    pub fn set_image_ageing(&mut self, age: fn(ShardImage, u32) -> ShardImage) {
        self.age_image = Some(age);
    }

    /// Ends the cooldown between batches for good.
    pub fn hurry(&mut self) {
        self.throttle.is_off = true;
    }

    /// A device answered [`ringfleet_abi::Control::Capture`] with this image.
    pub fn handle_captured(&mut self, device: DeviceIndex, shard: ShardId, image: ShardImage, cx: &mut Context<'_>) {
        let Some(migration) = self.all.iter_mut().find(|migration| migration.controls(shard)) else { return };
        match migration.step {
            Step::Capturing => {
                cx.ledger.timers_captured += u64::from(image.timers);
                cx.residence.account_mut(device).timers_captured += u64::from(image.timers);
                let actors = migration.pieces.iter().map(|piece| piece.actors).fold(image.actors, u32::saturating_add);
                migration.image = Some(ShardImage { actors, ..image });
            }
            Step::Unloading => migration.step = Step::Empty,
            _ => {}
        }
    }

    /// A device answered [`ringfleet_abi::Control::CapturePiece`] with a piece that is not the last.
    pub fn handle_captured_piece(&mut self, shard: ShardId, piece: ShardImage, cx: &mut Context<'_>) {
        let migration = self.all.iter_mut().find(|migration| migration.controls(shard));
        if let Some(migration) = migration.filter(|migration| migration.step == Step::Capturing) {
            migration.continue_capture(piece, cx);
        }
    }

    /// Adopts the migrations of a view that involve incarnation `own`.
    pub fn handle_view(&mut self, now: Now, view: &NodeView, own: u64, ledger: &mut Ledger) {
        for entry in &view.migrations {
            let is_ours = entry.source.incarnation == own || entry.target.incarnation == own;
            if is_ours && self.all.iter().all(|migration| migration.view.id != entry.id) {
                let piece_bytes = Some(self.piece_bytes.unwrap_or(TRANSFER_PIECE_BYTES));
                self.all.push(Migration {
                    piece_bytes,
                    age_image: self.age_image,
                    ..Migration::new(*entry, own, now.mono_ns)
                });
            }
        }
        let was_busy = !self.all.is_empty();
        self.all.retain_mut(|migration| {
            let entry = view.migrations.iter().find(|entry| entry.id == migration.view.id);
            // An entry disappears before we report only if our device was lost.
            let phase = entry.map_or(MigrationPhase::Aborted, |entry| entry.phase);
            if !migration.view.phase.is_decided() && migration.view.phase != phase {
                (migration.view.phase, migration.progress_ns) = (phase, now.mono_ns);
                migration.times.decided = phase.is_decided().then_some(now.mono_ns);
                if phase == MigrationPhase::Committed && migration.is_source != migration.is_target {
                    let count = if migration.is_source { &mut ledger.node_out } else { &mut ledger.node_in };
                    *count += migration.carried();
                    migration.in_custody = migration.is_target;
                }
            }
            entry.is_some() || migration.step != Step::Finished
        });
        if was_busy && self.all.is_empty() {
            image_buffers::release();
        }
    }

    /// Takes every step that is possible now. If there was one, returns the shards whose migration has finished.
    pub fn advance(&mut self, cx: &mut Context<'_>) -> Option<Vec<ShardId>> {
        let (mut finished, mut progress) = (Vec::new(), false);
        let (turn_ns, mut paused) = (self.throttle.next_turn_ns(&self.all), 0);
        for at in 0..self.all.len() {
            let (earlier, [migration, later @ ..]) = self.all.split_at_mut(at) else { break };
            migration.wake_ns = None;
            if migration.step == Step::Finished || earlier.iter().any(|earlier| earlier.controls(migration.shard())) {
                continue;
            }
            if matches!(migration.step, Step::Serving | Step::Pausing(_))
                && migration.slot.is_none()
                && migration.peer_of(cx).is_some()
            {
                let is_free = |slot: &u8| earlier.iter().chain(&*later).all(|other| other.slot != Some(*slot));
                migration.slot = (0..STAGING_SLOTS).find(is_free);
            }
            // A batch that fills up is progress, so the next call gives the others their time.
            migration.turn_ns = if paused < MIGRATION_BATCH_MAX { turn_ns } else { u64::MAX };
            let (messages, had_begun) = (migration.messages.len(), migration.began.is_some());
            while let Some(step) = migration.next_step(cx) {
                tracing::debug!(id = migration.view.id, shard = %migration.shard(), ?step, "migration");
                (migration.step, migration.progress_ns, progress) = (step, cx.now.mono_ns, true);
            }
            progress |= migration.messages.len() != messages;
            paused += usize::from(!had_begun && migration.began.is_some() && !migration.is_target);
            if migration.step == Step::Finished {
                migration.began.into_iter().for_each(|began| self.throttle.charge(began, LoadSample::of(cx)));
                migration.finish(cx);
                finished.push(migration.shard());
            } else {
                migration.check_stall(cx);
            }
            self.reports.hold(cx.now.mono_ns, migration);
        }
        self.reports.release(&self.all, cx);
        self.send_chunks(cx);
        progress.then_some(finished)
    }

    /// Handles a device's answer about a migrating shard. Returns false for any other status.
    pub fn handle_status(&mut self, device: DeviceIndex, status: Status, cx: &mut Context<'_>) -> bool {
        let (Status::Assigned { shard, epoch, .. }
        | Status::AssignFailed { shard, epoch }
        | Status::Released { shard, epoch }
        | Status::Restored { shard, epoch }
        | Status::TransferFailed { shard, epoch, .. }) = status
        else {
            return false;
        };
        let Some((slot, resident)) = cx.residence.resident(shard) else { return false };
        if (resident.state, resident.device, resident.device_epoch) != (State::Paused, device, epoch) {
            return false;
        }
        let Some(migration) = self.all.iter_mut().find(|migration| migration.controls(shard)) else {
            return false;
        };
        let is_piece = (migration.step, matches!(status, Status::Restored { .. })) == (Step::LoadingPiece, true);
        migration.pieces_loaded = if is_piece { migration.pieces_loaded + 1 } else { 0 };
        migration.step = match (migration.step, status) {
            (Step::Assigning, Status::Assigned { .. }) | (Step::Unloading, Status::TransferFailed { .. }) => {
                Step::Empty
            }
            (Step::Assigning, Status::AssignFailed { .. }) => {
                cx.effects.extend(migration.device_refused(cx.now, "it has no room or cannot run the type", true));
                Step::Absent
            }
            (Step::Releasing, Status::Released { .. }) => Step::Absent,
            (Step::LoadingPiece, Status::Restored { .. }) => Step::Empty,
            (Step::Loading, Status::Restored { .. }) => Step::Loaded,
            (Step::Starting, Status::Restored { .. }) => {
                cx.ledger.timers_restored += migration.timers();
                cx.residence.account_mut(device).timers_restored += migration.timers();
                migration.image = None;
                Step::Starting
            }
            (Step::LoadingPiece | Step::Loading | Step::Starting, Status::TransferFailed { why, .. }) => {
                cx.effects.extend(migration.device_refused(cx.now, explain(why), why == TransferError::NoRoom));
                Step::Empty
            }
            (Step::Capturing, Status::TransferFailed { why, .. }) => {
                cx.effects.extend(migration.fail(format!("the capture failed: {}", explain(why)), false));
                migration.pieces.clear();
                Step::Pausing(0)
            }
            (step, _) => step,
        };
        if migration.step == Step::Absent {
            cx.residence.drop_resident(slot, resident);
        }
        true
    }

    /// The device that held this node's copy of a migrating shard is lost.
    pub fn device_lost(&mut self, shard: ShardId, effects: &mut Effects) {
        if let Some(migration) = self.all.iter_mut().find(|migration| migration.controls(shard)) {
            migration.step = Step::Absent;
            effects.extend(migration.fail("a device was lost".to_owned(), false));
        }
    }

    /// Ends this incarnation. Returns how many messages and timers are lost with its migrations.
    pub fn abandon(&mut self, ledger: &mut Ledger) -> u64 {
        self.reports = Reports::default();
        let mut lost = 0;
        for migration in std::mem::take(&mut self.all) {
            // The commit may be in the log already, and then the source reports nothing.
            let may_be_committed = migration.times.loaded.is_some() && !migration.view.phase.is_decided();
            if migration.in_custody || may_be_committed {
                ledger.node_in += if migration.in_custody { 0 } else { migration.carried() };
                lost += migration.carried();
            }
        }
        lost
    }

    /// Whether a run is for a paused shard that this node owns. If so, its sender is told when the shard runs again.
    pub fn defer(&mut self, source: Source, run: &RunHeader, residence: &Residence) -> bool {
        let Some(migration) = self.all.iter_mut().find(|migration| migration.controls(run.shard)) else {
            return false;
        };
        let owner = residence.placed(run.shard).map(|placed| (placed.incarnation, placed.epoch));
        let is_ours = owner == Some((residence.incarnation(), run.epoch));
        if is_ours {
            migration.refused.insert(source, run.generation);
        }
        is_ours
    }

    /// Whether a migration, and not ordinary placement, controls the shard on this node.
    pub fn controls(&self, shard: ShardId) -> bool {
        self.all.iter().any(|migration| migration.controls(shard))
    }

    /// The shards that are to run here, and wait until other shards of their device have handled what they sent.
    pub fn awaiting_receivers(&self) -> impl Iterator<Item = ShardId> {
        let waits = |it: &&Migration| matches!(it.step, Step::Empty | Step::Loaded) && !it.marks.is_empty();
        self.all.iter().filter(waits).map(Migration::shard)
    }

    /// Messages and timers that migrations hold on this node.
    pub fn in_custody(&self) -> u64 {
        self.all.iter().filter(|migration| migration.in_custody).map(Migration::carried).sum()
    }

    pub fn due_ns(&self) -> Option<u64> {
        self.all.iter().filter_map(|migration| migration.wake_ns).chain(self.reports.due_ns()).min()
    }
}
