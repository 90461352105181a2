//! Compares two values of one type, as the interpreter does.

use ringfleet_ir::backend::head_bytes;
use ringfleet_ir::program::{Program, Type, TypeId};
use ringfleet_ir::ty::Float;

pub(crate) enum Equality {
    Bytes(usize),
    Float(Float),
    /// Each with its offset.
    Parts(Vec<(usize, Equality)>),
    Array {
        len: usize,
        stride: usize,
        each: Box<Equality>,
    },
    Vector {
        capacity: usize,
        head: usize,
        stride: usize,
        each: Box<Equality>,
    },
}

/// The length of a vector or string.
pub(crate) fn length(bytes: &[u8], capacity: usize) -> usize {
    usize::from(u16::from_le_bytes([bytes[0], bytes[1]])).min(capacity)
}

impl Equality {
    pub(crate) fn of(program: &Program, ty: TypeId) -> Self {
        let of_parts = |first: usize, parts: Vec<TypeId>| {
            let mut end = first;
            let placed = parts.into_iter().map(|part| {
                end += program.bytes(part);
                (end - program.bytes(part), Self::of(program, part))
            });
            Self::Parts([(0, Self::Bytes(first))].into_iter().chain(placed).collect())
        };
        let each = |element| (program.bytes(element), Box::new(Self::of(program, element)));
        let found = match program.types[ty as usize] {
            Type::Float(float) => Self::Float(float),
            Type::Array { element, len } => {
                let (stride, each) = each(element);
                Self::Array { len: len as usize, stride, each }
            }
            Type::Bounded { element, capacity, .. } => {
                let (stride, each) = each(element);
                Self::Vector { capacity: capacity as usize, head: head_bytes(program, ty), stride, each }
            }
            Type::Option(inner) => of_parts(1, vec![inner]),
            _ => of_parts(0, program.parts(ty).unwrap_or_default()),
        };
        if found.is_bytes() || program.bytes(ty) == 0 { Self::Bytes(program.bytes(ty)) } else { found }
    }

    fn is_bytes(&self) -> bool {
        match self {
            Self::Bytes(_) => true,
            Self::Parts(parts) => parts.iter().all(|(_, part)| part.is_bytes()),
            Self::Array { each, .. } => each.is_bytes(),
            Self::Float(_) | Self::Vector { .. } => false,
        }
    }

    pub(crate) fn holds(&self, a: &[u8], b: &[u8]) -> bool {
        let all = |each: &Self, first: usize, len: usize, stride: usize| {
            (0..len).map(|at| first + at * stride).all(|at| each.holds(&a[at..], &b[at..]))
        };
        match self {
            Self::Bytes(len) => a[..*len] == b[..*len],
            Self::Float(Float::F32) => {
                a.first_chunk().copied().map(f32::from_le_bytes) == b.first_chunk().copied().map(f32::from_le_bytes)
            }
            Self::Float(Float::F64) => {
                a.first_chunk().copied().map(f64::from_le_bytes) == b.first_chunk().copied().map(f64::from_le_bytes)
            }
            Self::Parts(parts) => parts.iter().all(|(at, part)| part.holds(&a[*at..], &b[*at..])),
            Self::Array { len, stride, each } => all(each, 0, *len, *stride),
            Self::Vector { capacity, head, stride, each } => {
                let len = length(a, *capacity);
                len == length(b, *capacity) && all(each, *head, len, *stride)
            }
        }
    }
}
