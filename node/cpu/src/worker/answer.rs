//! What becomes of messages that are not handled: refusals and gates, dead letters, and verdicts (C3, C4, C7, C9).

use ringfleet_abi::answer::FAULT_STAMP_AHEAD;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Consumer, DeadReason, Envelope, Failure, Hlc, SetId, Verdict, VerdictBody};

use super::compound::{Framing, frame};
use super::{Core, slots_of};
use crate::memory::HeapRing;

/// Where a message came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Ring,
    /// The ingress, with the position that a verdict names.
    Ingress(u64),
}

impl Core {
    /// There has been no room for clients for long: refuses what they sent as long as the egress ring has room, so that what other nodes'
    /// actors sent behind it is handled. Takes the messages that begin in the first `count` slots; says how many slots that were.
    pub(super) fn run_ingress_of_actors(&mut self, input: &mut Consumer<HeapRing>, count: u32) -> u32 {
        let mut done = 0;
        while done < count && !self.out.is_overdrawn() {
            let Some(framing) = frame(input, 0) else { break };
            let envelope = input.peek(0);
            let has_begun = self.expansions.contains_key(&self.source);
            if framing == Framing::Broken || has_begun || !envelope.from_client() || !self.is_resident(&envelope) {
                match self.run_ingress(input, 1) {
                    0 => break,
                    taken => done += taken,
                }
                continue;
            }
            if !self.out.lanes[self.out.egress as usize].has_room() {
                break;
            }
            let origin = self.next_origin(&envelope);
            self.refuse(&envelope, origin, Verdict::Busy);
            input.release(slots_of(&envelope) as u32);
            done += slots_of(&envelope) as u32;
        }
        done
    }

    /// Whether a message of the ingress may be handled. If not, it has been refused or dead-lettered.
    #[inline(always)]
    pub(super) fn admit(&mut self, envelope: &Envelope, origin: Origin) -> bool {
        if envelope.from_client() && self.is_gated(envelope) {
            self.refuse(envelope, origin, Verdict::Busy);
            return false;
        }
        if envelope.hlc > self.hlc_max && !is_on(Mutant::StampAheadMerged) {
            self.out.counters.stamps_ahead += 1;
            self.reject(envelope, origin, DeadReason::StampAhead, Failure::default());
            return false;
        }
        true
    }

    /// Counts a message that is accepted from the ingress. Those of rings are counted where they are taken.
    #[inline(always)]
    pub(super) fn accept(&mut self, envelope: &Envelope, origin: Origin) {
        if origin != Origin::Ring {
            self.out.counters.ingress_in += slots_of(envelope);
        }
    }

    /// Accepts a message and dead-letters it.
    #[cold]
    pub(super) fn reject(&mut self, envelope: &Envelope, origin: Origin, reason: DeadReason, failure: Failure) {
        self.accept(envelope, origin);
        self.dead_letter(envelope, origin, reason, failure);
    }

    /// A control envelope of the ingress: a gate marker opens its shard's gate; anything else is no message and is
    /// dropped.
    #[cold]
    pub(super) fn open_gate(&mut self, envelope: &Envelope) {
        let Some(id) = envelope.as_gate_marker() else { return };
        if let Some(entry) = self.sets.get_mut(id.set.0)
            && let Some(Some(shard)) = entry.local.get_mut(id.index.0 as usize)
        {
            shard.gate_closed = false;
        }
    }

    #[inline(always)]
    pub(super) fn is_gated(&self, envelope: &Envelope) -> bool {
        self.sets
            .get(envelope.to_set)
            .and_then(|entry| {
                let index = entry.map.shard_of(envelope.to_key)?;
                Some(entry.local[index.0 as usize].as_deref()?.gate_closed)
            })
            .unwrap_or(false)
    }

    pub(super) fn is_resident(&mut self, envelope: &Envelope) -> bool {
        self.shard_mut(envelope).is_some()
    }

    /// Does not accept a client's message, nor any later one for its shard until a gate marker comes (C3).
    #[cold]
    pub(super) fn refuse(&mut self, envelope: &Envelope, origin: Origin, verdict: Verdict) {
        self.close_gate(envelope);
        self.out.counters.refused += slots_of(envelope);
        self.verdict(envelope, origin, verdict, Failure::default());
    }

    fn close_gate(&mut self, envelope: &Envelope) {
        if let Some(shard) = self.shard_mut(envelope) {
            shard.gate_closed = true;
        }
        self.has_closed_gate = true;
    }

    /// There is no room for the message's actor. That is final, unless the message is of a journal that is being replayed, or a producer's
    /// record. Nothing may overtake those (C5).
    #[cold]
    pub(super) fn shard_full(&mut self, envelope: &Envelope, origin: Origin) {
        let is_recovering = self.sets.get(envelope.to_set).is_some_and(|entry| entry.is_recovering);
        if is_recovering && origin != Origin::Ring && envelope.from_client() {
            return self.refuse(envelope, origin, Verdict::Busy);
        }
        if origin != Origin::Ring && ringfleet_runs::is_record(envelope) {
            self.close_gate(envelope);
            let slots = Failure { fault: slots_of(envelope) as u32, site: 0 };
            return self.reject(envelope, origin, DeadReason::ShardFull, slots);
        }
        self.reject(envelope, origin, DeadReason::ShardFull, Failure::default());
        if is_recovering {
            // The host must not finish this recovery. With that position the verdict holds back nothing that is taken.
            let of_nobody = Envelope { from_set: SetId::CLIENT.0, from_key: 0, ..*envelope };
            self.verdict(&of_nobody, Origin::Ingress(self.ingress_taken), Verdict::ShardFull, Failure::default());
        }
    }

    /// Ends a message that is not handled; a client that sent it is told.
    #[cold]
    pub(super) fn dead_letter(&mut self, envelope: &Envelope, origin: Origin, reason: DeadReason, failure: Failure) {
        self.out.dead(envelope, reason);
        if origin == Origin::Ring || !envelope.from_client() {
            return;
        }
        let verdict = match reason {
            DeadReason::ActorFailed => Verdict::ActorFailed,
            DeadReason::HandlerFailed => Verdict::HandlerFailed,
            DeadReason::NotResident => Verdict::NotResident,
            DeadReason::ShardFull => Verdict::ShardFull,
            _ => Verdict::BadMessage,
        };
        let fault = if reason == DeadReason::StampAhead { FAULT_STAMP_AHEAD } else { failure.fault };
        self.verdict(envelope, origin, verdict, Failure { fault, ..failure });
    }

    pub(super) fn verdict(&mut self, envelope: &Envelope, origin: Origin, verdict: Verdict, failure: Failure) {
        let Origin::Ingress(position) = origin else { return };
        let body = VerdictBody { position, fault: failure.fault, worker: self.index, kind: envelope.kind };
        self.out
            .push_verdict(&Envelope::verdict(envelope, verdict, body, Hlc(self.now_hlc)).with_fault_site(failure.site));
    }
}
