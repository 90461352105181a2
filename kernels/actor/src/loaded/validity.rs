//! Which bytes are a value of a described type: [`Plain::from_bytes`](crate::Plain::from_bytes) without the Rust type.

use crate::FieldType;
use crate::plain::is_zero;

/// The checks of one type, each at its offset. Most types have none.
#[derive(Clone, Debug, Default)]
pub struct Validity(Vec<(usize, Check)>);

#[derive(Clone, Debug)]
enum Check {
    Bool,
    /// The bytes of an enum, and its numbers.
    Variant(usize, Vec<u32>),
    Zeroes(usize),
    Each {
        len: usize,
        stride: usize,
        each: Validity,
    },
    Length(usize),
    /// The elements beyond the length are zero.
    Unused {
        capacity: usize,
        head: usize,
        stride: usize,
    },
    Text,
}

impl Validity {
    /// What safe access needs: `bool`s, enums and lengths.
    #[must_use]
    pub fn of_state(ty: &FieldType) -> Self {
        Self::of(ty, false)
    }

    /// Also that text is UTF-8, and that padding and unused capacity are zero.
    #[must_use]
    pub fn of_message(ty: &FieldType) -> Self {
        Self::of(ty, true)
    }

    fn of(ty: &FieldType, is_strict: bool) -> Self {
        let mut validity = Self::default();
        validity.add(0, ty, is_strict);
        validity
    }

    fn add(&mut self, at: usize, ty: &FieldType, is_strict: bool) {
        match *ty {
            FieldType::Bool => self.0.push((at, Check::Bool)),
            FieldType::Enum(_, number, variants) => {
                self.0.push((at, Check::Variant(number.bytes(), variants.iter().map(|it| it.value).collect())));
            }
            FieldType::Array(element, len) => self.add_each(at, element, len, is_strict),
            FieldType::String(capacity) => {
                self.0.push((at, Check::Length(capacity)));
                let strict = [Check::Unused { capacity, head: 2, stride: 1 }, Check::Text];
                self.0.extend(strict.into_iter().filter(|_| is_strict).map(|check| (at, check)));
            }
            FieldType::Vector(element, capacity) => {
                let (head, stride) = (element.vector_head(), element.bytes());
                self.0.push((at, Check::Length(capacity)));
                self.add_zeroes(at + 2, at + head, is_strict);
                self.0.extend(is_strict.then_some((at, Check::Unused { capacity, head, stride })));
                self.add_each(at + head, element, capacity, is_strict);
            }
            FieldType::Struct(_, fields) => {
                let mut end = at;
                for field in fields {
                    self.add_zeroes(end, at + field.offset, is_strict);
                    self.add(at + field.offset, &field.ty, is_strict);
                    end = at + field.offset + field.ty.bytes();
                }
                self.add_zeroes(end, at + ty.bytes(), is_strict);
            }
            _ => {}
        }
    }

    fn add_zeroes(&mut self, from: usize, to: usize, is_strict: bool) {
        self.0.extend((is_strict && from < to).then(|| (from, Check::Zeroes(to - from))));
    }

    fn add_each(&mut self, at: usize, element: &FieldType, len: usize, is_strict: bool) {
        let each = Self::of(element, is_strict);
        self.0.extend((!each.0.is_empty()).then(|| (at, Check::Each { len, stride: element.bytes(), each })));
    }

    /// # Panics
    /// If the bytes are fewer than the type's.
    #[must_use]
    #[inline]
    pub fn holds_for(&self, bytes: &[u8]) -> bool {
        self.0.iter().all(|(at, check)| check.holds_for(&bytes[*at..]))
    }
}

impl Check {
    /// A length is checked before what depends on it.
    fn holds_for(&self, bytes: &[u8]) -> bool {
        let stored_len = || usize::from(u16::from_le_bytes([bytes[0], bytes[1]]));
        match self {
            Self::Bool => bytes[0] < 2,
            Self::Variant(width, numbers) => {
                numbers.contains(&bytes[..*width].iter().rev().fold(0, |number, byte| number << 8 | u32::from(*byte)))
            }
            Self::Zeroes(len) => is_zero(&bytes[..*len]),
            Self::Each { len, stride, each } => (0..*len).all(|at| each.holds_for(&bytes[at * stride..])),
            Self::Length(capacity) => stored_len() <= *capacity,
            Self::Unused { capacity, head, stride } => {
                is_zero(&bytes[head + stored_len() * stride..head + capacity * stride])
            }
            Self::Text => str::from_utf8(&bytes[2..2 + stored_len()]).is_ok(),
        }
    }
}
