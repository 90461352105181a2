//! Narrow floats: 16, 8, 6 and 4 bit formats for state and messages.
//!
//! They are storage types. Widen one with `to_f32`, which is exact, compute in `f32`, and round the result with `from_f32`. The conversions
//! give the same bits on every device and outside handlers. `==` compares codes, so `-0.0` differs from `0.0`, and a NaN equals itself.
//!
//! ```
//! use ringfleet_actor::floats::{F8E4M3, F16};
//!
//! const THIRD: F16 = F16::from_f32(1.0 / 3.0);
//! assert_eq!((THIRD.to_bits(), THIRD.to_f32()), (0x3555, 0.333_251_95));
//! assert_eq!(F8E4M3::from_f32(300.0).to_f32(), 288.0);
//! ```
#![allow(unsafe_code, reason = "each type is the bits of an integer")]

use std::fmt;

use bytemuck::{Pod, Zeroable};
use ringfleet_ir::floats as formats;

use crate::ops::{self, Compared};
use crate::plain::{FieldDescriptor, FieldType, Part, Plain};

#[cfg(test)]
mod tests;

/// For generated code: a type of this module.
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a narrow float, such as `F16`",
    label = "in a handler, `from_f32`, `to_f32` and `from_bits` of a type belong to narrow floats",
    note = "convert a number with `as`; write a function of your own type as a free function with `#[device_fn]`"
)]
pub trait Narrow: ToBits {
    /// The word of its format.
    const WORD: u32;
    /// `Type::from_f32(value)`
    fn from_f32(value: f32) -> Self;
    /// `Type::from_bits(bits)`
    fn from_bits(bits: Self::Bits) -> Self;
    /// `a.to_f32()`
    fn to_f32(self) -> f32;
}

/// For generated code: a float of any width.
#[doc(hidden)]
#[diagnostic::on_unimplemented(message = "`to_bits` is a method of floats, not of `{Self}`", label = "not a float")]
pub trait ToBits: Copy {
    /// The unsigned integer of the same size.
    type Bits;
    /// `a.to_bits()`
    fn to_bits(self) -> Self::Bits;
}

macro_rules! wide {
    ($($ty:ty: $bits:ty),*) => { $(
        impl ToBits for $ty {
            type Bits = $bits;
            #[inline(always)]
            fn to_bits(self) -> $bits { ops::to_bits(self) }
        }
    )* };
}

wide!(f32: u32, f64: u64);

macro_rules! narrow {
    ($($(#[$doc:meta])* $name:ident: $bits:ident, $exponent:literal, $fraction:literal, $specials:ident, $since:expr;)*) => { $(
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
        #[repr(transparent)]
        pub struct $name($bits);

        impl $name {
            /// Positive zero.
            pub const ZERO: Self = Self(0);
            /// The largest finite value.
            pub const MAX: Self = Self::from_f32(formats::$name.max());
            /// The most negative finite value.
            pub const MIN: Self = Self::from_f32(-formats::$name.max());

            /// The nearest value, with ties to even.
            #[must_use]
            #[inline]
            pub const fn from_f32(value: f32) -> Self {
                Self(formats::$name.encode(value) as $bits)
            }

            /// The exact value. Every NaN becomes the positive quiet one.
            #[must_use]
            #[inline]
            pub const fn to_f32(self) -> f32 {
                formats::$name.decode(self.0 as u32)
            }

            /// The value with this code. Bits beyond the format's width are dropped.
            #[must_use]
            #[inline]
            pub const fn from_bits(bits: $bits) -> Self {
                Self(bits & formats::$name.mask() as $bits)
            }

            /// The code.
            #[must_use]
            #[inline]
            pub const fn to_bits(self) -> $bits {
                self.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.to_f32(), f)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.to_f32(), f)
            }
        }

        impl Narrow for $name {
            const WORD: u32 = formats::$name.word;
            #[inline(always)]
            fn from_f32(value: f32) -> Self { $name::from_f32(value) }
            #[inline(always)]
            fn from_bits(bits: $bits) -> Self { $name::from_bits(bits) }
            #[inline(always)]
            fn to_f32(self) -> f32 { $name::to_f32(self) }
        }

        impl ToBits for $name {
            type Bits = $bits;
            #[inline(always)]
            fn to_bits(self) -> $bits { self.0 }
        }

        // These types would fill rustc's lists of what is plain data, where a user looks for their own.
        // SAFETY: it is an integer.
        #[diagnostic::do_not_recommend]
        unsafe impl Zeroable for $name {}
        // SAFETY: as above.
        #[diagnostic::do_not_recommend]
        unsafe impl Pod for $name {}
        // SAFETY: as above, and `TYPE` is a struct of that integer alone.
        #[diagnostic::do_not_recommend]
        unsafe impl Plain for $name {
            const TYPE: FieldType = FieldType::Struct(
                formats::$name.name,
                &[FieldDescriptor { name: formats::$name.field, ty: <$bits as Plain>::TYPE, offset: 0 }],
            );
            type Raw = $bits;
            type Head = <$bits as Plain>::Head;
            #[inline(always)]
            fn valid(_: &$bits) -> bool { true }
        }
        #[diagnostic::do_not_recommend]
        impl Part for $name {}
        #[diagnostic::do_not_recommend]
        impl Compared for $name {
            #[inline(always)]
            fn same(&self, other: &Self) -> bool { self == other }
        }
    )* };
}

ringfleet_ir::narrow_floats!(narrow);
