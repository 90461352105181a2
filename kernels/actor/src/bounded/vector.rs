//! [`BoundedVec`].
#![allow(unsafe_code, reason = "implements the traits that describe its bytes")]

use std::fmt;
use std::hash::{Hash, Hasher};
use std::mem::MaybeUninit;
use std::ops::{Deref, DerefMut};

use bytemuck::{Pod, Zeroable};

use super::{Bounded, CapacityError};
use crate::fault::Fault;
use crate::ops::Compared;
use crate::plain::{FieldType, Part, Plain, is_zero};

/// A vector of at most `N` elements. It always takes room for `N`, plus 2 bytes rounded up to the alignment of `T`.
///
/// Where a method returns a [`Fault`] it has changed nothing. In a handler, write the call without `?`: a fault fails the actor.
///
/// ```
/// use ringfleet_actor::BoundedVec;
///
/// let mut prices = BoundedVec::<u32, 3>::from([7, 9]);
/// prices.insert(0, 5).unwrap();
/// assert_eq!(prices[..], [5, 7, 9]);
/// assert!(!prices.try_push(11));
/// ```
#[derive(Clone, Copy)]
#[repr(C)]
pub struct BoundedVec<T: Plain, const N: usize> {
    head: T::Head,
    items: [T; N],
}

#[inline(always)]
fn stored_len(head: &impl Pod) -> usize {
    let bytes = bytemuck::bytes_of(head);
    u16::from_le_bytes([bytes[0], bytes[1]]).into()
}

impl<T: Plain, const N: usize> BoundedVec<T, N> {
    /// An empty vector.
    #[must_use]
    #[inline]
    pub const fn new() -> Self {
        const { assert!(N <= u16::MAX as usize, "a `BoundedVec` holds at most 65535 elements") };
        // SAFETY: zeroes are a value of the head and of all plain data.
        unsafe { std::mem::zeroed() }
    }

    /// The number of elements.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        stored_len(&self.head).min(N)
    }

    #[inline]
    fn set_len(&mut self, len: usize) {
        bytemuck::bytes_of_mut(&mut self.head)[..2].copy_from_slice(&(len as u16).to_le_bytes());
    }

    /// Whether it has no elements.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether it has no room for another element.
    #[must_use]
    #[inline]
    pub fn is_full(&self) -> bool {
        self.len() == N
    }

    /// The most elements that it can hold.
    #[must_use]
    #[inline]
    pub const fn capacity(&self) -> usize {
        N
    }

    /// The elements.
    #[must_use]
    #[inline]
    pub fn as_slice(&self) -> &[T] {
        &self.items[..self.len()]
    }

    /// The elements.
    #[inline]
    pub fn as_mut_slice(&mut self) -> &mut [T] {
        let len = self.len();
        &mut self.items[..len]
    }

    /// Appends an element.
    ///
    /// # Errors
    /// [`Fault::OutOfBounds`] if the vector is full.
    #[inline]
    pub fn push(&mut self, value: T) -> Result<(), Fault> {
        if self.try_push(value) { Ok(()) } else { Err(Fault::OutOfBounds) }
    }

    /// Appends an element if there is room, and returns whether there was.
    #[inline]
    pub fn try_push(&mut self, value: T) -> bool {
        let len = self.len();
        let Some(free) = self.items.get_mut(len) else { return false };
        *free = value;
        self.set_len(len + 1);
        true
    }

    /// Removes and returns the last element.
    #[inline]
    pub fn pop(&mut self) -> Option<T> {
        let last = *self.as_slice().last()?;
        self.truncate(self.len() - 1);
        Some(last)
    }

    /// Inserts an element before `index`.
    ///
    /// # Errors
    /// [`Fault::OutOfBounds`] if the vector is full or `index` exceeds its length.
    #[inline]
    pub fn insert(&mut self, index: usize, value: T) -> Result<(), Fault> {
        let len = self.len();
        if index > len || len == N {
            return Err(Fault::OutOfBounds);
        }
        self.items.copy_within(index..len, index + 1);
        self.items[index] = value;
        self.set_len(len + 1);
        Ok(())
    }

    /// Removes and returns an element. The others keep their order.
    ///
    /// # Errors
    /// [`Fault::OutOfBounds`] if there is none at `index`.
    #[inline]
    pub fn remove(&mut self, index: usize) -> Result<T, Fault> {
        let (len, value) = (self.len(), self.copy_of(index).ok_or(Fault::OutOfBounds)?);
        self.items.copy_within(index + 1..len, index);
        self.truncate(len - 1);
        Ok(value)
    }

    /// Removes and returns an element. The last one takes its place.
    ///
    /// # Errors
    /// [`Fault::OutOfBounds`] if there is none at `index`.
    #[inline]
    pub fn swap_remove(&mut self, index: usize) -> Result<T, Fault> {
        let (len, value) = (self.len(), self.copy_of(index).ok_or(Fault::OutOfBounds)?);
        self.items[index] = self.items[len - 1];
        self.truncate(len - 1);
        Ok(value)
    }

    /// Keeps at most the first `len` elements.
    #[inline]
    pub fn truncate(&mut self, len: usize) {
        if len < self.len() {
            self.as_mut_slice()[len..].fill(T::zeroed());
            self.set_len(len);
        }
    }

    /// Removes all elements.
    #[inline]
    pub fn clear(&mut self) {
        self.truncate(0);
    }

    /// Keeps the elements for which `keep` is true, in order.
    pub fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        let mut kept = 0;
        for at in 0..self.len() {
            if keep(&self.items[at]) {
                self.items[kept] = self.items[at];
                kept += 1;
            }
        }
        self.truncate(kept);
    }

    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn copy_of(&self, index: usize) -> Option<T> {
        self.as_slice().get(index).copied()
    }

    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn copy_of_first(&self) -> Option<T> {
        self.copy_of(0)
    }

    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn copy_of_last(&self) -> Option<T> {
        self.as_slice().last().copied()
    }

    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn has_part(&self, value: &T) -> bool {
        self.iter().any(|element| element.same(value))
    }
}

// SAFETY: zeroes are the empty vector.
unsafe impl<T: Plain, const N: usize> Zeroable for BoundedVec<T, N> {}

/// The bytes of a [`BoundedVec`].
#[doc(hidden)]
#[derive(Clone, Copy)]
#[repr(C)]
pub struct RawVec<Head, Raw, const N: usize> {
    head: Head,
    items: [Raw; N],
}

impl<Head, Raw, const N: usize> RawVec<Head, Raw, N> {
    const IS_DENSE: () = assert!(size_of::<Self>() == size_of::<Head>() + N * size_of::<Raw>());
}

// SAFETY: both fields are `Pod`.
unsafe impl<Head: Pod, Raw: Pod, const N: usize> Zeroable for RawVec<Head, Raw, N> {}
// SAFETY: both fields are `Pod`. The type is only named as the `Raw` below, where the head is a multiple of the elements' alignment.
unsafe impl<Head: Pod, Raw: Pod, const N: usize> Pod for RawVec<Head, Raw, N> {}

// SAFETY: `RawVec` has the same layout. `valid` checks all `N` elements, and the only padding is inside them.
unsafe impl<T: Plain, const N: usize> Plain for BoundedVec<T, N> {
    const TYPE: FieldType = {
        let () = RawVec::<T::Head, T::Raw, N>::IS_DENSE;
        FieldType::Vector(&T::TYPE, N)
    };
    type Raw = RawVec<T::Head, T::Raw, N>;
    type Head = T::Head;
    #[inline(always)]
    fn valid(bits: &Self::Raw) -> bool {
        stored_len(&bits.head) <= N && <[T; N]>::valid(&bits.items)
    }
    #[inline]
    fn well_formed(bits: &Self::Raw) -> bool {
        let (used, unused) = bits.items.split_at(stored_len(&bits.head).min(N));
        is_zero(&bytemuck::bytes_of(&bits.head)[2..])
            && is_zero(bytemuck::cast_slice(unused))
            && used.iter().all(T::well_formed)
    }
    #[inline(always)]
    fn clear_padding(bytes: &mut [MaybeUninit<u8>]) {
        <[T; N]>::clear_padding_at(bytes, size_of::<T::Head>());
    }
    fn push_combiners(externals: &mut ringfleet_ir::Externals) {
        T::push_combiners(externals);
    }
}

impl<T: Plain, const N: usize> Part for BoundedVec<T, N> {}

impl<T: Plain, const N: usize> Bounded for BoundedVec<T, N> {
    type Value = Self;
    #[inline(always)]
    fn value(&self) -> &Self {
        self
    }
}

impl<T: Plain, const N: usize> Compared for BoundedVec<T, N> {
    #[inline]
    fn same(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().zip(other).all(|(a, b)| a.same(b))
    }
}

impl<T: Plain, const N: usize> Default for BoundedVec<T, N> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Plain, const N: usize> Deref for BoundedVec<T, N> {
    type Target = [T];
    #[inline]
    fn deref(&self) -> &[T] {
        self.as_slice()
    }
}

impl<T: Plain, const N: usize> DerefMut for BoundedVec<T, N> {
    #[inline]
    fn deref_mut(&mut self) -> &mut [T] {
        self.as_mut_slice()
    }
}

impl<T: Plain, const N: usize> TryFrom<&[T]> for BoundedVec<T, N> {
    type Error = CapacityError;
    fn try_from(elements: &[T]) -> Result<Self, CapacityError> {
        let (mut vector, len) = (Self::new(), elements.len());
        vector.items.get_mut(..len).ok_or(CapacityError { len, capacity: N })?.copy_from_slice(elements);
        vector.set_len(len);
        Ok(vector)
    }
}

impl<T: Plain, const N: usize, const M: usize> From<[T; M]> for BoundedVec<T, N> {
    fn from(elements: [T; M]) -> Self {
        const { assert!(M <= N, "the array exceeds the capacity of this `BoundedVec`") };
        Self::try_from(&elements[..]).unwrap_or_default()
    }
}

impl<T: Plain, const N: usize> IntoIterator for BoundedVec<T, N> {
    type Item = T;
    type IntoIter = std::iter::Take<std::array::IntoIter<T, N>>;
    #[inline]
    fn into_iter(self) -> Self::IntoIter {
        self.items.into_iter().take(self.len())
    }
}

impl<'a, T: Plain, const N: usize> IntoIterator for &'a BoundedVec<T, N> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, T: Plain, const N: usize> IntoIterator for &'a mut BoundedVec<T, N> {
    type Item = &'a mut T;
    type IntoIter = std::slice::IterMut<'a, T>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

impl<T: Plain + fmt::Debug, const N: usize> fmt::Debug for BoundedVec<T, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_slice().fmt(f)
    }
}

impl<T: Plain + PartialEq, const N: usize> PartialEq for BoundedVec<T, N> {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl<T: Plain + Eq, const N: usize> Eq for BoundedVec<T, N> {}

impl<T: Plain + Hash, const N: usize> Hash for BoundedVec<T, N> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_slice().hash(state);
    }
}
