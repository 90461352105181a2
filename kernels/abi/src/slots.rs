//! Messages of more than 32 bytes, as consecutive slots.
//!
//! Every slot repeats the header, so routing treats it like any envelope. A *long* message has up to 512 bytes, and only `bits` differs:
//!
//! | slot | length field | following slots |
//! |---|---|---|
//! | first | payload bytes in the last slot | n - 1 |
//! | others | [`LEN_CONTINUATION`] | counts down to 0 |
//!
//! A larger one is a *bulk* message. Its first slot, the *head*, has the length field [`LEN_BULK`] and two `u32` as payload: the bytes of the
//! message, and the slots that follow. Those leave out trailing zeroes, which the receiver puts back, but there is at least one. The field for
//! following slots saturates at 15, and a continuation with that value has the exact number in `kind`. So every slot knows where its message ends.
//!
//! Queues keep the slots of a message adjacent, and are only cut behind a slot that nothing follows.

use crate::envelope::{Envelope, EnvelopeError, FLAGS_SHIFT, Flags, SLOTS_MASK, SLOTS_SHIFT};
use crate::limits::{BULK_BYTES_MAX, BULK_SLOTS_MAX, MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX};

/// The length field of every slot but a message's first.
pub const LEN_CONTINUATION: u16 = 63;
/// The length field of a bulk message's head.
pub const LEN_BULK: u16 = 61;
const SATURATED: usize = SLOTS_MASK as usize;

/// The most slots that a message of this size occupies.
#[must_use]
#[inline]
pub const fn slots_for(bytes: usize) -> usize {
    if bytes == 0 { 1 } else { bytes.div_ceil(PAYLOAD_BYTES_MAX) + (bytes > MESSAGE_BYTES_MAX) as usize }
}

/// The slots that a message with this payload occupies.
#[must_use]
#[inline]
pub fn slots_for_payload(payload: &[u8]) -> usize {
    if payload.len() <= MESSAGE_BYTES_MAX {
        return slots_for(payload.len());
    }
    const ZEROES: [u8; PAYLOAD_BYTES_MAX] = [0; PAYLOAD_BYTES_MAX];
    let (whole, rest) = payload.as_chunks();
    if *rest != ZEROES[..rest.len()] {
        return whole.len() + 2;
    }
    whole.iter().rposition(|chunk| *chunk != ZEROES).unwrap_or(0) + 2
}

#[inline]
fn last_slot(payload: &[u8]) -> usize {
    assert!(payload.len() <= BULK_BYTES_MAX, "a message has at most {BULK_BYTES_MAX} bytes");
    slots_for_payload(payload) - 1
}

impl Envelope {
    /// The slots of a message with this header and `payload`.
    ///
    /// # Panics
    /// If the payload exceeds [`BULK_BYTES_MAX`].
    #[inline]
    pub fn split(self, payload: &[u8]) -> impl ExactSizeIterator<Item = Envelope> {
        let last = last_slot(payload);
        (0..last + 1).map(move |at| self.slot(payload, at, last))
    }

    /// Appends what [`Envelope::split`] gives. The slots between the first and the last are made in a loop without branches.
    ///
    /// # Panics
    /// As there.
    #[inline]
    pub fn split_into(self, payload: &[u8], slots: &mut impl Extend<Envelope>) {
        let last = last_slot(payload);
        slots.extend([self.slot(payload, 0, last)]);
        if last > 0 {
            let chunks = &payload.as_chunks().0[usize::from(payload.len() <= MESSAGE_BYTES_MAX)..][..last - 1];
            slots.extend(chunks.iter().enumerate().map(|(at, chunk)| self.continuation(last - 1 - at, *chunk)));
            slots.extend([self.slot(payload, last, last)]);
        }
    }

    /// Slot `at` of a message whose last slot is number `last`.
    #[inline]
    fn slot(&self, payload: &[u8], at: usize, last: usize) -> Envelope {
        let is_bulk = payload.len() > MESSAGE_BYTES_MAX;
        let mut chunk = [0; PAYLOAD_BYTES_MAX];
        match at.checked_sub(is_bulk.into()).map(|index| &payload[index * PAYLOAD_BYTES_MAX..]) {
            Some(rest) => match rest.first_chunk() {
                Some(whole) => chunk = *whole,
                None => chunk[..rest.len()].copy_from_slice(rest),
            },
            None => {
                chunk[..4].copy_from_slice(&(payload.len() as u32).to_le_bytes());
                chunk[4..8].copy_from_slice(&(last as u32).to_le_bytes());
            }
        }
        if at > 0 {
            return self.continuation(last - at, chunk);
        }
        let len = if is_bulk { LEN_BULK } else { (payload.len() - last * PAYLOAD_BYTES_MAX) as u16 };
        Envelope { bits: self.bits_of_slot(len, last), payload: chunk, ..*self }
    }

    /// A later slot of the message with this header, which `after` more slots follow.
    #[inline(always)]
    fn continuation(&self, after: usize, payload: [u8; PAYLOAD_BYTES_MAX]) -> Envelope {
        let kind = if after >= SATURATED { after as u16 } else { self.kind };
        Envelope { kind, bits: self.bits_of_slot(LEN_CONTINUATION, after), payload, ..*self }
    }

    #[inline(always)]
    fn bits_of_slot(&self, len: u16, after: usize) -> u16 {
        len | (after.min(SATURATED) as u16) << SLOTS_SHIFT | self.flags().bits() << FLAGS_SHIFT
    }

    /// Whether the header is exactly that of `first`'s continuation with `after` slots behind it. Cheaper than [`Envelope::continues`].
    #[inline(always)]
    fn is_continuation_of(&self, first: &Envelope, after: usize) -> bool {
        let expected = first.continuation(after, self.payload);
        let keys = (self.to_key ^ first.to_key) | (self.from_key ^ first.from_key) | (self.hlc ^ first.hlc);
        let sets = (self.to_set ^ first.to_set) | (self.from_set ^ first.from_set);
        keys | u64::from(sets | (self.kind ^ expected.kind) | (self.bits ^ expected.bits)) == 0
    }

    #[inline]
    const fn head_word(&self, index: usize) -> usize {
        u32::from_le_bytes(self.payload.as_chunks().0[index]) as usize
    }

    /// Payload bytes of the message that begins with this slot.
    #[must_use]
    #[inline]
    pub const fn message_len(&self) -> usize {
        if self.is_bulk() {
            return self.head_word(0);
        }
        self.following_slots() as usize * PAYLOAD_BYTES_MAX + self.payload_len()
    }

    /// How many slots of its message follow this one. Less than [`BULK_SLOTS_MAX`], whatever the slot says.
    #[must_use]
    #[inline]
    pub const fn slots_after(&self) -> usize {
        let following = self.following_slots() as usize;
        let exact = match following {
            SATURATED if self.is_bulk() => self.head_word(1),
            SATURATED if self.is_continuation() => self.kind as usize,
            _ => return following,
        };
        if exact > SATURATED && exact < BULK_SLOTS_MAX { exact } else { SATURATED }
    }

    /// Whether this is the head of a bulk message.
    #[must_use]
    #[inline]
    pub const fn is_bulk(&self) -> bool {
        self.payload_len() == LEN_BULK as usize
    }

    /// Whether this is a later slot of a long or bulk message.
    #[must_use]
    #[inline]
    pub const fn is_continuation(&self) -> bool {
        self.payload_len() == LEN_CONTINUATION as usize
    }

    /// Whether this is the slot that comes after `previous` in the same message.
    #[must_use]
    #[inline]
    pub fn continues(&self, previous: &Envelope) -> bool {
        let header = |slot: &Envelope| (slot.to(), slot.from(), slot.hlc, slot.flags());
        let has_count = |slot: &Envelope| slot.is_continuation() && usize::from(slot.following_slots()) == SATURATED;
        self.is_continuation()
            && self.slots_after() + 1 == previous.slots_after()
            && header(self) == header(previous)
            && (self.kind == previous.kind || has_count(self) || has_count(previous))
    }

    /// Whether this is the first slot of a message, as far as its lengths tell.
    #[inline]
    const fn begins_message(&self) -> bool {
        if !self.is_bulk() {
            return self.payload_len() <= PAYLOAD_BYTES_MAX;
        }
        let (bytes, after) = (self.head_word(0), self.head_word(1));
        (bytes > MESSAGE_BYTES_MAX && bytes <= BULK_BYTES_MAX)
            && (after > 0 && after < slots_for(bytes) && after == self.slots_after())
    }

    /// Like [`Envelope::check`], but also accepts slots of long and bulk messages, broadcasts and operations. No broadcast is bulk.
    ///
    /// # Errors
    /// What is wrong with its `bits`.
    #[inline]
    pub const fn check_slot(&self) -> Result<(), EnvelopeError> {
        let (bytes, long) = (self.payload_len(), self.following_slots() != 0);
        if (!self.begins_message() && !self.is_continuation()) || (long && bytes == 0) {
            return Err(EnvelopeError::PayloadLength { bytes: bytes as u8 });
        }
        if self.flags().has(Flags::SPARE) && (self.is_bulk() || !self.is_broadcast() && !self.is_operation()) {
            return Err(EnvelopeError::SpareFlag);
        }
        Ok(())
    }
}

/// Copies a slot's part of the message that begins with `first`. The last slot also puts back the trailing zeroes.
#[inline]
fn place(first: &Envelope, slot: &Envelope, message: &mut [u8]) {
    let Some(index) = (first.slots_after() - slot.slots_after()).checked_sub(first.is_bulk().into()) else { return };
    let rest = &mut message[index * PAYLOAD_BYTES_MAX..];
    match rest.split_first_chunk_mut() {
        Some((chunk, behind)) => {
            *chunk = slot.payload;
            if slot.following_slots() == 0 {
                behind.fill(0);
            }
        }
        None => rest.copy_from_slice(&slot.payload[..rest.len()]),
    }
}

/// Copies the payload of the message at the front of `slots` into `buffer`. Returns `None` unless all its slots are there and it fits.
#[inline]
pub fn join<'a>(slots: impl IntoIterator<Item = &'a Envelope>, buffer: &mut [u8]) -> Option<&[u8]> {
    let mut slots = slots.into_iter();
    let first = slots.next().filter(|first| first.begins_message())?;
    let (message, mut slot) = (buffer.get_mut(..first.message_len())?, first);
    place(first, first, message);
    let chunks = message.as_chunks_mut().0.iter_mut().skip(usize::from(!first.is_bulk()));
    for (after, chunk) in (1..first.slots_after()).rev().zip(chunks) {
        slot = slots.next().filter(|next| next.is_continuation_of(first, after) || next.continues(slot))?;
        *chunk = slot.payload;
    }
    if slot.following_slots() != 0 {
        place(first, slots.next().filter(|last| last.continues(slot))?, message);
    }
    Some(message)
}

/// Reassembles the messages of a stream of slots. Incomplete messages are skipped.
#[derive(Clone, Debug)]
pub struct Assembler {
    first: Envelope,
    previous: Envelope,
    payload: [u8; BULK_BYTES_MAX],
}

impl Default for Assembler {
    fn default() -> Self {
        Self { first: Envelope::default(), previous: Envelope::default(), payload: [0; BULK_BYTES_MAX] }
    }
}

impl Assembler {
    /// Takes the next slot. If that completes a message, returns its first slot and its whole payload.
    #[inline]
    pub fn push(&mut self, slot: &Envelope) -> Option<(&Envelope, &[u8])> {
        if slot.begins_message() {
            self.first = *slot;
        } else if !slot.continues(&self.previous) {
            self.previous = Envelope::default();
            return None;
        }
        self.previous = *slot;
        let message = &mut self.payload[..self.first.message_len()];
        place(&self.first, slot, message);
        (slot.following_slots() == 0).then_some((&self.first, &*message))
    }

    /// Takes the first of these slots while they continue the current message and do not end it. Returns how many.
    #[inline]
    pub fn push_middle(&mut self, slots: &[Envelope]) -> usize {
        let left = self.previous.slots_after();
        if left < 2 {
            return 0;
        }
        let next = self.first.slots_after() - left + usize::from(!self.first.is_bulk());
        let mut taken = 0;
        for ((slot, chunk), after) in slots.iter().zip(&mut self.payload.as_chunks_mut().0[next..]).zip((1..left).rev())
        {
            if !slot.is_continuation_of(&self.first, after) {
                break;
            }
            *chunk = slot.payload;
            taken += 1;
        }
        self.previous = slots[..taken].last().copied().unwrap_or(self.previous);
        taken
    }
}

#[cfg(test)]
mod tests {
    use std::vec::Vec;

    use super::*;

    fn message(bytes: usize, hlc: u64) -> (Vec<u8>, Vec<Envelope>) {
        let payload: Vec<u8> = (0..bytes).map(|at| (at % 251) as u8 + 1).collect();
        let slots = split(Envelope { hlc, kind: 7, ..Envelope::default() }, &payload);
        (payload, slots)
    }

    fn split(header: Envelope, payload: &[u8]) -> Vec<Envelope> {
        let mut slots = Vec::new();
        header.split_into(payload, &mut slots);
        assert!(header.split(payload).eq(slots.iter().copied()));
        slots
    }

    #[test]
    fn every_length_round_trips_and_no_long_slot_passes_as_a_short_message() {
        let mut assembler = Assembler::default();
        for bytes in 0..=MESSAGE_BYTES_MAX {
            let (payload, slots) = message(bytes, 1);
            assert!(slots.iter().all(|slot| slot.check_slot().is_ok() && slot.check().is_ok() == (bytes <= 32)));
            assert_eq!(join(&slots, &mut [0; MESSAGE_BYTES_MAX]), Some(&payload[..]));
            let whole: Vec<_> = slots.iter().filter_map(|slot| Some(assembler.push(slot)?.1.to_vec())).collect();
            assert_eq!(whole, [payload]);
        }
    }

    #[test]
    fn a_bulk_message_round_trips_without_its_trailing_zeroes_and_every_slot_knows_the_end() {
        let (mut assembler, mut buffer) = (Assembler::default(), std::vec![0xEE; BULK_BYTES_MAX]);
        for (bytes, used, after) in [
            (BULK_BYTES_MAX, BULK_BYTES_MAX, 2064),
            (BULK_BYTES_MAX, 0, 1),
            (513, 513, 17),
            (513, 512, 16),
            (4001, 449, 15),
            (4001, 448, 14),
            (4001, 4001, 126),
        ] {
            let mut payload = message(used, 1).0;
            payload.resize(bytes, 0);
            let slots = split(Envelope { kind: 7, ..Envelope::default() }, &payload);
            assert!(slots.iter().map(Envelope::slots_after).eq((0..=after).rev()));
            assert!(slots.iter().all(|slot| slot.check_slot().is_ok() && slot.check().is_err()));
            assert_eq!((slots[0].kind, slots[0].message_len(), slots_for_payload(&payload)), (7, bytes, after + 1));
            assert_eq!(join(&slots, &mut buffer), Some(&payload[..]));
            assert_eq!(join(&slots, &mut buffer[..bytes - 1]), None);
            let whole: Vec<_> = slots.iter().filter_map(|slot| Some(assembler.push(slot)?.1.to_vec())).collect();
            assert_eq!(whole, [payload]);
        }
    }

    #[test]
    fn middle_slots_are_taken_together_wherever_a_stream_is_cut_and_never_past_a_gap() {
        for bytes in [100, 512, 1000] {
            let (payload, slots) = message(bytes, 1);
            let (mut assembler, last) = (Assembler::default(), slots.len() - 1);
            for cut in 1..last {
                assert_eq!(assembler.push_middle(&slots), 0);
                assert!(assembler.push(&slots[0]).is_none());
                assert_eq!(assembler.push_middle(&slots[1..cut]), cut - 1);
                assert_eq!(assembler.push_middle(&slots[cut + 1..]), 0);
                assert_eq!(assembler.push_middle(&slots[cut..]), last - cut);
                assert_eq!(assembler.push(&slots[last]).map(|(_, whole)| whole), Some(&payload[..]));
            }
        }
    }

    #[test]
    fn a_head_whose_lengths_disagree_begins_no_message() {
        let head = message(1024, 1).1[0];
        for (bytes, after) in [(512, 16), (1024, 33), (1024, 14), (1024, 0), (BULK_BYTES_MAX as u32 + 1, 32u32)] {
            let mut bad = head;
            bad.payload[..8].copy_from_slice(bytemuck::bytes_of(&[bytes, after]));
            assert!(bad.check_slot().is_err(), "{bytes} bytes in {after} slots");
        }
        let mut broadcast = head;
        broadcast.set_flags(Flags::BROADCAST);
        assert_eq!(broadcast.check_slot(), Err(EnvelopeError::SpareFlag));
    }

    #[test]
    fn a_missing_or_foreign_slot_yields_no_message() {
        [100, 1000].into_iter().for_each(lacks_a_slot);
    }

    fn lacks_a_slot(bytes: usize) {
        let ((_, ours), (_, theirs)) = (message(bytes, 1), message(bytes, 2));
        for at in 0..ours.len() {
            let (mut missing, mut mixed) = (ours.clone(), ours.clone());
            missing.remove(at);
            mixed[at] = theirs[at];
            for slots in [missing, mixed] {
                assert_eq!(join(&slots, &mut [0; 1000]), None);
                let mut assembler = Assembler::default();
                assert!(slots.iter().all(|slot| assembler.push(slot).is_none()));
            }
        }
    }
}
