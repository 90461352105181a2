//! [`BoundedString`].
#![allow(unsafe_code, reason = "implements the traits that describe its bytes")]

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::str::FromStr;

use bytemuck::{Pod, Zeroable};

use super::{Bounded, CapacityError};
use crate::fault::Fault;
use crate::ops::{Compared, Ordered};
use crate::plain::{FieldType, Part, Plain, is_zero};

/// UTF-8 text of at most `N` bytes. It takes `N + 2` bytes.
///
/// ```
/// use ringfleet_actor::BoundedString;
///
/// let city: BoundedString<8> = "Portland".parse().unwrap();
/// assert_eq!(city, "Portland");
/// assert!("Sacramento".parse::<BoundedString<8>>().is_err());
/// assert_eq!(BoundedString::<2>::truncating("Zürich"), "Z");
/// ```
#[derive(Clone, Copy)]
#[repr(C)]
pub struct BoundedString<const N: usize> {
    len: [u8; 2],
    bytes: [u8; N],
}

impl<const N: usize> BoundedString<N> {
    /// An empty string.
    #[must_use]
    #[inline]
    pub const fn new() -> Self {
        const { assert!(N <= u16::MAX as usize, "a `BoundedString` holds at most 65535 bytes") };
        Self { len: [0; 2], bytes: [0; N] }
    }

    /// The string with this text, for constants and tests.
    ///
    /// # Panics
    /// If the text does not fit. In a constant or a handler that is a compile error.
    #[must_use]
    pub const fn literal(text: &str) -> Self {
        assert!(text.len() <= N, "the text exceeds the capacity of this `BoundedString`");
        let mut string = Self::new();
        string.bytes.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
        string.len = (text.len() as u16).to_le_bytes();
        string
    }

    /// As many whole characters of `text` as fit.
    #[must_use]
    pub fn truncating(text: &str) -> Self {
        Self::literal(&text[..text.floor_char_boundary(N)])
    }

    /// The length in bytes.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        usize::from(u16::from_le_bytes(self.len)).min(N)
    }

    /// Whether it has no text.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether it has no room for another byte.
    #[must_use]
    #[inline]
    pub fn is_full(&self) -> bool {
        self.len() == N
    }

    /// The most bytes that it can hold.
    #[must_use]
    #[inline]
    pub const fn capacity(&self) -> usize {
        N
    }

    /// The text.
    #[must_use]
    #[inline]
    pub fn as_str(&self) -> &str {
        // A state is not checked for UTF-8 on every message, so this cannot assume it.
        std::str::from_utf8(self.as_bytes()).unwrap_or_default()
    }

    /// The bytes of the text.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len()]
    }

    /// Appends text.
    ///
    /// # Errors
    /// [`Fault::OutOfBounds`] if it does not fit. The string is then unchanged, and in a handler the actor fails.
    #[inline]
    pub fn push_str(&mut self, text: &str) -> Result<(), Fault> {
        let (start, end) = (self.len(), self.len() + text.len());
        self.bytes.get_mut(start..end).ok_or(Fault::OutOfBounds)?.copy_from_slice(text.as_bytes());
        self.len = (end as u16).to_le_bytes();
        Ok(())
    }

    /// Removes all text.
    #[inline]
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn as_slice(&self) -> &[u8] {
        self.as_bytes()
    }

    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn has_part(&self, part: &str) -> bool {
        self.as_str().contains(part)
    }

    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn has_prefix(&self, prefix: &str) -> bool {
        self.as_bytes().starts_with(prefix.as_bytes())
    }

    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn has_suffix(&self, suffix: &str) -> bool {
        self.as_bytes().ends_with(suffix.as_bytes())
    }
}

// SAFETY: it consists of byte arrays, and zeroes are the empty string.
unsafe impl<const N: usize> Zeroable for BoundedString<N> {}

/// The bytes of a [`BoundedString`].
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[repr(transparent)]
pub struct RawString<const N: usize>(BoundedString<N>);

// SAFETY: as for the string.
unsafe impl<const N: usize> Zeroable for RawString<N> {}
// SAFETY: it consists of byte arrays.
unsafe impl<const N: usize> Pod for RawString<N> {}

// SAFETY: `RawString` is a transparent wrapper, and no method relies on the bits for memory safety.
unsafe impl<const N: usize> Plain for BoundedString<N> {
    const TYPE: FieldType = FieldType::String(N);
    type Raw = RawString<N>;
    type Head = [u8; 2];
    #[inline(always)]
    fn valid(bits: &RawString<N>) -> bool {
        usize::from(u16::from_le_bytes(bits.0.len)) <= N
    }
    #[inline]
    fn well_formed(RawString(string): &RawString<N>) -> bool {
        is_zero(&string.bytes[string.len()..]) && std::str::from_utf8(string.as_bytes()).is_ok()
    }
}

impl<const N: usize> Part for BoundedString<N> {}

impl<const N: usize> Bounded for BoundedString<N> {
    type Value = Self;
    #[inline(always)]
    fn value(&self) -> &Self {
        self
    }
}

impl<const N: usize> Compared for BoundedString<N> {
    #[inline]
    fn same(&self, other: &Self) -> bool {
        self == other
    }
}

impl<const N: usize> Ordered for BoundedString<N> {}

impl<const N: usize> Default for BoundedString<N> {
    fn default() -> Self {
        Self::new()
    }
}

impl<const N: usize> Deref for BoundedString<N> {
    type Target = str;
    #[inline]
    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl<const N: usize> AsRef<str> for BoundedString<N> {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

impl<const N: usize> TryFrom<&str> for BoundedString<N> {
    type Error = CapacityError;
    fn try_from(text: &str) -> Result<Self, CapacityError> {
        if text.len() <= N { Ok(Self::literal(text)) } else { Err(CapacityError { len: text.len(), capacity: N }) }
    }
}

impl<const N: usize> FromStr for BoundedString<N> {
    type Err = CapacityError;
    fn from_str(text: &str) -> Result<Self, CapacityError> {
        text.try_into()
    }
}

impl<const N: usize> fmt::Display for BoundedString<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.as_str(), f)
    }
}

impl<const N: usize> fmt::Debug for BoundedString<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl<const N: usize> Hash for BoundedString<N> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

macro_rules! comparisons {
    ($($left:ty, $right:ty;)*) => { $(
        impl<const N: usize> PartialEq<$right> for $left {
            #[inline]
            fn eq(&self, other: &$right) -> bool { self.as_bytes() == other.as_bytes() }
        }
        #[allow(clippy::non_canonical_partial_ord_impl, reason = "one definition for every pair of types")]
        impl<const N: usize> PartialOrd<$right> for $left {
            #[inline]
            fn partial_cmp(&self, other: &$right) -> Option<Ordering> { Some(self.as_bytes().cmp(other.as_bytes())) }
        }
    )* };
}

comparisons! {
    BoundedString<N>, BoundedString<N>;
    BoundedString<N>, str;
    BoundedString<N>, &str;
    str, BoundedString<N>;
    &str, BoundedString<N>;
}

impl<const N: usize> Eq for BoundedString<N> {}

impl<const N: usize> Ord for BoundedString<N> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}
