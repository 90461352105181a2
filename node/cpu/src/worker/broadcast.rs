//! Broadcasts (C3, C7, C9): the sender's worker fans one out to every shard, and each shard's worker expands it to its active actors.
//!
//! A broadcast stays at the head of its input until its last copy is handled. So nothing of its sender overtakes it, acknowledgements and
//! route markers wait for it, and no copy is ever queued. Other inputs go on meanwhile.
#![allow(unsafe_code)]

use ringfleet_abi::{DeadReason, Envelope, Failure, Flags, ShardIndex};
use ringfleet_actor::Target;

use super::answer::Origin;
use super::{Core, Outbox, slots_of};
use crate::sets::SetTable;

impl Core {
    /// Delivers the next copies of a broadcast. Returns `None` while more are to come.
    pub(super) fn expand(&mut self, broadcast: &Envelope, payload: &[u8], origin: Origin) -> Option<()> {
        let mut copy = *broadcast;
        copy.set_flags(if broadcast.flags().has(Flags::TRACE) { Flags::TRACE } else { Flags::NONE });
        let long = if broadcast.following_slots() == 0 { &[] } else { payload };
        let mut cursor = self.expansions.remove(&self.source);
        loop {
            let found = self.sets.open_shard(broadcast).and_then(|(entry, shard, ty)| {
                let cursor = cursor.get_or_insert_with(|| shard.cursor(entry.arena.layout()));
                if shard.owns(cursor) { Ok((entry, shard, ty, cursor)) } else { Err(DeadReason::NotResident) }
            });
            let (entry, shard, ty, cursor) = match found {
                Ok(found) => found,
                Err(reason) => {
                    self.reject(broadcast, origin, reason, Failure::default());
                    return Some(());
                }
            };
            let before = *cursor;
            let Some(slot) = shard.next_active(entry.arena.layout(), cursor) else { break };
            if self.copies_left == 0 || self.out.is_overdrawn() {
                self.expansions.insert(self.source, before);
                return None;
            }
            self.copies_left -= 1;
            // SAFETY: a slot of a resident shard, see `SlotRef`.
            copy.to_key = unsafe { slot.header.as_ref() }.key;
            self.out.counters.sent += slots_of(&copy);
            self.handle(&copy, long, slot, ty, Origin::Ring);
        }
        self.accept(broadcast, origin);
        self.out.counters.handled += slots_of(broadcast);
        Some(())
    }

    /// The slots that the broadcasts of the last handler fan out to, at most.
    pub(super) fn broadcast_slots(&self) -> usize {
        let (mut slots, mut all) = (self.sends.iter(), 0);
        while let Some((target, first)) = slots.next() {
            if let Target::Tag(tag) = target
                && first.is_broadcast()
                && let Some(entry) = self.sets.by_tag(tag, self.tenant).and_then(|set| self.sets.get(set))
            {
                all += entry.routes.len() * (first.slots_after() + 1);
            }
            if let Some(continuations) = first.slots_after().checked_sub(1) {
                slots.nth(continuations);
            }
        }
        all
    }
}

impl Outbox {
    /// Takes the next slot of a broadcast; with the last, sends it to every shard of its set. One of them has been counted as sent.
    #[cold]
    pub(super) fn fan_out(&mut self, sets: &SetTable, slot: &Envelope) {
        self.broadcast.push(*slot);
        let Some(entry) = sets.get(slot.to_set).filter(|_| slot.following_slots() == 0) else { return };
        let mut slots = std::mem::take(&mut self.broadcast);
        for index in 0..entry.routes.len() as u16 {
            let Some(to_key) = entry.map.key_in(ShardIndex(index)) else { break };
            self.counters.sent += if index == 0 { 0 } else { slots.len() as u64 };
            slots.iter().for_each(|slot| self.push(entry.routes[usize::from(index)], &Envelope { to_key, ..*slot }));
        }
        slots.clear();
        self.broadcast = slots;
    }
}
