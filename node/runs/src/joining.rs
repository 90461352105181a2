//! Turns a GPU's block, which has a row for each slot, into runs that have a row for each message.
//!
//! The work is done on the columns, so no envelope is built: a long message keeps the header of its first slot, and the payloads
//! of its slots already lie one after the other.

use std::ops::Range;

use ringfleet_abi::Envelope;
use ringfleet_abi::limits::PAYLOAD_BYTES_MAX;

use crate::columns::{FIELDS, mask};
use crate::long::{Shape, continuation_bits};
use crate::{Base, Block, Buffer, Bundle, Column, Destination, Layout, Run};

/// Joins the slots of long messages. `ranges` covers the block in order, and its column of kinds is 4 bytes wide.
/// Returns `None` if a message is not whole within its range, or is not an ordinary one.
pub(crate) fn join_slots(block: &Block<'_>, ranges: &[(Destination, Range<usize>)]) -> Option<Bundle> {
    let (mut bytes, mut written) = (Vec::with_capacity(block.bytes.len() + PAYLOAD_BYTES_MAX), Vec::new());
    for (destination, range) in ranges {
        let mut rest = range.clone();
        while !rest.is_empty() {
            let (stretch, at) = (Stretch::first_of(block, rest.clone())?, bytes.len());
            let (base, layout) = stretch.write(block, *destination, &mut bytes)?;
            written.push((*destination, at, stretch.slots.len() / stretch.stride, base, layout));
            rest.start = stretch.slots.end;
        }
    }
    // The padding keeps the loads of the last rows fast.
    bytes.extend_from_slice(&[0; PAYLOAD_BYTES_MAX]);
    let buffer = Buffer::new(bytes);
    let runs = written.into_iter().map(|(destination, at, rows, base, layout)| {
        let block = Block { base, layout, rows, bytes: &buffer.bytes()[at..] };
        (destination, Run::new(&buffer, &block, 0..block.slots()))
    });
    Some(Bundle { runs: runs.collect(), buffer: buffer.clone(), messages: block.slots(), divided: Vec::new() })
}

/// Consecutive messages of one shape.
struct Stretch {
    slots: Range<usize>,
    /// The slots of each message.
    stride: usize,
    /// The length of the longest message.
    payload_bytes: usize,
}

impl Stretch {
    /// The stretch that these slots begin with.
    fn first_of(block: &Block<'_>, slots: Range<usize>) -> Option<Self> {
        let kinds: &[[u8; 4]] = block.column(Column::Kind, slots.clone()).as_chunks().0;
        let header = |offset: &[u8; 4]| {
            Base { kind: block.base.kind.wrapping_add(u32::from_le_bytes(*offset)), ..Base::default() }.envelope()
        };
        let first = header(kinds.first()?);
        let (count, stride, payload_bytes) = match Shape::of(&first) {
            Shape::Other => return None,
            Shape::Short => {
                let short = kinds.iter().map(header).take_while(|it| Shape::of(it) == Shape::Short);
                let (count, longest) = short.fold((0, 0), |(count, most), it| (count + 1, it.payload_len().max(most)));
                (count, 1, longest)
            }
            Shape::Long(..) => {
                let message = kinds.get(..=first.slots_after())?;
                for (after, offset) in message[1..].iter().rev().enumerate() {
                    if header(offset) != (Envelope { bits: continuation_bits(first.bits, after), ..first }) {
                        return None;
                    }
                }
                let messages = kinds.chunks_exact(message.len()).take_while(|next| *next == message).count();
                (messages * message.len(), message.len(), first.message_len())
            }
        };
        Some(Self { slots: slots.start..slots.start + count, stride, payload_bytes })
    }

    /// Appends its columns. Returns `None` if the slots of a message differ in their headers.
    fn write(&self, block: &Block<'_>, destination: Destination, bytes: &mut Vec<u8>) -> Option<(Base, Layout)> {
        let (mut base, mut spans) = (block.base.fields(), [0; FIELDS]);
        for (field, &column) in Column::ALL[..FIELDS].iter().enumerate() {
            let (offsets, width) = (block.column(column, self.slots.clone()), block.layout.width(column));
            // Keys and timestamps keep the block's base, so that the runs of several bundles can be joined by copying.
            let is_shared = match column {
                Column::Kind if self.stride > 1 => true,
                Column::Target if !matches!(destination, Destination::Topic(_)) => false,
                Column::Sender | Column::Stamp => false,
                _ => offsets[width..] == offsets[..offsets.len() - width],
            };
            if is_shared {
                let mut offset = [0; 8];
                offset[..width].copy_from_slice(&offsets[..width]);
                base[field] = base[field].wrapping_add(u64::from_le_bytes(offset));
                continue;
            }
            spans[field] = mask(width);
            match width {
                0 => {}
                2 => append_firsts::<2>(offsets, self.stride, bytes)?,
                4 => append_firsts::<4>(offsets, self.stride, bytes)?,
                _ => append_firsts::<8>(offsets, self.stride, bytes)?,
            }
        }
        for message in block.column(Column::Payload, self.slots.clone()).chunks_exact(self.stride * PAYLOAD_BYTES_MAX) {
            bytes.extend_from_slice(&message[..self.payload_bytes]);
        }
        Some((Base::from_fields(base), Layout::holding(spans, self.payload_bytes)))
    }
}

/// Appends the offset of each message's first slot. Returns `None` if a later slot has another offset.
fn append_firsts<const N: usize>(column: &[u8], stride: usize, bytes: &mut Vec<u8>) -> Option<()> {
    column.as_chunks::<N>().0.chunks_exact(stride).try_for_each(|message| {
        bytes.extend_from_slice(&message[0]);
        message[1..].iter().all(|offset| *offset == message[0]).then_some(())
    })
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::hash::mix64;
    use ringfleet_abi::{SessionId, SetId, ShardId, ShardIndex};

    use super::*;
    use crate::long::tests::message;

    #[test]
    fn any_mix_of_messages_keeps_its_slots_and_each_long_one_gets_one_row() {
        let shard = ShardId::new(SetId(1), ShardIndex(0));
        let destinations = [Destination::Topic(6), Destination::Shard(shard), Destination::Session(SessionId(5))];
        for seed in 0..200_u64 {
            let (mut slots, mut ranges, mut messages) = (message(seed, 64), Vec::new(), 1);
            for (destination, round) in destinations.into_iter().zip(1..) {
                for number in 0..1 + mix64(seed << 8 | round) % 12 {
                    let dice = mix64(seed << 16 | round << 8 | number);
                    let (from_set, hlc) =
                        (round as u16 + (dice >> 8) as u16 % (1 + seed as u16 % 2), dice >> (seed % 64));
                    let own = message(dice, [0, 8, 32, 33, 40, 40, 40, 512][dice as usize % 8]);
                    slots.extend(own.into_iter().map(|slot| Envelope { from_set, hlc, ..slot }));
                    messages += 1;
                }
                ranges.push((destination, ranges.last().map_or(0, |last: &(_, Range<usize>)| last.1.end)..slots.len()));
            }
            let mut packed = Vec::new();
            let layout = crate::pack(&mut packed, slots.iter().copied()).layout;
            let bundle = join_slots(&Block::split(&packed, layout, slots.len()).unwrap().0, &ranges).unwrap();
            for (destination, range) in ranges {
                let runs = bundle.runs.iter().filter(|(to, _)| *to == destination).map(|(_, run)| run);
                assert!(runs.clone().flat_map(Run::iter).eq(slots[range].iter().copied()), "seed {seed}");
                // A node passes a topic's run on unread only if it states one sending set.
                assert!(seed % 2 == 1 || runs.clone().all(|run| run.layout().width(Column::Sets) == 0), "seed {seed}");
            }
            assert_eq!(bundle.runs.iter().map(|(_, run)| run.rows()).sum::<usize>(), messages, "seed {seed}");
        }
    }
}
