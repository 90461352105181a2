//! Handlers as data: what `#[handlers]` has read becomes a typed program that can be stored, checked, run and translated.
//! Internal to Ringfleet: its API may change in any release, except what the `ringfleet` crate re-exports or names in its signatures.
//!
//! ```text
//!   text --macro--> tree (raw) --infer, lower--> program --cuda--> CUDA C++ text
//!                        ^                          |   \--interp--> the same results, slowly
//!        layouts, constants (externals)             +--verify
//! ```
//!
//! | module | what it holds |
//! |---|---|
//! | [`raw`] | the tree that the macro writes: names are resolved, types are not known |
//! | [`externals`] | what only rustc knows of those names |
//! | [`ctx`], [`bounded`] | the calls of `Ctx` and the methods of strings and vectors, as tables |
//! | [`floats`] | the formats with fewer bits than `f32`, as a table, and their conversions |
//! | [`summaries`] | windows, sketches and alarms: their texts, and the same for the host |
//! | [`tables`] | how trees and programs refer to shared tables |
//! | [`parallel`] | wide types: the limits, order and form of their parallel loops |
//! | [`ty`], [`infer`] | types while they are being found out, and how |
//! | [`program`], [`lower`] | the typed program, and the step to it |
//! | [`verify`] | types, bounds, stack and calls of a program of unknown origin (C9, C11) |
//! | [`interp`], [`scalar`] | an interpreter: the measure of what a program means |
//! | `analysis` | what a verified program need not copy or check |
//! | [`cuda`] | the translation; its operations are in `kernels/device/ops.cuh` |
//! | [`package`] | a program as a file to upload, its further checks, and the change from one version to the next |
//! | [`backend`] | what a compiler outside this crate needs |
//! | [`show`] | a program as text |
//!
//! A program means the same wherever it runs. `+ - * / % << >>`, indices, sends and fuel fault as [`fault`] says; evaluation is from
//! left to right, the value of an assignment before its place; floats are IEEE 754 without contraction and without flushing, and a
//! float that is stored into a struct, an array or a tuple is canonical if it is a NaN.
//!
//! Deliberately absent: recursion, pointers, allocation, and any operation whose result depends on the machine.
//!
//! The macros need only trees and tables, so their copy of this crate goes without the feature `compiler`.

#![cfg_attr(not(feature = "compiler"), allow(dead_code, unused_imports))]

mod analysis;
#[cfg(feature = "compiler")]
#[doc(hidden)]
pub mod backend;
pub mod bounded;
pub mod ctx;
#[cfg(feature = "compiler")]
pub mod cuda;
pub mod externals;
pub mod fault;
pub mod floats;
#[cfg(feature = "compiler")]
pub mod infer;
#[cfg(feature = "compiler")]
pub mod interp;
#[cfg(feature = "compiler")]
pub mod lower;
#[cfg(feature = "compiler")]
#[doc(hidden)]
pub mod package;
pub mod parallel;
pub mod program;
pub mod raw;
pub mod scalar;
#[cfg(feature = "compiler")]
pub mod show;
#[doc(hidden)]
pub mod summaries;
pub mod tables;
pub mod ty;
#[cfg(feature = "compiler")]
pub mod verify;

// The table of calls refers to these, directly or not. Of a private module, rustc generates only the code that is reached.
#[cfg(not(feature = "compiler"))]
mod cuda;
#[cfg(not(feature = "compiler"))]
mod infer;
#[cfg(not(feature = "compiler"))]
mod interp;
#[cfg(not(feature = "compiler"))]
mod show;
#[cfg(not(feature = "compiler"))]
mod verify;

pub use externals::Externals;
pub use program::Program;

/// Loop iterations that the handling of one message may take, all loops and helpers together; one more fails the actor (C9). A state of
/// 4 KiB can be walked byte by byte sixteen times.
pub const FUEL_PER_MESSAGE: u32 = 1 << 16;

/// What is wrong with a tree or a program.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {text}")]
pub struct Error {
    /// The line of the user's text, 0 if it is about none.
    pub line: u32,
    /// What is wrong.
    pub text: String,
}

impl Error {
    pub(crate) fn new(line: u32, text: impl Into<String>) -> Self {
        Self { line, text: text.into() }
    }
}

/// What one macro has read.
#[derive(Clone, Debug)]
pub struct Text<'a> {
    /// The user's file.
    pub file: &'a str,
    /// The tree, as bytes.
    pub tree: &'a [u8],
    /// What it refers to. That of every text but the first was begun by [`Externals::beside`] on the one before it.
    pub externals: Externals,
    /// The free functions that it calls: positions in [`Source::functions`].
    pub calls: Vec<u32>,
}

/// What a binary carries of an actor type.
#[derive(Clone, Debug)]
pub struct Source<'a> {
    /// The type's name.
    pub name: &'a str,
    /// Its handlers and their helpers.
    pub handlers: Text<'a>,
    /// The free functions that they call, directly or not, each once.
    pub functions: Vec<Text<'a>>,
    /// The state.
    pub state: ty::Ty,
    /// The state of an actor that has just been activated.
    pub initial: Vec<u8>,
    /// The most messages that one handling sends.
    pub max_sends: u32,
    /// The threads that run its parallel loops, if it is wide.
    pub team: Option<parallel::Team>,
}

/// The verified program of a type.
///
/// # Errors
/// What native code can do and a program cannot, with the line.
#[cfg(feature = "compiler")]
pub fn build(source: Source<'_>) -> Result<Program, Error> {
    let program = lower::lower(source)?;
    verify::verify(&program)?;
    Ok(program)
}

/// A tree as bytes.
#[must_use]
pub fn tree_bytes(tree: &raw::Program) -> Vec<u8> {
    // A tree is made of numbers, texts and lists: there is nothing that cannot be written.
    postcard::to_vec(tree).unwrap_or_default()
}

/// Whether the tree in these bytes has [`raw::Program::is_wide`] set.
#[must_use]
pub const fn is_wide_tree(bytes: &[u8]) -> bool {
    matches!(bytes, [1, ..])
}

/// Whether the tree in these bytes has [`raw::Program::gains_from_vectors`] set.
#[must_use]
pub const fn is_vector_tree(bytes: &[u8]) -> bool {
    matches!(bytes, [_, 1, ..])
}

/// The source files of a type, in the order in which fault sites number them: that of the handlers, then the others by name.
pub fn source_files<'a>(handlers: &'a str, others: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let others: std::collections::BTreeSet<_> = others.into_iter().filter(|file| *file != handlers).collect();
    std::iter::once(handlers).chain(others).collect()
}
