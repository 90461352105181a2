//! Inputs that are not a plain one-slot message: long and bulk messages, broadcasts, operations, fired timers and malformed slots (C3, C7).

use ringfleet_abi::envelope::{FLAGS_SHIFT, SLOTS_MASK, SLOTS_SHIFT};
use ringfleet_abi::limits::PAYLOAD_BYTES_MAX;
use ringfleet_abi::slots::join;
use ringfleet_abi::{Consumer, DeadReason, Envelope, Failure, Flags};

use super::answer::Origin;
use super::execute::{Staged, is_fired};
use super::{Core, slots_of};
use crate::memory::HeapRing;

const COMPOUND_BITS: u16 = SLOTS_MASK << SLOTS_SHIFT | Flags::SPARE.bits() << FLAGS_SHIFT;

#[inline(always)]
pub(super) fn is_compound(slot: &Envelope) -> bool {
    (slot.bits & COMPOUND_BITS != 0) | (slot.payload_len() > PAYLOAD_BYTES_MAX)
}

/// Whether a slot begins a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    Whole,
    Broken,
}

fn is_broken(first: &Envelope) -> bool {
    first.is_continuation() || first.check_slot().is_err() || (first.is_control() && is_compound(first))
}

/// What begins at slot `at` of an input. `None` while the rest of the message has not arrived.
pub(super) fn frame(input: &mut Consumer<HeapRing>, at: u32) -> Option<Framing> {
    let first = input.peek_ref(at);
    if is_broken(first) {
        return Some(Framing::Broken);
    }
    let end = at + slots_of(first) as u32;
    let arrived = if end <= input.ready() { end } else { input.poll().min(end) };
    if !(at + 1..arrived).all(|next| input.peek_ref(next).continues(input.peek_ref(next - 1))) {
        return Some(Framing::Broken);
    }
    (arrived == end).then_some(Framing::Whole)
}

impl Core {
    /// Takes the message that begins at slot `at`, and returns its slots. `None` if it stays at the head of its input for now.
    #[inline(never)]
    pub(super) fn take_compound(
        &mut self,
        input: &mut Consumer<HeapRing>,
        at: u32,
        is_ingress: bool,
        staged: Staged,
    ) -> Option<u32> {
        let first = input.peek(at);
        if !is_ingress && is_fired(&first) {
            self.take_special(&first);
            return Some(1);
        }
        let origin = if is_ingress { Origin::Ingress(self.ingress_taken) } else { Origin::Ring };
        // `join` checks the slots too.
        let has_arrived = at + slots_of(&first) as u32 <= input.ready() && !is_broken(&first);
        let is_whole = has_arrived || frame(input, at)? == Framing::Whole;
        let mut buffer = std::mem::take(&mut self.payload);
        let payload = if is_whole {
            buffer.resize(buffer.len().max(first.message_len().div_ceil(size_of::<u128>())), 0);
            join((at..input.ready()).map(|at| input.peek_ref(at)), bytemuck::cast_slice_mut(&mut buffer))
        } else {
            None
        };
        let slots = self.take_joined(first, payload, staged, origin);
        self.payload = buffer;
        slots
    }

    /// Takes the bulk messages that follow each other from slot `at`, and begin before slot `end`. Returns where they end.
    #[inline(never)]
    pub(super) fn take_bulk(&mut self, input: &mut Consumer<HeapRing>, mut at: u32, end: u32, is_ingress: bool) -> u32 {
        while at < end && input.peek_ref(at).is_bulk() && !self.out.is_overdrawn() {
            let staged = self.stage(input.peek_ref(at));
            let Some(slots) = self.take_compound(input, at, is_ingress, staged) else { break };
            at += slots;
        }
        at
    }

    /// Without a payload, `first` is a slot of no whole message.
    fn take_joined(&mut self, first: Envelope, payload: Option<&[u8]>, staged: Staged, origin: Origin) -> Option<u32> {
        let is_ingress = origin != Origin::Ring;
        let slots = match payload {
            Some(payload) => {
                let is_admitted =
                    !is_ingress || self.expansions.contains_key(&self.source) || self.admit(&first, origin);
                match is_admitted {
                    true if first.is_broadcast() => self.expand(&first, payload, origin)?,
                    true if first.is_operation() => self.operate(&first, origin),
                    true => self.deliver(&first, payload, staged, origin),
                    false => {}
                }
                slots_of(&first)
            }
            None => {
                let alone = Envelope { bits: first.payload().len() as u16, ..first };
                self.reject(&alone, origin, DeadReason::BadMessage, Failure::default());
                1
            }
        };
        if is_ingress {
            self.ingress_taken += slots;
        } else {
            self.out.counters.ring_in += slots;
        }
        Some(slots as u32)
    }
}
