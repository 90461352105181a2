//! Which bytes are a value of a described type: [`Plain::from_bytes`](crate::Plain::from_bytes) without the Rust type.

use crate::FieldType;
use crate::plain::is_zero;

const WORD: usize = size_of::<u64>();

/// The checks of one type. They run for every message, so `bool`s and padding are tested a word at a time.
#[derive(Clone, Debug, Default)]
pub struct Validity {
    /// Offsets of words, each with the bits that must be zero. The last may reach beyond the type.
    words: Vec<(usize, u64)>,
    others: Vec<(usize, Check)>,
}

#[derive(Clone, Debug)]
enum Check {
    /// The bytes of an enum, and its numbers in ascending order.
    Variant(usize, Vec<u32>),
    Length(usize),
    /// The elements beyond the length are zero.
    Unused {
        capacity: usize,
        head: usize,
        stride: usize,
    },
    Text,
}

struct Builder {
    /// For each byte, the bits that must be zero.
    forbidden: Vec<u8>,
    others: Vec<(usize, Check)>,
}

impl Builder {
    fn add(&mut self, at: usize, ty: &FieldType) {
        match *ty {
            FieldType::Bool => self.forbidden[at] = !1,
            FieldType::Enum(_, number, variants) => {
                let mut numbers = Vec::from_iter(variants.iter().map(|it| it.value));
                numbers.sort_unstable();
                self.others.push((at, Check::Variant(number.bytes(), numbers)));
            }
            FieldType::Array(element, len) => self.add_each(at, element, len),
            FieldType::String(capacity) => {
                self.others.push((at, Check::Length(capacity)));
                self.others.extend([(at, Check::Unused { capacity, head: 2, stride: 1 }), (at, Check::Text)]);
            }
            FieldType::Vector(element, capacity) => {
                let (head, stride) = (element.vector_head(), element.bytes());
                self.others.push((at, Check::Length(capacity)));
                self.add_zeroes(at + 2, at + head);
                self.others.push((at, Check::Unused { capacity, head, stride }));
                self.add_each(at + head, element, capacity);
            }
            FieldType::Struct(_, fields) => {
                let mut end = at;
                for field in fields {
                    self.add_zeroes(end, at + field.offset);
                    self.add(at + field.offset, &field.ty);
                    end = at + field.offset + field.ty.bytes();
                }
                self.add_zeroes(end, at + ty.bytes());
            }
            _ => {}
        }
    }

    fn add_zeroes(&mut self, from: usize, to: usize) {
        if from < to {
            self.forbidden[from..to].fill(!0);
        }
    }

    fn add_each(&mut self, at: usize, element: &FieldType, len: usize) {
        let stride = element.bytes();
        (0..if stride == 0 { 0 } else { len }).for_each(|index| self.add(at + index * stride, element));
    }
}

/// Little-endian, with zeroes beyond the end.
#[inline]
fn word(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(whole) => u64::from_le_bytes(*whole),
        None => bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    }
}

impl Validity {
    /// Checks `bool`s, enums and lengths, that text is UTF-8, and that padding and unused capacity are zero.
    #[must_use]
    pub fn of_message(ty: &FieldType) -> Self {
        let mut builder = Builder { forbidden: vec![0; ty.bytes()], others: Vec::new() };
        builder.add(0, ty);
        let words = (0..).step_by(WORD).zip(builder.forbidden.chunks(WORD).map(word));
        Self { words: words.filter(|(_, bits)| *bits != 0).collect(), others: builder.others }
    }

    /// # Panics
    /// If the bytes are fewer than the type's.
    #[must_use]
    #[inline]
    pub fn holds_for(&self, bytes: &[u8]) -> bool {
        self.words.iter().fold(0, |found, (at, bits)| found | word(&bytes[*at..]) & bits) == 0
            && self.others.iter().all(|(at, check)| check.holds_for(&bytes[*at..]))
    }
}

impl Check {
    /// A length is checked before what depends on it.
    #[inline]
    fn holds_for(&self, bytes: &[u8]) -> bool {
        let stored_len = || usize::from(u16::from_le_bytes([bytes[0], bytes[1]]));
        match self {
            Self::Variant(width, numbers) => {
                let number = word(&bytes[..*width]) as u32;
                numbers.get(number as usize) == Some(&number) || numbers.binary_search(&number).is_ok()
            }
            Self::Length(capacity) => stored_len() <= *capacity,
            Self::Unused { capacity, head, stride } => {
                is_zero(&bytes[head + stored_len() * stride..head + capacity * stride])
            }
            Self::Text => str::from_utf8(&bytes[2..2 + stored_len()]).is_ok(),
        }
    }
}
