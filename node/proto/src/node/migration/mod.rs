//! Live migration on a node (C8). The protocol is explained in `docs/internals/migration.md`.
//!
//! ```text
//!   `capture`   Serving -> Pausing -> Capturing -> Flushing -> Recalling
//!                                                                  v
//!   `restore`                  Absent -> Assigning ------------> Empty -> Loading -> Loaded -> Finished (no timers)
//!                                 ^----- Releasing <-------------' | ^--- Unloading <--'
//!                                                                  '----> Starting ----------> Finished
//! ```
//! The source starts at `Serving` and a remote target at `Absent`. After the capture both run the same code, which moves the node's copy
//! of the shard towards a goal that follows from the view alone. So commit, abort and moves within a node need no separate paths.

mod capture;
mod restore;
mod transfer;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ringfleet_abi::control::STAGING_SLOTS;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{DeviceIndex, Envelope, Epoch, LostReason, ShardId, Status, TransferError};

use self::transfer::Upload;
use super::NodeProto;
use super::residence::{Resident, State};
use crate::action::Action;
use crate::control::NodeView;
use crate::control::migration::{MigrationEvent, MigrationPhase, MigrationReport, MigrationView};
use crate::limits::{MIGRATION_RETRY_MS, MIGRATION_STALL_MS};
use crate::now::{NS_PER_MS, Now};
use crate::outbound::Mark;
use crate::peer::Source;
use crate::wire::RunHeader;

/// A captured shard. The protocol does not look into the bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct ShardImage {
    /// The image as the device wrote it.
    pub bytes: Arc<Vec<u8>>,
    /// Actors in it.
    pub actors: u32,
    /// Timers in it.
    pub timers: u32,
}

impl std::fmt::Debug for ShardImage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ShardImage({} bytes, {} actors, {} timers)", self.bytes.len(), self.actors, self.timers)
    }
}

/// What a restore does with the image's timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreTimers {
    /// They occupy their slots and must not fire.
    Parked,
    /// They run.
    Running {
        /// Time to subtract from each delay; never more than has passed since the capture.
        elapsed_ms: u32,
    },
}

/// The state of this node's copy of the shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The source still runs it.
    Serving,
    /// It accepts nothing new. Waits for this route version and for accepted messages to be handled.
    Pausing(u64),
    Capturing,
    /// Waits for this route version, after which everything it sent is handled or in our channels.
    Flushing(u64),
    /// Waits until each message it sent is acknowledged or recalled.
    Recalling,
    /// On no device of this node.
    Absent,
    Assigning,
    /// Resident without actors.
    Empty,
    Loading,
    /// Resident with its actors and parked timers. No message can reach it.
    Loaded,
    /// A capture removes the parked timers, which a release would count as dead letters.
    Unloading,
    /// Being restored with running timers.
    Starting,
    Releasing,
    Finished,
}

/// When each milestone was reached, in monotonic ns.
#[derive(Debug, Default)]
struct Times {
    paused: Option<u64>,
    captured: Option<u64>,
    sent: Option<u64>,
    received: Option<u64>,
    loaded: Option<u64>,
    decided: Option<u64>,
}

/// A migration of which this node is the source, the target or both.
#[derive(Debug)]
pub(super) struct Migration {
    view: MigrationView,
    is_source: bool,
    is_target: bool,
    step: Step,
    image: Option<ShardImage>,
    /// Messages that the shard sent and that travel with it.
    messages: VecDeque<Envelope>,
    /// Whether this node's ledger counts those messages and the image's timers as in flight (C7).
    in_custody: bool,
    /// Messages of the shard in our channels that the current step waits for.
    marks: Vec<Mark>,
    /// Senders that were refused during the pause, with the generations of their channels.
    refused: BTreeMap<Source, u32>,
    /// The staging slot of a move between two members of a group.
    slot: Option<u8>,
    upload: Option<Upload>,
    download: Vec<u8>,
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
            image: None,
            messages: VecDeque::new(),
            in_custody: is_source,
            marks: Vec::new(),
            refused: BTreeMap::new(),
            slot: None,
            upload: None,
            download: Vec::new(),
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
}

impl NodeProto {
    /// A device answered [`ringfleet_abi::Control::Capture`] with this image.
    #[doc(hidden)]
    pub fn handle_captured(&mut self, device: DeviceIndex, shard: ShardId, image: ShardImage) {
        let Some(image) = self.keep_cut_image(device, shard, image) else { return };
        let Some(migration) = self.migrations.iter_mut().find(|migration| migration.controls(shard)) else { return };
        match migration.step {
            Step::Capturing => {
                self.ledger.timers_captured += u64::from(image.timers);
                self.devices[usize::from(device.0)].account.timers_captured += u64::from(image.timers);
                migration.image = Some(image);
            }
            Step::Unloading => migration.step = Step::Empty,
            _ => {}
        }
    }

    pub(super) fn see_migrations(&mut self, now: Now, view: &NodeView) {
        let own = self.config.incarnation.0;
        for entry in &view.migrations {
            let is_ours = entry.source.incarnation == own || entry.target.incarnation == own;
            if is_ours && self.migrations.iter().all(|migration| migration.view.id != entry.id) {
                self.migrations.push(Migration::new(*entry, own, now.mono_ns));
            }
        }
        self.migrations.retain_mut(|migration| {
            let entry = view.migrations.iter().find(|entry| entry.id == migration.view.id);
            // An entry disappears before we report only if our device was lost.
            let phase = entry.map_or(MigrationPhase::Aborted, |entry| entry.phase);
            if !migration.view.phase.is_decided() && migration.view.phase != phase {
                (migration.view.phase, migration.progress_ns) = (phase, now.mono_ns);
                migration.times.decided = phase.is_decided().then_some(now.mono_ns);
                if phase == MigrationPhase::Committed && migration.is_source != migration.is_target {
                    let count = if migration.is_source { &mut self.ledger.node_out } else { &mut self.ledger.node_in };
                    *count += migration.carried();
                    migration.in_custody = migration.is_target;
                }
            }
            entry.is_some() || migration.step != Step::Finished
        });
    }

    /// Takes every step that is possible now. Returns whether anything changed.
    pub(super) fn advance_migrations(&mut self) -> bool {
        if self.migrations.is_empty() {
            return false;
        }
        let (mut migrations, mut finished) = (std::mem::take(&mut self.migrations), Vec::new());
        let mut progress = false;
        for at in 0..migrations.len() {
            let (earlier, [migration, later @ ..]) = migrations.split_at_mut(at) else { break };
            migration.wake_ns = None;
            if migration.step == Step::Finished || earlier.iter().any(|earlier| earlier.controls(migration.shard())) {
                continue;
            }
            if matches!(migration.step, Step::Serving | Step::Pausing(_))
                && migration.slot.is_none()
                && self.peer_of(migration).is_some()
            {
                let is_free = |slot: &u8| earlier.iter().chain(&*later).all(|other| other.slot != Some(*slot));
                migration.slot = (0..STAGING_SLOTS).find(is_free);
            }
            let messages = migration.messages.len();
            while let Some(step) = self.next_step(migration) {
                tracing::debug!(id = migration.view.id, shard = %migration.shard(), ?step, "migration");
                (migration.step, migration.progress_ns, progress) = (step, self.now.mono_ns, true);
            }
            progress |= migration.messages.len() != messages;
            if migration.step == Step::Finished {
                self.finish(migration);
                finished.push(migration.shard());
            } else {
                self.check_stall(migration);
            }
        }
        self.send_chunks(&mut migrations);
        self.migrations = migrations;
        if progress {
            finished.into_iter().for_each(|shard| self.reconcile(shard));
            self.remove_sets();
            self.commit_routes();
            self.settle_routes();
            self.report_left();
            self.report_applied();
        }
        progress || !self.actions.is_empty()
    }

    fn next_step(&mut self, migration: &mut Migration) -> Option<Step> {
        match migration.step {
            Step::Serving => self.pause(migration),
            Step::Pausing(version) => self.capture(migration, version),
            Step::Capturing => self.flush_captured(migration),
            Step::Flushing(version) => self.begin_recall(migration, version),
            Step::Recalling => self.recall(migration),
            Step::Absent | Step::Empty | Step::Loaded => self.pursue_goal(migration),
            // The image is dropped when the device confirms the restore.
            Step::Starting if migration.image.is_none() => self.open(migration),
            Step::Assigning | Step::Loading | Step::Unloading | Step::Starting | Step::Releasing | Step::Finished => {
                None
            }
        }
    }

    /// Bounds the pause when the source waits for other nodes or for a backlog (C9).
    fn check_stall(&mut self, migration: &mut Migration) {
        let cause = match migration.step {
            _ if migration.view.phase != MigrationPhase::Transferring || migration.failed => return,
            Step::Serving => "the shard is not running or the target is unreachable",
            Step::Pausing(_) | Step::Flushing(_) => "the source's device did not drain its queues",
            Step::Recalling => "a receiver did not acknowledge the shard's messages",
            _ if migration.upload.is_some() => "the target did not acknowledge the image",
            _ => return,
        };
        if migration.is_due(self.now, migration.progress_ns + MIGRATION_STALL_MS * NS_PER_MS) {
            let reason = format!("no progress for {} s: {cause}", MIGRATION_STALL_MS / 1000);
            self.actions.extend(migration.fail(reason, false));
        }
    }

    fn finish(&mut self, migration: &mut Migration) {
        let Times { paused, captured, sent, received, loaded, decided } = migration.times;
        let now = Some(self.now.mono_ns);
        let us =
            |from: Option<u64>, to: Option<u64>| from.zip(to).map_or(0, |(from, to)| to.saturating_sub(from) / 1000);
        let is_committed = migration.view.phase == MigrationPhase::Committed;
        if migration.is_source {
            self.actions.push_back(migration.report(MigrationEvent::SourceDone {
                capture_us: us(paused, captured),
                transfer_us: us(captured, sent.or(decided.filter(|_| !migration.is_target))),
                pause_us: us(paused, if is_committed { decided } else { now }),
            }));
        }
        if migration.is_target {
            self.actions.push_back(migration.report(MigrationEvent::TargetDone {
                restore_us: us(received.or(captured), loaded),
                commit_us: us(loaded, decided),
                activate_us: us(decided.filter(|_| is_committed), now),
            }));
        }
        if migration.in_custody {
            self.ledger.lost[LostReason::ShardRestarted as usize] += migration.carried();
        }
        // Frees the buffers. The entry stays until the view drops it, so that it is not started again.
        *migration = Migration { step: Step::Finished, ..Migration::new(migration.view, 0, 0) };
    }

    /// Handles a device's answer about a migrating shard. Returns false for any other status.
    pub(super) fn migration_status(&mut self, device: DeviceIndex, status: Status) -> bool {
        let (Status::Assigned { shard, epoch, .. }
        | Status::AssignFailed { shard, epoch }
        | Status::Released { shard, epoch }
        | Status::Restored { shard, epoch }
        | Status::TransferFailed { shard, epoch, .. }) = status
        else {
            return false;
        };
        let Some((slot, resident)) = self.resident(shard) else { return false };
        if (resident.state, resident.device, resident.device_epoch) != (State::Paused, device, epoch) {
            return false;
        }
        let Some(migration) = self.migrations.iter_mut().find(|migration| migration.controls(shard)) else {
            return false;
        };
        migration.step = match (migration.step, status) {
            (Step::Assigning, Status::Assigned { .. }) | (Step::Unloading, Status::TransferFailed { .. }) => {
                Step::Empty
            }
            (Step::Assigning, Status::AssignFailed { .. }) => {
                self.actions.extend(migration.device_refused(self.now, "it has no room or cannot run the type", true));
                Step::Absent
            }
            (Step::Releasing, Status::Released { .. }) => Step::Absent,
            (Step::Loading, Status::Restored { .. }) => Step::Loaded,
            (Step::Starting, Status::Restored { .. }) => {
                self.ledger.timers_restored += migration.timers();
                self.devices[usize::from(device.0)].account.timers_restored += migration.timers();
                migration.image = None;
                Step::Starting
            }
            (Step::Loading | Step::Starting, Status::TransferFailed { why, .. }) => {
                self.actions.extend(migration.device_refused(self.now, explain(why), why == TransferError::NoRoom));
                Step::Empty
            }
            (Step::Capturing, Status::TransferFailed { why, .. }) => {
                self.actions.extend(migration.fail(format!("the capture failed: {}", explain(why)), false));
                Step::Pausing(0)
            }
            (step, _) => step,
        };
        if migration.step == Step::Absent {
            self.drop_resident(slot, resident);
        }
        true
    }

    /// The device that held this node's copy of a migrating shard is lost.
    pub(super) fn migration_lost(&mut self, shard: ShardId) {
        if let Some(migration) = self.migrations.iter_mut().find(|migration| migration.controls(shard)) {
            migration.step = Step::Absent;
            self.actions.extend(migration.fail("a device was lost".to_owned(), false));
        }
    }

    /// This incarnation ends. Reports what migrations carry as lost, and returns the count.
    pub(super) fn abandon_migrations(&mut self, reason: LostReason) -> u64 {
        let mut lost = 0;
        for migration in std::mem::take(&mut self.migrations) {
            // The commit may be in the log already, and then the source reports nothing.
            let may_be_committed = migration.times.loaded.is_some() && !migration.view.phase.is_decided();
            if migration.in_custody || may_be_committed {
                self.ledger.node_in += if migration.in_custody { 0 } else { migration.carried() };
                lost += migration.carried();
            }
        }
        self.ledger.lost[reason as usize] += lost;
        lost
    }

    /// Whether a run is for a paused shard that this node owns. If so, its sender is told when the shard runs again.
    pub(super) fn defer_if_paused(&mut self, source: Source, run: &RunHeader) -> bool {
        let Some(migration) = self.migrations.iter_mut().find(|migration| migration.controls(run.shard)) else {
            return false;
        };
        let owner = self.placement.of(run.shard).map(|placed| (placed.incarnation, placed.epoch));
        let is_ours = owner == Some((self.config.incarnation.0, run.epoch));
        if is_ours {
            migration.refused.insert(source, run.generation);
        }
        is_ours
    }

    pub(super) fn is_migrating(&self, shard: ShardId) -> bool {
        self.migrations.iter().any(|migration| migration.controls(shard))
    }

    /// Messages and timers that migrations hold on this node.
    pub(super) fn messages_migrating(&self) -> u64 {
        self.migrations.iter().filter(|migration| migration.in_custody).map(Migration::carried).sum()
    }

    pub(super) fn migrations_due_ns(&self) -> Option<u64> {
        self.migrations.iter().filter_map(|migration| migration.wake_ns).min().filter(|_| !self.is_fenced(self.now))
    }

    /// The epoch under which a device gets a shard. Devices accept each epoch once, and aborted migrations use some up.
    pub(super) fn next_device_epoch(&mut self, shard: ShardId, epoch: Epoch) -> Epoch {
        let Some(last) = self.device_epochs.get_mut(&shard) else { return epoch };
        *last = epoch.max(last.next());
        *last
    }

    pub(super) fn resident(&self, shard: ShardId) -> Option<(u32, Resident)> {
        let slot = self.resident_of.of(shard)?.checked_sub(1)?;
        Some((slot, self.residents[slot as usize]?))
    }

    /// Lets a paused shard take messages.
    fn open(&mut self, migration: &mut Migration) -> Option<Step> {
        let (slot, resident) = self.resident(migration.shard())?;
        self.residents[slot as usize] = Some(Resident { state: State::Live, ..resident });
        self.devices[usize::from(resident.device.0)].detours.add(slot);
        if is_on(Mutant::MigrationForgetsFilters) {
            self.inbound.forget_shard(resident.shard);
        }
        for (&source, &generation) in &migration.refused {
            self.inbound.invite_retry(source, resident.shard, generation);
        }
        Some(Step::Finished)
    }
}

pub(super) fn explain(error: TransferError) -> &'static str {
    match error {
        TransferError::NoRoom => "no room for its actors or timers",
        TransferError::Mismatch => "its state has another layout there",
        TransferError::Damaged => "its image is corrupt",
        TransferError::StampAhead => "its timestamps are too far ahead of that node's clock",
        other => other.name(),
    }
}
