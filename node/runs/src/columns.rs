//! Envelopes as columns, in frame-of-reference encoding.
//!
//! ```text
//!   base      32 bytes: an envelope's header
//!   columns   target key, sender key, timestamp, both sets, kind and bits: an offset from the base for each row
//!   payloads  one for each row, all of one length
//! ```
//! A [`Layout`] gives each column's offsets 0, 2, 4 or 8 bytes, so a field that all envelopes share is stated once. The encoding
//! is lossless for any envelopes, valid or not. A row is a slot, except in a [long](crate::long) block.

use std::ops::Range;

use bytemuck::{Pod, Zeroable};
use ringfleet_abi::envelope::{FLAGS_SHIFT, LEN_MASK};
use ringfleet_abi::limits::{MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX};
use ringfleet_abi::{Envelope, Flags};

use crate::long::{begins_long, continuation_bits};

/// Bytes before the first column.
pub const BASE_BYTES: usize = size_of::<Base>();
/// The bits that an ordinary message of one slot may have.
const SIMPLE_BITS: u16 = LEN_MASK | Flags::ASK.with(Flags::REPLY).with(Flags::TRACE).bits() << FLAGS_SHIFT;
pub(crate) const FIELDS: usize = 5;
const WIDTHS: [usize; 4] = [0, 2, 4, 8];
/// The length of a payload that a long layout states. Its base has the real one.
const LONG: u16 = 63;
/// For each stride of a long row, 2^64 divided by it and rounded up. A product with that divides any number below 2^60 exactly.
const RECIPROCALS: [u64; MESSAGE_BYTES_MAX / PAYLOAD_BYTES_MAX + 1] = {
    let (mut reciprocals, mut stride) = ([0; MESSAGE_BYTES_MAX / PAYLOAD_BYTES_MAX + 1], 2);
    while stride < reciprocals.len() {
        reciprocals[stride] = u64::MAX / stride as u64 + 1;
        stride += 1;
    }
    reciprocals
};

pub(crate) type Fields = [u64; FIELDS];
type Payload = [u64; PAYLOAD_BYTES_MAX / 8];

/// Whether it is an ordinary message of one slot: no long message, broadcast, operation or verdict.
#[inline(always)]
#[must_use]
pub fn is_simple(envelope: &Envelope) -> bool {
    envelope.bits & !SIMPLE_BITS == 0 && envelope.payload_len() <= PAYLOAD_BYTES_MAX
}

/// The columns, in the order in which they are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "they are the fields of `Base`, and the payload")]
pub enum Column {
    Target,
    Sender,
    Stamp,
    Sets,
    Kind,
    Payload,
}

impl Column {
    /// All of them.
    pub const ALL: [Self; FIELDS + 1] =
        [Self::Target, Self::Sender, Self::Stamp, Self::Sets, Self::Kind, Self::Payload];
}

/// The first 32 bytes of an envelope.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Pod, Zeroable)]
#[repr(C)]
pub struct Base {
    /// The target's key.
    pub to_key: u64,
    /// The sender's key.
    pub from_key: u64,
    /// The timestamp.
    pub hlc: u64,
    /// The target's set, and above it the sender's.
    pub sets: u32,
    /// The kind, and above it the bits.
    pub kind: u32,
}

impl Base {
    /// The header of an envelope.
    #[inline(always)]
    #[must_use]
    pub fn of(envelope: &Envelope) -> Self {
        bytemuck::cast_ref::<_, [Self; 2]>(envelope)[0]
    }

    /// An envelope with this header and a payload of zeros.
    #[inline(always)]
    #[must_use]
    pub fn envelope(self) -> Envelope {
        bytemuck::cast([self, Self::default()])
    }

    #[inline(always)]
    pub(crate) fn fields(self) -> Fields {
        [self.to_key, self.from_key, self.hlc, self.sets.into(), self.kind.into()]
    }

    #[inline(always)]
    pub(crate) fn from_fields([to_key, from_key, hlc, sets, kind]: Fields) -> Self {
        Self { to_key, from_key, hlc, sets: sets as u32, kind: kind as u32 }
    }
}

/// The mask of a word's first `bytes` bytes.
#[inline]
pub(crate) fn mask(bytes: usize) -> u64 {
    if bytes >= 8 { u64::MAX } else { (1 << (8 * bytes)) - 1 }
}

/// The widths of the columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Two bits for each field.
    codes: u16,
    payload_bytes: u16,
}

impl Layout {
    /// The narrowest layout for these largest offsets.
    pub(crate) fn holding(spans: Fields, payload_bytes: usize) -> Self {
        let code = |field: usize| (WIDTHS.partition_point(|&width| mask(width) < spans[field]) as u16) << (2 * field);
        Self { codes: (0..FIELDS).map(code).sum(), payload_bytes: payload_bytes as u16 }
    }

    pub(crate) fn with_payloads(self, bytes: usize) -> Self {
        Self { payload_bytes: bytes as u16, ..self }
    }

    /// The layout of a block whose rows are slots. `None` if a column is wider than its field.
    #[must_use]
    pub fn from_bits(bits: u16) -> Option<Self> {
        Self::read(bits, &[])
    }

    /// The layout of any block. A long one also needs the base that `block` begins with.
    #[inline]
    #[must_use]
    pub fn read(bits: u16, block: &[u8]) -> Option<Self> {
        let layout = Self { codes: bits & ((1 << (2 * FIELDS)) - 1), payload_bytes: bits >> (2 * FIELDS) };
        if layout.width(Column::Sets) > 4 || layout.width(Column::Kind) > 4 {
            return None;
        }
        if layout.payload_bytes != LONG {
            return (!layout.is_long()).then_some(layout);
        }
        let first = bytemuck::pod_read_unaligned::<Base>(block.get(..BASE_BYTES)?).envelope();
        (layout.width(Column::Kind) == 0 && begins_long(&first)).then(|| layout.with_payloads(first.message_len()))
    }

    /// As frames and devices state it: two bits for each field, and above them the length of a payload.
    #[must_use]
    pub fn bits(self) -> u16 {
        let payload_bytes = if self.is_long() { LONG } else { self.payload_bytes };
        self.codes | payload_bytes << (2 * FIELDS)
    }

    /// Whether each row is a message of several slots.
    #[inline(always)]
    #[must_use]
    pub fn is_long(self) -> bool {
        usize::from(self.payload_bytes) > PAYLOAD_BYTES_MAX
    }

    /// The slots of one row.
    #[inline(always)]
    #[must_use]
    pub fn stride(self) -> usize {
        usize::from(self.payload_bytes).div_ceil(PAYLOAD_BYTES_MAX).max(1)
    }

    /// The bytes of a row's last slot that belong to the row.
    #[inline(always)]
    fn last_mask(self) -> Payload {
        let bytes = usize::from(self.payload_bytes) - (self.stride() - 1) * PAYLOAD_BYTES_MAX;
        std::array::from_fn(|word| mask(bytes.saturating_sub(8 * word)))
    }

    /// The row of a slot, and which of the row's slots it is.
    #[inline(always)]
    pub(crate) fn locate(self, slot: usize) -> (usize, usize) {
        if !self.is_long() {
            return (slot, 0);
        }
        let row = ((slot as u128 * u128::from(RECIPROCALS[self.stride()])) >> 64) as usize;
        (row, slot - row * self.stride())
    }

    /// The rows that have these slots.
    #[inline(always)]
    pub(crate) fn rows(self, slots: Range<usize>) -> Range<usize> {
        let first = self.locate(slots.start).0;
        first..if slots.is_empty() { first } else { self.locate(slots.end - 1).0 + 1 }
    }

    /// Bytes of one row in a column.
    #[inline(always)]
    #[must_use]
    pub fn width(self, column: Column) -> usize {
        match column {
            Column::Payload => self.payload_bytes.into(),
            _ => WIDTHS[usize::from(self.codes >> (2 * column as usize) & 3)],
        }
    }

    /// Bytes of one row in the columns before this one.
    #[inline]
    pub(crate) fn bytes_before(self, column: Column) -> usize {
        Column::ALL[..column as usize].iter().map(|&earlier| self.width(earlier)).sum()
    }

    /// Bytes of one row in all columns.
    #[inline]
    #[must_use]
    pub fn row_bytes(self) -> usize {
        self.bytes_before(Column::Payload) + self.width(Column::Payload)
    }
}

/// What was packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// How many slots.
    pub count: usize,
    /// Their layout.
    pub layout: Layout,
    /// Whether each row is a whole ordinary message: no bulk message, broadcast, operation or verdict.
    pub is_simple: bool,
    /// False if none is an ask.
    pub may_ask: bool,
}

/// Appends the base and the columns of the envelopes, in the narrowest layout with a row for each.
pub fn pack(buffer: &mut Vec<u8>, envelopes: impl Iterator<Item = Envelope> + Clone) -> Summary {
    let (mut lowest, mut highest) = ([u64::MAX; FIELDS], [0; FIELDS]);
    let (mut count, mut bits, mut declared, mut used) = (0, 0, 0, Payload::default());
    envelopes.clone().for_each(|envelope| {
        let (values, payload): (_, Payload) = (Base::of(&envelope).fields(), bytemuck::cast(envelope.payload));
        for field in 0..FIELDS {
            lowest[field] = lowest[field].min(values[field]);
            highest[field] = highest[field].max(values[field]);
        }
        (count, bits, declared) = (count + 1, bits | envelope.bits, declared.max(envelope.payload_len()));
        used = std::array::from_fn(|word| used[word] | payload[word]);
    });
    // The first slot of a long message is full, whatever length it declares.
    let used = bytemuck::bytes_of(&used).iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    let spans = std::array::from_fn(|field| highest[field].saturating_sub(lowest[field]));
    let layout = Layout::holding(spans, used.max(declared).min(PAYLOAD_BYTES_MAX));

    buffer.extend_from_slice(bytemuck::bytes_of(&Base::from_fields(lowest)));
    // Each value is stored at its full size, and the next overwrites the excess.
    let (mut at, end) = (buffer.len(), buffer.len() + count * layout.row_bytes());
    buffer.resize(end + PAYLOAD_BYTES_MAX, 0);
    let bytes = buffer.as_mut_slice();
    for field in (0..FIELDS).filter(|&field| spans[field] > 0) {
        let width = layout.width(Column::ALL[field]);
        envelopes.clone().for_each(|envelope| {
            bytes[at..at + 8].copy_from_slice(&(Base::of(&envelope).fields()[field] - lowest[field]).to_le_bytes());
            at += width;
        });
    }
    envelopes.for_each(|envelope| {
        bytes[at..at + PAYLOAD_BYTES_MAX].copy_from_slice(&envelope.payload);
        at += layout.width(Column::Payload);
    });
    buffer.truncate(end);
    let is_simple = bits & !SIMPLE_BITS == 0 && declared <= PAYLOAD_BYTES_MAX;
    Summary { count, layout, is_simple, may_ask: bits & Flags::ASK.bits() << FLAGS_SHIFT != 0 }
}

/// The `N` bytes from `at` on, with zeros beyond the end.
#[inline(always)]
fn load<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    #[cold]
    fn padded<const N: usize>(rest: &[u8]) -> [u8; N] {
        std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0))
    }
    let rest = bytes.get(at..).unwrap_or_default();
    rest.first_chunk().copied().unwrap_or_else(|| padded(rest))
}

/// An offset of a column.
#[inline(always)]
pub(crate) fn widen<const N: usize>(offset: &[u8; N]) -> u64 {
    let mut word = [0; 8];
    word[..N].copy_from_slice(offset);
    u64::from_le_bytes(word)
}

/// Hands each offset of a column to the header of its envelope.
#[inline(always)]
fn gather(column: &[u8], width: usize, into: &mut [[Base; 2]], set: impl Fn(&mut Base, u64)) {
    #[inline(always)]
    fn at_width<const N: usize>(column: &[u8], into: &mut [[Base; 2]], set: impl Fn(&mut Base, u64)) {
        for ([header, _], offset) in into.iter_mut().zip(column.as_chunks::<N>().0) {
            set(header, widen(offset));
        }
    }
    match width {
        0 => {}
        2 => at_width::<2>(column, into, set),
        4 => at_width::<4>(column, into, set),
        _ => at_width::<8>(column, into, set),
    }
}

#[inline(always)]
fn gather_payloads(column: &[u8], width: usize, into: &mut [[[u8; PAYLOAD_BYTES_MAX]; 2]]) {
    #[inline(always)]
    fn at_width(column: &[u8], width: usize, into: &mut [[[u8; PAYLOAD_BYTES_MAX]; 2]]) {
        for ([_, payload], row) in into.iter_mut().zip(column.chunks_exact(width)) {
            payload[..width].copy_from_slice(row);
        }
    }
    // A constant width is copied without a call.
    match width {
        0 => {}
        4 => at_width(column, 4, into),
        8 => at_width(column, 8, into),
        16 => at_width(column, 16, into),
        24 => at_width(column, 24, into),
        32 => at_width(column, 32, into),
        _ => at_width(column, width, into),
    }
}

/// Borrowed columns.
#[derive(Clone, Copy, Debug)]
pub struct Block<'a> {
    /// What the offsets are added to.
    pub base: Base,
    /// The widths.
    pub layout: Layout,
    pub(crate) rows: usize,
    /// From the first column to the end of its buffer, so that few loads need padding.
    pub(crate) bytes: &'a [u8],
}

impl<'a> Block<'a> {
    /// The columns of so many slots at the front of `bytes`, and what follows them. `None` if `bytes` is too short, or the slots end
    /// inside a row.
    #[must_use]
    pub fn split_columns(bytes: &'a [u8], base: Base, layout: Layout, slots: usize) -> Option<(Self, &'a [u8])> {
        let (rows, 0) = layout.locate(u32::try_from(slots).ok()? as usize) else { return None };
        Some((Self { base, layout, rows, bytes }, bytes.get(rows.checked_mul(layout.row_bytes())?..)?))
    }

    /// The same for a base and its columns.
    #[must_use]
    pub fn split(bytes: &'a [u8], layout: Layout, slots: usize) -> Option<(Self, &'a [u8])> {
        let (base, columns) = bytes.split_at_checked(BASE_BYTES)?;
        Self::split_columns(columns, bytemuck::pod_read_unaligned(base), layout, slots)
    }

    /// How many envelopes it has.
    #[inline]
    #[must_use]
    pub fn slots(&self) -> usize {
        self.rows * self.layout.stride()
    }

    /// The bytes of these rows in one column.
    #[inline]
    pub(crate) fn column(&self, column: Column, rows: Range<usize>) -> &'a [u8] {
        let (at, width) = (self.rows * self.layout.bytes_before(column), self.layout.width(column));
        &self.bytes[at + rows.start * width..at + rows.end * width]
    }

    /// Overwrites `into` with the envelopes from slot `first` on. It works column by column, which for many rows is faster than
    /// [`Block::envelopes`].
    ///
    /// # Panics
    /// If the block has too few slots.
    pub fn expand(&self, first: usize, into: &mut [Envelope]) {
        let rows = first..first + into.len();
        assert!(rows.end <= self.slots(), "slots {rows:?} of {}", self.slots());
        if self.layout.is_long() {
            return self.expand_long(first, into);
        }
        into.fill(self.base.envelope());
        let (into, column) = (bytemuck::cast_slice_mut(into), |column| self.column(column, rows.clone()));
        let (base, width) = (self.base, |column| self.layout.width(column));
        gather(column(Column::Target), width(Column::Target), into, |it, offset| {
            it.to_key = base.to_key.wrapping_add(offset);
        });
        gather(column(Column::Sender), width(Column::Sender), into, |it, offset| {
            it.from_key = base.from_key.wrapping_add(offset);
        });
        gather(column(Column::Stamp), width(Column::Stamp), into, |it, offset| it.hlc = base.hlc.wrapping_add(offset));
        gather(column(Column::Sets), width(Column::Sets), into, |it, offset| {
            it.sets = base.sets.wrapping_add(offset as u32);
        });
        gather(column(Column::Kind), width(Column::Kind), into, |it, offset| {
            it.kind = base.kind.wrapping_add(offset as u32);
        });
        gather_payloads(column(Column::Payload), width(Column::Payload), bytemuck::cast_slice_mut(into));
    }

    fn expand_long(&self, first: usize, into: &mut [Envelope]) {
        let (layout, read) = (self.layout, self.reader());
        let ((row, part), last, width) = (layout.locate(first), layout.stride() - 1, layout.width(Column::Payload));
        let (begun, rest) = into.split_at_mut(if part == 0 { 0 } else { into.len().min(last + 1 - part) });
        begun.iter_mut().zip(part..).for_each(|(slot, part)| *slot = read(row, part));
        let (payloads_at, last_mask) = (self.rows * layout.bytes_before(Column::Payload), layout.last_mask());
        for (message, row) in rest.chunks_mut(last + 1).zip(row + usize::from(part > 0)..) {
            let head = read(row, 0);
            message[0] = head;
            for (slot, part) in message[1..].iter_mut().zip(1_usize..) {
                let at = payloads_at + row * width + part * PAYLOAD_BYTES_MAX;
                let mut payload: Payload = bytemuck::cast(load::<PAYLOAD_BYTES_MAX>(self.bytes, at));
                if part == last {
                    payload = std::array::from_fn(|word| payload[word] & last_mask[word]);
                }
                let bits = continuation_bits(head.bits, last - part);
                *slot = Envelope { bits, payload: bytemuck::cast(payload), ..head };
            }
        }
    }

    /// The envelopes of these slots.
    #[inline]
    pub fn envelopes(&self, slots: Range<usize>) -> impl ExactSizeIterator<Item = Envelope> + Clone + use<'a> {
        let (layout, read) = (self.layout, self.reader());
        slots.map(
            #[inline(always)]
            move |slot| {
                let (row, part) = layout.locate(slot);
                read(row, part)
            },
        )
    }

    /// A function that expands one of the slots of a row.
    #[inline(always)]
    fn reader(&self) -> impl Fn(usize, usize) -> Envelope + Clone + use<'a> {
        let (base, layout, bytes) = (self.base.fields(), self.layout, self.bytes);
        let mut end = 0;
        let [columns @ .., (payloads_at, payload_bytes)] = Column::ALL.map(|column| {
            let (at, width) = (end, layout.width(column));
            end += self.rows * width;
            (at, width)
        });
        let (masks, last) = (columns.map(|(_, width)| mask(width)), layout.stride() - 1);
        let last_mask = layout.last_mask();
        inlined(
            #[inline(always)]
            move |row, part| {
                let value = |field: usize| match columns[field] {
                    (_, 0) => base[field],
                    (at, width) => {
                        base[field].wrapping_add(u64::from_le_bytes(load(bytes, at + row * width)) & masks[field])
                    }
                };
                let header = Base::from_fields([value(0), value(1), value(2), value(3), value(4)]).envelope();
                let bits = if part == 0 { header.bits } else { continuation_bits(header.bits, last - part) };
                let at = payloads_at + row * payload_bytes + part * PAYLOAD_BYTES_MAX;
                let mut payload: Payload = bytemuck::cast(load::<PAYLOAD_BYTES_MAX>(bytes, at));
                if part == last {
                    payload = std::array::from_fn(|word| payload[word] & last_mask[word]);
                }
                Envelope { bits, payload: bytemuck::cast(payload), ..header }
            },
        )
    }
}

/// Lets a closure have an attribute, which it may only as an argument.
#[inline(always)]
fn inlined<F: Fn(usize, usize) -> Envelope>(closure: F) -> F {
    closure
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use ringfleet_abi::limits::ENVELOPE_BYTES;
    use ringfleet_abi::{ActorId, SessionId, SetId};

    use super::*;

    /// Packs the envelopes, and checks that they come back.
    fn round_trip(envelopes: &[Envelope], behind: &[u8]) -> Summary {
        let (mut bytes, count) = (vec![0xAA], envelopes.len());
        let summary = pack(&mut bytes, envelopes.iter().copied());
        assert!(Block::split(&bytes[1..bytes.len() - 1], summary.layout, count).is_none());
        bytes.extend_from_slice(behind);
        let (block, rest) =
            Block::split(&bytes[1..], Layout::from_bits(summary.layout.bits()).unwrap(), count).unwrap();
        assert_eq!((rest, summary.count), (behind, count));
        assert_eq!(block.envelopes(0..count).collect::<Vec<_>>(), envelopes);
        assert_eq!(block.envelopes(1..count).collect::<Vec<_>>(), envelopes[1..]);
        let mut expanded = vec![bytemuck::cast([u64::MAX; 8]); count - 1];
        block.expand(1, &mut expanded);
        assert_eq!(expanded, envelopes[1..]);
        summary
    }

    fn tell(key: u64, payload: &[u8]) -> Envelope {
        let (from, to) = (ActorId::client(SessionId(7), 0), ActorId::new(SetId(3), key));
        Envelope { hlc: 99 << 16, ..Envelope::new(from, to, 41, Flags::NONE, payload).unwrap() }
    }

    #[test]
    fn a_tell_takes_its_payload_and_as_many_bytes_as_the_keys_span() {
        for (span, key_bytes) in [(0, 0), (1, 2), (0xFFFF, 2), (0x1_0000, 4), (0xFFFF_FFFF, 4), (0x1_0000_0000, 8)] {
            let tells = [5_000_000 + span, 5_000_000].map(|key| tell(key, &3u64.to_le_bytes()));
            let summary = round_trip(&tells, &[]);
            assert_eq!(summary.layout.row_bytes(), 8 + key_bytes, "keys {span} apart");
            assert!(summary.is_simple && !summary.may_ask);
        }
    }

    #[test]
    fn a_slot_is_located_as_a_division_would() {
        for layout in (0..=MESSAGE_BYTES_MAX).map(|bytes| Layout::holding([0; FIELDS], bytes)) {
            for slot in (0..40).chain(u32::MAX as usize - 40..=u32::MAX as usize) {
                assert_eq!(layout.locate(slot), (slot / layout.stride(), slot % layout.stride()));
            }
        }
    }

    #[test]
    fn long_and_short_messages_share_a_block_that_is_not_simple() {
        let mut slots = vec![tell(1, &[9])];
        slots.extend(tell(2, &[]).split(&[0xEE; 33]));
        for part in [&slots[..], &slots[1..2], &slots[2..]] {
            assert!(!round_trip(part, &[0xFF; 40]).is_simple);
        }
    }

    proptest! {
        #![proptest_config(ringfleet_seed::cases!())]

        /// Each word of the envelopes varies in its own number of low bits.
        #[test]
        fn any_envelopes_come_back_unchanged(
            base in any::<[u64; 8]>(),
            spread in prop::array::uniform8(0usize..=8),
            offsets in prop::collection::vec(any::<[u64; 8]>(), 1..20),
            used in 0..=PAYLOAD_BYTES_MAX,
            behind in prop::collection::vec(any::<u8>(), 0..40),
        ) {
            let envelope = |offsets: &[u64; 8]| {
                let words: [u64; 8] = std::array::from_fn(|at| base[at].wrapping_add(offsets[at] & mask(spread[at])));
                let mut envelope: Envelope = bytemuck::cast(words);
                envelope.payload[used..].fill(0);
                envelope
            };
            let summary = round_trip(&offsets.iter().map(envelope).collect::<Vec<_>>(), &behind);
            prop_assert!(summary.layout.row_bytes() <= ENVELOPE_BYTES);
        }
    }
}
