//! [Shadows](ringfleet_abi::shadow) on CPU threads (C5): each worker's halt and copy, and what the port keeps of them.
//!
//! A worker that has answered a halt moves nothing, so every message between workers is either in a ring, which its receiver copies, or in
//! a spill, which its sender copies.
#![allow(unsafe_code)]

use std::collections::BTreeMap;

use bytemuck::bytes_of;
use ringfleet_abi::{Envelope, SetId, ShadowStep, ShardId, ShardIndex, Status};

use super::execute::{is_fired, state_of};
use super::transfer::saved_actor;
use super::{Core, DevicePage, NS_PER_MS, Round, Worker};
use crate::image::shadow::{Deferred, is_between};
use crate::image::{Image, PendingTimer};
use crate::sync::{Mutex, PoisonError};
use crate::timers::Timer;

/// A worker's halt.
#[derive(Debug)]
pub(super) struct Halt {
    ticket: u64,
    sets: Vec<SetId>,
    pub(super) is_answered: bool,
}

/// What one worker has copied.
#[derive(Debug)]
pub(crate) struct Copied {
    images: Vec<(ShardId, Deferred)>,
    in_rings: Vec<u8>,
    in_spills: Vec<u8>,
}

/// The memory of each shard's last image, kept for its next one: faulting fresh pages in takes several times as long as the copy.
#[derive(Debug, Default)]
pub(crate) struct SpareImages(Mutex<BTreeMap<ShardId, Vec<u8>>>);

impl SpareImages {
    pub(crate) fn take(&self, shard: ShardId) -> Option<Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&shard)
    }

    fn keep(&self, parts: BTreeMap<Option<ShardId>, Deferred>) {
        let buffers = parts.into_iter().filter_map(|(shard, image)| shard.zip(image.into_buffer()));
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(buffers);
    }
}

impl Worker {
    pub(super) fn take_shadow_step(&mut self, ticket: u64, step: ShadowStep) {
        match step {
            ShadowStep::Halt => self.halt = Some(Halt { ticket, sets: Vec::new(), is_answered: false }),
            ShadowStep::Include(set) => self.halt.iter_mut().for_each(|halt| halt.sets.push(set)),
            ShadowStep::Copy => {
                let halt = self.halt.as_ref().filter(|halt| halt.ticket == ticket && halt.is_answered);
                let copied = halt.map(|halt| halt.sets.clone()).and_then(|sets| self.copy(&sets));
                let is_done = copied.is_some();
                let page = &self.page.workers[usize::from(self.core.index)];
                page.copied.lock().unwrap_or_else(PoisonError::into_inner).extend(copied.map(|it| (ticket, it)));
                self.answer_transfer(Status::Shadow { ticket, step, is_done });
            }
            ShadowStep::Proceed => self.halt = None,
            // The port keeps the shadows.
            ShadowStep::Read(_) | ShadowStep::Drop => {}
        }
    }

    /// The round of a worker that was told to halt, until it has answered. `None` while it must finish a broadcast.
    pub(super) fn halting_round(&mut self, now_ns: u64) -> Option<Round> {
        let ticket = self.halt.as_ref().filter(|_| self.core.expansions.is_empty())?.ticket;
        if (self.core.out.drain() || self.is_unpublished()) && !self.publish(0, now_ns) {
            return Some(Round::Idle { until_ns: u64::MAX });
        }
        let is_out = !self.core.out.lanes[usize::from(self.core.out.egress)].is_spilling();
        let is_answered =
            is_out && self.core.try_report(Status::Shadow { ticket, step: ShadowStep::Halt, is_done: true });
        self.halt.as_mut()?.is_answered = is_answered;
        Some(if is_answered { Round::Worked } else { Round::Blocked })
    }

    fn copy(&mut self, sets: &[SetId]) -> Option<Copied> {
        let images = self.core.copy_shards(sets, &self.page.spare_images)?;
        // A fired timer is in its shard's image.
        let keep = |bytes: &mut Vec<u8>, slot: &Envelope| {
            if is_between(sets, slot) && !is_fired(slot) {
                bytes.extend_from_slice(bytes_of(slot));
            }
        };
        let (mut in_rings, mut in_spills) = (Vec::new(), Vec::new());
        let out = &mut self.core.out;
        let workers = usize::from(out.egress);
        for ring in &mut self.inputs[..workers] {
            (0..ring.poll()).for_each(|at| keep(&mut in_rings, ring.peek_ref(at)));
        }
        for spill in out.lanes[..workers].iter_mut().map(|lane| &mut lane.spill).chain([&mut out.held]) {
            spill.for_each(|slot| keep(&mut in_spills, slot));
        }
        Some(Copied { images, in_rings, in_spills })
    }
}

impl Core {
    fn copy_shards(&self, sets: &[SetId], spares: &SpareImages) -> Option<Vec<(ShardId, Deferred)>> {
        let (mut timers, mut images) = (self.copy_timers(sets), Vec::new());
        for &set in sets {
            let Some((entry, ty)) = self.sets.get(set.0).and_then(|entry| Some((entry, entry.ty?))) else { continue };
            for (index, open) in (0..=u16::MAX).map(ShardIndex).zip(&entry.local) {
                let Some(open) = open else { continue };
                let shard = ShardId::new(set, index);
                // SAFETY: slots of a resident shard of this worker, laid out for `ty`; no handler runs.
                let actors = open.slots(entry.arena.layout()).filter_map(|slot| unsafe {
                    slot.header.as_ref().is_live().then(|| (saved_actor(slot), &*state_of(slot, ty)))
                });
                let head = (entry.map.schema(entry.tag, index, ty), open.floor);
                let timers = timers.remove(&shard.pack()).unwrap_or_default();
                let buffer = spares.take(shard).unwrap_or_default();
                images.push((shard, Deferred::of_actors(head, open.live, actors, &timers, buffer)?));
            }
        }
        Some(images)
    }

    /// By packed shard, in the order of firing. Those that have fired and lie in the own lane come first.
    fn copy_timers(&self, sets: &[SetId]) -> BTreeMap<u32, Vec<PendingTimer>> {
        let is_wanted = |timer: &Timer| sets.contains(&SetId(timer.envelope.to_set));
        let mut waiting = Vec::new();
        if sets.iter().any(|set| self.timers.len_of(set.0) > 0) {
            waiting.extend(self.timers.iter().filter(is_wanted));
        }
        waiting.sort_by_key(|timer| timer.due_ms);
        let mut by_shard = BTreeMap::<_, Vec<_>>::new();
        for timer in self.fired.values().flatten().flatten().copied().filter(is_wanted).chain(waiting) {
            let delay_ms = timer.due_ms.saturating_sub(self.now_ns / NS_PER_MS);
            let is_orphan = self.timer_target(&timer).is_none();
            by_shard.entry(timer.shard).or_default().push(PendingTimer::new(timer.envelope, delay_ms, is_orphan));
        }
        by_shard
    }
}

/// The port's side: it merges the workers' answers, and hands out what they have copied.
#[derive(Debug, Default)]
pub(crate) struct HostShadows {
    awaited: Option<Awaited>,
    kept: BTreeMap<u64, BTreeMap<Option<ShardId>, Deferred>>,
}

#[derive(Debug)]
struct Awaited {
    ticket: u64,
    step: ShadowStep,
    unanswered: usize,
    copies: Vec<Copied>,
}

impl HostShadows {
    /// Call it once a step was given to the workers, if it is for them. Returns the answer to a read.
    pub(crate) fn submitted(&mut self, ticket: u64, step: ShadowStep, page: &DevicePage) -> Option<Status> {
        match step {
            ShadowStep::Halt | ShadowStep::Copy => {
                self.awaited = Some(Awaited { ticket, step, unanswered: page.workers.len(), copies: Vec::new() });
            }
            ShadowStep::Include(_) => {}
            ShadowStep::Proceed => self.awaited = None,
            ShadowStep::Read(shard) => {
                let read = self.kept.get(&ticket).map(|parts| parts.get(&shard).cloned());
                let is_done = read.is_some();
                page.images.put_read(ticket, shard, read.flatten().unwrap_or_else(|| Image::default().into()));
                return Some(Status::Shadow { ticket, step, is_done });
            }
            ShadowStep::Drop => page.spare_images.keep(self.kept.remove(&ticket).unwrap_or_default()),
        }
        None
    }

    /// A shard has left, so nothing of it is kept for a next image.
    pub(crate) fn released(&mut self, shard: ShardId, page: &DevicePage) {
        self.kept.values_mut().for_each(|parts| _ = parts.remove(&Some(shard)));
        page.spare_images.take(shard);
    }

    /// Notes a worker's answer. Returns the device's with the last.
    pub(crate) fn answered(
        &mut self,
        worker: usize,
        ticket: u64,
        step: ShadowStep,
        page: &DevicePage,
    ) -> Option<Status> {
        let take = || page.workers[worker].copied.lock().unwrap_or_else(PoisonError::into_inner).remove(&ticket);
        let copied = if step == ShadowStep::Copy { take() } else { None };
        let awaited = self.awaited.as_mut().filter(|awaited| (awaited.ticket, awaited.step) == (ticket, step))?;
        awaited.copies.extend(copied);
        awaited.unanswered -= 1;
        let mut copies = self.awaited.take_if(|awaited| awaited.unanswered == 0)?.copies;
        let is_copied = copies.len() == page.workers.len();
        if is_copied {
            let images = copies.iter_mut().flat_map(|copied| copied.images.drain(..));
            let mut parts: BTreeMap<_, _> = images.map(|(shard, image)| (Some(shard), image)).collect();
            // C3: what a sender has in a ring is older than what it has spilled.
            let messages = move || {
                let in_rings = copies.iter().map(|copied| &copied.in_rings[..]);
                let all: Vec<_> = in_rings.chain(copies.iter().map(|copied| &copied.in_spills[..])).collect();
                all.concat().into()
            };
            parts.insert(None, Deferred::new(messages));
            self.kept.insert(ticket, parts);
        }
        Some(Status::Shadow { ticket, step, is_done: is_copied || step == ShadowStep::Halt })
    }
}
