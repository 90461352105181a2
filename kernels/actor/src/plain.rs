//! Fixed-size plain data, of which states and messages consist.
#![allow(unsafe_code, reason = "converts between values and their bytes")]

use std::fmt;
use std::mem::MaybeUninit;

use bytemuck::{Pod, Zeroable};
use ringfleet_ir::Externals;

use crate::ops::Compared;

/// Fixed-size data without pointers: integers, floats, `bool`, bounded strings and vectors, arrays, and structs and enums with `#[plain]`
/// or `#[message]`. All zeroes are a value.
///
/// Structs are laid out as in C. Padding is always zero in messages and stored states, so every device sees the same bytes.
///
/// A message that nested structs make too long is a compile error:
///
/// ```compile_fail,E0080
/// use ringfleet_actor::prelude::*;
/// #[plain]
/// pub struct Half { pub a: [u64; 32] }
/// #[message]
/// pub struct Long { pub a: Half, pub b: Half, pub c: u64 }
/// ```
///
/// # Safety
/// Only the macros implement it. `Raw` has the size and alignment of `Self`, `valid` accepts only values of `Self`, `TYPE` is its true
/// layout, and `clear_padding` zeroes all padding and writes nothing else.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not plain data",
    label = "not a number, `bool`, `BoundedString`, `BoundedVec`, `ReplyTo`, array or `#[plain]` type",
    note = "add `#[plain]` to your own struct or enum; to keep a sender's address, store the `ReplyTo` from `ctx.defer_reply()`"
)]
pub unsafe trait Plain: Copy + Zeroable + Compared {
    /// The type's runtime description.
    const TYPE: FieldType;

    /// The value with these bytes.
    ///
    /// Returns `None` for a wrong length, a `bool` or enum out of range, a length beyond a capacity, invalid UTF-8, or a nonzero byte in
    /// padding or unused capacity.
    #[must_use]
    #[inline(always)]
    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let raw: Self::Raw = bytemuck::try_pod_read_unaligned(bytes).ok()?;
        // SAFETY: `Raw` has the size of `Self`, and `valid` has accepted the bits.
        (Self::valid(&raw) && Self::well_formed(&raw)).then(|| unsafe { std::mem::transmute_copy(&raw) })
    }

    /// Whether it contains padding.
    #[doc(hidden)]
    const PADDED: bool = Self::TYPE.padding_bytes() > 0;

    /// Whether some bit patterns are not valid.
    #[doc(hidden)]
    const CHECKED: bool = Self::TYPE.is_checked();

    /// A type of the same size and alignment for which every bit pattern is a value.
    #[doc(hidden)]
    type Raw: Pod;

    /// The bytes before the first element of a vector of this type: 2, or its alignment if that is greater.
    #[doc(hidden)]
    type Head: Pod;

    /// The bits of the value, with zeroes for padding.
    #[doc(hidden)]
    #[must_use]
    #[inline(always)]
    fn raw(self) -> Self::Raw {
        let mut raw = MaybeUninit::<Self::Raw>::uninit();
        // SAFETY: `Raw` has the size and alignment of `Self`. After the write only padding is uninitialised, and that is then zeroed.
        unsafe {
            raw.as_mut_ptr().cast::<Self>().write(self);
            Self::clear_padding_at(std::slice::from_raw_parts_mut(raw.as_mut_ptr().cast(), size_of::<Self>()), 0);
            raw.assume_init()
        }
    }

    /// Whether these bits are safe to use: every `bool`, enum and length is in range.
    #[doc(hidden)]
    #[must_use]
    fn valid(bits: &Self::Raw) -> bool;

    /// Whether valid bits also have UTF-8 in their strings, and zeroes in padding and unused capacity.
    #[doc(hidden)]
    #[must_use]
    #[inline(always)]
    fn well_formed(_bits: &Self::Raw) -> bool {
        true
    }

    /// Zeroes the padding in the bytes of a value.
    #[doc(hidden)]
    #[inline(always)]
    fn clear_padding(_bytes: &mut [MaybeUninit<u8>]) {}

    /// Notes the message types in it, itself included.
    #[doc(hidden)]
    #[inline]
    fn push_combiners(_externals: &mut Externals) {}

    // Generated code reaches a field only through this trait, so that a field that is not plain gives one error.
    #[doc(hidden)]
    #[inline(always)]
    fn valid_at(bytes: &[u8], at: usize) -> bool {
        !Self::CHECKED || Self::valid(bytemuck::from_bytes(&bytes[at..at + size_of::<Self>()]))
    }

    #[doc(hidden)]
    #[inline(always)]
    fn well_formed_at(bytes: &[u8], at: usize) -> bool {
        !(Self::CHECKED || Self::PADDED) || Self::well_formed(bytemuck::from_bytes(&bytes[at..at + size_of::<Self>()]))
    }

    #[doc(hidden)]
    #[inline(always)]
    fn clear_padding_at(bytes: &mut [MaybeUninit<u8>], at: usize) {
        if Self::PADDED {
            Self::clear_padding(&mut bytes[at..at + size_of::<Self>()]);
        }
    }

    #[doc(hidden)]
    #[inline(always)]
    fn same_as(&self, other: &Self) -> bool {
        self.same(other)
    }

    /// The value as it is stored: a float that is a NaN becomes the positive quiet one without payload.
    #[doc(hidden)]
    #[must_use]
    #[inline(always)]
    fn canonical(self) -> Self {
        self
    }
}

/// Plain data that is no array: the parts that arrays and tuples in handlers are made of.
#[doc(hidden)]
pub trait Part: Plain {}

/// For generated code: an alignment, as a type.
#[doc(hidden)]
#[derive(Debug)]
pub struct Align<const BYTES: usize>;

/// For generated code: the [`Plain::Head`] of types with an alignment.
#[doc(hidden)]
pub trait Aligned {
    /// See [`Plain::Head`].
    type Head: Pod;
}

macro_rules! alignments {
    ($($align:literal => $head:literal),*) => { $(impl Aligned for Align<$align> { type Head = [u8; $head]; })* };
}

alignments!(1 => 2, 2 => 2, 4 => 4, 8 => 8, 16 => 16);

/// The bytes of a value, in place, unless it has padding.
#[inline(always)]
pub(crate) fn unpadded_bytes<T: Plain>(value: &T) -> Option<&[u8]> {
    // SAFETY: without padding, every byte of a value is initialised.
    (!T::PADDED).then(|| unsafe { std::slice::from_raw_parts(std::ptr::from_ref(value).cast(), size_of::<T>()) })
}

#[inline]
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    // Without an early exit, this vectorises.
    bytes.iter().fold(0, |any, byte| any | byte) == 0
}

/// For generated code: whether the gaps between the fields of a struct are zero.
#[doc(hidden)]
#[must_use]
#[inline(always)]
pub fn gaps_are_zero(bytes: &[u8], gaps: &[(usize, usize)]) -> bool {
    gaps.iter().all(|&(from, to)| from == to || is_zero(&bytes[from..to]))
}

/// For generated code: zeroes the gaps between the fields of a struct.
#[doc(hidden)]
#[inline(always)]
pub fn clear_gaps(bytes: &mut [MaybeUninit<u8>], gaps: &[(usize, usize)]) {
    for &(from, to) in gaps {
        bytes[from..to].fill(MaybeUninit::new(0));
    }
}

/// The runtime description of a field's type. Tools use it to convert messages from text, and builds compare its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldType {
    /// `u8`
    U8,
    /// `u16`
    U16,
    /// `u32`
    U32,
    /// `u64`
    U64,
    /// `u128`
    U128,
    /// `i8`
    I8,
    /// `i16`
    I16,
    /// `i32`
    I32,
    /// `i64`
    I64,
    /// `i128`
    I128,
    /// `f32`
    F32,
    /// `f64`
    F64,
    /// `[element; length]`
    Array(&'static FieldType, usize),
    /// A struct, with its name and fields in the order of their offsets.
    Struct(&'static str, &'static [FieldDescriptor]),
    /// An enum: its name, its representation (`u8`, `u16` or `u32`), and its variants in source order.
    Enum(&'static str, &'static FieldType, &'static [VariantDescriptor]),
    /// `bool`
    Bool,
    /// `BoundedString<capacity>`
    String(usize),
    /// `BoundedVec<element, capacity>`
    Vector(&'static FieldType, usize),
}

/// A variant of an enum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VariantDescriptor {
    /// Its name in the source text.
    pub name: &'static str,
    /// Its discriminant.
    pub value: u32,
}

/// One field of a message, a state or a nested struct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldDescriptor {
    /// Its name in the source text.
    pub name: &'static str,
    /// Its type.
    pub ty: FieldType,
    /// Where it starts within its struct, in bytes.
    pub offset: usize,
}

impl FieldType {
    /// The size of a value in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        match self {
            FieldType::U8 | FieldType::I8 | FieldType::Bool => 1,
            FieldType::U16 | FieldType::I16 => 2,
            FieldType::U32 | FieldType::I32 | FieldType::F32 => 4,
            FieldType::U64 | FieldType::I64 | FieldType::F64 => 8,
            FieldType::U128 | FieldType::I128 => 16,
            FieldType::Array(element, len) => element.bytes() * *len,
            FieldType::Struct(_, fields) => match fields.last() {
                Some(last) => (last.offset + last.ty.bytes()).next_multiple_of(self.align()),
                None => 0,
            },
            FieldType::Enum(_, number, _) => number.bytes(),
            FieldType::String(capacity) => 2 + *capacity,
            FieldType::Vector(element, capacity) => element.vector_head() + element.bytes() * *capacity,
        }
    }

    /// The offset of the first element in a vector of this type.
    #[must_use]
    pub const fn vector_head(&self) -> usize {
        let align = self.align();
        if align > 2 { align } else { 2 }
    }

    pub(crate) const fn align(&self) -> usize {
        match self {
            FieldType::Array(element, _) | FieldType::Vector(element, _) => element.align(),
            FieldType::String(_) => 1,
            FieldType::Struct(_, fields) => {
                let (mut most, mut at) = (1, 0);
                while at < fields.len() {
                    let align = fields[at].ty.align();
                    most = if align > most { align } else { most };
                    at += 1;
                }
                most
            }
            _ => self.bytes(),
        }
    }

    /// The bytes of padding in the structs that it contains.
    pub(crate) const fn padding_bytes(&self) -> usize {
        match self {
            FieldType::Array(element, len) | FieldType::Vector(element, len) => element.padding_bytes() * *len,
            FieldType::Struct(_, fields) => {
                let (mut padding, mut at) = (self.bytes(), 0);
                while at < fields.len() {
                    padding -= fields[at].ty.bytes() - fields[at].ty.padding_bytes();
                    at += 1;
                }
                padding
            }
            _ => 0,
        }
    }

    const fn is_checked(&self) -> bool {
        match self {
            FieldType::Bool | FieldType::Enum(..) | FieldType::String(_) | FieldType::Vector(..) => true,
            FieldType::Array(element, _) => element.is_checked(),
            FieldType::Struct(_, fields) => {
                let mut at = 0;
                while at < fields.len() && !fields[at].ty.is_checked() {
                    at += 1;
                }
                at < fields.len()
            }
            _ => false,
        }
    }

    const fn hash(&self, hash: u64) -> u64 {
        match self {
            FieldType::U8 => fnv(hash, b"u8;"),
            FieldType::U16 => fnv(hash, b"u16;"),
            FieldType::U32 => fnv(hash, b"u32;"),
            FieldType::U64 => fnv(hash, b"u64;"),
            FieldType::U128 => fnv(hash, b"u128;"),
            FieldType::I8 => fnv(hash, b"i8;"),
            FieldType::I16 => fnv(hash, b"i16;"),
            FieldType::I32 => fnv(hash, b"i32;"),
            FieldType::I64 => fnv(hash, b"i64;"),
            FieldType::I128 => fnv(hash, b"i128;"),
            FieldType::F32 => fnv(hash, b"f32;"),
            FieldType::F64 => fnv(hash, b"f64;"),
            FieldType::Array(element, len) => fnv(element.hash(fnv(hash, b"[")), &(*len as u64).to_le_bytes()),
            FieldType::Struct(name, fields) => hash_fields(fnv(fnv(hash, name.as_bytes()), b"{"), fields),
            FieldType::Enum(name, number, variants) => {
                hash_variants(number.hash(fnv(fnv(hash, name.as_bytes()), b"|")), variants)
            }
            FieldType::Bool => fnv(hash, b"bool;"),
            FieldType::String(capacity) => fnv(fnv(hash, b"string;"), &(*capacity as u64).to_le_bytes()),
            FieldType::Vector(element, capacity) => {
                fnv(element.hash(fnv(hash, b"<")), &(*capacity as u64).to_le_bytes())
            }
        }
    }
}

impl fmt::Display for FieldType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FieldType::Array(element, len) => write!(f, "[{element}; {len}]"),
            FieldType::Struct(name, _) | FieldType::Enum(name, ..) => f.write_str(name),
            FieldType::String(capacity) => write!(f, "BoundedString<{capacity}>"),
            FieldType::Vector(element, capacity) => write!(f, "BoundedVec<{element}, {capacity}>"),
            scalar => f.write_str(match scalar {
                FieldType::Bool => "bool",
                FieldType::U8 => "u8",
                FieldType::U16 => "u16",
                FieldType::U32 => "u32",
                FieldType::U64 => "u64",
                FieldType::U128 => "u128",
                FieldType::I8 => "i8",
                FieldType::I16 => "i16",
                FieldType::I32 => "i32",
                FieldType::I64 => "i64",
                FieldType::I128 => "i128",
                FieldType::F32 => "f32",
                _ => "f64",
            }),
        }
    }
}

/// The hash of a layout: names, types and offsets of its fields, in order.
#[must_use]
pub const fn layout_hash(fields: &[FieldDescriptor]) -> u64 {
    hash_fields(0xcbf2_9ce4_8422_2325, fields)
}

const fn hash_fields(mut hash: u64, fields: &[FieldDescriptor]) -> u64 {
    let mut at = 0;
    while at < fields.len() {
        let field = &fields[at];
        hash = fnv(fnv(hash, field.name.as_bytes()), b":");
        hash = field.ty.hash(hash);
        hash = fnv(hash, &(field.offset as u64).to_le_bytes());
        at += 1;
    }
    fnv(hash, b"}")
}

const fn hash_variants(mut hash: u64, variants: &[VariantDescriptor]) -> u64 {
    let mut at = 0;
    while at < variants.len() {
        hash = fnv(fnv(hash, variants[at].name.as_bytes()), b"=");
        hash = fnv(hash, &variants[at].value.to_le_bytes());
        at += 1;
    }
    fnv(hash, b"}")
}

/// FNV-1a continued from `hash`.
pub(crate) const fn fnv(mut hash: u64, bytes: &[u8]) -> u64 {
    let mut at = 0;
    while at < bytes.len() {
        hash = (hash ^ bytes[at] as u64).wrapping_mul(0x0000_0100_0000_01b3);
        at += 1;
    }
    hash
}

/// What numbers are: their own bits.
macro_rules! number {
    ($ty:ty) => {
        type Raw = Self;
        type Head = <Align<{ align_of::<$ty>() }> as Aligned>::Head;
        #[inline(always)]
        fn raw(self) -> Self {
            self
        }
        #[inline(always)]
        fn valid(_: &Self) -> bool {
            true
        }
    };
}

macro_rules! scalars {
    ($($ty:ty => $variant:ident),*) => {
        // SAFETY: a number is its own bits.
        $(unsafe impl Plain for $ty {
            const TYPE: FieldType = FieldType::$variant;
            number!($ty);
        }
        impl Part for $ty {})*
    };
}

scalars!(u8 => U8, u16 => U16, u32 => U32, u64 => U64, u128 => U128,
         i8 => I8, i16 => I16, i32 => I32, i64 => I64, i128 => I128);

macro_rules! floats {
    ($($ty:ty => $variant:ident, $nan:literal);*) => {
        // SAFETY: a number is its own bits.
        $(unsafe impl Plain for $ty {
            const TYPE: FieldType = FieldType::$variant;
            number!($ty);
            #[inline(always)]
            fn canonical(self) -> Self {
                if self.is_nan() { <$ty>::from_bits($nan) } else { self }
            }
        }
        impl Part for $ty {})*
    };
}

floats!(f32 => F32, 0x7fc0_0000; f64 => F64, 0x7ff8_0000_0000_0000);

// SAFETY: a `bool` is one byte, 0 or 1.
unsafe impl Plain for bool {
    const TYPE: FieldType = FieldType::Bool;
    type Raw = u8;
    type Head = [u8; 2];
    #[inline(always)]
    fn valid(bits: &u8) -> bool {
        *bits < 2
    }
}

impl Part for bool {}

// SAFETY: an array is its elements, without padding between them.
unsafe impl<T: Plain, const N: usize> Plain for [T; N] {
    const TYPE: FieldType = FieldType::Array(&T::TYPE, N);
    type Raw = [T::Raw; N];
    type Head = T::Head;
    #[inline(always)]
    fn valid(bits: &Self::Raw) -> bool {
        !T::CHECKED || bits.iter().all(T::valid)
    }
    #[inline(always)]
    fn well_formed(bits: &Self::Raw) -> bool {
        bits.iter().all(T::well_formed)
    }
    #[inline(always)]
    fn clear_padding(bytes: &mut [MaybeUninit<u8>]) {
        (0..N).for_each(|at| T::clear_padding_at(bytes, at * size_of::<T>()));
    }
    fn push_combiners(externals: &mut Externals) {
        T::push_combiners(externals);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VARIANTS: &[VariantDescriptor] = &[VariantDescriptor { name: "A", value: 0 }];

    #[test]
    fn a_layout_hash_sees_names_types_and_offsets() {
        let base = [FieldDescriptor { name: "a", ty: FieldType::U32, offset: 0 }];
        let hash = layout_hash(&base);
        for changed in [
            FieldDescriptor { name: "b", ..base[0] },
            FieldDescriptor { ty: FieldType::I32, ..base[0] },
            FieldDescriptor { offset: 4, ..base[0] },
            FieldDescriptor { ty: <[u32; 1]>::TYPE, ..base[0] },
            FieldDescriptor { ty: FieldType::Enum("E", &FieldType::U32, VARIANTS), ..base[0] },
        ] {
            assert_ne!(layout_hash(&[changed]), hash, "{changed:?}");
        }
        let hash = |variants| {
            layout_hash(&[FieldDescriptor { ty: FieldType::Enum("E", &FieldType::U8, variants), ..base[0] }])
        };
        const RENAMED: &[VariantDescriptor] = &[VariantDescriptor { name: "B", value: 0 }];
        const RENUMBERED: &[VariantDescriptor] = &[VariantDescriptor { name: "A", value: 1 }];
        assert_ne!(hash(VARIANTS), hash(RENAMED));
        assert_ne!(hash(VARIANTS), hash(RENUMBERED));
    }

    #[test]
    fn types_print_as_they_are_written() {
        assert_eq!(<[[u8; 4]; 2]>::TYPE.to_string(), "[[u8; 4]; 2]");
        assert_eq!(<[[u8; 4]; 2]>::TYPE.bytes(), 8);
    }
}
