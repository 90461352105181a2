//! A run: the descriptor of consecutive rows in a shared buffer, and the checks that apply when they are expanded.

use std::ops::Range;

use ringfleet_abi::envelope::{FLAGS_SHIFT, LEN_MASK};
use ringfleet_abi::limits::PAYLOAD_BYTES_MAX;
use ringfleet_abi::{Envelope, Flags, SetId, ShardId, WorkerIndex};

use crate::columns::widen;
use crate::long::{FLAG_BITS, Shape, are_long, pack_long};
use crate::{Base, Block, Buffer, Column, Layout, ShardKeys};

/// What each message of a run from a link must satisfy (C2, C11). `kernels/device/expand.cuh` applies the same rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guard {
    /// The shard that admitted the run.
    pub shard: ShardId,
    /// Its keys.
    pub keys: ShardKeys,
    /// The flags that a message may have.
    pub flags: Flags,
    /// Whether the messages are a client's. If not, none may claim to be.
    pub is_client: bool,
}

impl Guard {
    /// Whether the envelope is an ordinary one-slot message for the shard, from the right kind of sender.
    #[inline(always)]
    #[must_use]
    pub fn admits(&self, envelope: &Envelope) -> bool {
        self.keys.contains(envelope.to_key) & self.admits_header(envelope)
    }

    /// The same whatever its key.
    #[inline(always)]
    fn admits_header(&self, envelope: &Envelope) -> bool {
        (envelope.to_set == self.shard.set.0)
            & (envelope.from_client() == self.is_client)
            & (envelope.bits & !(LEN_MASK | self.flags.bits() << FLAGS_SHIFT) == 0)
            & (envelope.payload_len() <= PAYLOAD_BYTES_MAX)
    }

    /// Addresses a message that is not admitted to no set. It keeps its place in the worker's ingress, reaches no actor, and becomes
    /// a dead letter. `framing` has the bits of the slot that its run vouches for.
    #[inline(always)]
    fn apply(&self, envelope: Envelope, framing: u16) -> Envelope {
        if self.admits(&Envelope { bits: envelope.bits & !framing, ..envelope }) {
            return envelope;
        }
        let from_set = if self.is_client { SetId::CLIENT } else { SetId::NONE };
        let bits = envelope.bits & (framing | (self.flags.bits() & Flags::ASK.bits()) << FLAGS_SHIFT);
        Envelope { to_set: SetId::NONE.0, from_set: from_set.0, bits, ..envelope }
    }
}

/// Ordinary messages for one destination: all of one slot, or all long and alike. Positions count slots. Clones share the buffer.
#[derive(Clone, Debug)]
pub struct Run {
    /// What the offsets are added to. Changing it changes every message.
    pub base: Base,
    layout: Layout,
    guard: Option<Guard>,
    worker: Option<WorkerIndex>,
    buffer: Buffer,
    /// Where the block's first column lies in the buffer, and how many rows the block has.
    at: u32,
    rows: u32,
    /// The run's slots of the block.
    start: u32,
    end: u32,
}

impl Run {
    /// These slots of a block that was split off `buffer`, or off a copy of it. They must be simple, or get a [`Guard`].
    ///
    /// # Panics
    /// If the block has no such slots.
    #[inline]
    #[must_use]
    pub fn new(buffer: &Buffer, block: &Block<'_>, slots: Range<usize>) -> Self {
        assert!(slots.start <= slots.end && slots.end <= block.slots(), "slots {slots:?} of {}", block.slots());
        let narrow = |value: usize| u32::try_from(value).expect("a buffer of runs is smaller than 4 GiB");
        Self {
            base: block.base,
            layout: block.layout,
            guard: None,
            worker: None,
            buffer: buffer.clone(),
            at: narrow(buffer.bytes().len() - block.bytes.len()),
            rows: narrow(block.rows),
            start: slots.start as u32,
            end: slots.end as u32,
        }
    }

    /// The same run, whose messages are checked whenever they are expanded.
    #[inline]
    #[must_use]
    pub fn guarded(self, guard: Guard) -> Self {
        Self { guard: Some(guard), ..self }
    }

    /// Makes records of its messages, if their block [may be](crate::may_be_records).
    pub(crate) fn flag_records(&mut self) {
        let mut base = self.base.envelope();
        if self.layout.width(Column::Kind) == 0 && crate::record::flag(&mut base) {
            self.base = Base::of(&base);
            self.guard = self.guard.map(|guard| Guard { flags: guard.flags.with(crate::RECORD), ..guard });
        }
    }

    /// Its checks. Every run that goes to a device has them.
    #[inline]
    #[must_use]
    pub fn guard(&self) -> Option<&Guard> {
        self.guard.as_ref()
    }

    /// The same run for this worker of its device, whichever shard its guard names.
    #[inline]
    #[must_use]
    pub fn for_worker(self, worker: WorkerIndex) -> Self {
        Self { worker: Some(worker), ..self }
    }

    /// The worker that takes it. `route` gives the worker of an envelope.
    #[inline]
    pub fn worker(&self, route: impl FnOnce(&Envelope) -> WorkerIndex) -> WorkerIndex {
        let envelope = || self.guard.map_or_else(|| self.get(0), |guard| Envelope::gate_marker(guard.shard));
        self.worker.unwrap_or_else(|| route(&envelope()))
    }

    /// What it lies in.
    #[must_use]
    pub fn buffer(&self) -> &Buffer {
        &self.buffer
    }

    /// The widths of its columns.
    #[inline]
    #[must_use]
    pub fn layout(&self) -> Layout {
        self.layout
    }

    /// How many slots it has.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        (self.end - self.start) as usize
    }

    /// Whether it has none.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.start == self.end
    }

    /// The slots of each message.
    #[inline]
    #[must_use]
    pub fn stride(&self) -> usize {
        self.layout.stride()
    }

    /// How many messages begin in it.
    #[inline]
    #[must_use]
    pub fn messages(&self) -> usize {
        self.messages_in(0..self.len())
    }

    /// How many messages it has a slot of.
    #[inline]
    pub(crate) fn rows(&self) -> usize {
        self.layout.rows(self.slots_of(0..self.len())).len()
    }

    /// How many messages begin in these slots.
    #[inline]
    pub(crate) fn messages_in(&self, range: Range<usize>) -> usize {
        let slots = self.slots_of(range);
        self.layout.rows(0..slots.end).end - self.layout.rows(0..slots.start).end
    }

    /// How many slots of its message follow the one at `index`.
    #[inline]
    #[must_use]
    pub fn following_slots(&self, index: usize) -> usize {
        self.stride() - 1 - self.layout.locate(self.start as usize + index).1
    }

    /// Whether these slots begin and end between messages.
    #[inline]
    #[must_use]
    pub fn is_whole(&self, range: Range<usize>) -> bool {
        let slots = self.slots_of(range);
        self.layout.locate(slots.start).1 == 0 && self.layout.locate(slots.end).1 == 0
    }

    pub(crate) fn shape(&self, range: Range<usize>) -> Shape {
        match self.layout.is_long() {
            false => Shape::Short,
            true if self.is_whole(range) => Shape::of(&self.base.envelope()),
            true => Shape::Other,
        }
    }

    /// Drops the first `count` slots.
    #[inline]
    pub fn skip(&mut self, count: usize) {
        self.start += count.min(self.len()) as u32;
    }

    /// Keeps the first `count` slots.
    #[inline]
    pub fn truncate(&mut self, count: usize) {
        self.end = self.start + count.min(self.len()) as u32;
    }

    /// A run of these of its slots.
    #[inline]
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Self {
        let slots = self.slots_of(range);
        Self { start: slots.start as u32, end: slots.end as u32, ..self.clone() }
    }

    #[inline]
    fn block(&self) -> Block<'_> {
        let bytes = &self.buffer.bytes()[self.at as usize..];
        Block { base: self.base, layout: self.layout, rows: self.rows as usize, bytes }
    }

    #[inline]
    fn slots_of(&self, range: Range<usize>) -> Range<usize> {
        assert!(range.start <= range.end && range.end <= self.len(), "slots {range:?} of {}", self.len());
        self.start as usize + range.start..self.start as usize + range.end
    }

    /// The unchecked bytes in one column of the messages that have these slots.
    #[inline]
    #[must_use]
    pub fn column(&self, column: Column, range: Range<usize>) -> &[u8] {
        self.block().column(column, self.layout.rows(self.slots_of(range)))
    }

    /// Appends all columns likewise, without a base.
    pub fn write_columns(&self, range: Range<usize>, buffer: &mut Vec<u8>) {
        Column::ALL.into_iter().for_each(|column| buffer.extend_from_slice(self.column(column, range.clone())));
    }

    /// The bits of a slot that follow from a long layout, and that no guard checks.
    #[inline]
    fn framing(&self) -> u16 {
        if self.layout.is_long() { !FLAG_BITS } else { 0 }
    }

    /// Expands and checks these slots.
    #[inline]
    pub fn envelopes(&self, range: Range<usize>) -> impl ExactSizeIterator<Item = Envelope> + Clone + use<'_> {
        let (guard, framing) = (self.guard, self.framing());
        self.block().envelopes(self.slots_of(range)).map(
            #[inline(always)]
            move |envelope| match &guard {
                Some(guard) => guard.apply(envelope, framing),
                None => envelope,
            },
        )
    }

    /// Overwrites `into` with its first slots, checked. For many slots this is faster than [`Run::envelopes`].
    ///
    /// # Panics
    /// If it has too few.
    pub fn expand(&self, into: &mut [Envelope]) {
        self.block().expand(self.slots_of(0..into.len()).start, into);
        if let Some(guard) = self.guard.filter(|guard| !self.admits_first(guard, into.len())) {
            into.iter_mut().for_each(|envelope| *envelope = guard.apply(*envelope, self.framing()));
        }
    }

    /// Expands and checks all its slots.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Envelope> + Clone + use<'_> {
        self.envelopes(0..self.len())
    }

    /// Expands and checks one slot.
    ///
    /// # Panics
    /// If it has no such slot.
    #[must_use]
    pub fn get(&self, index: usize) -> Envelope {
        self.envelopes(index..index + 1).next().expect("the range has one slot")
    }

    /// Whether its guard admits every message.
    #[must_use]
    pub fn is_admitted(&self) -> bool {
        self.guard.as_ref().is_none_or(|guard| self.admits_first(guard, self.len()))
    }

    /// Whether the guard admits the first `count` slots. Where sets and flags have no column, it checks the base and reads only keys.
    #[inline]
    fn admits_first(&self, guard: &Guard, count: usize) -> bool {
        fn all<const N: usize>(column: &[u8], is_admitted: impl Fn(u64) -> bool) -> bool {
            column.as_chunks::<N>().0.iter().fold(true, |all, offset| all & is_admitted(widen(offset)))
        }
        let unframed = |envelope: Envelope| Envelope { bits: envelope.bits & !self.framing(), ..envelope };
        if self.layout.width(Column::Sets) > 0 || self.layout.width(Column::Kind) > 0 {
            return self.block().envelopes(self.slots_of(0..count)).all(|envelope| guard.admits(&unframed(envelope)));
        }
        let (keys, header) = (self.column(Column::Target, 0..count), unframed(self.base.envelope()));
        if guard.keys == ShardKeys::ANY {
            return guard.admits_header(&header);
        }
        let has = |offset: u64| guard.keys.contains(self.base.to_key.wrapping_add(offset));
        guard.admits_header(&header)
            && match self.layout.width(Column::Target) {
                0 => has(0),
                2 => all::<2>(keys, has),
                4 => all::<4>(keys, has),
                _ => all::<8>(keys, has),
            }
    }

    /// Whether a message has this target key. Reads only that column, with vector instructions.
    #[must_use]
    pub fn has_target(&self, key: u64) -> bool {
        fn has<const N: usize>(column: &[u8], offset: u64) -> bool {
            let wanted: [u8; N] = std::array::from_fn(|at| offset.to_le_bytes()[at]);
            column.as_chunks::<N>().0.iter().fold(false, |found, value| found | (*value == wanted))
        }
        let (column, offset) = (self.column(Column::Target, 0..self.len()), key.wrapping_sub(self.base.to_key));
        let width = self.layout.width(Column::Target);
        offset <= crate::columns::mask(width)
            && match width {
                0 => !self.is_empty(),
                2 => has::<2>(column, offset),
                4 => has::<4>(column, offset),
                _ => has::<8>(column, offset),
            }
    }

    /// Whether the columns of both can be joined without re-encoding.
    #[inline]
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.layout == other.layout && self.base == other.base
    }

    /// Copies its rows out of a buffer that a [`crate::Meter`] watches.
    pub fn detach(&mut self) {
        if self.buffer.is_watched() {
            *self = self.copied();
        }
    }

    /// The same run in a buffer of its own.
    #[must_use]
    pub fn copied(&self) -> Self {
        let rows = self.rows();
        let mut bytes = Vec::with_capacity(rows * self.layout.row_bytes());
        self.write_columns(0..self.len(), &mut bytes);
        let start = if self.is_empty() { 0 } else { self.layout.locate(self.start as usize).1 as u32 };
        Self { start, end: start + self.len() as u32, ..self.with_columns(bytes, rows) }
    }

    /// A run like this one, of other rows.
    pub(crate) fn with_columns(&self, bytes: Vec<u8>, rows: usize) -> Self {
        let (rows, end) = (rows as u32, (rows * self.stride()) as u32);
        Self { buffer: Buffer::new(bytes), at: 0, rows, start: 0, end, ..*self }
    }

    /// Packs envelopes into a buffer of their own, without a loss. The run is long if they can be one.
    #[must_use]
    pub fn of(envelopes: &[Envelope]) -> Self {
        let packed = |pack: &dyn Fn(&mut Vec<u8>) -> crate::Summary| {
            let mut bytes = Vec::new();
            let summary = pack(&mut bytes);
            let buffer = Buffer::new(bytes);
            let (block, _) = Block::split(buffer.bytes(), summary.layout, summary.count).expect("it was just packed");
            Self::new(&buffer, &block, 0..summary.count)
        };
        let long = are_long(envelopes).then(|| packed(&|bytes| pack_long(bytes, envelopes)));
        // A long run has nothing of what a slot holds behind the end of its message.
        long.filter(|run| run.iter().eq(envelopes.iter().copied()))
            .unwrap_or_else(|| packed(&|bytes| crate::pack(bytes, envelopes.iter().copied())))
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{KeySpace, ShardIndex};

    use super::*;

    #[test]
    fn a_guard_turns_every_message_that_is_not_for_its_shard_into_one_for_no_set() {
        let shard = ShardId::new(SetId(1), ShardIndex(1));
        let keys = ShardKeys::new(KeySpace::Dense { count: 100 }, 4, shard.index);
        let guard = Guard { shard, keys, flags: Flags::ASK, is_client: false };
        let good = Envelope { to_key: 25, to_set: 1, from_set: 2, kind: 9, bits: 32, ..Envelope::default() };
        let with_bits = |bits| {
            let mut envelope = good;
            envelope.bits = bits;
            envelope
        };
        let flagged = |flags: Flags| with_bits(flags.bits() << FLAGS_SHIFT);
        let admitted = [good, Envelope { to_key: 49, ..good }, flagged(Flags::ASK)];
        let run = Run::of(&admitted).guarded(guard);
        assert!(run.is_admitted() && run.iter().eq(admitted));
        assert!(run.has_target(49) && !run.has_target(26) && !run.has_target(49 + (1 << 16)));

        let mut forged = vec![Envelope { to_key: 24, ..good }, Envelope { to_key: 50, ..good }];
        forged.extend([Envelope { to_set: 2, ..good }, Envelope { from_set: SetId::CLIENT.0, ..good }]);
        forged.extend([33, 63, 1 << 6].map(with_bits));
        forged.extend([Flags::REPLY, Flags::MARKER, Flags::CONTROL, Flags::BROADCAST].map(flagged));
        for forged in forged {
            let run = Run::of(&[good, forged, good]).guarded(guard);
            let dead = Envelope { to_set: 0, from_set: 0, bits: 0, ..forged };
            assert!(!run.is_admitted() && run.iter().eq([good, dead, good]), "{forged:?}");
            assert!(run.slice(1..3).copied().iter().eq([dead, good]), "a copy keeps its guard");
            for (run, expected) in [(run, [good, dead]), (Run::of(&[forged; 2]).guarded(guard), [dead; 2])] {
                let mut expanded = [Envelope::default(); 2];
                run.expand(&mut expanded);
                assert_eq!(expanded, expected);
            }
        }
    }
}
