//! Bounded strings and vectors: their methods in handlers, and their bytes.
//!
//! Both start with a little-endian `u16` length. Padding and unused capacity are zero, so a value has exactly one representation.

use std::cmp::Ordering;

use crate::fault;
use crate::program::BoundedOp;

/// The type of a method's parameter or result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `()`
    Unit,
    /// `bool`
    Bool,
    /// `usize`
    Index,
    /// An element.
    Element,
    /// An `Option` of an element.
    Optional,
    /// A reference to an element; for a string, any string.
    Part,
}

/// A method of strings, vectors or both. `len` is also a method of arrays, and is not listed.
#[derive(Clone, Copy, Debug)]
pub struct Method {
    /// Its name.
    pub name: &'static str,
    /// Its parameters.
    pub params: &'static [Kind],
    /// Its result.
    pub gives: Kind,
    /// Whether it changes the receiver.
    pub mutates: bool,
    /// Whether it can fault. The native method then returns a `Result`.
    pub faults: bool,
}

/// The method of this name.
#[must_use]
pub fn method(name: &str) -> Option<Method> {
    use Kind::{Bool, Element, Index, Optional, Part, Unit};
    const fn reads(name: &'static str, params: &'static [Kind], gives: Kind) -> Method {
        Method { name, params, gives, mutates: false, faults: false }
    }
    const fn writes(name: &'static str, params: &'static [Kind], gives: Kind) -> Method {
        Method { name, params, gives, mutates: true, faults: false }
    }
    const fn checked(name: &'static str, params: &'static [Kind], gives: Kind) -> Method {
        Method { name, params, gives, mutates: true, faults: true }
    }
    const METHODS: &[Method] = &[
        reads("is_empty", &[], Bool),
        reads("is_full", &[], Bool),
        reads("capacity", &[], Index),
        reads("get", &[Index], Optional),
        reads("first", &[], Optional),
        reads("last", &[], Optional),
        reads("contains", &[Part], Bool),
        reads("starts_with", &[Part], Bool),
        reads("ends_with", &[Part], Bool),
        writes("try_push", &[Element], Bool),
        writes("pop", &[], Optional),
        writes("truncate", &[Index], Unit),
        writes("clear", &[], Unit),
        checked("push", &[Element], Unit),
        checked("push_str", &[Part], Unit),
        checked("insert", &[Index, Element], Unit),
        checked("remove", &[Index], Element),
        checked("swap_remove", &[Index], Element),
    ];
    METHODS.iter().copied().find(|method| method.name == name)
}

/// Where the parts of a string or vector lie.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    /// Bytes before the first element.
    pub head: usize,
    /// Bytes of an element.
    pub element: usize,
    pub capacity: usize,
}

/// The length that a string or vector claims.
pub(crate) fn stored_len(bytes: &[u8]) -> usize {
    u16::from_le_bytes([bytes[0], bytes[1]]).into()
}

impl Layout {
    pub fn len(self, bytes: &[u8]) -> usize {
        stored_len(bytes).min(self.capacity)
    }

    pub fn offset(self, index: usize) -> usize {
        self.head + index * self.element
    }

    /// The bytes of the elements in use.
    pub fn used(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.head..self.offset(self.len(bytes))]
    }

    /// Applies an operation that changes the value. `data` is the inserted element or the appended text.
    pub fn edit(self, bytes: &mut [u8], op: BoundedOp, index: usize, data: &[u8]) -> Result<(), u32> {
        let len = self.len(bytes);
        let mut used = self.used(bytes).to_vec();
        let at = index.min(len) * self.element;
        match op {
            BoundedOp::Insert if index <= len => drop(used.splice(at..at, data.iter().copied())),
            BoundedOp::Remove if index < len => drop(used.drain(at..at + self.element)),
            BoundedOp::Truncate => used.truncate(at),
            BoundedOp::Append => used.extend_from_slice(data),
            _ => return Err(fault::OUT_OF_BOUNDS),
        }
        let len = used.len() / self.element;
        if len > self.capacity {
            return Err(fault::OUT_OF_BOUNDS);
        }
        used.resize(self.capacity * self.element, 0);
        bytes[..2].copy_from_slice(&(len as u16).to_le_bytes());
        bytes[self.head..].copy_from_slice(&used);
        Ok(())
    }
}

/// Applies an operation that reads two strings. The result is a `bool`, or an `i8` for a comparison.
pub(crate) fn query_text(op: BoundedOp, text: &[u8], other: &[u8]) -> u8 {
    match op {
        BoundedOp::StartsWith => text.starts_with(other).into(),
        BoundedOp::EndsWith => text.ends_with(other).into(),
        BoundedOp::Contains => (0..=text.len()).any(|at| text[at..].starts_with(other)).into(),
        _ => match text.cmp(other) {
            Ordering::Less => u8::MAX,
            Ordering::Equal => 0,
            Ordering::Greater => 1,
        },
    }
}
