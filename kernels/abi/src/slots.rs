//! Messages of more than 32 bytes, as consecutive slots.
//!
//! Every slot repeats the header, so routing treats it like any envelope. Only `bits` differs:
//!
//! | slot | length field | following slots |
//! |---|---|---|
//! | first | payload bytes in the last slot | n - 1 |
//! | others | [`LEN_CONTINUATION`] | counts down to 0 |
//!
//! Queues keep the slots of a message adjacent, and are only cut behind a slot that nothing follows.

use crate::envelope::{Envelope, EnvelopeError, FLAGS_SHIFT, Flags, SLOTS_SHIFT};
use crate::limits::{MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX};

/// The length field of every slot but a message's first.
pub const LEN_CONTINUATION: u16 = 63;

/// The number of slots that a message of this size occupies.
#[must_use]
#[inline]
pub const fn slots_for(bytes: usize) -> usize {
    if bytes == 0 { 1 } else { bytes.div_ceil(PAYLOAD_BYTES_MAX) }
}

impl Envelope {
    /// The slots of a message with this header and `payload`.
    ///
    /// # Panics
    /// If the payload exceeds [`MESSAGE_BYTES_MAX`].
    #[inline]
    pub fn split(self, payload: &[u8]) -> impl ExactSizeIterator<Item = Envelope> {
        assert!(payload.len() <= MESSAGE_BYTES_MAX, "a message has at most {MESSAGE_BYTES_MAX} bytes");
        let last = slots_for(payload.len()) - 1;
        (0..last + 1).map(move |at| {
            let len = if at == 0 { (payload.len() - last * PAYLOAD_BYTES_MAX) as u16 } else { LEN_CONTINUATION };
            let bits = len | ((last - at) as u16) << SLOTS_SHIFT | self.flags().bits() << FLAGS_SHIFT;
            let mut slot = Envelope { bits, payload: [0; PAYLOAD_BYTES_MAX], ..self };
            let rest = &payload[at * PAYLOAD_BYTES_MAX..];
            match rest.first_chunk() {
                Some(chunk) => slot.payload = *chunk,
                None => slot.payload[..rest.len()].copy_from_slice(rest),
            }
            slot
        })
    }

    /// Payload bytes of the message that begins with this slot.
    #[must_use]
    #[inline]
    pub const fn message_len(&self) -> usize {
        self.following_slots() as usize * PAYLOAD_BYTES_MAX + self.payload_len()
    }

    /// Whether this is a later slot of a long message.
    #[must_use]
    #[inline]
    pub const fn is_continuation(&self) -> bool {
        self.payload_len() == LEN_CONTINUATION as usize
    }

    /// Whether this is the slot that comes after `previous` in the same message.
    #[must_use]
    #[inline]
    pub fn continues(&self, previous: &Envelope) -> bool {
        let header = |slot: &Envelope| (slot.to(), slot.from(), slot.hlc, slot.kind, slot.flags());
        self.is_continuation()
            && self.following_slots() + 1 == previous.following_slots()
            && header(self) == header(previous)
    }

    /// Like [`Envelope::check`], but also accepts slots of long messages, broadcasts and operations.
    ///
    /// # Errors
    /// What is wrong with its `bits`.
    #[inline]
    pub const fn check_slot(&self) -> Result<(), EnvelopeError> {
        let (bytes, long) = (self.payload_len(), self.following_slots() != 0);
        if (bytes > PAYLOAD_BYTES_MAX && !self.is_continuation()) || (long && bytes == 0) {
            return Err(EnvelopeError::PayloadLength { bytes: bytes as u8 });
        }
        if self.flags().has(Flags::SPARE) && !self.is_broadcast() && !self.is_operation() {
            return Err(EnvelopeError::SpareFlag);
        }
        Ok(())
    }
}

/// Copies the payload of the message at the front of `slots` into `buffer`. Returns `None` unless all its slots are there.
#[inline]
pub fn join<'a, 'b>(
    slots: impl IntoIterator<Item = &'a Envelope>,
    buffer: &'b mut [u8; MESSAGE_BYTES_MAX],
) -> Option<&'b [u8]> {
    let mut slots = slots.into_iter();
    let first = slots.next().filter(|first| first.payload_len() <= PAYLOAD_BYTES_MAX)?;
    let mut slot = first;
    for chunk in buffer.chunks_exact_mut(PAYLOAD_BYTES_MAX) {
        chunk.copy_from_slice(&slot.payload);
        if slot.following_slots() == 0 {
            break;
        }
        slot = slots.next().filter(|next| next.continues(slot))?;
    }
    Some(&buffer[..first.message_len()])
}

/// Reassembles the messages of a stream of slots. Incomplete messages are skipped.
#[derive(Clone, Debug)]
pub struct Assembler {
    first: Envelope,
    previous: Envelope,
    payload: [u8; MESSAGE_BYTES_MAX],
}

impl Default for Assembler {
    fn default() -> Self {
        Self { first: Envelope::default(), previous: Envelope::default(), payload: [0; MESSAGE_BYTES_MAX] }
    }
}

impl Assembler {
    /// Takes the next slot. If that completes a message, returns its first slot and its whole payload.
    #[inline]
    pub fn push(&mut self, slot: &Envelope) -> Option<(&Envelope, &[u8])> {
        if slot.payload_len() <= PAYLOAD_BYTES_MAX {
            self.first = *slot;
        } else if !slot.continues(&self.previous) {
            self.previous = Envelope::default();
            return None;
        }
        self.previous = *slot;
        let at = usize::from(self.first.following_slots() - slot.following_slots()) * PAYLOAD_BYTES_MAX;
        self.payload[at..at + PAYLOAD_BYTES_MAX].copy_from_slice(&slot.payload);
        (slot.following_slots() == 0).then(|| (&self.first, &self.payload[..self.first.message_len()]))
    }
}

#[cfg(test)]
mod tests {
    use std::vec::Vec;

    use super::*;

    fn message(bytes: usize, hlc: u64) -> (Vec<u8>, Vec<Envelope>) {
        let payload: Vec<u8> = (0..bytes).map(|at| (at % 251) as u8 + 1).collect();
        let slots = Envelope { hlc, kind: 7, ..Envelope::default() }.split(&payload).collect();
        (payload, slots)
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
    fn a_missing_or_foreign_slot_yields_no_message() {
        let ((_, ours), (_, theirs)) = (message(100, 1), message(100, 2));
        for at in 0..ours.len() {
            let (mut missing, mut mixed) = (ours.clone(), ours.clone());
            missing.remove(at);
            mixed[at] = theirs[at];
            for slots in [missing, mixed] {
                assert_eq!(join(&slots, &mut [0; MESSAGE_BYTES_MAX]), None);
                let mut assembler = Assembler::default();
                assert!(slots.iter().all(|slot| assembler.push(slot).is_none()));
            }
        }
    }
}
