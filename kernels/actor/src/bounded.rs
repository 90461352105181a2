//! Strings and vectors with a fixed capacity, for states and messages.
//!
//! Both start with a little-endian `u16` length, and keep their unused capacity zero.

mod string;
mod vector;

pub use string::BoundedString;
pub use vector::BoundedVec;

/// A string or slice that exceeds the capacity it was to be stored in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a length of {len} exceeds the capacity of {capacity}")]
pub struct CapacityError {
    /// Its length: bytes of a string, elements of a slice.
    pub len: usize,
    /// The capacity.
    pub capacity: usize,
}

/// The receivers of `is_empty`, `contains` and the other methods that only read a string or vector in a handler.
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "in a handler, this is a method of `BoundedVec` or `BoundedString`, not of `{Self}`",
    label = "arrays have `len`, indexing, `==` and `for` loops"
)]
pub trait Bounded {
    /// The string or vector behind any references.
    type Value;
    /// The value.
    fn value(&self) -> &Self::Value;
}

#[diagnostic::do_not_recommend]
impl<T: Bounded> Bounded for &T {
    type Value = T::Value;
    #[inline(always)]
    fn value(&self) -> &T::Value {
        T::value(self)
    }
}

#[diagnostic::do_not_recommend]
impl<T: Bounded> Bounded for &mut T {
    type Value = T::Value;
    #[inline(always)]
    fn value(&self) -> &T::Value {
        T::value(self)
    }
}
