//! Writing a queue as blocks, for frames and stored segments.
//!
//! A *stretch* is consecutive messages of one shape. A long stretch gets a block of its own, which its reader passes on unread. Short
//! ones share a block whose rows are slots. A *list* of blocks is
//!
//! ```text
//!   slots (2) | layout (2) | base (32) | columns       for each block
//! ```

use std::ops::Range;

use ringfleet_abi::{Envelope, Flags};

use crate::long::{Shape, are_long, pack_long};
use crate::{BASE_BYTES, Block, Buffer, Column, Layout, Part, Queue, Run, Summary};

/// Fewer slots that can be copied are re-encoded together with their neighbours, which saves a header.
const COPY_MIN: usize = 64;
/// A stretch of fewer slots is not worth a block.
const STRETCH_MIN: usize = 16;
/// Slots of one block of a list.
const LISTED_SLOTS_MAX: usize = 16 << 10;
/// A shorter block of a list is kept in memory as envelopes.
const RUN_SLOTS_MIN: usize = 8;

/// The blocks that a reader takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forms {
    /// Only those whose rows are slots.
    Short,
    /// Also long runs.
    Long,
    /// The same, but every block must be a run, however short its stretch is.
    Runs,
}

fn can_copy(run: &Run, rows: &Range<usize>, is_long: bool) -> bool {
    run.layout().is_long() == is_long && run.is_whole(rows.clone())
}

impl Queue {
    /// Appends one base and its columns, for as many of these slots as share them well: at least the first message. Runs that are
    /// alike are joined by copying their columns, which bypasses their guards.
    pub fn pack(&self, range: Range<usize>, buffer: &mut Vec<u8>, forms: Forms) -> Summary {
        if forms == Forms::Short || !self.may_have_long() {
            return self.pack_as(range, buffer, false);
        }
        // Finding the end of the stretch would read all later runs again for each block.
        if let Some(summary) = self.copy_alike(range.clone(), buffer, true) {
            return summary;
        }
        let (count, is_long) = self.first_block(range.clone(), if forms == Forms::Runs { 0 } else { STRETCH_MIN });
        self.pack_as(range.start..range.start + count, buffer, is_long)
    }

    /// The slots of the first block, and whether it is long. It is one stretch, or all those before the first of `least` slots.
    fn first_block(&self, range: Range<usize>, least: usize) -> (usize, bool) {
        // The shape of the current stretch, where it begins, and how far it has been read.
        let (mut shape, mut start, mut end) = (Shape::Other, 0, 0);
        let mut is_complete = |next: Option<Shape>, slots: usize| {
            if let Some(next) = next.filter(|next| *next != shape) {
                if start == 0 && end >= least.max(1) {
                    return true;
                }
                (shape, start) = (next, end);
            }
            end += slots;
            let is_next_block = start > 0 && end - start >= least;
            if is_next_block {
                end = start;
            }
            is_next_block
        };
        let shape_of = |slot: &Envelope| (!slot.is_continuation()).then(|| Shape::of(slot));
        _ = self.parts(range.clone()).any(|part| match part {
            Part::Plain(slots) => slots.iter().any(|slot| is_complete(shape_of(slot), 1)),
            Part::Packed(run, rows) => is_complete(Some(run.shape(rows.clone())), rows.len()),
        });
        let first = self.get(range.start).map_or(Shape::Other, |first| Shape::of(&first));
        // With several stretches it is not long, which `pack_as` finds out.
        (end, matches!(first, Shape::Long(..)))
    }

    /// Joins the first runs by copying their columns. `None` unless they are alike, long if `is_long`, and enough.
    fn copy_alike(&self, range: Range<usize>, buffer: &mut Vec<u8>, is_long: bool) -> Option<Summary> {
        let parts = self.parts(range.clone());
        let Some(Part::Packed(first, _)) = parts.clone().next() else { return None };
        let alike = parts.map_while(|part| match part {
            Part::Packed(run, rows) if run.is_like(first) && can_copy(run, &rows, is_long) => Some((run, rows)),
            _ => None,
        });
        let count: usize = alike.clone().map(|(_, rows)| rows.len()).sum();
        if count < range.len().min(COPY_MIN) {
            return None;
        }
        let layout = first.layout();
        buffer.extend_from_slice(bytemuck::bytes_of(&first.base));
        for column in Column::ALL.into_iter().filter(|&column| layout.width(column) > 0) {
            alike.clone().for_each(|(run, rows)| buffer.extend_from_slice(run.column(column, rows)));
        }
        let may_ask = layout.width(Column::Kind) > 0 || first.base.envelope().flags().has(Flags::ASK);
        Some(Summary { count, layout, is_simple: true, may_ask })
    }

    /// Writes a long block only if `may_be_long`, and the slots make one.
    fn pack_as(&self, range: Range<usize>, buffer: &mut Vec<u8>, may_be_long: bool) -> Summary {
        if let Some(summary) = self.copy_alike(range.clone(), buffer, may_be_long) {
            return summary;
        }
        let parts = self.parts(range.clone());
        let pack = |buffer: &mut Vec<u8>, slots: &[Envelope]| match may_be_long && are_long(slots) {
            true => pack_long(buffer, slots),
            false => crate::pack(buffer, slots.iter().copied()),
        };
        if let Some(Part::Plain(slots)) = parts.clone().next().filter(|part| part.slots() == range.len()) {
            return pack(buffer, slots);
        }
        let mut slots = Vec::with_capacity(range.len());
        for part in parts {
            match part {
                Part::Plain(plain) => slots.extend_from_slice(plain),
                Part::Packed(run, rows)
                    if rows.len() >= COPY_MIN && !slots.is_empty() && can_copy(run, &rows, may_be_long) =>
                {
                    break;
                }
                Part::Packed(run, rows) if may_be_long => {
                    let start = slots.len();
                    slots.resize(start + rows.len(), Envelope::default());
                    run.slice(rows).expand(&mut slots[start..]);
                }
                Part::Packed(run, rows) => slots.extend(run.envelopes(rows)),
            }
        }
        pack(buffer, &slots)
    }

    /// Appends all its slots as a list of blocks.
    pub fn write_blocks(&self, forms: Forms, list: &mut Vec<u8>) {
        let mut done = 0;
        while done < self.len() {
            let (start, mut end) = (list.len(), self.len().min(done + LISTED_SLOTS_MAX));
            if forms != Forms::Short && end < self.len() {
                end = Some(self.last_boundary(end)).filter(|&boundary| boundary > done).unwrap_or(end);
            }
            list.extend_from_slice(&[0; 4]);
            let Summary { count, layout, .. } = self.pack(done..end, list, forms);
            assert!((1..=LISTED_SLOTS_MAX).contains(&count), "C5: no reader takes a block of {count} slots");
            let bytes = 4 + BASE_BYTES + count / layout.stride() * layout.row_bytes();
            assert_eq!(list.len() - start, bytes, "C5: a block has the size that a reader computes from its head");
            list[start..][..4].copy_from_slice(bytemuck::cast_slice(&[count as u16, layout.bits()]));
            done += count;
        }
    }

    /// Takes blocks with `count` slots from the front of a list. Each run gets its own buffer, because a recovery keeps the records
    /// of some shards only.
    #[must_use]
    pub fn read_blocks(list: &mut &[u8], count: usize, forms: Forms) -> Option<Self> {
        let mut queue = Self::default();
        while queue.len() < count {
            let [slots, layout]: [u16; 2] = bytemuck::pod_read_unaligned(list.split_off(..4)?);
            let slots = usize::from(slots);
            let layout = Layout::read(layout, list).filter(|layout| forms != Forms::Short || !layout.is_long())?;
            if !(1..=LISTED_SLOTS_MAX.min(count - queue.len())).contains(&slots) {
                return None;
            }
            let bytes = list.split_off(..BASE_BYTES + slots / layout.stride() * layout.row_bytes())?;
            let buffer = Buffer::new(bytes.to_vec());
            let (block, _) = Block::split(buffer.bytes(), layout, slots)?;
            // Without a column of kinds, the base says it all.
            let sampled = if layout.width(Column::Kind) == 0 { 1 } else { slots };
            let is_run = || layout.is_long() || block.envelopes(0..sampled).all(|slot| slot.check().is_ok());
            if slots >= RUN_SLOTS_MIN && is_run() {
                queue.push_run(Run::new(&buffer, &block, 0..slots));
            } else {
                queue.extend(block.envelopes(0..slots));
            }
        }
        assert_eq!(queue.len(), count, "C3: each stored slot is read once");
        Some(queue)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::long::tests::messages;

    /// The slots, the bytes of a payload and whether it is a run, for each block. Checks that all slots come back.
    fn blocks(queue: &Queue, forms: Forms) -> Vec<(usize, usize, bool)> {
        let (mut done, mut found) = (0, Vec::new());
        while done < queue.len() {
            let mut bytes = Vec::new();
            let Summary { count, layout, is_simple, .. } = queue.pack(done..queue.len(), &mut bytes, forms);
            let (block, rest) = Block::split(&bytes, Layout::read(layout.bits(), &bytes).unwrap(), count).unwrap();
            assert!(rest.is_empty() && block.envelopes(0..count).eq(queue.range(done..done + count)));
            found.push((count, layout.width(Column::Payload), is_simple));
            done += count;
            assert_eq!(queue.following_slots(done - 1), 0, "a block ends between messages");
        }
        found
    }

    /// So many messages of so many bytes each, as runs or as envelopes.
    fn queue_of(stretches: &[(u64, usize, bool)]) -> Queue {
        let mut queue = Queue::default();
        for &(count, bytes, is_run) in stretches {
            let slots = messages(0..count, bytes);
            if is_run && bytes <= 512 { queue.push_run(Run::of(&slots)) } else { queue.extend(slots) }
        }
        queue
    }

    #[test]
    fn one_long_message_does_not_unpack_its_neighbours() {
        for is_run in [false, true] {
            let queue = queue_of(&[(20, 8, is_run), (1, 80, false), (20, 8, is_run), (20, 80, is_run)]);
            assert_eq!(blocks(&queue, Forms::Long), [(20, 8, true), (3, 80, true), (20, 8, true), (60, 80, true)]);
            assert_eq!(blocks(&queue, Forms::Short), [(103, 32, false)]);
        }
    }

    #[test]
    fn short_stretches_share_a_block_unless_each_must_be_a_run() {
        let queue = queue_of(&[(1, 80, true), (2, 8, true), (1, 40, false), (8, 64, false)]);
        assert_eq!(blocks(&queue, Forms::Long), [(7, 32, false), (16, 64, true)]);
        assert_eq!(blocks(&queue, Forms::Runs), [(3, 80, true), (2, 8, true), (2, 40, true), (16, 64, true)]);
    }

    #[test]
    fn a_list_is_cut_between_messages_and_has_long_blocks_only_for_their_readers() {
        let queue = queue_of(&[(6000, 80, true)]);
        for (forms, bytes) in [(Forms::Long, 2 * 36 + 6000 * 82), (Forms::Short, 2 * 36 + 18_000 * 38)] {
            let mut list = Vec::new();
            queue.write_blocks(forms, &mut list);
            assert_eq!(list.len(), bytes);
            assert_eq!(Queue::read_blocks(&mut &list[..], queue.len(), Forms::Long).as_ref(), Some(&queue));
            assert_eq!(Queue::read_blocks(&mut &list[..], queue.len(), Forms::Short).is_some(), forms == Forms::Short);
        }
    }

    proptest! {
        #![proptest_config(ringfleet_seed::cases!(128))]

        #[test]
        fn any_stretches_come_back_in_every_form(
            stretches in prop::collection::vec(
                (1..40u64, prop::sample::select(vec![0, 8, 32, 33, 80, 512, 600]), any::<bool>()),
                1..8,
            ),
            cut in (0..20usize, 0..20usize),
        ) {
            let mut queue = queue_of(&stretches);
            prop_assert!(blocks(&queue, Forms::Short).iter().all(|block| block.1 <= 32));
            blocks(&queue, Forms::Long);
            let has_bulk = stretches.iter().any(|stretch| stretch.1 > 512);
            prop_assert_eq!(blocks(&queue, Forms::Runs).iter().all(|block| block.2), !has_bulk);
            // A journal's record may begin or end inside a message.
            queue.drop_front(cut.0.min(queue.len()));
            queue.truncate(queue.len().saturating_sub(cut.1));
            let mut list = Vec::new();
            queue.write_blocks(Forms::Long, &mut list);
            prop_assert_eq!(Queue::read_blocks(&mut &list[..], queue.len(), Forms::Long), Some(queue));
        }
    }
}
