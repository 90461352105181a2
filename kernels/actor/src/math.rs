//! Transcendental functions that give the same bits on every device: `math::exp(x)` in a handler, and anywhere else.
//!
//! They are written once in the handler language (`kernels/macros/src/math/functions.rs`), and compiled from that source for native code
//! and for device programs. The manual lists their accuracy.

ringfleet_macros::math_functions!();

/// For generated code: identifies this module. Handlers cannot call functions of these names from another module named `math`.
#[doc(hidden)]
pub const THE_MATH_OF_RINGFLEET: () = ();

/// Functions of one width, each with the name that it has in the text.
macro_rules! functions {
    ($ty:ty: $($(#[doc = $text:literal])* $name:ident = $inner:ident($($arg:ident),*);)*) => { $(
        $(#[doc = $text])*
        #[must_use]
        #[inline]
        pub fn $name($($arg: $ty),*) -> $ty {
            // Nothing in the text faults: it has no loop, and its only indices are bounded by the exponent.
            $crate::math::Math::$inner($($arg,)* &$crate::Fuel::new()).unwrap_or(<$ty>::NAN)
        }
    )* };
}

functions! { f64:
    /// e to the power of `x`.
    exp = exp(x);
    /// The natural logarithm: minus infinity for either zero, and NaN for negative numbers.
    ln = ln(x);
    /// The sine of an angle in radians, of any magnitude. NaN for infinities.
    sin = sin(x);
    /// The cosine of an angle in radians, of any magnitude. NaN for infinities.
    cos = cos(x);
    /// `x` to the power of `y`, with the special cases of C99 and `f64::powf`.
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
            #[inline(always)]
            #[allow(missing_docs, clippy::missing_errors_doc)]
            pub fn $name($($arg: $ty,)* fuel: &Fuel) -> Result<$ty, Fault> {
                super::Math::$name($($arg,)* fuel)
            }
        )* };
    }

    checked!(f64: exp(x), ln(x), sin(x), cos(x), pow(x, y));
    checked!(f32: exp_f32(x), ln_f32(x), sin_f32(x), cos_f32(x), pow_f32(x, y));
}
