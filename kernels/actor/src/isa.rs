//! The instruction sets of native code. A binary is portable, and has a second copy of its numeric code for AVX2 with FMA.
//!
//! A copy is a closure that is inlined into one of this module's functions. Both give the same bits: rustc neither fuses nor reorders float
//! operations, `mul_add` rounds once in the C library too, and NaNs are made canonical where they are stored.
#![allow(unsafe_code, reason = "calls code for instructions that the processor has been found to have")]

use std::sync::atomic::{AtomicU8, Ordering};

use crate::ops::Fuel;

/// With the value `off`, only the portable copies run.
const SWITCH: &str = "RINGFLEET_CPU_AVX2";

const UNKNOWN: u8 = 0;
const NO: u8 = 1;
const YES: u8 = 2;

/// Whether to use AVX2. It publishes nothing else, so accesses are relaxed.
static USES_AVX2: AtomicU8 = AtomicU8::new(UNKNOWN);

/// Whether the copies for AVX2 run.
#[must_use]
#[inline(always)]
pub fn has_avx2() -> bool {
    cfg!(target_arch = "x86_64")
        && match USES_AVX2.load(Ordering::Relaxed) {
            YES => true,
            NO => false,
            _ => read_switch(),
        }
}

#[cold]
fn read_switch() -> bool {
    let found = choice(std::env::var_os(SWITCH).is_none_or(|value| value != "off"));
    // An earlier `allow_avx2` counts.
    USES_AVX2.compare_exchange(UNKNOWN, found, Ordering::Relaxed, Ordering::Relaxed).err().unwrap_or(found) == YES
}

/// For tests: overrides the environment, for all threads.
pub fn allow_avx2(is_allowed: bool) {
    USES_AVX2.store(choice(is_allowed), Ordering::Relaxed);
}

fn choice(is_allowed: bool) -> u8 {
    #[cfg(target_arch = "x86_64")]
    let is_present = is_x86_feature_detected!("avx2") && is_x86_feature_detected!("fma");
    #[cfg(not(target_arch = "x86_64"))]
    let is_present = false;
    if is_allowed && is_present { YES } else { NO }
}

/// How a caller selects the copy of a function.
pub trait Isa: Copy {
    /// Whether this is [`Avx2`].
    const IS_AVX2: bool = false;

    /// The proof that AVX2 may be used.
    fn avx2(self) -> Option<Avx2>;

    /// Runs one of two copies, which take the same arguments. Without `may_use_avx2` it is the portable one.
    #[inline(always)]
    fn run<A: Arguments, T>(
        self,
        may_use_avx2: bool,
        arguments: A,
        for_avx2: impl FnOnce(A, Avx2) -> T,
        for_all: impl FnOnce(A, Portable) -> T,
    ) -> T {
        match self.avx2() {
            Some(proof) if may_use_avx2 => arguments.avx2(for_avx2, proof),
            _ => arguments.portable(for_all),
        }
    }

    /// Runs the body of a free function.
    #[inline(always)]
    fn call<T>(self, body: impl FnOnce(&Fuel) -> T, fuel: &Fuel) -> T {
        match self.avx2() {
            Some(proof) => proof.call(body, fuel),
            None => Portable.call(body, fuel),
        }
    }
}

/// Asks the processor.
#[derive(Clone, Copy, Debug)]
pub struct Detect;

/// Any processor.
#[derive(Clone, Copy, Debug)]
pub struct Portable;

/// The proof that the processor has AVX2 and FMA.
#[derive(Clone, Copy, Debug)]
pub struct Avx2(());

impl Detect {
    /// Runs one of the two copies of a closure.
    #[inline(always)]
    pub fn either<A: Arguments, T>(self, arguments: A, body: impl FnOnce(A) -> T) -> T {
        match self.avx2() {
            Some(proof) => arguments.avx2(
                #[inline(always)]
                |arguments, _| body(arguments),
                proof,
            ),
            None => arguments.portable(
                #[inline(always)]
                |arguments, _| body(arguments),
            ),
        }
    }
}

impl Isa for Detect {
    #[inline(always)]
    fn avx2(self) -> Option<Avx2> {
        has_avx2().then_some(Avx2(()))
    }
}

// These override the methods so that the other copy is not even instantiated.

impl Isa for Portable {
    #[inline(always)]
    fn avx2(self) -> Option<Avx2> {
        None
    }

    #[inline(always)]
    fn run<A: Arguments, T>(
        self,
        _: bool,
        arguments: A,
        _: impl FnOnce(A, Avx2) -> T,
        for_all: impl FnOnce(A, Self) -> T,
    ) -> T {
        arguments.portable(for_all)
    }

    #[inline(always)]
    fn call<T>(self, body: impl FnOnce(&Fuel) -> T, fuel: &Fuel) -> T {
        portable_call(body, fuel)
    }
}

impl Isa for Avx2 {
    const IS_AVX2: bool = true;

    #[inline(always)]
    fn avx2(self) -> Option<Avx2> {
        Some(self)
    }

    #[inline(always)]
    fn call<T>(self, body: impl FnOnce(&Fuel) -> T, fuel: &Fuel) -> T {
        // SAFETY: `self` is the proof.
        unsafe { avx2_call(body, fuel) }
    }
}

/// Six references or `()`, and then the other arguments.
///
/// LLVM knows that references do not alias only if each is a parameter of its own, and vectorises fewer loops without that.
pub trait Arguments: Sized {
    /// Runs a copy as portable code.
    fn portable<T>(self, copy: impl FnOnce(Self, Portable) -> T) -> T;
    /// Runs a copy as code for AVX2.
    fn avx2<T>(self, copy: impl FnOnce(Self, Avx2) -> T, proof: Avx2) -> T;
}

macro_rules! arguments {
    ($($name:ident: $ty:ident),*) => {
        impl<$($ty),*> Arguments for ($($ty),*) {
            #[inline(always)]
            fn portable<T>(self, copy: impl FnOnce(Self, Portable) -> T) -> T {
                let ($($name),*) = self;
                portable($($name,)* copy)
            }

            #[inline(always)]
            fn avx2<T>(self, copy: impl FnOnce(Self, Avx2) -> T, _: Avx2) -> T {
                let ($($name),*) = self;
                // SAFETY: an `Avx2` exists only if the processor has the features.
                unsafe { avx2($($name,)* copy) }
            }
        }

        #[inline]
        #[allow(clippy::too_many_arguments, reason = "see `Arguments`")]
        fn portable<$($ty,)* T>($($name: $ty,)* copy: impl FnOnce(($($ty),*), Portable) -> T) -> T {
            copy(($($name),*), Portable)
        }

        /// # Safety
        /// The processor has AVX2 and FMA.
        #[inline]
        #[allow(clippy::too_many_arguments, reason = "see `Arguments`")]
        #[cfg_attr(target_arch = "x86_64", target_feature(enable = "avx2,fma"))]
        unsafe fn avx2<$($ty,)* T>($($name: $ty,)* copy: impl FnOnce(($($ty),*), Avx2) -> T) -> T {
            copy(($($name),*), Avx2(()))
        }
    };
}

arguments!(a: A, b: B, c: C, d: D, e: E, f: F, rest: Rest);

#[inline]
fn portable_call<T>(body: impl FnOnce(&Fuel) -> T, fuel: &Fuel) -> T {
    body(fuel)
}

/// # Safety
/// The processor has AVX2 and FMA.
#[inline]
#[cfg_attr(target_arch = "x86_64", target_feature(enable = "avx2,fma"))]
unsafe fn avx2_call<T>(body: impl FnOnce(&Fuel) -> T, fuel: &Fuel) -> T {
    body(fuel)
}

/// The most iterations of a loop over this range, with those of the loops inside each.
#[must_use]
#[inline(always)]
pub fn iterations(range: impl Iterator, inner: usize) -> usize {
    range.size_hint().1.unwrap_or(usize::MAX).saturating_mul(inner.saturating_add(1))
}
