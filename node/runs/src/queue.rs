//! A FIFO queue of envelopes, in which runs stay packed. Positions and lengths count slots.

use std::collections::VecDeque;
use std::ops::Range;

use ringfleet_abi::Envelope;

use crate::Run;

/// Envelopes of memory that an emptied queue may keep.
const IDLE_CAPACITY: usize = 1024;
/// A longer queue keeps its capacity close to its length, because the memory budget counts lengths.
const LONG: usize = 8192;

/// Consecutive slots of a queue.
#[derive(Clone, Debug)]
pub enum Part<'a> {
    /// Envelopes.
    Plain(&'a [Envelope]),
    /// These slots of a run.
    Packed(&'a Run, Range<usize>),
}

impl Part<'_> {
    /// How many slots it has, at least one.
    #[inline]
    #[must_use]
    pub fn slots(&self) -> usize {
        match self {
            Self::Plain(envelopes) => envelopes.len(),
            Self::Packed(_, rows) => rows.len(),
        }
    }
}

/// Positions count from the creation of the queue.
#[derive(Clone, Debug)]
struct Entry {
    /// The position of its first slot.
    at: u64,
    /// Plain envelopes before it.
    plain_before: u64,
    run: Run,
}

impl Entry {
    #[inline]
    fn end(&self) -> u64 {
        self.at + self.run.len() as u64
    }
}

/// Plain envelopes, and the runs between them.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    plain: VecDeque<Envelope>,
    runs: VecDeque<Entry>,
    /// Slots in `runs`.
    packed: usize,
    /// Slots that have left the front, and the plain ones among them.
    front: u64,
    plain_front: u64,
    /// False if no envelope of `plain` has following slots. It saves reading envelopes that have left the cache.
    may_have_long: bool,
    /// No long run lies at or behind this position.
    long_until: u64,
}

impl Queue {
    /// How many slots it has.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.plain.len() + self.packed
    }

    /// Whether it has none.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends an envelope.
    #[inline]
    pub fn push(&mut self, envelope: &Envelope) {
        if self.plain.len() == self.plain.capacity() && self.plain.len() >= LONG {
            self.plain.reserve_exact(self.plain.len() / 2);
        }
        self.may_have_long |= envelope.following_slots() > 0;
        self.plain.push_back(*envelope);
    }

    /// Appends a run by reference.
    #[inline]
    pub fn push_run(&mut self, run: Run) {
        if !run.is_empty() {
            let (at, plain_before) = (self.front + self.len() as u64, self.plain_front + self.plain.len() as u64);
            self.packed += run.len();
            if run.layout().is_long() {
                self.long_until = at + run.len() as u64;
            }
            self.runs.push_back(Entry { at, plain_before, run });
        }
    }

    /// Appends a part of another queue.
    #[inline]
    pub fn push_part(&mut self, part: Part<'_>) {
        match part {
            Part::Plain(envelopes) => self.plain_mut().extend(envelopes),
            Part::Packed(run, rows) => self.push_run(run.slice(rows)),
        }
    }

    #[inline]
    fn plain_mut(&mut self) -> &mut VecDeque<Envelope> {
        self.may_have_long = true;
        &mut self.plain
    }

    /// The parts that make up these slots.
    ///
    /// # Panics
    /// If the queue is shorter.
    #[inline]
    pub fn parts(&self, range: Range<usize>) -> impl Iterator<Item = Part<'_>> + Clone {
        assert!(range.end <= self.len(), "slots {range:?} of {}", self.len());
        let (mut at, end) = (self.front + range.start as u64, self.front + range.end as u64);
        let mut next = if range.start == 0 { 0 } else { self.runs.partition_point(|entry| entry.end() <= at) };
        std::iter::from_fn(move || {
            if at >= end {
                return None;
            }
            let part = match self.runs.get(next) {
                Some(entry) if entry.at <= at => {
                    next += 1;
                    Part::Packed(&entry.run, (at - entry.at) as usize..(end.min(entry.end()) - entry.at) as usize)
                }
                entry => {
                    let last = (self.front + self.len() as u64, self.plain.len());
                    let before = |entry: &Entry| (entry.at, (entry.plain_before - self.plain_front) as usize);
                    let (gap_end, plain_end) = entry.map_or(last, before);
                    let (index, (head, tail)) = (plain_end - (gap_end - at) as usize, self.plain.as_slices());
                    let rest = if index < head.len() { &head[index..] } else { &tail[index - head.len()..] };
                    Part::Plain(&rest[..rest.len().min((end.min(gap_end) - at) as usize)])
                }
            };
            at += part.slots() as u64;
            Some(part)
        })
    }

    /// Expands these slots.
    pub fn range(&self, range: Range<usize>) -> impl Iterator<Item = Envelope> + Clone {
        self.parts(range).flat_map(|part| {
            let (plain, packed) = match part {
                Part::Plain(envelopes) => (envelopes, None),
                Part::Packed(run, rows) => (&[][..], Some(run.envelopes(rows))),
            };
            plain.iter().copied().chain(packed.into_iter().flatten())
        })
    }

    /// Expands all slots.
    pub fn iter(&self) -> impl Iterator<Item = Envelope> + Clone {
        self.range(0..self.len())
    }

    /// Expands one slot.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<Envelope> {
        (index < self.len()).then(|| self.range(index..index + 1).next())?
    }

    /// False if all its messages have one slot.
    #[inline]
    #[must_use]
    pub fn may_have_long(&self) -> bool {
        self.may_have_long || self.front < self.long_until
    }

    /// Whether one of its messages has several slots.
    #[must_use]
    pub fn has_long(&self) -> bool {
        self.continuations(0..self.len()) > 0
    }

    /// How many slots of its message follow the one at `index`.
    #[inline]
    #[must_use]
    pub fn following_slots(&self, index: usize) -> usize {
        if !self.may_have_long() {
            return 0;
        }
        match self.parts(index..index + 1).next() {
            Some(Part::Plain(slots)) => slots[0].slots_after(),
            Some(Part::Packed(run, rows)) => run.following_slots(rows.start),
            None => 0,
        }
    }

    /// The last position between two messages that is not behind `position`.
    #[inline]
    #[must_use]
    pub fn last_boundary(&self, position: usize) -> usize {
        (0..position).rfind(|&at| self.following_slots(at) == 0).map_or(0, |at| at + 1)
    }

    /// Its plain envelopes, in order.
    pub fn plain(&self) -> impl Iterator<Item = &Envelope> {
        self.plain.iter()
    }

    /// Its runs, in order.
    pub fn runs(&self) -> impl Iterator<Item = &Run> {
        self.runs.iter().map(|entry| &entry.run)
    }

    /// How many messages begin in it.
    #[must_use]
    pub fn messages(&self) -> usize {
        self.runs().map(Run::messages).sum::<usize>() + self.plain.iter().filter(|slot| !slot.is_continuation()).count()
    }

    /// How many of these slots are not the first of their message.
    #[must_use]
    pub fn continuations(&self, range: Range<usize>) -> usize {
        if !self.may_have_long() {
            return 0;
        }
        let of = |part: Part<'_>| match part {
            Part::Plain(slots) => slots.iter().filter(|slot| slot.is_continuation()).count(),
            Part::Packed(run, rows) => rows.len() - run.messages_in(rows),
        };
        self.parts(range).map(of).sum()
    }

    /// Passes whole messages from the one that begins at slot `from`, until there are `messages` or they have `slots`. Returns how
    /// many, and their slots.
    #[must_use]
    pub fn pass_messages(&self, from: usize, messages: usize, slots: usize) -> (usize, usize) {
        let (mut passed, mut at) = (0, 0);
        let mut pass = |stride: usize, available: usize| {
            let count = available.min(messages - passed).min(slots.saturating_sub(at).div_ceil(stride));
            (passed, at) = (passed + count, at + count * stride);
            count == available
        };
        _ = self.parts(from..self.len()).all(|part| match part {
            Part::Plain(plain) => plain.iter().all(|slot| slot.is_continuation() || pass(slot.slots_after() + 1, 1)),
            Part::Packed(run, rows) => pass(run.stride(), run.messages_in(rows)),
        });
        (passed, at)
    }

    /// Takes the first `count` slots out, and appends them to `into` if there is one.
    #[inline]
    fn remove_front(&mut self, count: usize, mut into: Option<&mut Self>) {
        assert!(count <= self.len(), "{count} slots of {}", self.len());
        let end = self.front + count as u64;
        while self.front < end {
            let gap = self.runs.front().map_or(end, |entry| entry.at.min(end)) - self.front;
            if gap > 0 {
                if let Some(into) = &mut into {
                    self.parts(0..gap as usize).for_each(|part| into.push_part(part));
                }
                self.plain.drain(..gap as usize);
                self.may_have_long &= !self.plain.is_empty();
                (self.front, self.plain_front) = (self.front + gap, self.plain_front + gap);
            } else if let Some(entry) = self.runs.pop_front_if(|entry| entry.end() <= end) {
                (self.front, self.packed) = (entry.end(), self.packed - entry.run.len());
                if let Some(into) = &mut into {
                    into.push_run(entry.run);
                }
            } else {
                let (entry, rows) = (&mut self.runs[0], (end - self.front) as usize);
                if let Some(into) = &mut into {
                    into.push_run(entry.run.slice(0..rows));
                }
                entry.run.skip(rows);
                (entry.at, self.front, self.packed) = (end, end, self.packed - rows);
            }
        }
    }

    /// Drops the first `count` slots.
    ///
    /// # Panics
    /// If the queue is shorter.
    pub fn drop_front(&mut self, count: usize) {
        self.remove_front(count, None);
    }

    /// Moves the first `count` slots to the end of another queue.
    ///
    /// # Panics
    /// If the queue is shorter.
    pub fn move_front(&mut self, count: usize, into: &mut Self) {
        self.remove_front(count, Some(into));
    }

    /// Moves all of `other` to the end of this queue.
    pub fn append(&mut self, other: &mut Self) {
        if self.is_empty() {
            std::mem::swap(self, other);
        } else {
            other.move_front(other.len(), self);
        }
    }

    /// Offers its parts in order, until `take` takes less than a whole one. Drops what was taken, and returns how many slots that were.
    #[inline]
    pub fn feed(&mut self, mut take: impl FnMut(Part<'_>) -> usize) -> usize {
        let mut taken = 0;
        for part in self.parts(0..self.len()) {
            let (offered, count) = (part.slots(), take(part));
            taken += count;
            if count < offered {
                break;
            }
        }
        self.drop_front(taken);
        taken
    }

    /// Keeps the first `len` slots.
    pub fn truncate(&mut self, len: usize) {
        let len = len.min(self.len());
        let end = self.front + len as u64;
        while let Some(entry) = self.runs.pop_back_if(|entry| entry.at >= end) {
            self.packed -= entry.run.len();
        }
        if let Some(entry) = self.runs.back_mut().filter(|entry| entry.end() > end) {
            self.packed -= (entry.end() - end) as usize;
            entry.run.truncate((end - entry.at) as usize);
        }
        self.plain.truncate(len - self.packed);
    }

    /// Gives the flag [`RECORD`](crate::RECORD) to the tells from slot `from` on. No run may span that slot.
    pub fn flag_records(&mut self, from: usize) {
        let (first, mut plain) = (self.front + from as u64, self.len() - from);
        for entry in self.runs.iter_mut().rev().take_while(|entry| entry.at >= first) {
            entry.run.flag_records();
            plain -= entry.run.len();
        }
        self.plain.iter_mut().rev().take(plain).for_each(|slot| _ = crate::record::flag(slot));
    }

    /// Expands its runs for good, so that single envelopes can be changed or removed.
    ///
    /// Not for a queue that goes to a device: an envelope that a guard has rejected is not routed to the worker of its run.
    pub fn flatten(&mut self) -> &mut VecDeque<Envelope> {
        if !self.runs.is_empty() {
            let mut plain = VecDeque::with_capacity(self.len());
            plain.extend(self.iter());
            *self = Self { plain, ..Self::default() };
        }
        self.plain_mut()
    }

    /// Calls [`Run::detach`] for each run.
    pub fn detach(&mut self) {
        self.runs.iter_mut().for_each(|entry| entry.run.detach());
    }

    /// Gives back the memory of a burst.
    pub fn shrink(&mut self) {
        fn shrink<T>(items: &mut VecDeque<T>) {
            let (len, capacity) = (items.len(), items.capacity());
            if (len == 0 && capacity > IDLE_CAPACITY) || (capacity > LONG && len < capacity / 3) {
                items.shrink_to(len + len / 2);
            }
        }
        shrink(&mut self.plain);
        shrink(&mut self.runs);
    }
}

impl Extend<Envelope> for Queue {
    #[inline]
    fn extend<I: IntoIterator<Item = Envelope>>(&mut self, envelopes: I) {
        self.plain_mut().extend(envelopes);
    }
}

impl FromIterator<Envelope> for Queue {
    fn from_iter<I: IntoIterator<Item = Envelope>>(envelopes: I) -> Self {
        Self { plain: envelopes.into_iter().collect(), may_have_long: true, ..Self::default() }
    }
}

impl From<Vec<Envelope>> for Queue {
    fn from(envelopes: Vec<Envelope>) -> Self {
        Self { plain: envelopes.into(), may_have_long: true, ..Self::default() }
    }
}

/// Compares the envelopes, however they are stored.
impl PartialEq for Queue {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Queue {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::long::tests::messages;
    use crate::{Block, Buffer, Forms, Meter, Summary};

    fn message(number: u64) -> Envelope {
        let mut envelope = Envelope { to_key: number % 7, to_set: 1, kind: 3, bits: 8, ..Envelope::default() };
        envelope.payload[..8].copy_from_slice(&number.to_le_bytes());
        envelope
    }

    /// Packs a range in as many blocks as it takes, and expands them again.
    fn repacked(queue: &Queue, mut range: Range<usize>) -> (Vec<Envelope>, usize) {
        let (mut envelopes, mut blocks) = (Vec::new(), 0);
        while !range.is_empty() {
            let mut bytes = Vec::new();
            let Summary { count, layout, .. } = queue.pack(range.clone(), &mut bytes, Forms::Long);
            let (block, rest) = Block::split(&bytes, layout, count).unwrap();
            assert!(rest.is_empty());
            envelopes.extend(block.envelopes(0..count));
            (range.start, blocks) = (range.start + count, blocks + 1);
        }
        (envelopes, blocks)
    }

    #[test]
    fn runs_that_are_alike_become_one_block() {
        let (mut queue, all) = (Queue::default(), (0..700).map(message).collect::<Vec<_>>());
        all.chunks(70).for_each(|chunk| queue.push_run(Run::of(chunk)));
        assert_eq!(repacked(&queue, 5..690), (all[5..690].to_vec(), 1));
    }

    #[test]
    fn messages_are_counted_and_passed_alike_in_runs_and_as_envelopes() {
        let mut queue = Queue::default();
        for (bytes, is_run) in [(80, true), (8, true), (40, false), (8, false), (512, true)] {
            let slots = messages(0..3, bytes);
            if is_run { queue.push_run(Run::of(&slots)) } else { slots.iter().for_each(|slot| queue.push(slot)) }
        }
        let slots: Vec<_> = queue.iter().collect();
        let starts: Vec<_> =
            (0..=slots.len()).filter(|&at| slots.get(at).is_none_or(|it| !it.is_continuation())).collect();
        assert_eq!((queue.messages(), queue.continuations(0..queue.len())), (15, slots.len() - 15));
        for (at, slot) in slots.iter().enumerate() {
            assert_eq!(queue.following_slots(at), slot.slots_after());
            assert_eq!(Some(&queue.last_boundary(at)), starts.iter().rfind(|&&start| start <= at));
            let next = starts.partition_point(|&start| start < at);
            assert_eq!(queue.pass_messages(0, usize::MAX, at), (next, starts[next]));
        }
        for (first, &from) in starts.iter().enumerate() {
            let last = (first + 4).min(15);
            assert_eq!(queue.pass_messages(from, 4, usize::MAX), (last - first, starts[last] - from));
        }
        queue.drop_front(queue.len());
        assert!(!queue.may_have_long());
    }

    #[test]
    fn a_few_waiting_rows_do_not_keep_their_buffers() {
        let (mut queue, mut meter) = (Queue::default(), Meter::default());
        let mut bytes = Vec::new();
        let Summary { count, layout, .. } = crate::pack(&mut bytes, (0..100_000).map(message));
        for _ in 0..100 {
            let buffer = Buffer::new(bytes.clone());
            meter.watch(&buffer);
            queue.push_run(Run::new(&buffer, &Block::split(buffer.bytes(), layout, count).unwrap().0, 9..11));
            if meter.is_wasteful(|| queue.len()) {
                queue.detach();
                meter.compacted();
            }
            assert!(meter.bytes() < 11 << 20);
        }
        assert!(queue.iter().eq([9, 10].repeat(100).into_iter().map(message)));
        drop(queue);
        assert_eq!(meter.bytes(), 0);
    }

    proptest! {
        #![proptest_config(ringfleet_seed::cases!(128))]

        #[test]
        fn it_behaves_as_a_list_of_envelopes(steps in prop::collection::vec((0..12, 0..90usize, 0..90usize), 1..40)) {
            let (mut queue, mut model, mut numbers) = (Queue::default(), Vec::new(), 0..);
            for (step, count, other) in steps {
                let fresh: Vec<_> = numbers.by_ref().take(count).map(message).collect();
                let some = count.min(model.len());
                match step {
                    0 | 1 => fresh.iter().for_each(|envelope| queue.push(envelope)),
                    2..=5 => queue.push_run(Run::of(&fresh)),
                    6 => {
                        let mut front = Queue::from(vec![message(0)]);
                        queue.move_front(some, &mut front);
                        prop_assert!(front.iter().eq([message(0)].into_iter().chain(model.drain(..some))));
                    }
                    7 => {
                        let mut room = count;
                        prop_assert_eq!(some, queue.feed(|part| {
                            let taken = part.slots().min(room);
                            room -= taken;
                            taken
                        }));
                        model.drain(..some);
                    }
                    8 => {
                        queue.truncate(model.len() - some);
                        model.truncate(model.len() - some);
                    }
                    9 => {
                        queue.flatten().retain(|envelope| envelope.to_key != 3);
                        model.retain(|envelope| envelope.to_key != 3);
                    }
                    _ => {
                        let range = other.min(some)..model.len();
                        prop_assert_eq!(&repacked(&queue, range.clone()).0, &model[range]);
                    }
                }
                if step <= 5 {
                    model.extend(fresh);
                }
                prop_assert_eq!((queue.len(), queue.get(other)), (model.len(), model.get(other).copied()));
                prop_assert!(queue.iter().eq(model.iter().copied()));
            }
        }
    }
}
