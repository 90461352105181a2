//! Long runs: messages of 33 to 512 bytes that share their kind, flags and length, with one row for each.
//!
//! The base has the `kind` and `bits` of a message's first slot, and they have no column. A row's payload is the whole message.
//! Positions and lengths still count slots, so a row stands for [`Layout::stride`](crate::Layout::stride) of them.

use ringfleet_abi::Envelope;
use ringfleet_abi::envelope::{FLAGS_SHIFT, SLOTS_MASK, SLOTS_SHIFT};
use ringfleet_abi::limits::PAYLOAD_BYTES_MAX;
use ringfleet_abi::slots::LEN_CONTINUATION;

use crate::{BASE_BYTES, Base, Summary, is_simple};

/// The field of `bits` that counts the following slots.
pub(crate) const FOLLOWING_BITS: u16 = SLOTS_MASK << SLOTS_SHIFT;
pub(crate) const FLAG_BITS: u16 = u16::MAX << FLAGS_SHIFT;

/// Whether it is the first slot of an ordinary long message: no bulk message, broadcast, operation or verdict.
#[inline(always)]
#[must_use]
pub fn begins_long(slot: &Envelope) -> bool {
    slot.following_slots() > 0
        && slot.payload_len() > 0
        && is_simple(&Envelope { bits: slot.bits & !FOLLOWING_BITS, ..*slot })
}

/// The `bits` of a later slot of the long message whose first slot has `first`.
#[inline(always)]
pub(crate) fn continuation_bits(first: u16, after: usize) -> u16 {
    (first & FLAG_BITS) | ((after as u16) << SLOTS_SHIFT) | LEN_CONTINUATION
}

/// Whether the slots begin with all later ones of the message whose first slot is `first`, which is short or [long](begins_long).
#[inline(always)]
#[must_use]
pub fn complete_long<'a>(first: &Envelope, mut slots: impl Iterator<Item = &'a Envelope>) -> bool {
    (0..usize::from(first.following_slots())).rev().all(|after| {
        let expected = Base::of(&Envelope { bits: continuation_bits(first.bits, after), ..*first });
        slots.next().is_some_and(|slot| Base::of(slot) == expected)
    })
}

/// What the messages of one run have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// They are ordinary messages of one slot.
    Short,
    /// They are long, and have this kind and these `bits`.
    Long(u16, u16),
    /// No run may have them.
    Other,
}

impl Shape {
    /// The shape of the message that begins with this slot.
    #[inline(always)]
    pub(crate) fn of(first: &Envelope) -> Self {
        if is_simple(first) {
            Self::Short
        } else if begins_long(first) {
            Self::Long(first.kind, first.bits)
        } else {
            Self::Other
        }
    }
}

/// Whether the slots are one or more whole long messages of one shape.
pub(crate) fn are_long(slots: &[Envelope]) -> bool {
    let Some(first) = slots.first().filter(|first| begins_long(first)) else { return false };
    let stride = first.slots_after() + 1;
    let is_like_first = |message: &[Envelope]| {
        (message[0].kind, message[0].bits) == (first.kind, first.bits)
            && complete_long(&message[0], message[1..].iter())
    };
    slots.len().is_multiple_of(stride) && slots.chunks_exact(stride).all(is_like_first)
}

/// Appends the payload of a long message of so many bytes.
#[inline(always)]
pub(crate) fn append_payload<'a>(buffer: &mut Vec<u8>, bytes: usize, slots: impl Iterator<Item = &'a Envelope>) {
    let end = buffer.len() + bytes;
    // Whole slots are copied without a call.
    slots.for_each(|slot| buffer.extend_from_slice(&slot.payload));
    buffer.truncate(end);
}

/// Appends the base and the columns of slots that [`are_long`].
pub(crate) fn pack_long(buffer: &mut Vec<u8>, slots: &[Envelope]) -> Summary {
    let (first, start) = (&slots[0], buffer.len());
    let (messages, bytes) = (slots.chunks_exact(first.slots_after() + 1), first.message_len());
    let header = |message: &[Envelope]| Envelope { bits: first.bits & FLAG_BITS, ..Base::of(&message[0]).envelope() };
    let headers = crate::pack(buffer, messages.clone().map(header));
    let base: Base = bytemuck::pod_read_unaligned(&buffer[start..][..BASE_BYTES]);
    buffer[start..][..BASE_BYTES].copy_from_slice(bytemuck::bytes_of(&Base { kind: Base::of(first).kind, ..base }));
    buffer.reserve(messages.len() * bytes + PAYLOAD_BYTES_MAX);
    messages.for_each(|message| append_payload(buffer, bytes, message.iter()));
    Summary { count: slots.len(), layout: headers.layout.with_payloads(bytes), ..headers }
}

#[cfg(test)]
pub(crate) mod tests {
    use ringfleet_abi::hash::mix64;
    use ringfleet_abi::limits::MESSAGE_BYTES_MAX;
    use ringfleet_abi::{ActorId, Flags, KeySpace, SessionId, SetId, ShardId, ShardIndex};

    use super::*;
    use crate::{Block, Column, Guard, Layout, Run, ShardKeys, Sharding};

    /// The slots of a client's tell of so many bytes to a key below 1,000 of set 1.
    pub(crate) fn message(number: u64, bytes: usize) -> Vec<Envelope> {
        let (from, to) = (ActorId::client(SessionId(7), 0), ActorId::new(SetId(1), mix64(number) % 1000));
        let payload: Vec<u8> = (0..bytes as u64).map(|at| mix64(number << 10 | at) as u8).collect();
        Envelope::new(from, to, 41, Flags::NONE, &[]).unwrap().split(&payload).collect()
    }

    pub(crate) fn messages(numbers: std::ops::Range<u64>, bytes: usize) -> Vec<Envelope> {
        numbers.flat_map(|number| message(number, bytes)).collect()
    }

    #[test]
    fn a_row_of_any_length_takes_its_bytes_and_its_key() {
        for bytes in 1..=MESSAGE_BYTES_MAX {
            let slots = messages(0..5, bytes);
            let run = Run::of(&slots);
            assert_eq!((run.layout().row_bytes(), run.messages(), run.len()), (bytes + 2, 5, slots.len()));
            assert!(run.iter().eq(slots.iter().copied()), "{bytes} bytes");
        }
    }

    #[test]
    fn a_long_message_is_complete_only_if_no_bit_of_a_later_header_differs() {
        for bytes in [33, 80, MESSAGE_BYTES_MAX] {
            let good = message(1, bytes);
            assert!(complete_long(&good[0], good[1..].iter()));
            assert!(!complete_long(&good[0], good[1..good.len() - 1].iter()));
            for (at, bit) in (1..good.len()).flat_map(|at| (0..8 * BASE_BYTES).map(move |bit| (at, bit))) {
                let mut slots = good.clone();
                bytemuck::bytes_of_mut(&mut slots[at])[bit / 8] ^= 1 << (bit % 8);
                assert!(!complete_long(&slots[0], slots[1..].iter()), "bit {bit} of slot {at}");
            }
        }
    }

    #[test]
    fn a_long_run_can_be_cut_at_any_slot() {
        let (slots, sharding) = (messages(0..4, 70), Sharding::new(KeySpace::Dense { count: 1000 }, 10));
        let whole = Run::of(&slots);
        for range in (0..=slots.len()).flat_map(|start| (start..=slots.len()).map(move |end| start..end)) {
            let (run, expected) = (whole.slice(range.clone()), &slots[range]);
            let (mut expanded, mut shards) = (vec![bytemuck::cast([u64::MAX; 8]); run.len()], Vec::new());
            run.expand(&mut expanded);
            run.shards(sharding, &mut shards);
            assert_eq!(expanded, expected);
            assert!(run.copied().iter().eq(expected.iter().copied()));
            assert!(shards.into_iter().eq(expected.iter().map(|slot| slot.to_key as u16 / 100)));
            assert_eq!(run.messages(), expected.iter().filter(|slot| !slot.is_continuation()).count());
            assert!(expected.iter().enumerate().all(|(at, slot)| run.following_slots(at) == slot.slots_after()));
        }
    }

    #[test]
    fn only_whole_messages_of_one_shape_make_a_long_run() {
        let good = messages(0..3, 70);
        let changed = |change: fn(&mut [Envelope])| {
            let mut slots = good.clone();
            change(&mut slots[3..6]);
            slots
        };
        let broadcasts = good.iter().map(|slot| Envelope { bits: slot.bits | 1 << 15, ..*slot }).collect();
        for slots in [
            good[1..].to_vec(),
            good[..8].to_vec(),
            [messages(0..1, 71), good.clone()].concat(),
            messages(0..2, 513),
            broadcasts,
            changed(|message| message.iter_mut().for_each(|slot| slot.kind += 1)),
            changed(|message| message[2].to_key += 1),
            changed(|message| message[2].payload[31] = 1),
        ] {
            let run = Run::of(&slots);
            assert!(!run.layout().is_long() && run.iter().eq(slots));
        }
    }

    #[test]
    fn a_long_layout_needs_the_base_of_a_long_message_and_whole_rows() {
        let (slots, mut bytes) = (messages(0..3, 70), Vec::new());
        let layout = pack_long(&mut bytes, &slots).layout;
        assert_eq!((Layout::read(layout.bits(), &bytes), Layout::from_bits(layout.bits())), (Some(layout), None));
        assert_eq!([9, 8, 12].map(|count| Block::split(&bytes, layout, count).is_some()), [true, false, false]);
        assert_eq!(Layout::read(layout.bits() | 1 << (2 * Column::Kind as u16), &bytes), None);
        assert_eq!(Layout::read(layout.bits(), &bytes[..BASE_BYTES - 1]), None);
        for bits in 0..=u16::MAX {
            let first = Envelope { bits, ..slots[0] };
            let is_long = (1..=32).contains(&first.payload_len())
                && first.following_slots() > 0
                && Flags::ASK.with(Flags::REPLY).with(Flags::TRACE).has(first.flags());
            let read = Layout::read(layout.bits(), bytemuck::bytes_of(&first));
            assert_eq!(read.map(|it| it.width(Column::Payload)), is_long.then(|| first.message_len()), "{bits:#x}");
        }
    }

    #[test]
    fn a_guard_makes_one_long_message_to_no_set_of_a_row_that_is_not_for_its_shard() {
        let shard = ShardId::new(SetId(1), ShardIndex(0));
        let keys = ShardKeys::new(KeySpace::Dense { count: 2000 }, 2, shard.index);
        let guard = Guard { shard, keys, flags: Flags::NONE, is_client: true };
        assert!(Run::of(&messages(0..3, 70)).guarded(guard).is_admitted());
        let changes: [fn(&mut Envelope); 3] = [|it| it.to_key = 1000, |it| it.to_set = 2, |it| it.from_set = 1];
        for change in changes {
            let (mut slots, mut expanded) = (messages(0..3, 70), vec![Envelope::default(); 9]);
            slots[3..6].iter_mut().for_each(change);
            let run = Run::of(&slots).guarded(guard);
            slots[3..6].iter_mut().for_each(|slot| (slot.to_set, slot.from_set) = (0, SetId::CLIENT.0));
            run.expand(&mut expanded);
            assert!(run.layout().is_long() && !run.is_admitted() && run.slice(0..3).is_admitted());
            assert!(expanded == slots && run.iter().eq(slots));
        }
        let mut replies = messages(0..2, 70);
        replies.iter_mut().for_each(|slot| slot.set_flags(Flags::REPLY));
        let dead = messages(0..2, 70).into_iter().map(|slot| Envelope { to_set: 0, ..slot });
        assert!(Run::of(&replies).guarded(guard).iter().eq(dead));
    }
}
