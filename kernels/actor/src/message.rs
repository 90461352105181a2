//! Messages: plain data with a kind. One of more than 512 bytes is a bulk message.
//!
//! Every `#[message]` implements [`AnyMessage`], and exactly one of [`Message`] and [`PaddedMessage`]. They are separate because `Message`
//! lets `bytemuck` view a value as bytes, which is unsound for a struct with padding.

use bytemuck::{CheckedBitPattern, NoUninit};
use ringfleet_abi::limits::{MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX};
use ringfleet_abi::slots::{join, slots_for};
use ringfleet_abi::{ActorId, Combiner, Envelope, Flags};

use crate::descriptor::KindDescriptor;
use crate::plain::{FieldDescriptor, Plain, unpadded_bytes};

/// A message type. `#[message]` implements it; use it as the bound in generic code.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a message",
    label = "not a message",
    note = "put `#[message]` on the struct"
)]
pub trait AnyMessage: Plain {
    /// The type's name, ID, size and fields.
    const DESCRIPTOR: KindDescriptor;
    /// How many ring slots it takes: one per 32 bytes. For a bulk message this is the most.
    const SLOTS: usize = slots_for(size_of::<Self>());
    /// How two of these messages merge, as the fields with `#[combine]` declare.
    const COMBINER: Combiner = Combiner::NONE;

    /// Calls `read` with the message's bytes, in which padding is zero.
    #[inline]
    fn with_payload<R>(&self, read: impl FnOnce(&[u8]) -> R) -> R {
        if const { is_bulk::<Self>() }
            && let Some(bytes) = unpadded_bytes(self)
        {
            return read(bytes);
        }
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
        let bulk = is_bulk::<Self>().then(|| header.split(bytemuck::bytes_of(&raw)).collect::<Vec<_>>());
        (0..bulk.as_ref().map_or(Self::SLOTS, Vec::len)).map(move |at| match &bulk {
            Some(slots) => slots[at],
            None => header.split(bytemuck::bytes_of(&raw)).nth(at).unwrap_or(header),
        })
    }

    /// The message at the front of `slots`, or `None` if it is of another kind, incomplete or invalid.
    #[must_use]
    #[inline]
    fn from_slots(slots: &[Envelope]) -> Option<Self> {
        let first = slots.first().filter(|first| first.kind == Self::DESCRIPTOR.kind)?;
        if first.following_slots() == 0 {
            return Self::from_payload(first.payload.get(..first.payload_len())?);
        }
        if is_bulk::<Self>() {
            return Self::from_payload(join(slots, &mut vec![0; size_of::<Self>()])?);
        }
        Self::from_payload(join(slots, &mut [0; MESSAGE_BYTES_MAX])?)
    }
}

#[inline(always)]
pub(crate) const fn is_bulk<M>() -> bool {
    size_of::<M>() > MESSAGE_BYTES_MAX
}

/// The items that [`Message`] and [`PaddedMessage`] both have.
macro_rules! message_items {
    () => {
        /// The struct's name.
        const NAME: &'static str = <Self as AnyMessage>::DESCRIPTOR.name;
        /// The type's ID: `fnv1a16` of its name, never 0. Adding a handler never changes the IDs of other messages.
        const KIND: u16 = <Self as AnyMessage>::DESCRIPTOR.kind;
        /// Its fields, in the order of their offsets.
        const FIELDS: &'static [FieldDescriptor] = <Self as AnyMessage>::DESCRIPTOR.fields;

        /// The payload of a one-slot message: its bytes, then zeroes.
        ///
        /// # Panics
        /// If the message exceeds 32 bytes. [`AnyMessage::with_payload`] takes any size.
        #[must_use]
        #[inline]
        fn to_payload(&self) -> [u8; PAYLOAD_BYTES_MAX] {
            payload(self)
        }

        /// The one-slot message in an envelope, or `None` if the envelope carries another kind or length, or invalid bytes.
        #[must_use]
        #[inline]
        fn from_envelope(envelope: &Envelope) -> Option<Self> {
            Self::from_slots(std::slice::from_ref(envelope))
        }

        /// An envelope with this one-slot message, not yet stamped.
        ///
        /// # Panics
        /// If the message exceeds 32 bytes. [`AnyMessage::to_slots`] takes any size.
        #[must_use]
        #[inline]
        fn to_envelope(&self, from: ActorId, to: ActorId, flags: Flags) -> Envelope {
            envelope(self, from, to, flags)
        }
    };
}

/// A message without padding, whose bytes can be borrowed:
///
/// ```
/// use ringfleet_actor::prelude::*;
/// # use ringfleet_actor::__private::bytemuck;
///
/// fn bytes<M: Message>(message: &M) -> &[u8] {
///     bytemuck::bytes_of(message)
/// }
///
/// #[message]
/// pub struct Add { pub amount: u16 }
///
/// assert_eq!(bytes(&Add { amount: 7 }), [7, 0]);
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a message without padding",
    note = "put `#[message]` on the struct; generic code that also accepts padding uses the bound `AnyMessage`"
)]
pub trait Message: AnyMessage + NoUninit + CheckedBitPattern {
    message_items!();
}

#[diagnostic::do_not_recommend]
impl<M: AnyMessage + NoUninit + CheckedBitPattern> Message for M {}

/// A message with padding. It has the same items as [`Message`], so `Type::KIND` works for both.
pub trait PaddedMessage: AnyMessage {
    message_items!();
}

#[inline]
fn payload<M: AnyMessage>(message: &M) -> [u8; PAYLOAD_BYTES_MAX] {
    assert!(M::SLOTS == 1, "`{}` takes several slots: use `to_slots` or `with_payload`", M::DESCRIPTOR.name);
    let mut payload = [0; PAYLOAD_BYTES_MAX];
    message.with_payload(|bytes| payload[..bytes.len()].copy_from_slice(bytes));
    payload
}

/// An envelope with a one-slot message.
#[inline]
pub(crate) fn envelope<M: AnyMessage>(message: &M, from: ActorId, to: ActorId, flags: Flags) -> Envelope {
    let header = header::<M>(from, to, flags);
    Envelope { bits: header.bits | size_of::<M>() as u16, payload: payload(message), ..header }
}

/// An envelope for a message of this type, without payload or length.
#[inline]
pub(crate) fn header<M: AnyMessage>(from: ActorId, to: ActorId, flags: Flags) -> Envelope {
    let mut header = Envelope {
        to_key: to.key,
        from_key: from.key,
        hlc: 0,
        to_set: to.set.0,
        from_set: from.set.0,
        kind: M::DESCRIPTOR.kind,
        bits: 0,
        payload: [0; PAYLOAD_BYTES_MAX],
    };
    header.set_flags(flags);
    header
}
