//! A group's return to its checkpoint on this node (C3, C5, C6).
//!
//! Nothing of the abandoned timeline may reach a restored shard. Other nodes' frames name an old epoch; this node's own messages
//! stay in frozen channels and are dropped until its old shards are gone and its devices flushed.

use std::collections::BTreeMap;

use ringfleet_abi::{SetId, ShardId, ShardIndex, TransferError};
use ringfleet_control::durability::GroupEvent;
use ringfleet_proto::durable::ShardImage;
use ringfleet_proto::limits::{BACKOFF_MS_FIRST, FRAME_ENVELOPES_MAX};
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::outbound::Mark;

use super::paused::Step;
use super::{Context, Durable, Group, Phase};
use crate::jobs::{Job, Replay, StoredShard};
use crate::residence::HANDOVER_NS;
use crate::worker_queue::{RunKind, RunOwner};

/// How long a device may refuse a replayed message before operators are told.
const REFUSED_MS_MAX: u64 = 2_000;
/// How long a recovery that has dropped an actor's message waits before it starts over.
const RETRY_MS: u64 = 10_000;
/// The longest that a node's timers wait for a replay. Those of other sets wait too, so a slow replay goes on beside them.
const TIMERS_WAIT_MS_MAX: u64 = 5_000;
/// Time for the workers to hear that timers wait, before they get the overdue ones.
const TIMERS_NOTICE_MS: u64 = 20;
/// How many actors deep a recovery waits for the messages that its replay has caused. It cannot wait for all, because actors may keep
/// each other busy for ever.
const HOPS_AWAITED: u8 = 8;
/// A shard and its copy take at most so many times the bytes of its image.
const IMAGE_GROWTH_MAX: u64 = 4;
/// The advice to an operator whose device has no room.
pub(super) const NO_ROOM_REMEDY: &str =
    "free memory there, or restart the node with a larger --arena-mib (GPU) or --actor-memory-mib (CPU)";

#[derive(Debug, Default)]
pub(super) struct Recovery {
    pub id: u64,
    /// Whether the checkpoint is of another group, whose sessions are not this cluster's.
    pub is_foreign: bool,
    is_loading: bool,
    /// The images and the times of their capture, once the store has been read and until they are restored.
    images: Option<Vec<(ShardId, ShardImage, Option<u64>)>>,
    /// Whether restored timers could overtake the journal, and have yet to be told to wait.
    must_hold_timers: bool,
    /// The latest time until which the timers wait.
    timers_wait_ns: Option<u64>,
    is_restoring: bool,
    is_replaying: bool,
    /// When every clock is past the timestamps of the abandoned timeline.
    start_ns: u64,
    feeds: BTreeMap<ShardId, ReplayCursor>,
    /// How many hops of the replay's messages have been handled.
    hops: u8,
    /// The last message of the present hop in each channel that still waits, once the devices have given up that hop's messages.
    awaited: Option<Vec<Mark>>,
}

/// A shard's replay in progress. Positions count its envelopes.
#[derive(Debug)]
struct ReplayCursor {
    replay: Replay,
    /// How many envelopes the worker was given.
    fed: u64,
    /// How many of those it has handled.
    handled: u64,
    retry_ns: u64,
    /// The position at which the device refuses, and since when.
    refused: Option<(u64, u64)>,
    is_done: bool,
}

impl Recovery {
    /// Whether the group's shards have handled what was in this node's channels at the first call for this hop.
    fn has_handled_hop(&mut self, sets: &[u16], cx: &Context<'_>) -> bool {
        let marks = self.awaited.get_or_insert_with(|| {
            let sets = sets.iter().filter_map(|&set| Some((SetId(set), cx.residence.set(SetId(set))?.shards)));
            let shards =
                sets.flat_map(|(set, shards)| (0..shards).map(move |index| ShardId::new(set, ShardIndex(index))));
            shards.filter_map(|shard| cx.outbound.last_of(shard)).collect()
        });
        marks.retain_mut(|mark| {
            if cx.outbound.is_renumbered(mark) {
                *mark = cx.outbound.last_of(mark.shard()).unwrap_or(*mark);
            }
            cx.outbound.is_waiting(mark)
        });
        self.awaited.take_if(|marks| marks.is_empty()).is_some()
    }

    pub(super) fn replay_of(&self, shard: ShardId) -> Option<&Replay> {
        Some(&self.feeds.get(&shard)?.replay)
    }

    pub(super) fn replayed_percent(&self) -> u64 {
        let sum = |of: fn(&ReplayCursor) -> u64| self.feeds.values().map(of).sum::<u64>();
        // A replay that is done has dropped its envelopes.
        let total = sum(|feed| feed.handled.max(feed.replay.envelopes.len() as u64));
        (100 * sum(|feed| feed.handled)).checked_div(total).filter(|_| self.is_replaying).unwrap_or(100)
    }
}

impl Durable {
    pub(super) fn roll_back(&mut self, group: &mut Group, cx: &mut Context<'_>) {
        group.discard_journal(cx.ledger);
        self.unclaimed.forget(&group.view.sets);
        self.failures.forget(&group.view.sets);
        let checkpoint = group.view.plan.as_ref().and_then(|plan| plan.checkpoint.as_ref());
        group.recovery = Some(Recovery {
            id: group.view.recovery.as_ref().map_or(0, |recovery| recovery.id),
            is_foreign: checkpoint.is_some_and(|checkpoint| checkpoint.prefix != group.view.prefix),
            ..Recovery::default()
        });
        (group.phase, group.cut, group.upload) = (Phase::Stopping(None), None, None);
        (group.problem, group.paused_ns) = (None, None);
    }

    /// Every shard of the group has an owner. The store is read while the old shards stop.
    pub(super) fn begin_load(&mut self, group: &mut Group) {
        let (Some(recovery), Some(plan)) = (&mut group.recovery, &group.view.plan) else { return };
        if !group.shards.is_empty() && !std::mem::replace(&mut recovery.is_loading, true) {
            let (prefix, plan, shards) = (group.view.prefix.clone(), plan.clone(), group.shards.clone());
            let history = group.room.offer(&shards);
            self.jobs.push_back(Job::Load { prefix, recovery: recovery.id, plan, shards, history });
        }
    }

    /// The store has answered a [`Job::Load`]. Shards that it does not have start empty.
    pub fn handle_loaded(&mut self, prefix: &str, id: u64, shards: Vec<StoredShard>, cx: &mut Context<'_>) {
        let Some(Group { recovery: Some(recovery), view, room, .. }) = self.group_mut(prefix) else { return };
        let Some(plan) = view.plan.as_ref().filter(|_| recovery.id == id) else { return };
        room.history.outgrown = None;
        let mut images = Vec::new();
        for mut stored in shards {
            let shard = stored.shard;
            images.extend(stored.image.take().map(|image| (shard, image, stored.captured_ms)));
            if let Some(placed) = cx.residence.placed(shard) {
                cx.dictionaries.restore(shard, placed.epoch, std::mem::take(&mut stored.dictionary), cx.now.mono_ns);
                let mut producers = stored.replay_producers();
                if recovery.is_foreign {
                    producers.drop_holders();
                }
                cx.producers.replace(shard, placed.epoch, producers);
            }
            let replay = Replay::of(stored, &plan.sets);
            recovery
                .feeds
                .insert(shard, ReplayCursor { replay, fed: 0, handled: 0, retry_ns: 0, refused: None, is_done: false });
        }
        recovery.must_hold_timers = images.iter().any(|(_, image, _)| image.timers > 0)
            && recovery.feeds.values().any(|feed| feed.replay.journaled > 0);
        recovery.images = Some(images);
    }

    /// Whether the node's timers wait for a replay. Else a timeout that fell due in an outage would overtake the acknowledged message
    /// that had come in time.
    pub fn holds_timers(&self) -> bool {
        self.groups.iter().any(|group| {
            matches!(group.phase, Phase::Restoring | Phase::Replaying)
                && group.recovery.as_ref().is_some_and(|recovery| recovery.timers_wait_ns.is_some())
        })
    }

    pub(super) fn stop_group(&mut self, group: &mut Group, cx: &mut Context<'_>) -> Option<Phase> {
        // The last replies of the old shards.
        group.discard_journal(cx.ledger);
        let sets = &group.view.sets;
        cx.outbound.drop_between(sets);
        if let Phase::Stopping(Some(flush)) = &group.phase {
            if !cx.is_flushed(flush) {
                return None;
            }
            if group.shards.is_empty() {
                group.recovery = None;
                return Some(Phase::Running);
            }
            // C6: counted from here, because a slow device runs the old shards for any time after the rollback began.
            let recovery = group.recovery.as_mut()?;
            (recovery.start_ns, group.room.stats.stopped) = (cx.now.mono_ns + HANDOVER_NS, recovery.id);
            group.shards.iter().for_each(|&shard| self.assign_paused(shard, cx));
            return Some(Phase::Restoring);
        }
        let is_any_left = cx.residence.residents().any(|resident| sets.contains(&resident.shard.set.0))
            || group.shards.iter().any(|&shard| (cx.is_migrating)(shard))
            || sets.iter().any(|&set| self.is_retyping(SetId(set)));
        if is_any_left {
            return None;
        }
        let here = cx.residence.devices_here().into_iter();
        let flush = here.map(|device| (device, cx.residence.request_flush(device, cx.effects))).collect();
        Some(Phase::Stopping(Some(flush)))
    }

    pub(super) fn restore_group(&mut self, group: &mut Group, cx: &mut Context<'_>) -> Option<Phase> {
        let recovery = group.recovery.as_mut()?;
        recovery.timers_wait_ns.take_if(|until_ns| self.has_passed(cx.now, *until_ns));
        if !recovery.is_restoring {
            let residence = &*cx.residence;
            let is_ready = |shard: &ShardId| {
                self.paused.get(shard).is_some_and(|paused| paused.step == Step::Filled)
                    && residence.resident(*shard).is_some_and(|(_, it)| residence.has_current_routes(it.device))
            };
            if !(group.shards.iter().all(is_ready) && self.has_passed(cx.now, recovery.start_ns)) {
                return None;
            }
            if std::mem::take(&mut recovery.must_hold_timers) {
                recovery.timers_wait_ns = Some(cx.now.mono_ns + TIMERS_WAIT_MS_MAX * NS_PER_MS);
                recovery.start_ns = cx.now.mono_ns + TIMERS_NOTICE_MS * NS_PER_MS;
                return self.restore_group(group, cx);
            }
            for (shard, image, captured_ms) in recovery.images.take()? {
                let Some(paused) = self.paused.get_mut(&shard) else { continue };
                cx.ledger.node_in += u64::from(image.timers);
                (paused.step, paused.image, paused.stored_ms) = (Step::Emptied, Some(image), captured_ms);
            }
            recovery.is_restoring = true;
        }
        if self.restore_paused(group, cx) {
            let recovery = group.recovery.as_mut()?;
            (recovery.is_replaying, group.room.stats.restored) = (true, recovery.id);
            return Some(Phase::Replaying);
        }
        let lacks_room = |&shard: &ShardId| {
            let refused = self.paused.get(&shard).filter(|paused| paused.refusal == Some(TransferError::NoRoom))?;
            let bytes = IMAGE_GROWTH_MAX * refused.image.as_ref()?.bytes.len() as u64;
            Some((self.short_member(shard, bytes, cx)?, shard.set))
        };
        if let Some((member, set)) = group.shards.iter().find_map(lacks_room) {
            group.outgrow(member, set, cx.now);
        }
        None
    }

    pub(super) fn replay(&mut self, group: &mut Group, cx: &mut Context<'_>) -> Option<Phase> {
        let Recovery { feeds, timers_wait_ns, .. } = group.recovery.as_mut()?;
        timers_wait_ns.take_if(|until_ns| self.has_passed(cx.now, *until_ns));
        let (mut is_done, mut stuck) = (true, Vec::new());
        for &shard in &group.shards {
            // The device was lost: another recovery follows.
            cx.residence.resident(shard)?;
            let mut feed = feeds.get_mut(&shard).filter(|feed| !feed.is_done);
            if feed.as_mut().is_none_or(|feed| self.feed(shard, feed, cx)) && self.paused.contains_key(&shard) {
                self.unpause(shard, cx);
                group.may_invite = true;
                cx.residence.settle_routes(cx.now, cx.outbound, cx.effects);
            }
            let Some(feed) = feed else { continue };
            is_done &= feed.is_done;
            let is_stuck = |(_, since_ns)| since_ns + REFUSED_MS_MAX * NS_PER_MS < cx.now.mono_ns;
            stuck.extend(feed.refused.is_some_and(is_stuck).then_some(shard));
        }
        for &shard in &stuck {
            if let Some(member) = self.short_member(shard, 0, cx) {
                group.outgrow(member, shard.set, cx.now);
            }
        }
        if group.retry_ns.is_none() {
            let problem = stuck
                .first()
                .map(|shard| format!("shard {shard} is full or overloaded and refuses its journal; {NO_ROOM_REMEDY}"));
            self.jobs.extend(group.set_problem(problem));
        }
        is_done.then(|| Phase::Finishing(cx.flush_devices_of(&group.shards)))
    }

    /// Queues the next envelopes of a replay. Returns whether the messages that were in flight have been handled, so that later
    /// messages of their senders cannot overtake them.
    fn feed(&mut self, shard: ShardId, feed: &mut ReplayCursor, cx: &mut Context<'_>) -> bool {
        let Some((slot, resident)) = cx.residence.resident(shard) else { return false };
        let channel = cx.inbound.local_channel(shard, cx.now.mono_ns);
        let (in_flight, total) = (feed.replay.in_flight as u64, feed.replay.envelopes.len() as u64);
        let is_journal = channel.handled >= in_flight;
        feed.handled = channel.handled;
        feed.refused.take_if(|(position, _)| channel.handled > *position);
        if channel.handled == total {
            cx.inbound.end_local_channel(channel.filter);
            (feed.is_done, feed.replay.envelopes) = (true, ringfleet_runs::Queue::default());
            return true;
        }
        if channel.accepted < feed.fed {
            (feed.fed, feed.retry_ns) = (channel.accepted, cx.now.mono_ns + BACKOFF_MS_FIRST * NS_PER_MS);
            feed.refused.get_or_insert((channel.accepted, cx.now.mono_ns));
        }
        // The journal is subject to the backpressure that its clients were.
        let must_wait = is_journal && (resident.gate_until.is_some() || cx.flow.refuses(shard.set));
        if must_wait || !self.has_passed(cx.now, feed.retry_ns) {
            return is_journal;
        }
        let (from, until) = (feed.fed as usize, if is_journal { total } else { in_flight } as usize);
        let queue = cx.residence.queue_mut(resident.device, resident.worker);
        // Other senders may keep the queue full, so an idle replay does not wait for room.
        let has_room = feed.fed == channel.handled || queue.pending() < cx.pending_worker_max / 8;
        let end = until.min(from + if has_room { FRAME_ENVELOPES_MAX } else { 0 });
        if end <= from {
            return is_journal;
        }
        // A long message is never split.
        let end = until.min(end + feed.replay.envelopes.following_slots(end - 1));
        queue.extend(feed.replay.expand(from..end, shard.set));
        let count = end - from;
        let (source, filter) = (channel.source, channel.filter);
        let owner = RunOwner { resident: slot, source, client: is_journal, filter, first_seq: feed.fed + 1 };
        queue.record_run(RunKind::Messages, owner, count as u32);
        cx.inbound.accept(channel.filter, count as u32);
        let count = count as u64;
        cx.residence.add_outstanding(slot, count);
        cx.ledger.accept(is_journal, count);
        feed.fed += count;
        is_journal
    }

    /// A device had no room for the target of an actor's message. Only a recovery that starts over makes that message again.
    pub fn dropped_in_recovery(&mut self, member: usize, set: SetId, now: Now) {
        let has_limit = self.free_bytes_of(member).is_some();
        let Some(group) = self.role(set).group.map(|at| &mut self.groups[at]) else { return };
        // A message that is dropped before the replay belongs to the abandoned timeline.
        if matches!(group.phase, Phase::Stopping(_) | Phase::Restoring) {
            return;
        }
        if has_limit {
            group.outgrow(member, set, now);
        }
        // A node that has reported its part cannot hold the group back.
        let wait_ms = if group.recovery.is_some() { RETRY_MS } else { 0 };
        group.has_lost_messages = true;
        group.retry_ns.get_or_insert(now.mono_ns + wait_ms * NS_PER_MS);
        let problem = format!("a device has no room for the actors of the replay, which starts over; {NO_ROOM_REMEDY}");
        self.jobs.extend(group.set_problem(Some(problem)));
    }

    pub(super) fn retry_recovery(&mut self, group: &mut Group, now: Now) {
        if group.retry_ns.is_some_and(|at| at != u64::MAX && self.has_passed(now, at)) {
            group.retry_ns = Some(u64::MAX);
            let recovery = group.view.recovery.as_ref().map_or(0, |recovery| recovery.id);
            self.jobs.push_back(group.report(GroupEvent::MessagesLost { recovery }));
        }
    }

    pub(super) fn finish_recovery(&mut self, group: &mut Group, cx: &mut Context<'_>) -> Option<Phase> {
        let is_here = group.shards.iter().all(|&shard| cx.residence.resident(shard).is_some());
        let is_flushed = matches!(&group.phase, Phase::Finishing(flush) if cx.is_flushed(flush));
        if !(is_here && is_flushed) || group.retry_ns.is_some() {
            return None;
        }
        let recovery = group.recovery.as_mut()?;
        // C5: once the group has recovered, a full node refuses new actors again, also those that the replay's messages would start.
        if recovery.hops < HOPS_AWAITED {
            let is_handled = recovery.has_handled_hop(&group.view.sets, cx);
            recovery.hops += u8::from(is_handled);
            return is_handled.then(|| Phase::Finishing(cx.flush_devices_of(&group.shards)));
        }
        for (&shard, feed) in recovery.feeds.iter_mut().filter(|_| !recovery.is_foreign) {
            let filters = &mut feed.replay.filters;
            if !filters.is_empty() && !cx.inbound.import(shard, filters, cx.now.mono_ns) {
                let problem = "the node tracks too many sessions to take those of the checkpoint".to_owned();
                self.jobs.extend(group.set_problem(Some(problem)));
                return None;
            }
            filters.clear();
        }
        let event = GroupEvent::Recovered {
            recovery: recovery.id,
            shards: group.shards.len() as u32,
            replayed: recovery.feeds.values().map(|feed| feed.replay.journaled).sum(),
            time_ms: cx.now.wall_ms,
        };
        self.jobs.extend(group.set_problem(None));
        self.jobs.push_back(group.report(event));
        group.recovery = None;
        cx.replier.sessions().into_iter().for_each(|session| self.offer_unclaimed(session, cx));
        Some(Phase::Running)
    }
}
