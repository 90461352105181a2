//! Envelopes as columns, in frame-of-reference encoding (data protocol 5).
//!
//! ```text
//!   base      32 bytes: an envelope's header, with the lowest value of each field
//!   columns   target key, sender key, timestamp, both sets, kind and bits: `count` offsets from the base each
//!   payloads  `count` payloads of one length
//! ```
//! A [`Layout`] gives each column's offsets 0, 2, 4 or 8 bytes, so a field that all envelopes share is stated once. The encoding
//! is lossless for any envelopes, valid or not: whoever reads them checks them as it checks plain ones.

use ringfleet_abi::Envelope;
use ringfleet_abi::limits::{ENVELOPE_BYTES, PAYLOAD_BYTES_MAX};

/// The first version with packed frames.
pub const PACKED_SINCE: u16 = 5;
/// Bytes before the first column.
pub(crate) const BASE_BYTES: usize = ENVELOPE_BYTES - PAYLOAD_BYTES_MAX;

const FIELDS: usize = 5;
/// Where each field begins in the base, and where the last ends.
const FIELD_AT: [usize; FIELDS + 1] = [0, 8, 16, 24, 28, BASE_BYTES];
const WIDTHS: [usize; 4] = [0, 2, 4, 8];

type Fields = [u64; FIELDS];
type Payload = [u64; PAYLOAD_BYTES_MAX / 8];

#[inline(always)]
fn fields(envelope: &Envelope) -> Fields {
    let pair = |low: u16, high: u16| u64::from(low) | u64::from(high) << 16;
    let Envelope { to_key, from_key, hlc, to_set, from_set, kind, bits, .. } = *envelope;
    [to_key, from_key, hlc, pair(to_set, from_set), pair(kind, bits)]
}

/// The mask of a word's first `bytes` bytes.
fn mask(bytes: usize) -> u64 {
    if bytes >= 8 { u64::MAX } else { (1 << (8 * bytes)) - 1 }
}

/// Two bits per column, an index into [`WIDTHS`], and above them the length of a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Layout(u16);

impl Layout {
    /// `None` if the payloads are longer than an envelope's.
    pub(super) fn from_bits(bits: u16) -> Option<Self> {
        Some(Self(bits)).filter(|layout| layout.payload_bytes() <= PAYLOAD_BYTES_MAX)
    }

    pub(super) fn bits(self) -> u16 {
        self.0
    }

    fn width(self, field: usize) -> usize {
        WIDTHS[usize::from(self.0 >> (2 * field) & 3)]
    }

    fn payload_bytes(self) -> usize {
        usize::from(self.0 >> (2 * FIELDS))
    }

    /// Bytes of `count` envelopes, with their base.
    pub(super) fn bytes(self, count: usize) -> usize {
        BASE_BYTES + count * ((0..FIELDS).map(|field| self.width(field)).sum::<usize>() + self.payload_bytes())
    }
}

/// The lowest value of each field, and the narrowest layout that holds the envelopes.
fn survey(envelopes: impl Iterator<Item = Envelope>) -> (Fields, Layout) {
    let (mut lowest, mut highest) = ([u64::MAX; FIELDS], [0; FIELDS]);
    let (mut declared, mut used) = (0, Payload::default());
    envelopes.for_each(|envelope| {
        let (values, payload): (_, Payload) = (fields(&envelope), bytemuck::cast(envelope.payload));
        for field in 0..FIELDS {
            lowest[field] = lowest[field].min(values[field]);
            highest[field] = highest[field].max(values[field]);
        }
        declared = declared.max(envelope.payload_len());
        used = std::array::from_fn(|word| used[word] | payload[word]);
    });
    // The first slot of a long message is full, whatever length it declares.
    let used = bytemuck::bytes_of(&used).iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    let mut bits = (used.max(declared).min(PAYLOAD_BYTES_MAX) as u16) << (2 * FIELDS);
    for field in 0..FIELDS {
        let span = highest[field].saturating_sub(lowest[field]);
        bits |= (WIDTHS.partition_point(|&width| mask(width) < span) as u16) << (2 * field);
    }
    (lowest, Layout(bits))
}

/// Appends the base and the columns of `count` envelopes.
pub(super) fn write(buffer: &mut Vec<u8>, count: usize, envelopes: impl Iterator<Item = Envelope> + Clone) -> Layout {
    let (base, layout) = survey(envelopes.clone());
    let end = buffer.len() + layout.bytes(count);
    for field in 0..FIELDS {
        buffer.extend_from_slice(&base[field].to_le_bytes()[..FIELD_AT[field + 1] - FIELD_AT[field]]);
    }
    // Each value is stored at its full size, and the next overwrites the excess.
    let mut at = buffer.len();
    buffer.resize(end + PAYLOAD_BYTES_MAX, 0);
    let bytes = buffer.as_mut_slice();
    for (field, width) in (0..FIELDS).map(|field| (field, layout.width(field))).filter(|&(_, width)| width > 0) {
        envelopes.clone().for_each(|envelope| {
            bytes[at..at + 8].copy_from_slice(&(fields(&envelope)[field] - base[field]).to_le_bytes());
            at += width;
        });
    }
    envelopes.for_each(|envelope| {
        bytes[at..at + PAYLOAD_BYTES_MAX].copy_from_slice(&envelope.payload);
        at += layout.payload_bytes();
    });
    assert_eq!(at, end, "as many envelopes as were announced");
    buffer.truncate(end);
    layout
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

#[derive(Clone, Copy, Debug)]
struct Column {
    at: usize,
    width: usize,
    mask: u64,
    base: u64,
}

/// Random access to packed envelopes.
#[derive(Clone, Copy, Debug)]
struct Columns {
    fields: [Column; FIELDS],
    payloads_at: usize,
    payload_bytes: usize,
    payload_mask: Payload,
}

impl Columns {
    fn new(bytes: &[u8], count: usize, layout: Layout) -> Self {
        let mut end = BASE_BYTES;
        let fields = std::array::from_fn(|field| {
            let (at, width) = (end, layout.width(field));
            end += count * width;
            let base = u64::from_le_bytes(load(bytes, FIELD_AT[field])) & mask(FIELD_AT[field + 1] - FIELD_AT[field]);
            Column { at, width, mask: mask(width), base }
        });
        let payload_bytes = layout.payload_bytes();
        let payload_mask = std::array::from_fn(|word| mask(payload_bytes.saturating_sub(8 * word)));
        Self { fields, payloads_at: end, payload_bytes, payload_mask }
    }

    #[inline(always)]
    fn get(&self, bytes: &[u8], index: usize) -> Envelope {
        let value = |field: usize| {
            let Column { at, width, mask, base } = self.fields[field];
            if width == 0 {
                base
            } else {
                base.wrapping_add(u64::from_le_bytes(load(bytes, at + index * width)) & mask)
            }
        };
        let (sets, kind) = (value(3), value(4));
        let payload = load::<PAYLOAD_BYTES_MAX>(bytes, self.payloads_at + index * self.payload_bytes);
        let payload: Payload = bytemuck::cast(payload);
        let payload: Payload = std::array::from_fn(|word| payload[word] & self.payload_mask[word]);
        Envelope {
            to_key: value(0),
            from_key: value(1),
            hlc: value(2),
            to_set: sets as u16,
            from_set: (sets >> 16) as u16,
            kind: kind as u16,
            bits: (kind >> 16) as u16,
            payload: bytemuck::cast(payload),
        }
    }
}

/// The envelopes of a run or of a frame of replies, plain or packed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Block<'a> {
    /// From the block to the end of the frame, so that few loads need padding.
    bytes: &'a [u8],
    count: usize,
    layout: Option<Layout>,
}

impl<'a> Block<'a> {
    /// The block at the front of `bytes`, and what follows it. `None` if `bytes` is too short.
    pub(super) fn split(bytes: &'a [u8], count: usize, layout: Option<Layout>) -> Option<(Self, &'a [u8])> {
        let length = layout.map_or(count.checked_mul(ENVELOPE_BYTES)?, |layout| layout.bytes(count));
        Some((Self { bytes, count, layout }, bytes.get(length..)?))
    }

    pub(super) fn is_packed(&self) -> bool {
        self.layout.is_some()
    }

    /// Its envelopes from the `skip`-th on.
    #[inline]
    pub(super) fn envelopes(&self, skip: usize) -> impl ExactSizeIterator<Item = Envelope> + Clone + use<'a> {
        let Self { bytes, count, layout } = *self;
        let columns = layout.map(|layout| Columns::new(bytes, count, layout));
        (skip.min(count)..count).map(
            #[inline(always)]
            move |index| match &columns {
                Some(columns) => columns.get(bytes, index),
                None => bytemuck::pod_read_unaligned(&bytes[index * ENVELOPE_BYTES..][..ENVELOPE_BYTES]),
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use ringfleet_abi::{ActorId, Flags, SessionId, SetId};

    use super::*;

    /// Packs the envelopes, checks that they come back, and returns the bytes of each beyond the base.
    fn round_trip(envelopes: &[Envelope], behind: &[u8]) -> usize {
        let mut bytes = vec![0xAA];
        let layout = write(&mut bytes, envelopes.len(), envelopes.iter().copied());
        let length = bytes.len() - 1;
        assert!(Block::split(&bytes[1..length], envelopes.len(), Some(layout)).is_none());
        bytes.extend_from_slice(behind);
        let (block, rest) = Block::split(&bytes[1..], envelopes.len(), Layout::from_bits(layout.bits())).unwrap();
        assert_eq!(rest, behind);
        assert_eq!(block.envelopes(0).collect::<Vec<_>>(), envelopes);
        assert_eq!(block.envelopes(1).collect::<Vec<_>>(), envelopes[1..]);
        (length - BASE_BYTES) / envelopes.len()
    }

    fn tell(key: u64, payload: &[u8]) -> Envelope {
        let (from, to) = (ActorId::client(SessionId(7), 0), ActorId::new(SetId(3), key));
        Envelope { hlc: 99 << 16, ..Envelope::new(from, to, 41, Flags::NONE, payload).unwrap() }
    }

    #[test]
    fn a_tell_takes_its_payload_and_as_many_bytes_as_the_keys_span() {
        for (span, key_bytes) in [(0, 0), (1, 2), (0xFFFF, 2), (0x1_0000, 4), (0xFFFF_FFFF, 4), (0x1_0000_0000, 8)] {
            let tells = [5_000_000 + span, 5_000_000].map(|key| tell(key, &3u64.to_le_bytes()));
            assert_eq!(round_trip(&tells, &[]), 8 + key_bytes, "keys {span} apart");
        }
    }

    #[test]
    fn long_and_short_messages_share_a_block() {
        let mut slots = vec![tell(1, &[9])];
        slots.extend(tell(2, &[]).split(&[0xEE; 33]));
        round_trip(&slots, &[0xFF; 40]);
        round_trip(&slots[1..2], &[0xFF; 40]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(5), ..ProptestConfig::default() })]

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
            let each = round_trip(&offsets.iter().map(envelope).collect::<Vec<_>>(), &behind);
            prop_assert!(each <= ENVELOPE_BYTES);
        }
    }
}
