//! Narrow floats: the table of formats with fewer bits than `f32`, and their conversions.
//!
//! Descriptors and programs have no scalar type for them. Each is a struct with one unsigned field, whose name ([`Format::field`]) has a
//! space, so that no user's struct can have it.

mod codec;

/// The source of the conversions. Programs get their functions from it, so all devices run what the host runs.
pub const CODEC_TEXT: &str = include_str!("floats/codec.rs");

/// The method by which a tree gets the argument of `decode` from a value of any format.
pub const WORD_AND_BITS: &str = "word and bits";

/// Calls a macro with the table of formats. A new format needs only an entry here.
///
/// The columns are the integer that stores a value, exponent bits, fraction bits, `Specials`, and `Format::hardware_since`.
#[macro_export]
macro_rules! narrow_floats {
    ($each:ident) => {
        $each! {
            /// IEEE 754 half precision: up to 65,504.
            F16: u16, 5, 10, Ieee, (5, 3);
            /// bfloat16: the range of `f32` with 8 significant bits.
            BF16: u16, 8, 7, Ieee, (8, 0);
            /// FP8 E4M3: up to 448. It has no infinity, so larger numbers become NaN.
            F8E4M3: u8, 4, 3, Nan, (8, 9);
            /// FP8 E5M2: up to 57,344.
            F8E5M2: u8, 5, 2, Ieee, (8, 9);
            /// FP6 E3M2 in one byte: up to 28, where it saturates.
            F6E3M2: u8, 3, 2, Finite, (10, 0);
            /// FP6 E2M3 in one byte: up to 7.5, where it saturates.
            F6E2M3: u8, 2, 3, Finite, (10, 0);
            /// FP4 E2M1 in one byte: up to 6, where it saturates.
            F4E2M1: u8, 2, 1, Finite, (10, 0);
        }
    };
}

macro_rules! formats {
    ($($(#[$doc:meta])* $name:ident: $bits:ident, $exponent:literal, $fraction:literal, $specials:ident, $since:expr;)*) => {
        $(
            $(#[$doc])*
            pub const $name: Format = Format {
                name: stringify!($name),
                field: concat!(stringify!($name), " bits"),
                bytes: size_of::<$bits>(),
                specials: Specials::$specials,
                hardware_since: $since,
                word: ($exponent << 16) | ($fraction << 20) | ((Specials::$specials as u32) << 24),
            };
        )*

        /// Every format.
        pub const FORMATS: &[Format] = &[$($name),*];
    };
}

narrow_floats!(formats);

/// Which codes are not finite numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Specials {
    /// None.
    Finite = 0,
    /// The largest magnitude, which is NaN.
    Nan = 1,
    /// Those with the largest exponent, which are the infinities and NaNs.
    Ieee = 2,
}

/// A binary float format with a sign, subnormal numbers and the usual bias. It has at most 8 exponent bits, and 16 bits in all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Format {
    /// The name of its Rust type.
    pub name: &'static str,
    /// The reserved name of the field that holds its code.
    pub field: &'static str,
    /// The size of a value. The code is in the low bits.
    pub bytes: usize,
    /// Which codes are not finite numbers.
    pub specials: Specials,
    /// The lowest compute capability of GPUs that have instructions for it.
    pub hardware_since: (u32, u32),
    /// The format as the conversions take it: exponent bits at bit 16, fraction bits at bit 20, and `specials` at bit 24.
    pub word: u32,
}

/// The conversions.
struct Codec;

impl Format {
    /// The format whose code a field of this name holds.
    #[must_use]
    pub fn of_field(name: &str) -> Option<&'static Self> {
        FORMATS.iter().find(|format| format.field == name)
    }

    /// The bits that a code has.
    #[must_use]
    #[inline]
    pub const fn mask(&self) -> u32 {
        2 * Codec::sign_bit(self.word) - 1
    }

    /// The largest finite value.
    #[must_use]
    pub const fn max(&self) -> f32 {
        self.decode(Codec::largest_code(self.word))
    }

    /// The code of the nearest value, with ties to even.
    #[must_use]
    #[inline]
    pub const fn encode(&self, value: f32) -> u32 {
        Codec::encode(value, self.word)
    }

    /// The same, but `None` for a finite number that overflows, and for a NaN or infinity that the format lacks.
    #[must_use]
    pub fn checked_encode(&self, value: f32) -> Option<u32> {
        let fits = match self.specials {
            _ if value.is_finite() => Codec::unbounded_code(value, self.word) <= Codec::largest_code(self.word),
            Specials::Finite => false,
            Specials::Nan => value.is_nan(),
            Specials::Ieee => true,
        };
        fits.then(|| self.encode(value))
    }

    /// The exact value of a code. Bits outside [`Format::mask`] are ignored.
    #[must_use]
    #[inline]
    pub const fn decode(&self, code: u32) -> f32 {
        Codec::decode(self.word | (code & 0xffff))
    }
}
