//! Replies that wait for their client to connect (C4, C9).
//!
//! A deferred reply may leave from a node that the asker has never talked to: the actor has migrated, or has passed the address on.
//! A client with such an ask connects to every node, and the reply waits for that.

use std::collections::VecDeque;

use ringfleet_abi::{Envelope, SessionId};
use ringfleet_proto::now::{NS_PER_MS, Now};

/// How long a reply waits. Then it is a dead letter.
const PARKED_NS: u64 = 2_000 * NS_PER_MS;
/// Slots that wait. Further replies are dead letters at once.
const PARKED_SLOTS_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
pub(crate) struct Parked {
    /// The waiting slots, each with the time at which it expires.
    slots: VecDeque<(u64, Envelope)>,
}

impl Parked {
    pub fn len(&self) -> u64 {
        self.slots.len() as u64
    }

    pub fn due_ns(&self) -> Option<u64> {
        self.slots.front().map(|(due_ns, _)| *due_ns)
    }

    /// Keeps a reply whose client has no link here. Returns false if there is no room.
    pub fn park(&mut self, now: Now, message: &[Envelope]) -> bool {
        let has_room = self.slots.len() < PARKED_SLOTS_MAX;
        if has_room {
            self.slots.extend(message.iter().map(|slot| (now.mono_ns + PARKED_NS, *slot)));
        }
        has_room
    }

    /// Takes the slots that waited for this session.
    pub fn take_for(&mut self, session: SessionId) -> Vec<Envelope> {
        let is_ours = |slot: &Envelope| slot.to().as_client().is_some_and(|(to, _)| to == session);
        let slots = self.slots.iter().map(|(_, slot)| *slot).filter(is_ours).collect();
        self.slots.retain(|(_, slot)| !is_ours(slot));
        slots
    }

    /// Removes each reply that has waited too long, and passes it to `dead`.
    pub fn expire(&mut self, now: Now, dead: impl FnMut(&[Envelope])) {
        let expired = self.slots.partition_point(|(due_ns, _)| *due_ns <= now.mono_ns);
        let slots: Vec<Envelope> = self.slots.drain(..expired).map(|(_, slot)| slot).collect();
        slots.chunk_by(|_, next| next.is_continuation()).for_each(dead);
    }

    /// Drops everything. Returns how many slots are lost.
    pub fn abandon(&mut self) -> u64 {
        std::mem::take(self).len()
    }
}
