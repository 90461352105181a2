//! Combiners: how two messages of one type merge into one (C6, C7). `kernels/device/combine.cuh` reads the same encoding.

use crate::envelope::Envelope;
use crate::limits::PAYLOAD_BYTES_MAX;

/// How the values of one field merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// Their sum.
    Sum = 1,
    /// The smaller one.
    Min = 2,
    /// The larger one.
    Max = 3,
}

/// The merge of a one-slot message type.
///
/// Each 32-bit word of the payload has four bits, from the lowest up: the [`Merge`] of the field that begins there, whether it is
/// signed, and whether it has 64 bits. All other words must be equal in both messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Combiner(u32);

const WORDS: usize = PAYLOAD_BYTES_MAX / 4;
const MERGE: u32 = 3;
const SIGNED: u32 = 4;
const WIDE: u32 = 8;

impl Combiner {
    /// Of a type whose messages never merge.
    pub const NONE: Self = Self(0);

    /// Adds an integer field.
    ///
    /// # Panics
    /// Unless the field has 4 or 8 bytes, is aligned, and lies within one slot.
    #[must_use]
    pub const fn with(self, merge: Merge, offset: usize, bytes: usize, signed: bool) -> Self {
        assert!((bytes == 4 || bytes == 8) && offset.is_multiple_of(bytes) && offset < PAYLOAD_BYTES_MAX);
        let code = merge as u32 | if signed { SIGNED } else { 0 } | if bytes == 8 { WIDE } else { 0 };
        // Four bits for four bytes.
        Self(self.0 | code << offset)
    }

    /// The combiner with this [encoding](Self::bits), if it merges aligned fields within a message of so many bytes and one slot.
    #[doc(hidden)]
    #[must_use]
    pub fn of_bits(bits: u32, message_bytes: usize) -> Option<Self> {
        let fits = |at: usize| {
            let code = bits >> (4 * at) & 15;
            let is_alone = code & WIDE == 0 || at.is_multiple_of(2) && bits >> (4 * at + 4) & 15 == 0;
            code == 0 || code & MERGE != 0 && is_alone && 4 * at + if code & WIDE == 0 { 4 } else { 8 } <= message_bytes
        };
        (bits != 0 && message_bytes <= PAYLOAD_BYTES_MAX && (0..WORDS).all(fits)).then_some(Self(bits))
    }

    /// Whether messages merge at all.
    #[must_use]
    #[inline]
    pub const fn is_some(self) -> bool {
        self.0 != 0
    }

    /// The encoding.
    #[must_use]
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// Merges `other` into `into`, which keeps its sender and gets the later timestamp (C6).
    ///
    /// Returns false and changes nothing if they differ in target, sending set, kind, flags or an undeclared field, or if a sum overflows.
    #[must_use]
    #[inline]
    pub fn merge(self, into: &mut Envelope, other: &Envelope) -> bool {
        let header = |it: &Envelope| (it.to_key, it.to_set, it.from_set, it.kind, it.bits);
        if !self.is_some() || header(into) != header(other) {
            return false;
        }
        let (mut words, others): ([u64; WORDS / 2], [u64; WORDS / 2]) =
            (bytemuck::cast(into.payload), bytemuck::cast(other.payload));
        for (at, (word, other)) in words.iter_mut().zip(others).enumerate() {
            let Some(merged) = merge_word(self.0 >> (8 * at) & 0xff, *word, other) else { return false };
            *word = merged;
        }
        into.payload = bytemuck::cast(words);
        into.hlc = into.hlc.max(other.hlc);
        true
    }
}

/// Merges eight bytes. A 32-bit field goes into the upper bits, so that one comparison and one overflow check serve both widths.
#[inline]
fn merge_word(codes: u32, a: u64, b: u64) -> Option<u64> {
    const UPPER: u64 = !0 << 32;
    if codes == 0 {
        (a == b).then_some(a)
    } else if codes & WIDE != 0 {
        merge_field(codes, a, b)
    } else {
        Some(merge_field(codes, a << 32, b << 32)? >> 32 | merge_field(codes >> 4, a & UPPER, b & UPPER)?)
    }
}

#[inline]
fn merge_field(code: u32, a: u64, b: u64) -> Option<u64> {
    const SUM: u32 = Merge::Sum as u32;
    const MIN: u32 = Merge::Min as u32;
    let signed = code & SIGNED != 0;
    match code & MERGE {
        0 => (a == b).then_some(a),
        SUM if signed => (a as i64).checked_add(b as i64).map(|sum| sum as u64),
        SUM => a.checked_add(b),
        merge => {
            let is_less = if signed { (a as i64) < b as i64 } else { a < b };
            Some(if is_less == (merge == MIN) { a } else { b })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A message with one field at byte 8, and a key before and behind it.
    fn message(field: &[u8], hlc: u64) -> Envelope {
        let mut payload = [7; PAYLOAD_BYTES_MAX];
        payload[8..8 + field.len()].copy_from_slice(field);
        Envelope { hlc, kind: 1, payload, ..Envelope::default() }
    }

    macro_rules! check {
        ($($int:ty),*) => { $(
            let values = [<$int>::MIN, <$int>::MIN + 1, <$int>::MAX / 2, <$int>::MAX - 1, <$int>::MAX, 0, 1, !0, !0 << 31];
            for (a, b) in values.into_iter().flat_map(|a| values.map(|b| (a, b))) {
                for (merge, expected) in
                    [(Merge::Sum, a.checked_add(b)), (Merge::Min, Some(a.min(b))), (Merge::Max, Some(a.max(b)))]
                {
                    let combiner = Combiner::NONE.with(merge, 8, size_of::<$int>(), <$int>::MIN != 0);
                    let mut into = message(&a.to_le_bytes(), 5);
                    assert_eq!(combiner.merge(&mut into, &message(&b.to_le_bytes(), 9)), expected.is_some());
                    let (value, hlc) = expected.map_or((a, 5), |value| (value, 9));
                    assert_eq!(into, message(&value.to_le_bytes(), hlc), "{merge:?} of {a} and {b}");
                }
            }
        )* };
    }

    #[test]
    fn fields_merge_as_their_types_do_and_an_overflow_changes_nothing() {
        check!(u32, i32, u64, i64);
    }

    #[test]
    fn two_fields_of_one_word_merge_apart() {
        let combiner = Combiner::NONE.with(Merge::Sum, 8, 4, true).with(Merge::Max, 12, 4, false);
        let pair = |sum: i32, most: u32| message(&[sum.to_le_bytes(), most.to_le_bytes()].concat(), 5);
        let mut into = pair(-1, 7);
        assert!(combiner.merge(&mut into, &pair(-2, 9)) && !combiner.merge(&mut into, &pair(i32::MIN, 11)));
        assert_eq!(into, pair(-3, 9));
    }

    #[test]
    fn messages_that_differ_in_anything_but_the_sender_and_the_declared_fields_stay_apart() {
        let (combiner, first) = (Combiner::NONE.with(Merge::Sum, 8, 4, false), message(&[1, 0, 0, 0], 9));
        let others = [
            Envelope { to_key: 1, ..first },
            Envelope { to_set: 1, ..first },
            Envelope { from_set: 1, ..first },
            Envelope { kind: 2, ..first },
            Envelope { bits: 1 << 10, ..first },
            message(&[1, 0, 0, 0, 8], 9),
        ];
        let mut into = first;
        assert!(others.iter().all(|other| !combiner.merge(&mut into, other)));
        assert!(!Combiner::NONE.merge(&mut into, &first) && into == first);
        assert!(combiner.merge(&mut into, &Envelope { from_key: 3, hlc: 5, ..first }));
        assert_eq!(into, message(&[2, 0, 0, 0], 9));
    }
}
