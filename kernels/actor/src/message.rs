//! Messages: plain data of at most 512 bytes with a kind.

use bytemuck::CheckedBitPattern;
use ringfleet_abi::limits::{MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX};
use ringfleet_abi::slots::{join, slots_for};
use ringfleet_abi::{ActorId, Envelope, Flags};

use crate::plain::{FieldDescriptor, Plain};

/// What actors say to each other. Implemented by `#[message]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a message",
    label = "not a message",
    note = "put `#[message]` on the struct"
)]
pub trait Message: Plain + CheckedBitPattern {
    /// The struct's name.
    const NAME: &'static str;
    /// The kind: `fnv1a16` of the name, never 0. Adding a handler never changes the kinds of others.
    const KIND: u16;
    /// Its fields, in the order of their offsets.
    const FIELDS: &'static [FieldDescriptor];
    /// How many ring slots it takes: one per 32 bytes.
    const SLOTS: usize = slots_for(size_of::<Self>());

    /// Calls `read` with the message's bytes, in which padding is zero.
    #[inline]
    fn with_payload<R>(&self, read: impl FnOnce(&[u8]) -> R) -> R {
        read(bytemuck::bytes_of(&self.raw()))
    }

    /// The message with these bytes. See [`Plain::from_bytes`] for what is rejected.
    #[must_use]
    #[inline]
    fn from_payload(bytes: &[u8]) -> Option<Self> {
        <Self as Plain>::from_bytes(bytes)
    }

    /// The slots of this message, not yet stamped.
    #[inline]
    fn to_slots(&self, from: ActorId, to: ActorId, flags: Flags) -> impl ExactSizeIterator<Item = Envelope> {
        let (header, raw) = (header::<Self>(from, to, flags), self.raw());
        (0..Self::SLOTS).map(move |at| header.split(bytemuck::bytes_of(&raw)).nth(at).unwrap_or(header))
    }

    /// The message at the front of `slots`, or `None` if it is of another kind, incomplete or invalid.
    #[must_use]
    #[inline]
    fn from_slots(slots: &[Envelope]) -> Option<Self> {
        let first = slots.first().filter(|first| first.kind == Self::KIND)?;
        if Self::SLOTS == 1 {
            return Self::from_envelope(first);
        }
        Self::from_payload(join(slots, &mut [0; MESSAGE_BYTES_MAX])?)
    }

    /// The payload of a one-slot message: its bytes, then zeroes.
    ///
    /// # Panics
    /// If the message exceeds 32 bytes. [`Message::with_payload`] takes any size.
    #[must_use]
    #[inline]
    fn to_payload(&self) -> [u8; PAYLOAD_BYTES_MAX] {
        assert!(Self::SLOTS == 1, "`{}` takes several slots: use `to_slots` or `with_payload`", Self::NAME);
        let mut payload = [0; PAYLOAD_BYTES_MAX];
        self.with_payload(|bytes| payload[..bytes.len()].copy_from_slice(bytes));
        payload
    }

    /// The one-slot message in an envelope, or `None` if the envelope carries another kind or length, or invalid bytes.
    #[must_use]
    #[inline]
    fn from_envelope(envelope: &Envelope) -> Option<Self> {
        if envelope.kind != Self::KIND || envelope.following_slots() != 0 {
            return None;
        }
        Self::from_payload(envelope.payload.get(..envelope.payload_len())?)
    }

    /// An envelope with this one-slot message, not yet stamped.
    ///
    /// # Panics
    /// If the message exceeds 32 bytes. [`Message::to_slots`] takes any size.
    #[must_use]
    #[inline]
    fn to_envelope(&self, from: ActorId, to: ActorId, flags: Flags) -> Envelope {
        let header = header::<Self>(from, to, flags);
        Envelope { bits: header.bits | size_of::<Self>() as u16, payload: self.to_payload(), ..header }
    }
}

/// An envelope for a message of this type, without payload or length.
#[inline]
pub(crate) fn header<M: Message>(from: ActorId, to: ActorId, flags: Flags) -> Envelope {
    let mut header = Envelope {
        to_key: to.key,
        from_key: from.key,
        hlc: 0,
        to_set: to.set.0,
        from_set: from.set.0,
        kind: M::KIND,
        bits: 0,
        payload: [0; PAYLOAD_BYTES_MAX],
    };
    header.set_flags(flags);
    header
}
