//! The partitions and positions of the records that a producer has sent to one shard, until the shard acknowledges them.

use std::collections::VecDeque;

use ringfleet_proto::wire::producers::MarksWriter;

/// A channel keeps room for so many records, so that its next run need not allocate.
const RECORDS_KEPT: usize = 128;

/// Consecutive records of one partition that have as many slots each.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    /// How many slots and records the channel has had before it.
    slots_before: u64,
    records_before: u64,
    partition: u32,
    slots_each: u32,
}

/// The marks of one shard's channel. It never breaks and has no asks, so the n-th slot that is sent has sequence number n.
#[derive(Clone, Debug, Default)]
pub(crate) struct Channel {
    /// The sequence numbers of the last acknowledged slot, and of the last slot.
    acknowledged: u64,
    end: u64,
    /// Records before the first of `positions`.
    dropped: u64,
    /// Of each record that has an unacknowledged slot.
    positions: VecDeque<u64>,
    /// Those that have such a record.
    stretches: VecDeque<Stretch>,
}

/// Where a slot is: indexes into [`Channel::stretches`] and [`Channel::positions`], and how many slots of its record precede it.
struct Place {
    stretch: usize,
    record: usize,
    part: u64,
}

impl Channel {
    #[inline]
    pub(super) fn push(&mut self, partition: u32, position: u64, slots: usize) {
        let slots_each = slots as u32;
        if self.stretches.back().is_none_or(|last| (last.partition, last.slots_each) != (partition, slots_each)) {
            let records_before = self.dropped + self.positions.len() as u64;
            self.stretches.push_back(Stretch { slots_before: self.end, records_before, partition, slots_each });
        }
        self.positions.push_back(position);
        self.end += slots as u64;
    }

    /// The sequence number of the last slot.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// `None` unless the slot was sent and is not acknowledged.
    fn find(&self, sequence: u64) -> Option<Place> {
        let slot = (self.acknowledged < sequence && sequence <= self.end).then(|| sequence - 1)?;
        let stretch = self.stretches.partition_point(|stretch| stretch.slots_before <= slot) - 1;
        let Stretch { slots_before, records_before, slots_each, .. } = self.stretches[stretch];
        let (slots, each) = (slot - slots_before, u64::from(slots_each));
        Some(Place { stretch, record: (records_before + slots / each - self.dropped) as usize, part: slots % each })
    }

    /// The partition and position of an unacknowledged slot.
    pub(super) fn origin(&self, sequence: u64) -> Option<(u32, u64)> {
        self.find(sequence).map(|place| (self.stretches[place.stretch].partition, self.positions[place.record]))
    }

    pub(crate) fn acknowledge(&mut self, through: u64) {
        if through <= self.acknowledged {
            return;
        }
        self.acknowledged = through.min(self.end);
        let all = (self.stretches.len(), self.positions.len());
        let (stretches, records) = self.find(self.acknowledged + 1).map_or(all, |next| (next.stretch, next.record));
        self.dropped += records as u64;
        drop_front(&mut self.stretches, stretches);
        drop_front(&mut self.positions, records);
    }

    /// Appends the marks of a run. `None` if it has slots that are not the producer's.
    pub(crate) fn write(&self, first_seq: u64, count: usize, frame: &mut MarksWriter) -> Option<()> {
        let Place { mut stretch, record, mut part } = self.find(first_seq)?;
        let mut left = Some(count as u64).filter(|count| *count <= self.end + 1 - first_seq)?;
        for (number, &position) in (self.dropped + record as u64..).zip(self.positions.range(record..)) {
            if left == 0 {
                break;
            }
            stretch += usize::from(self.stretches.get(stretch + 1).is_some_and(|next| next.records_before == number));
            let Stretch { partition, slots_each, .. } = self.stretches[stretch];
            let slots = left.min(u64::from(slots_each) - part);
            frame.push(partition, position, slots as u16);
            (left, part) = (left - slots, 0);
        }
        assert_eq!(left, 0, "C3: each slot of a run has its mark");
        Some(())
    }
}

fn drop_front<T>(queue: &mut VecDeque<T>, count: usize) {
    queue.drain(..count);
    if queue.len() < queue.capacity() / 8 {
        queue.shrink_to(RECORDS_KEPT.max(2 * queue.len()));
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::hash::mix64;
    use ringfleet_proto::wire::producers::{Marks, RECORD_MARKS_SINCE, read_mark};

    use super::*;

    #[test]
    fn any_run_gets_the_marks_of_its_slots_in_both_protocols_whatever_was_acknowledged() {
        // The mark of each slot that was ever sent.
        let (mut channel, mut sent, mut acknowledged) = (Channel::default(), Vec::new(), 0);
        for step in 0..120_u64 {
            let dice = mix64(step + 1);
            let (partition, slots) = (dice as u32 % 2, [1, 3, 3, 4][(dice >> 8) as usize % 4]);
            for record in 0..1 + (dice >> 16) % 3 {
                let position = (step << 29) + record;
                channel.push(partition, position, slots);
                sent.extend(std::iter::repeat_n((partition, position), slots));
            }
            let end = sent.len() as u64;
            acknowledged = end.saturating_sub((dice >> 24) % 20).max(acknowledged);
            channel.acknowledge(acknowledged);
            assert_eq!(channel.end(), end);
            assert_eq!(channel.positions.len(), sent[acknowledged as usize..].chunk_by(PartialEq::eq).count());

            for version in [RECORD_MARKS_SINCE - 1, RECORD_MARKS_SINCE] {
                let written = |first: u64, count: u64| {
                    let mut frame = MarksWriter::new(version, "feed", 0);
                    channel.write(first, count as usize, &mut frame)?;
                    let marks = Marks::decode(version, &frame.finish()).unwrap().unwrap();
                    Some(Vec::from_iter(marks.of_slots().map(read_mark)))
                };
                for first in acknowledged + 1..=end {
                    assert_eq!(channel.origin(first), Some(sent[first as usize - 1]));
                    for last in first..=end {
                        assert_eq!(written(first, last + 1 - first).unwrap(), sent[first as usize - 1..last as usize]);
                    }
                }
                assert_eq!((written(acknowledged, 1), written(end, 2), written(end + 1, 1)), (None, None, None));
            }
        }
    }
}
