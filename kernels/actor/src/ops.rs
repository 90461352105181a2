//! The operations of generated code: arithmetic, shifts and indices that return a [`Fault`] where plain Rust would panic
//! or, in release builds, wrap. Results are those of Rust wherever Rust has one.

use std::cell::Cell;

use ringfleet_abi::{ActorId, Hlc, SetId};

use crate::actor::{ActorRef, AnyActor};
use crate::fault::Fault;
use crate::plain::{Part, Plain};

pub use ringfleet_ir::FUEL_PER_MESSAGE;

/// The loop iterations that are left to a handling, and where it has failed.
#[derive(Debug)]
pub struct Fuel {
    left: Cell<u32>,
    /// The same for parallel loops and all that runs in them.
    parallel: Cell<u32>,
    line: Cell<u32>,
    /// The file of the free function that failed; `None` for the file of the handlers.
    file: Cell<Option<&'static str>>,
}

impl Default for Fuel {
    fn default() -> Self {
        Self::new()
    }
}

impl Fuel {
    /// What one message gets.
    #[must_use]
    #[inline(always)]
    pub const fn new() -> Self {
        Self::with(FUEL_PER_MESSAGE)
    }

    #[inline(always)]
    pub(crate) const fn with(left: u32) -> Self {
        let parallel = Cell::new(ringfleet_ir::parallel::FUEL);
        Fuel { left: Cell::new(left), parallel, line: Cell::new(0), file: Cell::new(None) }
    }

    #[inline(always)]
    pub(crate) fn left(&self) -> u32 {
        self.left.get()
    }

    /// Takes over where an iteration of a parallel loop has failed.
    #[inline(always)]
    pub(crate) fn fail_as(&self, iteration: &Fuel) {
        self.line.set(iteration.line.get());
        self.file.set(iteration.file.get());
    }

    #[inline(always)]
    pub(crate) fn burn_parallel(&self, iterations: u32) -> Result<(), Fault> {
        self.parallel.set(self.parallel.get().checked_sub(iterations).ok_or(Fault::OutOfFuel)?);
        Ok(())
    }

    /// For generated code: passes on the result of an operation, and records its line if it has failed.
    #[doc(hidden)]
    #[inline(always)]
    pub fn at<T>(&self, result: Result<T, Fault>, line: u32) -> Result<T, Fault> {
        if result.is_err() {
            self.line.set(line);
        }
        result
    }

    /// Records the file of a free function that a fault is leaving. The innermost one counts.
    #[inline]
    pub(crate) fn leaving(&self, file: &'static str) {
        self.file.set(self.file.get().or(Some(file)));
    }

    pub(crate) fn location(&self) -> (Option<&'static str>, u32) {
        (self.file.get(), self.line.get())
    }

    /// For generated code: one iteration less. With `is_counted`, the caller has made sure that it is left.
    #[doc(hidden)]
    #[inline(always)]
    pub fn burn_counted(&self, is_counted: bool) -> Result<(), Fault> {
        if !is_counted {
            return self.burn();
        }
        self.left.set(self.left.get().wrapping_sub(1));
        Ok(())
    }

    /// For generated code: runs `body` with a copy of the fuel. No store can alias that, so it stays in registers.
    #[doc(hidden)]
    #[inline(always)]
    pub fn lend<T>(&self, body: impl FnOnce(&Fuel) -> Result<T, Fault>) -> Result<T, Fault> {
        let copy = Fuel { parallel: self.parallel.clone(), ..Fuel::with(self.left()) };
        let result = body(&copy);
        self.left.set(copy.left());
        self.parallel.set(copy.parallel.get());
        if result.is_err() {
            self.fail_as(&copy);
        }
        result
    }

    /// For generated code: whether so many iterations are left.
    #[doc(hidden)]
    #[must_use]
    #[inline(always)]
    pub fn has(&self, iterations: usize) -> bool {
        iterations <= self.left.get() as usize
    }

    /// One iteration less.
    ///
    /// # Errors
    /// [`Fault::OutOfFuel`] if none is left.
    #[inline(always)]
    pub fn burn(&self) -> Result<(), Fault> {
        match self.left.get().checked_sub(1) {
            Some(left) => {
                self.left.set(left);
                Ok(())
            }
            None => Err(Fault::OutOfFuel),
        }
    }
}

/// Numbers: what `+ - * / %` work on.
#[diagnostic::on_unimplemented(
    message = "arithmetic in a handler works on integers and floats, not on `{Self}`",
    label = "not a number"
)]
pub trait Number: Copy {
    /// `a + b`
    #[doc(hidden)]
    fn add(self, other: Self) -> Result<Self, Fault>;
    /// `a - b`
    #[doc(hidden)]
    fn sub(self, other: Self) -> Result<Self, Fault>;
    /// `a * b`
    #[doc(hidden)]
    fn mul(self, other: Self) -> Result<Self, Fault>;
    /// `a / b`
    #[doc(hidden)]
    fn div(self, other: Self) -> Result<Self, Fault>;
    /// `a % b`
    #[doc(hidden)]
    fn rem(self, other: Self) -> Result<Self, Fault>;
    /// `a.div_euclid(b)`
    #[doc(hidden)]
    fn div_euclid(self, other: Self) -> Result<Self, Fault>;
    /// `a.rem_euclid(b)`
    #[doc(hidden)]
    fn rem_euclid(self, other: Self) -> Result<Self, Fault>;
    /// `a.clamp(low, high)`
    #[doc(hidden)]
    fn clamp(self, low: Self, high: Self) -> Result<Self, Fault>;
    /// `a.min(b)`
    #[doc(hidden)]
    fn min(self, other: Self) -> Self;
    /// `a.max(b)`
    #[doc(hidden)]
    fn max(self, other: Self) -> Self;
}

/// Floats: what `a.to_bits()` and `a.copysign(b)` work on.
#[diagnostic::on_unimplemented(
    message = "`to_bits` and `copysign` are methods of floats, not of `{Self}`",
    label = "no float"
)]
pub trait Float: Number + Plain {
    /// The unsigned integer of the same width.
    #[doc(hidden)]
    type Bits;
    /// `a.to_bits()`
    #[doc(hidden)]
    fn to_bits(self) -> Self::Bits;
    /// `a.copysign(b)`
    #[doc(hidden)]
    fn copysign(self, sign: Self) -> Self;
}

/// What can be stored in a field, an element or a part of a tuple.
pub trait Stored: Copy {
    /// The value as it is stored: every NaN of a float is the positive quiet one without payload, for devices differ in the
    /// NaNs that they make. Structs and arrays are stored as they are, for their parts have been stored before.
    #[doc(hidden)]
    #[must_use]
    fn stored(self) -> Self;
}

impl<T: Part> Stored for T {
    #[inline(always)]
    fn stored(self) -> Self {
        T::canonical(self)
    }
}

macro_rules! stored {
    ($([$($param:ident: $bound:path),*] $ty:ty;)*) => { $(
        impl<$($param: $bound),*> Stored for $ty {
            #[inline(always)]
            fn stored(self) -> Self { self }
        }
    )* };
}

stored! {
    [] ();
    [] usize;
    [] isize;
    [] Hlc;
    [] SetId;
    [] ActorId;
    [A: AnyActor] ActorRef<A>;
    [T: Copy] Option<T>;
    [A: Copy] (A,);
    [A: Copy, B: Copy] (A, B);
    [A: Copy, B: Copy, C: Copy] (A, B, C);
    [A: Copy, B: Copy, C: Copy, D: Copy] (A, B, C, D);
    [A: Copy, B: Copy, C: Copy, D: Copy, E: Copy] (A, B, C, D, E);
    [A: Copy, B: Copy, C: Copy, D: Copy, E: Copy, F: Copy] (A, B, C, D, E, F);
}

impl<T: Copy, const N: usize> Stored for [T; N] {
    #[inline(always)]
    fn stored(self) -> Self {
        self
    }
}

/// What `==` and `!=` work on. Structs, tuples and arrays are compared part by part: a `PartialEq` of one's own would run on CPUs only.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not compared in a handler",
    label = "not a number, `bool`, actor, timestamp, plain struct or enum, or an array or tuple of these"
)]
pub trait Compared {
    /// `a == b`
    #[doc(hidden)]
    fn same(&self, other: &Self) -> bool;
}

macro_rules! compared {
    ($([$($param:ident: $bound:path),*] $ty:ty;)*) => { $(
        impl<$($param: $bound),*> Compared for $ty {
            #[inline(always)]
            fn same(&self, other: &Self) -> bool { self == other }
        }
    )* };
}

compared! {
    [] u8;
    [] u16;
    [] u32;
    [] u64;
    [] u128;
    [] i8;
    [] i16;
    [] i32;
    [] i64;
    [] i128;
    [] f32;
    [] f64;
    [] bool;
    [] str;
    [] usize;
    [] isize;
    [] Hlc;
    [] SetId;
    [] ActorId;
    [A: AnyActor] ActorRef<A>;
}

impl<T: Compared + ?Sized> Compared for &T {
    #[inline(always)]
    fn same(&self, other: &Self) -> bool {
        T::same(self, other)
    }
}

impl<T: Compared> Compared for Option<T> {
    #[inline(always)]
    fn same(&self, other: &Self) -> bool {
        match (self, other) {
            (Some(a), Some(b)) => a.same(b),
            (a, b) => a.is_none() && b.is_none(),
        }
    }
}

impl<T: Compared, const N: usize> Compared for [T; N] {
    #[inline(always)]
    fn same(&self, other: &Self) -> bool {
        self.iter().zip(other).all(|(a, b)| a.same(b))
    }
}

macro_rules! compared_tuples {
    ($(($($name:ident: $at:tt),*))*) => { $(
        impl<$($name: Compared),*> Compared for ($($name,)*) {
            #[inline(always)]
            fn same(&self, other: &Self) -> bool { $(self.$at.same(&other.$at))&&* }
        }
    )* };
}

compared_tuples! {
    (A: 0)
    (A: 0, B: 1)
    (A: 0, B: 1, C: 2)
    (A: 0, B: 1, C: 2, D: 3)
    (A: 0, B: 1, C: 2, D: 3, E: 4)
    (A: 0, B: 1, C: 2, D: 3, E: 4, F: 5)
}

/// `a == b`
#[inline(always)]
pub fn eq<T: Compared>(a: T, b: T) -> bool {
    a.same(&b)
}

/// `a != b`
#[inline(always)]
pub fn ne<T: Compared>(a: T, b: T) -> bool {
    !a.same(&b)
}

/// What `<`, `<=`, `>` and `>=` work on.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no order in a handler",
    label = "compare its parts, and of an enum its number, as in `a as u32 < b as u32`"
)]
pub trait Ordered: PartialOrd {}

/// What `u64::from(x)` takes.
#[diagnostic::on_unimplemented(
    message = "`from` does not take `{Self}` in a handler",
    label = "no number and no `bool`: of an enum write its number, as in `a as u32`"
)]
pub trait Converted {}

macro_rules! ordered {
    ($($ty:ty),*) => { $(
        impl Ordered for $ty {}
        impl Converted for $ty {}
    )* };
}

ordered!(bool, u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize, f32, f64);

impl Ordered for str {}

impl<T: Ordered + ?Sized> Ordered for &T {}

/// `a < b`
#[inline(always)]
pub fn lt<T: Ordered>(a: T, b: T) -> bool {
    a < b
}

/// `a <= b`
#[inline(always)]
pub fn le<T: Ordered>(a: T, b: T) -> bool {
    a <= b
}

/// `a > b`
#[inline(always)]
pub fn gt<T: Ordered>(a: T, b: T) -> bool {
    a > b
}

/// `a >= b`
#[inline(always)]
pub fn ge<T: Ordered>(a: T, b: T) -> bool {
    a >= b
}

/// `To::from(value)`. A `From` of one's own would run on CPUs only.
#[inline(always)]
pub fn from<To: From<T>, T: Converted>(value: T) -> To {
    To::from(value)
}

/// The value as it is stored.
#[inline(always)]
pub fn stored<T: Stored>(value: T) -> T {
    value.stored()
}

/// `a.min(b)`. Of floats: `a` where both are equal, `b` where `a` is a NaN.
#[inline(always)]
pub fn min<T: Number>(a: T, b: T) -> T {
    T::min(a, b)
}

/// `a.max(b)`. Of floats: `a` where both are equal, `b` where `a` is a NaN.
#[inline(always)]
pub fn max<T: Number>(a: T, b: T) -> T {
    T::max(a, b)
}

/// `a.to_bits()`, of a NaN as it is stored.
#[inline(always)]
pub fn to_bits<T: Float>(a: T) -> T::Bits {
    T::to_bits(a)
}

/// `a.copysign(b)`; a NaN is positive.
#[inline(always)]
pub fn copysign<T: Float>(a: T, b: T) -> T {
    T::copysign(a, b)
}

/// Numbers with a sign: what `-a` and `a.abs()` work on.
#[diagnostic::on_unimplemented(
    message = "`-a` and `a.abs()` are for numbers with a sign, not for `{Self}`",
    label = "no number with a sign: cast it, as in `a as i64`, or write `a.wrapping_neg()`"
)]
pub trait Signed: Number {
    /// `-a`
    #[doc(hidden)]
    fn neg(self) -> Result<Self, Fault>;
    /// `a.abs()`
    #[doc(hidden)]
    fn abs(self) -> Result<Self, Fault>;
}

/// Integers: what `<<` and `>>` work on.
#[diagnostic::on_unimplemented(
    message = "`<<`, `>>` and `pow` are for integers, not for `{Self}`",
    label = "no integer"
)]
pub trait Integer: Number {
    /// `a << bits`
    #[doc(hidden)]
    fn shl(self, bits: u32) -> Result<Self, Fault>;
    /// `a >> bits`
    #[doc(hidden)]
    fn shr(self, bits: u32) -> Result<Self, Fault>;
    /// `a.pow(exponent)`
    #[doc(hidden)]
    fn pow(self, exponent: u32) -> Result<Self, Fault>;
    /// As the distance of a shift; `None` where no integer is that wide.
    #[doc(hidden)]
    fn distance(self) -> Option<u32>;
}

/// The faults of an integer division: which one, if `a.checked_div(b)` has no result.
#[cold]
#[inline(never)]
fn division_fault(divisor_is_zero: bool) -> Fault {
    if divisor_is_zero { Fault::DivideByZero } else { Fault::Overflow }
}

macro_rules! integers {
    ($($ty:ty),*) => { $(
        impl Number for $ty {
            #[inline(always)]
            fn add(self, other: Self) -> Result<Self, Fault> { self.checked_add(other).ok_or(Fault::Overflow) }
            #[inline(always)]
            fn sub(self, other: Self) -> Result<Self, Fault> { self.checked_sub(other).ok_or(Fault::Overflow) }
            #[inline(always)]
            fn mul(self, other: Self) -> Result<Self, Fault> { self.checked_mul(other).ok_or(Fault::Overflow) }
            #[inline(always)]
            fn div(self, other: Self) -> Result<Self, Fault> {
                self.checked_div(other).ok_or_else(|| division_fault(other == 0))
            }
            #[inline(always)]
            fn rem(self, other: Self) -> Result<Self, Fault> {
                self.checked_rem(other).ok_or_else(|| division_fault(other == 0))
            }
            #[inline(always)]
            fn div_euclid(self, other: Self) -> Result<Self, Fault> {
                self.checked_div_euclid(other).ok_or_else(|| division_fault(other == 0))
            }
            #[inline(always)]
            fn rem_euclid(self, other: Self) -> Result<Self, Fault> {
                self.checked_rem_euclid(other).ok_or_else(|| division_fault(other == 0))
            }
            #[inline(always)]
            fn clamp(self, low: Self, high: Self) -> Result<Self, Fault> {
                if low <= high { Ok(Ord::clamp(self, low, high)) } else { Err(Fault::OutOfBounds) }
            }
            #[inline(always)]
            fn min(self, other: Self) -> Self { Ord::min(self, other) }
            #[inline(always)]
            fn max(self, other: Self) -> Self { Ord::max(self, other) }
        }
        impl Integer for $ty {
            #[inline(always)]
            fn shl(self, bits: u32) -> Result<Self, Fault> { self.checked_shl(bits).ok_or(Fault::Overflow) }
            #[inline(always)]
            fn shr(self, bits: u32) -> Result<Self, Fault> { self.checked_shr(bits).ok_or(Fault::Overflow) }
            #[inline(always)]
            fn pow(self, exponent: u32) -> Result<Self, Fault> { self.checked_pow(exponent).ok_or(Fault::Overflow) }
            #[inline(always)]
            fn distance(self) -> Option<u32> { u32::try_from(self).ok() }
        }
    )* };
}

macro_rules! signed {
    ($($ty:ty),*) => { $(
        impl Signed for $ty {
            #[inline(always)]
            fn neg(self) -> Result<Self, Fault> { self.checked_neg().ok_or(Fault::Overflow) }
            #[inline(always)]
            fn abs(self) -> Result<Self, Fault> { self.checked_abs().ok_or(Fault::Overflow) }
        }
    )* };
}

macro_rules! floats {
    ($($ty:ty: $bits:ty),*) => { $(
        impl Number for $ty {
            #[inline(always)]
            fn add(self, other: Self) -> Result<Self, Fault> { Ok(self + other) }
            #[inline(always)]
            fn sub(self, other: Self) -> Result<Self, Fault> { Ok(self - other) }
            #[inline(always)]
            fn mul(self, other: Self) -> Result<Self, Fault> { Ok(self * other) }
            #[inline(always)]
            fn div(self, other: Self) -> Result<Self, Fault> { Ok(self / other) }
            #[inline(always)]
            fn rem(self, other: Self) -> Result<Self, Fault> { Ok(self % other) }
            #[inline(always)]
            fn div_euclid(self, other: Self) -> Result<Self, Fault> { Ok(<$ty>::div_euclid(self, other)) }
            #[inline(always)]
            fn rem_euclid(self, other: Self) -> Result<Self, Fault> { Ok(<$ty>::rem_euclid(self, other)) }
            #[inline(always)]
            fn clamp(self, low: Self, high: Self) -> Result<Self, Fault> {
                // Written so that a NaN bound is refused too.
                if low <= high { Ok(<$ty>::clamp(self, low, high)) } else { Err(Fault::OutOfBounds) }
            }
            #[inline(always)]
            fn min(self, other: Self) -> Self { if other < self || self.is_nan() { other } else { self } }
            #[inline(always)]
            fn max(self, other: Self) -> Self { if other > self || self.is_nan() { other } else { self } }
        }
        impl Float for $ty {
            type Bits = $bits;
            #[inline(always)]
            fn to_bits(self) -> $bits { <$ty>::to_bits(self.stored()) }
            #[inline(always)]
            fn copysign(self, sign: Self) -> Self { <$ty>::copysign(self, sign.stored()) }
        }
        impl Signed for $ty {
            #[inline(always)]
            fn neg(self) -> Result<Self, Fault> { Ok(-self) }
            #[inline(always)]
            fn abs(self) -> Result<Self, Fault> { Ok(<$ty>::abs(self)) }
        }
    )* };
}

integers!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize);
signed!(i8, i16, i32, i64, i128, isize);
floats!(f32: u32, f64: u64);

macro_rules! binary {
    ($($name:ident: $bound:ident, $text:literal;)*) => { $(
        #[doc = $text]
        ///
        /// # Errors
        /// Where Rust panics.
        #[inline(always)]
        pub fn $name<T: $bound>(a: T, b: T) -> Result<T, Fault> { T::$name(a, b) }
    )* };
}

binary! {
    add: Number, "`a + b`";
    sub: Number, "`a - b`";
    mul: Number, "`a * b`";
    div: Number, "`a / b`";
    rem: Number, "`a % b`";
    div_euclid: Number, "`a.div_euclid(b)`";
    rem_euclid: Number, "`a.rem_euclid(b)`";
}

/// `a.clamp(low, high)`
///
/// # Errors
/// [`Fault::OutOfBounds`] if `low > high`.
#[inline(always)]
pub fn clamp<T: Number>(a: T, low: T, high: T) -> Result<T, Fault> {
    T::clamp(a, low, high)
}

/// `-a`
///
/// # Errors
/// [`Fault::Overflow`] for the least value.
#[inline(always)]
pub fn neg<T: Signed>(a: T) -> Result<T, Fault> {
    T::neg(a)
}

/// `a.abs()`
///
/// # Errors
/// [`Fault::Overflow`] for the least value.
#[inline(always)]
pub fn abs<T: Signed>(a: T) -> Result<T, Fault> {
    T::abs(a)
}

/// `a.pow(exponent)`
///
/// # Errors
/// [`Fault::Overflow`].
#[inline(always)]
pub fn pow<T: Integer>(a: T, exponent: u32) -> Result<T, Fault> {
    T::pow(a, exponent)
}

/// `a << bits`
///
/// # Errors
/// [`Fault::Overflow`] if `bits` is negative or not less than the width of `a`.
#[inline(always)]
pub fn shl<T: Integer, D: Integer>(a: T, bits: D) -> Result<T, Fault> {
    T::shl(a, bits.distance().ok_or(Fault::Overflow)?)
}

/// `a >> bits`
///
/// # Errors
/// [`Fault::Overflow`] if `bits` is negative or not less than the width of `a`.
#[inline(always)]
pub fn shr<T: Integer, D: Integer>(a: T, bits: D) -> Result<T, Fault> {
    T::shr(a, bits.distance().ok_or(Fault::Overflow)?)
}

/// The element that `array[index]` reads.
///
/// # Errors
/// [`Fault::OutOfBounds`].
#[inline(always)]
pub fn at<T, const N: usize>(array: &[T; N], index: usize) -> Result<&T, Fault> {
    array.get(index).ok_or(Fault::OutOfBounds)
}

/// The element that `list[index]` reads, of an array, vector or string.
///
/// # Errors
/// [`Fault::OutOfBounds`].
#[inline(always)]
pub fn element<T>(list: &[T], index: usize) -> Result<&T, Fault> {
    list.get(index).ok_or(Fault::OutOfBounds)
}

/// The element that `array[index] = ..` writes.
///
/// # Errors
/// [`Fault::OutOfBounds`].
#[inline(always)]
pub fn at_mut<T>(array: &mut [T], index: usize) -> Result<&mut T, Fault> {
    array.get_mut(index).ok_or(Fault::OutOfBounds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operation_faults_where_rust_panics() {
        assert_eq!(add(u8::MAX, 1), Err(Fault::Overflow));
        assert_eq!(sub(0_u8, 1), Err(Fault::Overflow));
        assert_eq!(mul(i16::MAX, 2), Err(Fault::Overflow));
        assert_eq!(div(1, 0), Err(Fault::DivideByZero));
        assert_eq!(div(i32::MIN, -1), Err(Fault::Overflow));
        assert_eq!(rem(1, 0), Err(Fault::DivideByZero));
        assert_eq!(rem(i64::MIN, -1), Err(Fault::Overflow));
        assert_eq!(div_euclid(1_u8, 0), Err(Fault::DivideByZero));
        assert_eq!(rem_euclid(i8::MIN, -1), Err(Fault::Overflow));
        assert_eq!(neg(i8::MIN), Err(Fault::Overflow));
        assert_eq!(abs(i128::MIN), Err(Fault::Overflow));
        assert_eq!(pow(10_u8, 3), Err(Fault::Overflow));
        assert_eq!(shl(1_u32, 32), Err(Fault::Overflow));
        assert_eq!(shl(1_u32, -1), Err(Fault::Overflow));
        assert_eq!(shr(1_u64, u128::MAX), Err(Fault::Overflow));
        assert_eq!(clamp(1, 3, 2), Err(Fault::OutOfBounds));
        assert_eq!(clamp(1.0, f32::NAN, 2.0), Err(Fault::OutOfBounds));
        assert_eq!(at(&[1, 2], 2), Err(Fault::OutOfBounds));
        assert_eq!(at_mut(&mut [1, 2], usize::MAX), Err(Fault::OutOfBounds));
    }

    #[test]
    fn floats_follow_ieee_and_never_fault() {
        assert_eq!(div(1.0, 0.0), Ok(f64::INFINITY));
        assert_eq!(rem(7.5_f32, 2.0), Ok(1.5));
        assert_eq!(neg(0.0_f32).map(f32::to_bits), Ok((-0.0_f32).to_bits()));
    }

    #[test]
    fn shifts_lose_bits_silently_as_in_rust() {
        assert_eq!(shl(0x81_u8, 1), Ok(2));
        assert_eq!(shr(-1_i32, 31_u8), Ok(-1));
    }

    #[test]
    fn fuel_ends_after_the_last_iteration_that_was_granted() {
        let fuel = Fuel::new();
        assert!((0..FUEL_PER_MESSAGE).all(|_| fuel.burn().is_ok()));
        assert_eq!(fuel.burn(), Err(Fault::OutOfFuel));
        assert_eq!(fuel.burn(), Err(Fault::OutOfFuel));
    }
}
