//! Replies that wait for their client to connect (C4, C9).
//!
//! A deferred reply may leave from a node that the asker has never talked to: the actor has migrated, or has passed the address on.
//! A client with such an ask connects to every node, and the reply waits for that.

use std::collections::VecDeque;

use ringfleet_abi::{DeadReason, Envelope, LostReason, SessionId};

use super::NodeProto;
use crate::now::NS_PER_MS;

/// How long a reply waits. Then it is a dead letter.
const PARKED_NS: u64 = 2_000 * NS_PER_MS;
/// Slots that wait. Further replies are dead letters at once.
const PARKED_SLOTS_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct Parked {
    /// With the time at which each expires.
    slots: VecDeque<(u64, Envelope)>,
}

impl Parked {
    pub fn len(&self) -> u64 {
        self.slots.len() as u64
    }

    pub fn due_ns(&self) -> Option<u64> {
        self.slots.front().map(|(due_ns, _)| *due_ns)
    }
}

impl NodeProto {
    /// Keeps a reply whose client has no link here.
    pub(super) fn park(&mut self, message: &[Envelope]) {
        if self.parked.slots.len() >= PARKED_SLOTS_MAX {
            return self.dead_message(message, DeadReason::ClientGone);
        }
        self.parked.slots.extend(message.iter().map(|slot| (self.now.mono_ns + PARKED_NS, *slot)));
    }

    /// Sends what waited for this session.
    pub(super) fn unpark(&mut self, session: SessionId) {
        let is_ours = |slot: &Envelope| slot.to().as_client().is_some_and(|(to, _)| to == session);
        let slots: Vec<Envelope> = self.parked.slots.iter().map(|(_, slot)| *slot).filter(is_ours).collect();
        self.parked.slots.retain(|(_, slot)| !is_ours(slot));
        slots.chunk_by(|_, next| next.is_continuation()).for_each(|message| self.reply_message(message));
    }

    pub(super) fn expire_parked(&mut self) {
        let expired = self.parked.slots.partition_point(|(due_ns, _)| *due_ns <= self.now.mono_ns);
        let slots: Vec<Envelope> = self.parked.slots.drain(..expired).map(|(_, slot)| slot).collect();
        for message in slots.chunk_by(|_, next| next.is_continuation()) {
            self.dead_message(message, DeadReason::ClientGone);
        }
    }

    /// This incarnation ends. Returns how many slots are reported lost.
    pub(super) fn abandon_parked(&mut self, reason: LostReason) -> u64 {
        let lost = std::mem::take(&mut self.parked).len();
        self.ledger.lost[reason as usize] += lost;
        lost
    }
}
