//! This node's part of a coordinated checkpoint (C5): a consistent cut with the channels' state, as in the Chandy-Lamport algorithm.
//! The index of a view takes the place of its markers.
//!
//! From the view that shows a cut until the part is recorded, the node neither accepts messages for the group nor sends any to it.
//! Afterwards it refuses nodes whose frames carry an older view. So a message that is handled before its receiver's cut was sent
//! before its sender's, and one that is handled later was still in the sender's channel, or not yet sent, at the sender's.
//!
//! The devices give their part as a [`shadow`](super::shadow). Where that fails, the node drains them and takes each shard's image.

use ringfleet_abi::ShardId;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_control::durability::GroupEvent;
use ringfleet_proto::durable::{Part, ShardCut};
use ringfleet_proto::now::{NS_PER_MS, Now};

use super::paused::Step;
use super::shadow::Next;
use super::{Context, Durable, Group, Phase};
use crate::jobs::{Job, PartUpload, ShadowCut};
use crate::residence::{State, explain};

/// How long a cut keeps clients waiting for a shard that is still being loaded.
const START_WAIT_MS: u64 = 500;
/// The longest pause for a cut, and the wait for a shard of a group that has no clients yet.
const CUT_TIMEOUT_MS: u64 = 10_000;
/// The longest pause for a final cut. It keeps no client waiting, and another attempt would be no faster.
const FINAL_CUT_TIMEOUT_MS: u64 = 300_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Cut {
    pub id: u64,
    /// The checkpoint that a delta may build on.
    committed: u64,
    began_ns: u64,
    time_ms: u64,
}

/// A recorded part that waits for the journal segments that it covers.
pub(super) type Upload = Box<PartUpload>;

impl Group {
    /// Whether the group has served, and is closed for a stop, a deletion or another store.
    pub(super) fn is_closing(&self) -> bool {
        self.view.open.is_empty() && self.view.committed > 0
    }

    fn cut_timeout_ms(&self) -> u64 {
        if self.is_closing() { FINAL_CUT_TIMEOUT_MS } else { CUT_TIMEOUT_MS }
    }

    pub(super) fn adopt_cut(&mut self, before: u64, now: Now) {
        let (id, committed, cutting) = (self.view.cut, self.view.committed, self.view.cutting);
        if id != before || !cutting {
            self.upload = None;
            if let Some(phase) = self.abandon_cut() {
                self.phase = phase;
            }
        }
        if id != before && cutting && !self.shards.is_empty() {
            self.cut = Some(Cut { id, committed, began_ns: now.mono_ns, time_ms: now.wall_ms });
        }
    }

    /// Returns the phase that undoes the cut in progress, if there is one.
    fn abandon_cut(&mut self) -> Option<Phase> {
        self.cut = None;
        match &mut self.phase {
            Phase::Waiting | Phase::Settling(_) | Phase::Shadowing(_) | Phase::Capturing => {
                Some(Phase::Resuming(Vec::new()))
            }
            // Messages that now come through the agent must not overtake those still in rings.
            Phase::Draining(flush) | Phase::Flushing(flush) => Some(Phase::Resuming(std::mem::take(flush))),
            _ => None,
        }
    }
}

impl Durable {
    pub(super) fn advance_cut(&mut self, group: &mut Group, cx: &mut Context<'_>) -> Option<Phase> {
        let cut = group.cut?;
        self.try_cut(group, cut, cx).unwrap_or_else(|reason| {
            self.jobs.push_back(group.report(GroupEvent::Failed { checkpoint: cut.id, reason }));
            group.abandon_cut()
        })
    }

    fn try_cut(&mut self, group: &mut Group, cut: Cut, cx: &mut Context<'_>) -> Result<Option<Phase>, String> {
        if group.has_lost_messages {
            return Err("messages of the group were lost, and it has not rolled back yet".to_owned());
        }
        if matches!(group.phase, Phase::Waiting | Phase::Settling(_) | Phase::Shadowing(_)) {
            return self.cut_running(group, cut, cx);
        }
        let (mut is_drained, mut is_captured) = (true, true);
        for &shard in &group.shards {
            let (Some((_, resident)), Some(paused)) = (cx.residence.resident(shard), self.paused.get(&shard)) else {
                return Err(format!("the device of shard {shard} was lost"));
            };
            if let Some(why) = paused.refusal {
                return Err(format!("a device cannot capture shard {shard}: {}", explain(why)));
            }
            is_drained &= resident.outstanding == 0 && resident.gate_until.is_none();
            is_captured &= matches!(paused.step, Step::Emptied | Step::Copied);
        }
        Ok(Some(match &group.phase {
            Phase::Draining(flush) if is_drained && cx.is_flushed(flush) => {
                group.shards.iter().for_each(|&shard| self.capture_paused(shard, cx));
                Phase::Capturing
            }
            Phase::Capturing if is_captured => Phase::Flushing(cx.flush_devices_of(&group.shards)),
            Phase::Flushing(flush) if cx.is_flushed(flush) => {
                self.record(group, cut, None, cx);
                Phase::Resuming(Vec::new())
            }
            _ if self.has_passed(cx.now, cut.began_ns + group.cut_timeout_ms() * NS_PER_MS) => {
                return Err(format!("a device did not drain its queues within {} s", group.cut_timeout_ms() / 1000));
            }
            _ => return Ok(None),
        }))
    }

    /// The steps during which the shards stay in service.
    fn cut_running(&mut self, group: &mut Group, cut: Cut, cx: &mut Context<'_>) -> Result<Option<Phase>, String> {
        let is_running = |shard: ShardId| {
            let epoch = cx.residence.placed(shard).map(|placed| placed.epoch);
            cx.residence.resident(shard).is_some_and(|(_, it)| it.state == State::Live && Some(it.epoch) == epoch)
        };
        if let Some(&shard) = group.shards.iter().find(|&&shard| !is_running(shard)) {
            if !matches!(group.phase, Phase::Waiting) {
                return Err(format!("the device of shard {shard} was lost"));
            }
            let wait_ms = if group.view.open.is_empty() { CUT_TIMEOUT_MS } else { START_WAIT_MS };
            let is_late = self.has_passed(cx.now, cut.began_ns + wait_ms * NS_PER_MS);
            return if is_late { Err(format!("shard {shard} is not running yet")) } else { Ok(None) };
        }
        let next = match group.phase {
            Phase::Settling(since_ns) => self.settle(group, since_ns, cx),
            Phase::Shadowing(since_ns) => self.follow_shadow(group, since_ns, cx),
            _ if self.uses_shadows => Next::Enter(Phase::Settling(cx.now.mono_ns)),
            _ => Next::Drain("shadows are off"),
        };
        Ok(Some(match next {
            Next::Wait if self.has_passed(cx.now, cut.began_ns + group.cut_timeout_ms() * NS_PER_MS) => {
                return Err(format!("a device did not copy its shards within {} s", group.cut_timeout_ms() / 1000));
            }
            Next::Wait => return Ok(None),
            Next::Enter(phase) => phase,
            Next::Record(shadow) => {
                self.record(group, cut, Some(shadow), cx);
                Phase::Resuming(Vec::new())
            }
            Next::Drain(reason) => {
                if self.uses_shadows {
                    tracing::info!(group = group.view.name, reason, "this checkpoint drains the devices");
                }
                group.shards.iter().for_each(|&shard| self.pause_shard(shard, cx));
                Phase::Draining(cx.flush_devices_of(&group.shards))
            }
        }))
    }

    /// Every shard is captured or in the shadow, and all that they sent before is in the channels or in the shadow.
    fn record(&mut self, group: &mut Group, cut: Cut, shadow: Option<ShadowCut>, cx: &mut Context<'_>) {
        self.seal(group, cx.residence, cx.dictionaries);
        let mut filters = cx.inbound.accepted_filters(&group.view.sets);
        let shard_cut = |&shard: &ShardId| {
            let (image, actors) = match shadow {
                Some(_) => Default::default(),
                None => self.paused.get(&shard)?.image.as_ref().map(|image| (image.bytes.clone(), image.actors))?,
            };
            let filters = filters.remove(&shard).unwrap_or_default();
            let key_texts = cx.dictionaries.list(shard);
            let producers = cx.producers.entries(shard).to_vec();
            Some(ShardCut { shard, image, actors, filters, key_texts, producers })
        };
        let shards = group.shards.iter().filter_map(shard_cut).collect();
        let omits = is_on(Mutant::CheckpointOmitsChannels);
        let packed = if omits { Vec::new() } else { cx.outbound.unacknowledged(&group.view.sets) };
        group.upload = Some(Box::new(PartUpload {
            prefix: group.view.prefix.clone(),
            checkpoint: cut.id,
            committed: cut.committed,
            time_ms: cut.time_ms,
            segment: group.journal.cut(),
            part: Part { incarnation: cx.residence.incarnation(), shards, ..Part::default() },
            packed,
            shadow,
        }));
        (group.cut, group.paused_ns) = (None, Some(cut.began_ns));
    }

    pub(super) fn resume(&mut self, group: &mut Group, cx: &mut Context<'_>) -> Option<Phase> {
        let is_flushed = matches!(&group.phase, Phase::Resuming(flush) if cx.is_flushed(flush));
        if !(self.restore_paused(group, cx) && is_flushed) {
            return None;
        }
        group.shards.iter().for_each(|&shard| self.unpause(shard, cx));
        if let Some(since_ns) = group.paused_ns.take() {
            group.pause_ns = cx.now.mono_ns.saturating_sub(since_ns);
        }
        Some(Phase::Running)
    }

    /// Uploads this checkpoint without waiting for the journal, because the group leaves a store that takes no writes. The commit
    /// rolls the group back, so the held replies are lost, and their asks end as unknown. Their messages are not.
    pub fn skip_journal(&mut self, prefix: &str, checkpoint: u64) {
        let upload =
            self.group_mut(prefix).and_then(|group| group.upload.take_if(|upload| upload.checkpoint == checkpoint));
        self.jobs.extend(upload.map(Job::Upload));
    }

    /// A checkpoint must not cover a message whose reply is still held: a rollback would drop the reply and not replay the message.
    pub(super) fn begin_upload_of(&mut self, group: &mut Group) {
        let upload = group.upload.take_if(|upload| group.journal.is_durable_below(upload.segment));
        self.jobs.extend(upload.map(Job::Upload));
    }
}
