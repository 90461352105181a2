//! What `rolling` and `buckets` [summaries](macro@crate::summary) compute in one call. `docs/develop/windows.md` is the manual.
//!
//! These structs are plain data that a state or message may contain, so their fields are fixed.
#![allow(unsafe_code, reason = "`#[plain]` implements the traits that describe a struct's bytes")]

use ringfleet_macros::plain;

/// The result of `totals`, which takes one pass over a window.
#[plain]
#[derive(Debug, Default)]
pub struct Totals {
    /// The number of events.
    pub count: u64,
    /// The sum of their values.
    pub sum: f64,
    /// Their mean, or NaN if there is none.
    pub mean: f64,
    /// What `covers` says of the window.
    pub covered: bool,
}

/// The result of `stats`, which takes two passes over a window.
#[plain]
#[derive(Debug, Default)]
pub struct Stats {
    /// The number of events.
    pub count: u64,
    /// The sum of their values.
    pub sum: f64,
    /// Their mean, or NaN if there is none.
    pub mean: f64,
    /// Their sample variance, or NaN if there are fewer than two.
    pub variance: f64,
    /// The least value, or NaN if there is none.
    pub minimum: f64,
    /// The greatest value, or NaN if there is none.
    pub maximum: f64,
    /// What `covers` says of the window.
    pub covered: bool,
}
