//! The support for `#[device_fn]`: free functions that handlers call on any device.
//!
//! A caller's macro sees only the path of a function, and needs its source. So the native function returns a [`Call`] instead of its value,
//! and the type of that call identifies the source. `#[handlers]` and `#[device_fn]` read the type from a call expression that is never
//! evaluated. Each function's source refers to those of its callees, and they are linked when an actor type's program is compiled.
//!
//! Recursion is rejected, which bounds the stack on every device. The macro rejects a direct call, rustc rejects mutual recursion as a cycle
//! of statics, and the verifier of `ringfleet-ir` rejects a cycle in any program.
//!
//! ```compile_fail,E0391
//! use ringfleet_actor::prelude::*;
//!
//! #[device_fn]
//! fn even(x: u32) -> bool {
//!     if x == 0 { true } else { odd(x - 1) }
//! }
//!
//! // error: cycle detected when evaluating initializer of static `even::__DEVICE_FN_WITHOUT_RECURSION`
//! #[device_fn]
//! fn odd(x: u32) -> bool {
//!     if x == 0 { false } else { even(x - 1) }
//! }
//! ```

use std::marker::PhantomData;

use ringfleet_ir::Externals;

use crate::fault::Fault;
use crate::isa::{Detect, Isa, Portable};
use crate::ops::Fuel;
use crate::plain::fnv;

/// A deferred call of a `#[device_fn]` function, with its arguments.
///
/// In handlers and other device functions, use it as the function's value. Elsewhere, such as in a test, [run](Call::run) it:
///
/// ```
/// use ringfleet_actor::Fault;
/// use ringfleet_actor::prelude::*;
///
/// #[device_fn]
/// fn share(cents: u64, parts: u64) -> u64 {
///     cents / parts
/// }
///
/// assert_eq!(share(700, 7).run(), Ok(100));
/// assert_eq!(share(700, 0).run(), Err(Fault::DivideByZero));
/// ```
#[must_use = "outside handlers a call does nothing until it is `run`"]
pub struct Call<T, K, F> {
    body: F,
    of: PhantomData<fn() -> (T, K)>,
}

impl<T, K, F: FnOnce(&Fuel) -> Result<T, Fault>> Call<T, K, F> {
    /// Runs the call, with the fuel of one message.
    ///
    /// # Errors
    /// The fault with which a handler would fail.
    pub fn run(self) -> Result<T, Fault> {
        Portable.call(self.body, &Fuel::new())
    }
}

/// The parsed source of a `#[device_fn]` function.
#[derive(Debug)]
pub struct FunctionCode {
    /// The function's name.
    pub name: &'static str,
    /// The path of the source file.
    pub file: &'static str,
    /// A hash of its source and that of its callees.
    pub hash: u64,
    /// The encoded syntax tree.
    pub tree: &'static [u8],
    /// Fills the list of types and constants that the tree refers to.
    pub externals: fn(&mut Externals),
    /// The free functions that it calls.
    pub calls: &'static [&'static FunctionCode],
}

/// For generated code: identifies the source of a called function.
#[doc(hidden)]
pub trait Device: 'static {
    /// The text.
    const CODE: &'static FunctionCode;
    /// Whether it or a function that it calls is faster with AVX2 and FMA.
    const GAINS_FROM_VECTORS: bool = any_gains_from_vectors(&[Self::CODE]);
}

/// The result of calling a free function in a handler: a [`Call`].
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "a function that does not run on devices is called here",
    label = "this is no call of a `#[device_fn]`",
    note = "if the function is yours, write `#[device_fn]` above it; one of `math` is called by both names, as `math::exp(x)`; of any \
            other write what it does into a helper"
)]
pub trait DeviceCall<T, K, F> {
    /// The call.
    fn call(self) -> Call<T, K, F>;
}

#[diagnostic::do_not_recommend]
impl<T, K, F> DeviceCall<T, K, F> for Call<T, K, F> {
    #[inline(always)]
    fn call(self) -> Self {
        self
    }
}

/// For generated code: a call that has not been made.
#[doc(hidden)]
#[inline(always)]
pub fn call<T, K: Device, F: FnOnce(&Fuel) -> Result<T, Fault>>(_: K, body: F) -> Call<T, K, F> {
    Call { body, of: PhantomData }
}

/// For generated code: asks for a call of a function for devices.
#[doc(hidden)]
#[inline(always)]
pub fn called<C: DeviceCall<T, K, F>, T, K, F>(call: C) -> Call<T, K, F> {
    call.call()
}

/// For generated code: runs a call with the current invocation's fuel.
///
/// # Errors
/// The function's faults.
#[doc(hidden)]
#[inline(always)]
pub fn run<T, K: Device, F: FnOnce(&Fuel) -> Result<T, Fault>>(call: Call<T, K, F>, fuel: &Fuel) -> Result<T, Fault> {
    if const { K::GAINS_FROM_VECTORS } { run_in(Detect, call, fuel) } else { run_in(Portable, call, fuel) }
}

/// For generated code: as [`run`], with the caller's instruction set.
///
/// # Errors
/// The function's faults.
#[doc(hidden)]
#[inline(always)]
pub fn run_in<I: Isa, T, K: Device, F: FnOnce(&Fuel) -> Result<T, Fault>>(
    isa: I,
    call: Call<T, K, F>,
    fuel: &Fuel,
) -> Result<T, Fault> {
    left::<T, K>(isa.call(call.body, fuel), fuel)
}

/// For generated code: a call in a free function. That has one body for all instruction sets, so its callees get the right one only by
/// becoming part of it. `IS_NUMERIC` says that the caller works on floats.
///
/// # Errors
/// The function's faults.
#[doc(hidden)]
#[inline(always)]
pub fn run_inline<const IS_NUMERIC: bool, T, K: Device, F: FnOnce(&Fuel) -> Result<T, Fault>>(
    call: Call<T, K, F>,
    fuel: &Fuel,
) -> Result<T, Fault> {
    if const { IS_NUMERIC || K::GAINS_FROM_VECTORS } {
        left::<T, K>((call.body)(fuel), fuel)
    } else {
        run_in(Portable, call, fuel)
    }
}

#[inline(always)]
fn left<T, K: Device>(result: Result<T, Fault>, fuel: &Fuel) -> Result<T, Fault> {
    if result.is_err() {
        fuel.leaving(K::CODE.file);
    }
    result
}

const fn any_gains_from_vectors(mut calls: &[&FunctionCode]) -> bool {
    while let [first, rest @ ..] = calls {
        if ringfleet_ir::is_vector_tree(first.tree) || any_gains_from_vectors(first.calls) {
            return true;
        }
        calls = rest;
    }
    false
}

/// For generated code: the text of the function that `called` would call.
#[doc(hidden)]
#[must_use]
pub const fn code_of<T, K: Device, F, W: Fn() -> Call<T, K, F>>(called: &W) -> &'static FunctionCode {
    let _ = called;
    K::CODE
}

/// For generated code: an argument of a call that is never made.
///
/// # Panics
/// Always, because generated code never evaluates that call.
#[doc(hidden)]
#[must_use]
pub fn never<T>() -> T {
    unreachable!("a call that only says which function is meant")
}

/// For generated code: the hash of a text and of those of the functions that it calls.
#[doc(hidden)]
#[must_use]
pub const fn hash_with(mut hash: u64, calls: &[&FunctionCode]) -> u64 {
    let mut at = 0;
    while at < calls.len() {
        hash = fnv(hash, &calls[at].hash.to_le_bytes());
        at += 1;
    }
    hash
}

/// For generated code: whether one of these functions, or one that they call, needs a wide type.
#[doc(hidden)]
#[must_use]
pub const fn any_is_wide(mut calls: &[&FunctionCode]) -> bool {
    while let [first, rest @ ..] = calls {
        if ringfleet_ir::is_wide_tree(first.tree) || any_is_wide(first.calls) {
            return true;
        }
        calls = rest;
    }
    false
}

/// For generated code: what the macro has read, with the hash of its text.
#[doc(hidden)]
#[must_use]
pub const fn function_code(
    name: &'static str,
    file: &'static str,
    text_hash: u64,
    tree: &'static [u8],
    externals: fn(&mut Externals),
    calls: &'static [&'static FunctionCode],
) -> FunctionCode {
    FunctionCode { name, file, hash: hash_with(text_hash, calls), tree, externals, calls }
}
