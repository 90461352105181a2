//! Which bytes are a value of a type.

use crate::bounded::stored_len;
use crate::program::{Program, Type, TypeId};

/// How much of a value is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strictness {
    /// What safe access needs: `bool`s, enums and lengths. A state is checked for this before each handler.
    Safe,
    /// Also that text is UTF-8, and that padding and unused capacity are zero. A message is checked for this.
    Canonical,
}

/// Whether bytes of the right length are a value.
pub(crate) fn valid(program: &Program, ty: TypeId, bytes: &[u8], strictness: Strictness) -> bool {
    let is_zero = |bytes: &[u8]| strictness == Strictness::Safe || bytes.iter().all(|byte| *byte == 0);
    let all = |element: TypeId, bytes: &[u8]| {
        let size = program.bytes(element);
        size == 0 || bytes.chunks(size).all(|bytes| valid(program, element, bytes, strictness))
    };
    match &program.types[ty as usize] {
        Type::Bool => bytes[0] < 2,
        Type::Int(_) | Type::Float(_) => true,
        Type::Enum { variants, .. } => {
            let mut word = [0; 4];
            word[..bytes.len()].copy_from_slice(bytes);
            variants.binary_search_by_key(&u32::from_le_bytes(word), |variant| variant.value).is_ok()
        }
        Type::Array { element, .. } => all(*element, bytes),
        Type::Bounded { element, is_text, .. } => program.bounded(ty).is_some_and(|layout| {
            stored_len(bytes) <= layout.capacity
                && is_zero(&bytes[2..layout.head])
                && is_zero(&bytes[layout.offset(layout.len(bytes))..])
                && match is_text {
                    true => strictness == Strictness::Safe || std::str::from_utf8(layout.used(bytes)).is_ok(),
                    false => all(*element, &bytes[layout.head..]),
                }
        }),
        Type::Option(inner) => bytes[0] < 2 && valid(program, *inner, &bytes[1..], strictness),
        whole @ (Type::Tuple(_) | Type::Struct { .. }) => {
            let mut rest = bytes;
            program.parts(ty).unwrap_or_default().into_iter().enumerate().all(|(at, part)| {
                let (own, behind) = rest.split_at(program.bytes(part));
                rest = behind;
                let is_padding = matches!(whole, Type::Struct { fields, .. } if fields[at].name.is_empty());
                (!is_padding || is_zero(own)) && valid(program, part, own, strictness)
            })
        }
    }
}
