//! Capture and restore in a thread (C6, C7, C8): each is done at once, between two batches.
#![allow(unsafe_code)]

use ringfleet_abi::{Draws, Epoch, ShardId, TransferError};
use ringfleet_actor::TypeDescriptor;

use super::execute::state_of;
use super::{Charge, Core, NS_PER_MS};
use crate::image::{Actor, Builder, Contents, Image, PendingTimer, Schema};
use crate::sets::SetEntry;
use crate::shard::{Shard, ShardFull};
use crate::timers::Timer;

impl Core {
    /// The type and the schema of a shard that is resident at this epoch, open or closed.
    fn schema_of(&self, shard: ShardId, epoch: Epoch) -> Option<(&'static TypeDescriptor, Schema)> {
        let entry = self.sets.get(shard.set.0)?;
        let open = entry.local.get(usize::from(shard.index.0))?.as_ref().map(|open| open.epoch);
        let ty = entry.ty.filter(|_| open.or(entry.closed.get(&shard.index).copied()) == Some(epoch))?;
        Some((ty, entry.map.schema(entry.tag, shard.index, ty)))
    }

    /// Closes an open shard, and gives what was in it.
    pub(super) fn capture(&mut self, shard: ShardId, epoch: Epoch) -> Result<Image, TransferError> {
        let image = self.copy_actors(shard, epoch)?;
        let timers = self.capture_timers(shard);
        self.close(shard, epoch);
        Ok(image.finish(&timers))
    }

    /// Begins an image with the actors of an open shard.
    pub(super) fn copy_actors(&self, shard: ShardId, epoch: Epoch) -> Result<Builder, TransferError> {
        let (ty, schema) = self.schema_of(shard, epoch).ok_or(TransferError::NotResident)?;
        let entry = self.sets.get(shard.set.0).ok_or(TransferError::NotResident)?;
        let open = entry.local[usize::from(shard.index.0)].as_deref().ok_or(TransferError::NotResident)?;
        let mut image = Builder::new(schema);
        image.raise_floor(open.floor);
        for slot in open.slots(entry.arena.layout()) {
            // SAFETY: a slot of a resident shard of this worker, laid out for `ty`; no handler runs.
            let (header, keep, state) = unsafe { (slot.header.as_ref(), slot.keep.as_ref(), state_of(slot, ty)) };
            if header.is_live() {
                let stamp = header.hlc() | if header.has_failed() { Actor::FAILED } else { 0 };
                image.push(Actor { key: header.key, stamp, drawn: keep.draws.drawn, window: keep.window }, state);
            }
        }
        Ok(image)
    }

    /// Those that have fired and lie in the own lane come first. They are counted when their slots are taken from there (C7).
    fn capture_timers(&mut self, shard: ShardId) -> Vec<PendingTimer> {
        let is_of_shard = |timer: &mut Timer| timer.shard == shard.pack();
        let fired: Vec<Timer> =
            self.fired.values_mut().flatten().filter_map(|fired| fired.take_if(is_of_shard)).collect();
        let mut waiting = Vec::new();
        self.timers.take_shard(shard.pack(), |timer| waiting.push(timer));
        waiting.sort_by_key(|timer| timer.due_ms);
        self.out.counters.timers_captured += waiting.len() as u64;
        let pending = |timer: &Timer| {
            let delay_ms = timer.due_ms.saturating_sub(self.now_ns / NS_PER_MS);
            PendingTimer::new(timer.envelope, delay_ms, self.timer_target(timer).is_none())
        };
        fired.iter().chain(&waiting).map(pending).collect()
    }

    /// Opens a shard that has no actors with those of the image.
    pub(super) fn restore(
        &mut self,
        shard: ShardId,
        epoch: Epoch,
        image: Image,
        wall_ms: u64,
    ) -> Result<(), TransferError> {
        let at = usize::from(shard.index.0);
        let (ty, schema) = self.schema_of(shard, epoch).ok_or(TransferError::NotResident)?;
        let contents = image.open(&schema, wall_ms)?;
        if self.sets.get(shard.set.0).and_then(|entry| entry.local[at].as_ref()).is_some_and(|open| open.live > 0) {
            return Err(TransferError::NotEmpty);
        }
        self.close(shard, epoch);
        let fits =
            self.has_room_for_timers(shard.set.0, contents.timers().len() as u64, contents.actors().count() as u64);
        let entry = self.sets.get_mut(shard.set.0).ok_or(TransferError::NotResident)?;
        self.residences += 1;
        let charge = entry.reserved.remove(&shard.index).unwrap_or_else(|| Charge::new(&self.account));
        let mut open = entry.empty_shard(shard.index, epoch, charge).residence(self.residences);
        if !fits || fill(&mut open, entry, ty, &contents).is_err() {
            entry.reserved.insert(shard.index, open.dissolve(&mut entry.arena));
            return Err(TransferError::NoRoom);
        }
        for timer in contents.timers() {
            let envelope = timer.envelope(shard.set);
            let slot = open.locate(entry.arena.layout(), envelope.to_key).filter(|_| !timer.is_orphan());
            // SAFETY: a slot of this shard.
            let generation = slot.map_or(PendingTimer::NO_GENERATION, |slot| unsafe { slot.keep.as_ref() }.generation);
            let due_ms = self.now_ns.div_ceil(NS_PER_MS) + u64::from(timer.delay_ms);
            self.timers.set(Timer { due_ms, generation, shard: shard.pack(), envelope });
            self.out.counters.timers_restored += 1;
        }
        self.out.counters.actors_now += u64::from(open.live);
        entry.count_actors(open.live.into());
        entry.closed.remove(&shard.index);
        entry.local[at] = Some(Box::new(open));
        Ok(())
    }
}

/// Gives an empty shard the actors of an image.
fn fill(shard: &mut Shard, entry: &mut SetEntry, ty: &TypeDescriptor, contents: &Contents) -> Result<(), ShardFull> {
    shard.reserve(entry.arena.layout(), contents.actors().len() as u64)?;
    shard.floor = contents.floor();
    for (actor, saved) in contents.actors() {
        let slot = shard.insert(&mut entry.arena, actor.key)?;
        // SAFETY: a new slot, laid out for `ty`, to which nothing else refers.
        let (header, keep, state) =
            unsafe { (&mut *slot.header.as_ptr(), &mut *slot.keep.as_ptr(), state_of(slot, ty)) };
        header.set_hlc(actor.hlc());
        if actor.stamp & Actor::FAILED != 0 {
            header.set_failed();
        }
        (keep.window, keep.draws) = (actor.window, Draws { drawn: actor.drawn, tag: entry.tag });
        state.copy_from_slice(&saved[..ty.state_bytes]);
    }
    Ok(())
}
