//! A bundle: messages sorted by destination, as runs in one buffer.
//!
//! In a device's egress a bundle stands in the place of its messages, as one [marker](Bundle::marker). A GPU writes that marker
//! itself (`kernels/device/pack.cuh`), and behind it:
//!
//! ```text
//!   directory   16 bytes for each run: class and id of its destination, its first row, its rows
//!   columns     of all rows, with the layout and the base that the marker states
//! ```
//! Its rows are slots. If some are of long messages, the host makes long runs of them.

use std::ops::Range;

use ringfleet_abi::envelope::FLAGS_SHIFT;
use ringfleet_abi::limits::PAYLOAD_BYTES_MAX;
use ringfleet_abi::{Envelope, Flags, SessionId, SetId, ShardId};

use crate::joining::join_slots;
use crate::long::FOLLOWING_BITS;
use crate::{Block, Buffer, Column, Divided, Layout, Run, begins_long, is_simple};

/// The kind of a marker. No status has this code.
const KIND_BUNDLE: u16 = u16::MAX;
const MARKER_BITS: u16 = Flags::CONTROL.bits() << FLAGS_SHIFT;

/// A set with so many shards would have short runs, so its messages travel in their own order.
pub const MIXED_SHARDS_MIN: u16 = 32;
/// A GPU's runs to one set are joined if there are many, and they are shorter than this on average.
const MEAN_RUN_APART: usize = 32;

/// An entry of the directory.
type Listed = [u32; 4];

/// Where messages go. Those for one destination keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// Messages for actors.
    Shard(ShardId),
    /// Replies.
    Session(SessionId),
    /// Published messages, by the topic's tag.
    Topic(u32),
    /// Messages for any shards of a set.
    Set(SetId),
}

impl Destination {
    /// The destination of the ordinary message that begins with this slot, and the key that its target's is stored as an offset from. `shard_of`
    /// answers for a message to an actor.
    #[inline(always)]
    pub fn of(envelope: &Envelope, shard_of: impl FnOnce() -> Option<(ShardId, u64)>) -> Option<(Self, u64)> {
        if !is_simple(envelope) && !begins_long(envelope) {
            return None;
        }
        if envelope.to_set != SetId::CLIENT.0 {
            return shard_of().map(|(shard, first)| (Self::Shard(shard), first));
        }
        match ((envelope.to_key >> 32) as u32, envelope.flags().has(Flags::REPLY)) {
            (0, false) => Some((Self::Topic(envelope.to_key as u32), envelope.to_key)),
            (session @ 1.., true) => Some((Self::Session(SessionId(session)), u64::from(session) << 32)),
            _ => None,
        }
    }

    /// Its class above its id. Never 0.
    #[inline(always)]
    pub(crate) fn word(self) -> u64 {
        match self {
            Self::Shard(shard) => 1 << 32 | u64::from(shard.pack()),
            Self::Session(session) => 2 << 32 | u64::from(session.0),
            Self::Topic(tag) => 3 << 32 | u64::from(tag),
            Self::Set(set) => 4 << 32 | u64::from(set.0),
        }
    }

    fn listed(class: u32, id: u32) -> Option<Self> {
        match class {
            1 => Some(Self::Shard(ShardId::unpack(id))),
            2 => Some(Self::Session(SessionId(id))),
            3 => Some(Self::Topic(id)),
            _ => None,
        }
    }
}

/// One run for each destination, or several in their order if its messages differ in shape.
#[derive(Clone, Debug)]
pub struct Bundle {
    /// What the runs lie in.
    pub buffer: Buffer,
    /// The runs, none of them empty.
    pub runs: Vec<(Destination, Run)>,
    /// The slots of all runs.
    pub messages: usize,
    /// What a [`Divider`](crate::Divider) has made of each run for a [`Destination::Set`], or nothing.
    pub divided: Vec<Divided>,
}

impl Bundle {
    /// The control envelope that stands for it in a device's egress.
    #[must_use]
    pub fn marker(&self) -> Envelope {
        Envelope { to_key: self.messages as u64, kind: KIND_BUNDLE, bits: MARKER_BITS, ..Envelope::default() }
    }

    /// The slots that an envelope stands for, if it is a marker.
    #[inline]
    #[must_use]
    pub fn messages_of(envelope: &Envelope) -> Option<usize> {
        ((envelope.kind, envelope.bits) == (KIND_BUNDLE, MARKER_BITS)).then_some(envelope.to_key as usize)
    }

    /// The bytes behind a GPU's marker. `None` if the marker is malformed.
    #[must_use]
    pub fn bytes_behind(marker: &Envelope) -> Option<usize> {
        let (messages, runs, layout) = shape(marker)?;
        Some(runs * size_of::<Listed>() + messages * layout.row_bytes())
    }

    /// Reads what a GPU has written. `None` unless the directory gives each row to exactly one run, and each long message is whole.
    #[must_use]
    pub fn decode(marker: &Envelope, bytes: Vec<u8>) -> Option<Self> {
        let ((messages, runs, layout), buffer) = (shape(marker)?, Buffer::new(bytes));
        let (directory, columns) = buffer.bytes().split_at_checked(runs * size_of::<Listed>())?;
        let (block, _) = Block::split_columns(columns, bytemuck::cast(marker.payload), layout, messages)?;
        let mut directory: Vec<Listed> =
            directory.chunks_exact(size_of::<Listed>()).map(bytemuck::pod_read_unaligned).collect();
        directory.sort_unstable_by_key(|&[_, _, first, _]| first);
        let is_mixed = runs >= MIXED_SHARDS_MIN.into() && messages < runs * MEAN_RUN_APART;
        let (mut end, mut ranges) = (0_usize, Vec::<(Destination, Range<usize>)>::new());
        for [class, id, first, rows] in directory {
            let range = end..end.checked_add(rows as usize)?;
            end = range.end;
            let is_next = first as usize == range.start && !range.is_empty() && range.end <= messages;
            let destination = match Destination::listed(class, id).filter(|_| is_next)? {
                Destination::Shard(shard) if is_mixed => Destination::Set(shard.set),
                other => other,
            };
            match ranges.last_mut().filter(|(last, _)| *last == destination) {
                Some((_, last)) => last.end = end,
                None => ranges.push((destination, range)),
            }
        }
        if end != messages {
            return None;
        }
        if has_long_messages(&block) {
            return join_slots(&block, &ranges);
        }
        let runs = ranges.into_iter().map(|(to, range)| (to, Run::new(&buffer, &block, range))).collect();
        Some(Self { buffer: buffer.clone(), runs, messages, divided: Vec::new() })
    }
}

/// Whether slots follow one of a GPU's rows. Then their payloads are full, and their `bits` differ by a column of words.
fn has_long_messages(block: &Block<'_>) -> bool {
    let is_followed = |offset: &[u8; 4]| {
        (block.base.kind.wrapping_add(u32::from_le_bytes(*offset)) >> 16) as u16 & FOLLOWING_BITS != 0
    };
    [Column::Kind, Column::Payload].map(|column| block.layout.width(column)) == [4, PAYLOAD_BYTES_MAX]
        && block.column(Column::Kind, 0..block.rows).as_chunks().0.iter().any(is_followed)
}

/// The messages, the runs and the layout that a GPU's marker states.
fn shape(marker: &Envelope) -> Option<(usize, usize, Layout)> {
    let (messages, runs) = (u16::try_from(marker.to_key).ok()?, u16::try_from(marker.from_key).ok()?);
    let layout = Layout::from_bits(u16::try_from(marker.hlc).ok()?)?;
    (1..=messages).contains(&runs).then_some((messages.into(), runs.into(), layout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_must_cover_each_row_once() {
        // Three rows with a 4-byte target key.
        let marker = Envelope { to_key: 3, from_key: 2, hlc: 2, ..Envelope::default() };
        let decode = |directory: [Listed; 2], keys: &[u32]| {
            let bytes = [bytemuck::cast_slice(&directory), bytemuck::cast_slice(keys)].concat::<u8>();
            let runs = Bundle::decode(&marker, bytes)?.runs;
            Some(runs.iter().map(|(to, run)| (*to, run.iter().map(|it| it.to_key).collect())).collect::<Vec<_>>())
        };
        let sorted = vec![(Destination::Session(SessionId(5)), vec![7, 8]), (Destination::Topic(6), vec![9])];
        assert_eq!(decode([[3, 6, 2, 1], [2, 5, 0, 2]], &[7, 8, 9]), Some(sorted));
        assert_eq!(Bundle::bytes_behind(&marker), Some(44));
        assert_eq!(decode([[3, 6, 2, 1], [2, 5, 0, 2]], &[7, 8]), None);
        for wrong in [[3, 6, 1, 2], [3, 6, 2, 2], [3, 6, 2, 0], [3, 6, 2, u32::MAX], [0, 6, 2, 1]] {
            assert_eq!(decode([wrong, [2, 5, 0, 2]], &[7, 8, 9]), None, "{wrong:?}");
        }
    }

    #[test]
    fn many_short_runs_become_one_for_each_set() {
        let shard = |row: u32| ShardId::new(SetId(1 + (row / 30) as u16), ringfleet_abi::ShardIndex(row as u16));
        let directory: Vec<Listed> = (0..40).map(|row| [1, shard(row).pack(), row, 1]).collect();
        let keys: Vec<u32> = (0..40).collect();
        let bytes = [bytemuck::cast_slice(&directory), bytemuck::cast_slice(&keys)].concat::<u8>();
        let marker = Envelope { to_key: 40, from_key: 40, hlc: 2, ..Envelope::default() };
        let runs = Bundle::decode(&marker, bytes).expect("it is well formed").runs;
        let found = runs.iter().map(|(to, run)| (*to, run.get(0).to_key, run.len()));
        assert!(found.eq([(Destination::Set(SetId(1)), 0, 30), (Destination::Set(SetId(2)), 30, 10)]));
    }

    #[test]
    fn the_slots_of_long_messages_become_long_runs_and_leave_their_neighbours_narrow() {
        use crate::long::tests::messages;
        let decode = |slots: &[Envelope]| {
            let mut packed = Vec::new();
            let (hlc, count) =
                (crate::pack(&mut packed, slots.iter().copied()).layout.bits().into(), slots.len() as u32);
            let (base, columns) = packed.split_first_chunk().unwrap();
            let marker = Envelope { to_key: count.into(), from_key: 2, hlc, payload: *base, ..Envelope::default() };
            let directory: [Listed; 2] = [[3, 6, 0, 30], [2, 5, 30, count - 30]];
            Bundle::decode(&marker, [bytemuck::cast_slice(&directory), columns].concat())
        };
        let slots = [messages(0..10, 80), messages(0..5, 8), messages(0..1, 512), messages(0..5, 8)].concat();
        let bundle = decode(&slots).unwrap();
        let shapes = bundle.runs.iter().map(|(to, run)| (*to, run.len(), run.layout().width(Column::Payload)));
        let (topic, session) = (Destination::Topic(6), Destination::Session(SessionId(5)));
        assert_eq!(shapes.collect::<Vec<_>>(), [(topic, 30, 80), (session, 5, 8), (session, 16, 512), (session, 5, 8)]);
        assert!(bundle.messages == 56 && bundle.runs.iter().flat_map(|(_, run)| run.iter()).eq(slots.iter().copied()));
        assert!(decode(&slots[1..]).is_none() && decode(&slots[..50]).is_none());
        for (at, bit) in [1, 2, 29, 50].into_iter().flat_map(|at| (0..256).map(move |bit| (at, bit))) {
            let mut slots = slots.clone();
            bytemuck::bytes_of_mut(&mut slots[at])[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&slots).is_none(), "bit {bit} in the header of slot {at}");
        }
    }
}
