//! Transcendental functions that give the same bits on every device: `math::exp(x)` in a handler, and anywhere else.
//!
//! They are written once in the language of handlers (`kernels/macros/src/math/functions.rs`). Native code calls what the macro made of
//! that text, and the program of a type that uses them contains it. Their accuracy is in docs/develop/language.md.

ringfleet_macros::math_functions!();

/// For generated code: says that a module called `math` is this one. From another one of that name functions called as those of this one
/// are cannot be called.
#[doc(hidden)]
pub const THE_MATH_OF_RINGFLEET: () = ();

/// Functions of one width, each with the name that it has in the text.
macro_rules! functions {
    ($ty:ty: $($(#[doc = $text:literal])* $name:ident = $inner:ident($($arg:ident),*);)*) => { $(
        $(#[doc = $text])*
        #[must_use]
        pub fn $name($($arg: $ty),*) -> $ty {
            // Nothing in the text faults: it has no loop, and its only indices are bounded by the exponent.
            $crate::math::Math::$inner($($arg,)* &$crate::Fuel::new()).unwrap_or(<$ty>::NAN)
        }
    )* };
}

functions! { f64:
    /// e to the power of `x`.
    exp = exp(x);
    /// The natural logarithm; minus infinity of both zeroes, NaN of negative numbers.
    ln = ln(x);
    /// The sine of an angle in radians, however large; NaN of infinities.
    sin = sin(x);
    /// The cosine of an angle in radians, however large; NaN of infinities.
    cos = cos(x);
    /// `x` to the power of `y`, in special cases as C99 and `f64::powf` have it.
    pow = pow(x, y);
}

/// The same functions of `f32`.
pub mod f32 {
    #[doc(hidden)]
    pub use super::THE_MATH_OF_RINGFLEET;

    functions! { f32:
        /// e to the power of `x`, in `f32` arithmetic.
        exp = exp_f32(x);
        /// The natural logarithm, in `f32` arithmetic.
        ln = ln_f32(x);
        /// [`super::sin`], rounded.
        sin = sin_f32(x);
        /// [`super::cos`], rounded.
        cos = cos_f32(x);
        /// [`super::pow`], rounded.
        pow = pow_f32(x, y);
    }
}

/// For generated code only.
#[doc(hidden)]
pub mod checked {
    use crate::{Fault, Fuel};

    macro_rules! checked {
        ($ty:ty: $($name:ident($($arg:ident),*)),*) => { $(
            #[inline]
            #[allow(missing_docs, clippy::missing_errors_doc)]
            pub fn $name($($arg: $ty,)* fuel: &Fuel) -> Result<$ty, Fault> {
                super::Math::$name($($arg,)* fuel)
            }
        )* };
    }

    checked!(f64: exp(x), ln(x), sin(x), cos(x), pow(x, y));
    checked!(f32: exp_f32(x), ln_f32(x), sin_f32(x), cos_f32(x), pow_f32(x, y));
}
