//! A producer's marks, indexed by the reader of their link, so that the loop reads only the ends of a run's.

use std::ops::Range;

use ringfleet_proto::wire::producers::{Marks, read_mark};
use ringfleet_runs::Buffer;

/// A mark, and what follows it in its frame.
#[derive(Clone, Copy)]
struct Indexed {
    position: u64,
    partition: u32,
    /// How many of the next marks are of the same partition, with positions that do not fall.
    ascending: u16,
    /// How many later marks differ from the one before them. One record may have several equal marks.
    records: u16,
}

const INDEXED_BYTES: usize = 16;

impl Indexed {
    fn to_bytes(self) -> [u8; INDEXED_BYTES] {
        let counts = u64::from(self.ascending) << 32 | u64::from(self.records) << 48;
        bytemuck::cast([self.position, u64::from(self.partition) | counts])
    }

    fn from_bytes(bytes: [u8; INDEXED_BYTES]) -> Self {
        let [position, rest]: [u64; 2] = bytemuck::cast(bytes);
        Self { position, partition: rest as u32, ascending: (rest >> 32) as u16, records: (rest >> 48) as u16 }
    }
}

/// The marks of consecutive slots. Clones share their buffer.
#[derive(Clone, Debug)]
pub(crate) struct SlotMarks {
    buffer: Buffer,
    slots: Range<usize>,
    /// How many slots share a mark of the buffer.
    slots_each: u16,
}

/// Consecutive marks of one partition, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stretch {
    pub partition: u32,
    pub first: u64,
    pub last: u64,
}

impl SlotMarks {
    /// The marks that cover its slots from the `skip`-th on.
    #[inline]
    fn covering(&self, skip: usize) -> &[[u8; INDEXED_BYTES]] {
        let (start, end, each) = (self.slots.start + skip, self.slots.end, usize::from(self.slots_each));
        if start >= end { &[] } else { &self.buffer.bytes().as_chunks().0[start / each..end.div_ceil(each)] }
    }

    pub fn buffer(&self) -> &Buffer {
        &self.buffer
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Takes the first `count` marks out, if there are so many.
    #[inline]
    pub fn split_off(&mut self, count: usize) -> Option<Self> {
        let slots = self.slots.start..self.slots.start + count;
        (count <= self.len()).then(|| {
            self.slots.start = slots.end;
            Self { slots, ..self.clone() }
        })
    }

    /// Those behind the first `count`.
    #[inline]
    pub fn skipping(&self, count: usize) -> Self {
        Self { slots: self.slots.start + count.min(self.len())..self.slots.end, ..self.clone() }
    }

    pub fn truncate(&mut self, count: usize) {
        self.slots.end = self.slots.start + count.min(self.len());
    }

    /// Copies them out of the buffer of their frame.
    pub fn detach(&mut self) {
        let start = self.slots.start % usize::from(self.slots_each);
        self.buffer = Buffer::new(self.covering(0).as_flattened().to_vec());
        self.slots = start..start + self.len();
    }

    /// The partition and position of each slot.
    pub fn iter(&self) -> impl Iterator<Item = (u32, u64)> {
        let (marks, each) = (self.buffer.bytes().as_chunks().0, usize::from(self.slots_each));
        self.slots
            .clone()
            .map(move |slot| Indexed::from_bytes(marks[slot / each]))
            .map(|it| (it.partition, it.position))
    }

    /// The stretches from the `skip`-th slot on.
    #[inline]
    pub fn stretches(&self, skip: usize) -> impl Iterator<Item = Stretch> {
        let mut rest = self.covering(skip);
        std::iter::from_fn(move || {
            let first = Indexed::from_bytes(*rest.first()?);
            let own = rest.split_off(..rest.len().min(usize::from(first.ascending) + 1))?;
            let last = Indexed::from_bytes(*own.last()?).position;
            Some(Stretch { partition: first.partition, first: first.position, last })
        })
    }

    /// How many records they belong to.
    #[inline]
    pub fn records(&self) -> u64 {
        let records = |bytes: &[u8; INDEXED_BYTES]| Indexed::from_bytes(*bytes).records;
        let marks = self.covering(0);
        let ends = marks.first().zip(marks.last());
        ends.map_or(0, |(first, last)| 1 + u64::from(records(first).wrapping_sub(records(last))))
    }
}

/// The producer of the next frame of messages, and the marks of its slots.
#[derive(Debug)]
pub(crate) struct FrameMarks {
    pub name: String,
    pub marks: SlotMarks,
}

impl From<Marks> for FrameMarks {
    fn from(Marks { name, marks, slots_each }: Marks) -> Self {
        let mut bytes = vec![0; marks.len() * INDEXED_BYTES];
        let mut next: Option<Indexed> = None;
        for (into, mark) in bytes.as_chunks_mut::<INDEXED_BYTES>().0.iter_mut().zip(&marks).rev() {
            let (partition, position) = read_mark(mark);
            let (ascending, records) = next.map_or((0, 0), |next| {
                let is_ascending = next.partition == partition && next.position >= position;
                let differs = (next.partition, next.position) != (partition, position);
                (
                    if is_ascending { next.ascending.saturating_add(1) } else { 0 },
                    next.records.wrapping_add(differs.into()),
                )
            });
            *into = next.insert(Indexed { position, partition, ascending, records }).to_bytes();
        }
        let slots = 0..marks.len() * usize::from(slots_each);
        Self { name, marks: SlotMarks { buffer: Buffer::new(bytes), slots, slots_each } }
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_proto::wire::producers::mark;

    use super::*;

    #[test]
    fn every_range_of_a_frame_has_the_stretches_and_records_of_its_own_marks() {
        check_ranges(1);
        check_ranges(3);
    }

    fn check_ranges(slots_each: u16) {
        let rows = [(1, 5), (1, 5), (1, 9), (1, 2), (2, 2), (2, 2), (2, 2), (1, 3), (1, u64::MAX), (u32::MAX, 0)];
        let all = rows.map(|row| vec![row; slots_each.into()]).concat();
        let (marks, slots) = (rows.map(|(partition, position)| mark(partition, position)).to_vec(), all.len());
        let frame = FrameMarks::from(Marks { name: "feed".to_owned(), marks, slots_each }).marks;
        for (start, end) in (0..=slots).flat_map(|start| (start..=slots).map(move |end| (start, end))) {
            let (own, mut marks) = (&all[start..end], frame.skipping(start).split_off(end - start).unwrap());
            let stretch = |it: &[(u32, u64)]| Stretch { partition: it[0].0, first: it[0].1, last: it[it.len() - 1].1 };
            let stretches: Vec<_> = own.chunk_by(|one, next| one.0 == next.0 && one.1 <= next.1).map(stretch).collect();
            for _ in 0..2 {
                assert!(marks.iter().eq(own.iter().copied()) && marks.stretches(0).eq(stretches.iter().copied()));
                assert_eq!(marks.records(), own.chunk_by(PartialEq::eq).count() as u64, "{start}..{end}");
                marks.detach();
            }
            assert!(marks.split_off(own.len() + 1).is_none());
        }
    }
}
