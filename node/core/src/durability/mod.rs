//! Checkpoints, the journal and recovery on a node (C5). The protocol is explained in `docs/internals/durability.md`.
//!
//! ```text
//!   `shadow`     Running -> Waiting -> Settling -> Shadowing -> Resuming -> Running
//!   `cut`        Waiting, Settling or Shadowing -> Draining -> Capturing -> Flushing -> Resuming -> Running
//!   `recovery`   any -> Stopping -> Restoring -> Replaying -> Finishing -> Running
//! ```
//! The shell owns the store: it takes [`Job`]s from [`crate::NodeProto::poll_job`] and reports their outcomes.

mod cut;
mod failures;
mod journal;
mod paused;
mod producers;
mod provenance;
mod published;
mod recovery;
mod replies;
mod retype;
mod room;
mod shadow;

use std::collections::{BTreeMap, VecDeque};

use ringfleet_abi::{DeviceIndex, Envelope, SetId, ShardId};
use ringfleet_control::durability::{GroupEvent, GroupView};
use ringfleet_control::view::ShardState;
use ringfleet_control::{Durability, NodeView};
use ringfleet_proto::now::Now;
use ringfleet_proto::outbound::Outbound;
use ringfleet_proto::peer::Source;
use ringfleet_proto::wire::{DeliverHeader, Run};

use self::cut::{Cut, Upload};
use self::journal::Journal;
use self::paused::Paused;
use self::provenance::Provenance;
use self::published::{Outbox, Publishing};
use self::recovery::Recovery;
use self::replies::Unclaimed;
pub use self::retype::Captured;
use self::retype::Retype;
use self::shadow::Shadow;
use crate::effects::Effects;
use crate::flow::FlowControl;
use crate::inbound::{Inbound, busy};
use crate::jobs::{GroupStats, Job};
use crate::key_texts::Dictionaries;
use crate::ledger::Ledger;
use crate::producers::Producers;
use crate::replies::Replier;
use crate::residence::Residence;

/// Refused channels that a group remembers in order to invite their retry. Others retry after their backoff.
const REFUSED_MAX: usize = 64 << 10;

/// Route versions that devices are to flush.
type Flush = Vec<(DeviceIndex, u64)>;

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Running,
    /// A cut waits until every shard is running.
    Waiting,
    /// Workers finish the messages that were accepted for the group. The value is when that began.
    Settling(u64),
    /// The devices halt and copy. The value is when that began.
    Shadowing(u64),
    /// Workers finish the messages in their rings and queues.
    Draining(Flush),
    Capturing,
    /// Everything that the captured shards sent reaches the channels.
    Flushing(Flush),
    /// The shards get their actors back, after a cut that was recorded or abandoned.
    Resuming(Flush),
    /// The shards of before a rollback are released, and then their devices flushed.
    Stopping(Option<Flush>),
    Restoring,
    Replaying,
    /// The messages that the replay has caused are handled, and its last replies leave the devices.
    Finishing(Flush),
}

/// A recovery group on this node.
#[derive(Debug, Default)]
struct Group {
    view: GroupView,
    /// The shards that the view places here.
    shards: Vec<ShardId>,
    phase: Phase,
    /// A cut that this node has yet to record.
    cut: Option<Cut>,
    upload: Option<Upload>,
    recovery: Option<Recovery>,
    room: room::Room,
    journal: Journal,
    producers: producers::Support,
    outbox: Outbox,
    /// Senders that were told to wait, with the generations of their channels.
    refused: BTreeMap<(ShardId, Source), u32>,
    /// Whether some of the refused senders may be admitted now.
    may_invite: bool,
    problem: Option<String>,
    /// Whether messages between the group's actors were lost, so no cut may be recorded before the next rollback.
    has_lost_messages: bool,
    /// When to ask for that rollback if a recovery had no room for some messages, or `u64::MAX` once that is done.
    retry_ns: Option<u64>,
    /// When the pause of a recorded cut began, until it has ended.
    paused_ns: Option<u64>,
    /// The length of the last pause.
    pause_ns: u64,
}

impl Group {
    /// Whether no message may enter this node's shards of the group, or leave it for any shard of the group.
    fn is_frozen(&self) -> bool {
        self.cut.is_some() || !matches!(self.phase, Phase::Running | Phase::Replaying | Phase::Finishing(_))
    }

    fn admits_clients(&self, set: SetId, is_journaled: bool) -> bool {
        let is_open = matches!(self.phase, Phase::Running) && self.cut.is_none() && self.view.open.contains(&set.0);
        is_open && (!is_journaled || self.journal.has_room())
    }

    fn report(&self, event: GroupEvent) -> Job {
        Job::Report { prefix: self.view.prefix.clone(), event }
    }

    /// Reports the problem that keeps the group from running, if it has changed.
    fn set_problem(&mut self, reason: Option<String>) -> Option<Job> {
        (self.problem != reason).then(|| {
            self.problem.clone_from(&reason);
            self.report(GroupEvent::Problem { reason })
        })
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct SetRole {
    /// The index of the set's group.
    group: Option<usize>,
    is_journaled: bool,
}

/// The parts of the node that durability borrows.
pub(crate) struct Context<'a> {
    pub now: Now,
    /// The bound of a worker's queue, which a replay respects.
    pub pending_worker_max: usize,
    /// A replay is subject to backpressure.
    pub flow: &'a FlowControl,
    /// Whether a migration controls a shard. A rollback or a change of type waits for that migration.
    pub is_migrating: &'a dyn Fn(ShardId) -> bool,
    pub residence: &'a mut Residence,
    pub inbound: &'a mut Inbound,
    pub outbound: &'a mut Outbound,
    pub replier: Replier<'a>,
    pub ledger: &'a mut Ledger,
    pub dictionaries: &'a mut Dictionaries,
    pub producers: &'a mut Producers,
    pub effects: &'a mut Effects,
}

impl Context<'_> {
    fn reply(&mut self, reply: &Envelope) -> bool {
        self.replier.reply(reply, self.effects)
    }

    fn devices_of(&self, shards: &[ShardId]) -> Vec<DeviceIndex> {
        let mut devices: Vec<u16> =
            shards.iter().filter_map(|&shard| Some(self.residence.resident(shard)?.1.device.0)).collect();
        devices.sort_unstable();
        devices.dedup();
        devices.into_iter().map(DeviceIndex).collect()
    }

    /// Asks the devices of these shards for a flush.
    fn flush_devices_of(&mut self, shards: &[ShardId]) -> Flush {
        let devices = self.devices_of(shards).into_iter();
        devices.map(|device| (device, self.residence.request_flush(device, self.effects))).collect()
    }

    fn is_flushed(&self, flush: &Flush) -> bool {
        flush.iter().all(|&(device, version)| self.residence.is_flushed(device, version))
    }
}

/// The outcome of [`Durable::advance`].
pub(crate) struct Advanced {
    pub has_new_phase: bool,
    /// Replies were released, or refused senders invited to retry.
    pub has_answers: bool,
}

/// The state of a node's durable sets.
#[derive(Debug, Default)]
pub(crate) struct Durable {
    groups: Vec<Group>,
    /// The role of each set, by id. The list is shorter if the last sets are volatile.
    sets: Vec<SetRole>,
    paused: BTreeMap<ShardId, Paused>,
    /// The sets, durable or not, that are paused for another version of their type.
    retypes: BTreeMap<SetId, Retype>,
    captured: VecDeque<Captured>,
    /// Whether a cut tries a shadow first.
    uses_shadows: bool,
    shadows: Vec<Shadow>,
    last_ticket: u64,
    /// The size of each type's state, by type index, if its handlers never set a timer.
    timerless_types: Vec<Option<usize>>,
    /// How many actors each shard had in its last image.
    last_actors: BTreeMap<ShardId, u32>,
    unclaimed: Unclaimed,
    failures: failures::ReplayedFailures,
    publishing: Publishing,
    provenance: Provenance,
    jobs: VecDeque<Job>,
    wake_ns: Option<u64>,
    /// The least time between the starts of two journal writes of a group.
    journal_interval_ns: u64,
    /// How much more each CPU device with a limit can restore, by its member.
    free_bytes: Vec<(u16, u64)>,
}

impl Durable {
    #[inline]
    fn role(&self, set: SetId) -> SetRole {
        self.sets.get(usize::from(set.0)).copied().unwrap_or_default()
    }

    /// Whether replies of this set may have to wait for its journal.
    #[inline]
    pub fn is_journaled(&self, set: SetId) -> bool {
        self.role(set).is_journaled
    }

    fn group_mut(&mut self, prefix: &str) -> Option<&mut Group> {
        self.groups.iter_mut().find(|group| group.view.prefix == prefix)
    }

    /// Timers in images and replies that wait for the journal (C7).
    pub fn in_custody(&self) -> u64 {
        let timers: u64 = self.paused.values().map(Paused::timers).sum();
        timers + self.groups.iter().map(|group| group.journal.held_replies()).sum::<u64>()
    }

    /// Whether a recovery, and not ordinary placement, assigns the set's shards.
    pub fn is_recovering(&self, set: SetId) -> bool {
        self.role(set).group.is_some_and(|at| self.groups[at].view.plan.is_some())
    }

    /// The sets whose shards on this node are out of service for a checkpoint.
    pub fn cutting_sets(&self) -> impl Iterator<Item = SetId> {
        let groups = self.groups.iter().filter(|it| it.cut.is_some() || matches!(it.phase, Phase::Resuming(_)));
        groups.flat_map(|group| &group.view.sets).map(|&set| SetId(set))
    }

    /// Whether a set takes clients' messages now. `None` while a cut, a recovery or the journal makes them wait.
    pub fn serves_clients(&self, set: SetId) -> Option<bool> {
        let SetRole { group: Some(at), is_journaled } = self.role(set) else { return Some(true) };
        let group = &self.groups[at];
        let is_closed = !group.view.open.contains(&set.0) && group.recovery.is_none();
        (is_closed || group.admits_clients(set, is_journaled)).then_some(!is_closed)
    }

    pub fn poll_job(&mut self) -> Option<Job> {
        self.jobs.pop_front()
    }

    /// The state of each group, by name.
    pub fn group_stats(&self) -> impl Iterator<Item = (&str, GroupStats)> {
        self.groups.iter().map(|group| {
            let (pending_bytes, unstored_bytes) = (group.journal.pending_bytes(), group.outbox.bytes());
            let stats = GroupStats { pause_ns: group.pause_ns, pending_bytes, unstored_bytes, room: group.room.stats };
            (group.view.name.as_str(), stats)
        })
    }

    /// Whether neither this view nor the last one has durable sets.
    pub fn ignores(&self, view: &NodeView) -> bool {
        view.groups.is_empty() && self.sets.is_empty()
    }

    /// Begins a round of steps, in which each wait sets its deadline again. Returns false if there is nothing to advance.
    pub fn begin_round(&mut self) -> bool {
        self.wake_ns = None;
        !(self.groups.is_empty() && self.paused.is_empty() && self.shadows.is_empty() && self.retypes.is_empty())
    }

    /// Adopts the groups of a view. Runs before any message is sent or accepted under that view, which makes cuts consistent.
    pub fn handle_view(&mut self, view: &NodeView, cx: &mut Context<'_>) {
        self.sets.clear();
        for set in view.sets.iter().filter(|set| set.durability != Durability::Volatile) {
            let (sets, at) = (&mut self.sets, usize::from(set.set));
            sets.resize(sets.len().max(at + 1), SetRole::default());
            let group = view.groups.iter().position(|group| group.sets.contains(&set.set));
            sets[at] = SetRole { group, is_journaled: set.durability == Durability::Journal };
        }
        let mut old = std::mem::take(&mut self.groups);
        for entry in &view.groups {
            let known = old.iter().position(|group| group.view.prefix == entry.prefix);
            let mut group = known.map(|at| old.swap_remove(at)).unwrap_or_default();
            self.adopt_group(&mut group, entry, view, cx);
            self.groups.push(group);
        }
        old.iter_mut().for_each(|group| group.discard_journal(cx.ledger));
        self.last_actors.retain(|&shard, _| cx.residence.resident(shard).is_some());
        self.freeze_channels(cx);
    }

    fn adopt_group(&mut self, group: &mut Group, entry: &GroupView, view: &NodeView, cx: &mut Context<'_>) {
        let own = cx.residence.incarnation();
        let before = std::mem::replace(&mut group.view, entry.clone());
        let shards = || view.shards.iter().filter(|shard| entry.sets.contains(&shard.set));
        let here = shards().filter(|shard| shard.incarnation == own && shard.state == ShardState::Resident);
        group.shards = here.map(|shard| shard.shard_id()).collect();
        let checkpoint_of = |view: &GroupView| view.plan.as_ref().map(|plan| plan.checkpoint.as_ref().map(|it| it.id));
        if checkpoint_of(entry) != checkpoint_of(&before) {
            group.room.forget_attempts();
        }
        group.room.follow(shards(), own);
        group.may_invite = true;
        let recovery_of = |view: &GroupView| view.recovery.as_ref().map(|recovery| recovery.id);
        if recovery_of(entry) != recovery_of(&before) {
            // The rollback makes up for every earlier loss.
            cx.outbound.forget_losses_to(&entry.sets);
            group.outbox = Outbox::default();
            (group.has_lost_messages, group.retry_ns) = (false, None);
        }
        if entry.plan.is_some() {
            if recovery_of(entry) != recovery_of(&before) {
                self.roll_back(group, cx);
            }
            if shards().all(|shard| shard.state == ShardState::Resident) {
                self.begin_load(group);
            }
        } else if recovery_of(entry) != recovery_of(&before) || group.recovery.is_some() {
            // The recovery has finished without this node, which owned none of the group's shards.
            cx.outbound.drop_between(&entry.sets);
            (group.phase, group.recovery) = (Phase::Running, None);
        }
        group.adopt_writers(cx);
        group.adopt_cut(before.cut, cx.now);
    }

    /// Asks for the rollback of each group whose own messages went with a broken channel. All senders of a node share their channels,
    /// so this can follow from the loss of a volatile shard.
    pub fn report_lost_messages(&mut self, cx: &mut Context<'_>) {
        for (from, to) in cx.outbound.take_durable_losses() {
            let Some(at) = self.role(to).group else { continue };
            let group = &self.groups[at];
            let is_on_lost_device = |&own: &ShardId| {
                !(cx.is_migrating)(own) && cx.residence.placed(own).is_some_and(|it| cx.residence.is_on_lost(&it))
            };
            // A rollback is under way and has restored no sender yet, or the report of a lost device will start one.
            let rolls_back = matches!(group.phase, Phase::Stopping(_)) || group.shards.iter().any(is_on_lost_device);
            if group.view.sets.contains(&from) && !rolls_back && !group.has_lost_messages {
                let recovery = group.view.recovery.as_ref().map_or(0, |recovery| recovery.id);
                self.jobs.push_back(group.report(GroupEvent::MessagesLost { recovery }));
                self.groups[at].has_lost_messages = true;
            }
        }
    }

    pub fn freeze_channels(&mut self, cx: &mut Context<'_>) {
        let frozen = self.groups.iter().filter(|group| group.is_frozen());
        cx.outbound.freeze(frozen.flat_map(|group| &group.view.sets).map(|&set| SetId(set)).collect());
    }

    /// Takes every step that is possible now.
    pub fn advance(&mut self, cx: &mut Context<'_>) -> Advanced {
        let (mut progress, mut invited) = (false, false);
        let mut groups = std::mem::take(&mut self.groups);
        for group in &mut groups {
            while let Some(phase) = self.next_phase(group, cx) {
                tracing::debug!(group = group.view.name, ?phase, "durability");
                (group.phase, group.may_invite, progress) = (phase, true, true);
            }
            self.retry_recovery(group, cx.now);
            invited |= self.advance_journal(group, cx);
            self.begin_upload_of(group);
            invited |= self.invite_refused(group, cx);
        }
        self.groups = groups;
        self.drop_ended_shadows(cx);
        Advanced { has_new_phase: progress, has_answers: invited }
    }

    fn next_phase(&mut self, group: &mut Group, cx: &mut Context<'_>) -> Option<Phase> {
        match group.phase {
            // A set that is paused for its type goes on first.
            Phase::Running if group.view.sets.iter().any(|&set| self.is_retyping(SetId(set))) => None,
            Phase::Running => group.cut.is_some().then_some(Phase::Waiting),
            Phase::Waiting
            | Phase::Settling(_)
            | Phase::Shadowing(_)
            | Phase::Draining(_)
            | Phase::Capturing
            | Phase::Flushing(_) => self.advance_cut(group, cx),
            Phase::Resuming(_) => self.resume(group, cx),
            Phase::Stopping(_) => self.stop_group(group, cx),
            Phase::Restoring => self.restore_group(group, cx),
            Phase::Replaying => self.replay(group, cx),
            Phase::Finishing(_) => self.finish_recovery(group, cx),
        }
    }

    /// Answers `Busy` to a run that a cut, a recovery or the journal does not allow now. Returns whether it did.
    ///
    /// If the run repeats asks whose replies their client has missed, those go to `send_reply`.
    #[inline]
    pub fn defer(
        &mut self,
        source: u32,
        frame: &DeliverHeader,
        run: &Run<'_>,
        (residence, inbound): (&Residence, &mut Inbound),
        send_reply: impl FnMut(&Envelope),
    ) -> bool {
        let (shard, sender) = (run.header.shard, frame.source);
        let SetRole { group: Some(at), is_journaled } = self.role(shard.set) else { return false };
        if residence.placed(shard).is_none_or(|placed| placed.incarnation != residence.incarnation()) {
            return false;
        }
        let is_recovering = self.groups[at].recovery.is_some();
        if is_journaled && !is_recovering {
            self.resend_unclaimed(source, sender, &run.header, inbound, send_reply);
        }
        let group = &mut self.groups[at];
        let must_wait = if sender.is_client() {
            !group.admits_clients(shard.set, is_journaled)
        } else {
            group.is_frozen() || self.paused.contains_key(&shard)
        };
        if must_wait && group.refused.len() < REFUSED_MAX {
            group.refused.insert((shard, sender), run.header.generation);
        }
        // A node that has not seen the last cut must keep its messages until it has recorded them.
        let is_behind = !sender.is_client() && frame.placement_index < group.view.cut;
        if is_recovering && (must_wait || is_behind) {
            // Until the replay has ended, no filter knows which messages took effect.
            inbound.queue(source, busy(&run.header, run.header.first_seq, false));
        } else if must_wait || is_behind {
            inbound.refuse_busy(source, &run.header);
        }
        must_wait || is_behind
    }

    /// Whether a set takes messages in a trunk now, from a sender with this view. A journal needs each channel's own runs.
    #[inline]
    pub fn takes_trunk(&self, set: SetId, is_client: bool, placement_index: u64) -> bool {
        let SetRole { group: Some(at), is_journaled } = self.role(set) else { return true };
        let group = &self.groups[at];
        match is_client {
            true => !is_journaled && group.admits_clients(set, false),
            false => !group.is_frozen() && group.recovery.is_none() && placement_index >= group.view.cut,
        }
    }

    /// Ends the backoff of senders that need not wait any more. Returns whether there were any.
    fn invite_refused(&mut self, group: &mut Group, cx: &mut Context<'_>) -> bool {
        if !std::mem::take(&mut group.may_invite) || group.is_frozen() {
            return false;
        }
        let mut refused = std::mem::take(&mut group.refused);
        let before = refused.len();
        refused.retain(|&(shard, source), generation| {
            let is_welcome = match source {
                Source::Client(_) => group.admits_clients(shard.set, self.role(shard.set).is_journaled),
                Source::Node(_) => !self.paused.contains_key(&shard),
            };
            if is_welcome {
                cx.inbound.invite_retry(source, shard, *generation);
            }
            !is_welcome
        });
        group.refused = refused;
        group.refused.len() < before
    }

    /// Whether the deadline has passed. If not, the groups are polled again then.
    fn has_passed(&mut self, now: Now, deadline_ns: u64) -> bool {
        if now.mono_ns < deadline_ns {
            self.wake_ns = Some(self.wake_ns.map_or(deadline_ns, |wake_ns| wake_ns.min(deadline_ns)));
        }
        now.mono_ns >= deadline_ns
    }

    pub fn due_ns(&self) -> Option<u64> {
        self.wake_ns
    }

    /// Ends this incarnation. Returns how many timers and replies are lost with its groups.
    pub fn abandon(&mut self) -> u64 {
        let lost = self.in_custody();
        self.groups.iter_mut().for_each(|group| group.journal = Journal::default());
        self.paused.clear();
        self.retypes.clear();
        self.shadows.clear();
        lost
    }
}
