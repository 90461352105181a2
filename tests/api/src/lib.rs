//! The released API, as programs use it. This crate has no behaviour: it passes by compiling.
//!
//! Each module holds what its release added. An error here means that a change breaks released programs. Fix the change, not this
//! crate. `docs/internals/formats.md` says what is checked, and how to add a release.

mod macros;

#[rustfmt::skip]
#[allow(unused, deprecated, unsafe_code, type_alias_bounds, clippy::all, reason = "generated code that is never called")]
mod release_2b89472;

#[rustfmt::skip]
#[allow(unused, deprecated, unsafe_code, type_alias_bounds, clippy::all, reason = "generated code that is never called")]
mod release_5e14d803;

#[rustfmt::skip]
#[allow(unused, deprecated, unsafe_code, type_alias_bounds, clippy::all, reason = "generated code that is never called")]
mod release_3a53b0fc;

#[rustfmt::skip]
#[allow(unused, deprecated, unsafe_code, type_alias_bounds, clippy::all, reason = "generated code that is never called")]
mod release_0e6b4bd0;

/// Stands for a value of any type.
#[allow(dead_code, reason = "only dead code calls it")]
const fn any<T>() -> T {
    panic!("this crate is compiled, not run")
}

/// Requires that a future can be spawned.
#[allow(dead_code, reason = "only dead code calls it")]
fn send<F: Future + Send>(future: F) -> F {
    future
}
