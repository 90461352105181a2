//! What actors know of event time. `docs/develop/windows.md` is the manual.
#![allow(unsafe_code, reason = "`#[plain]` implements the traits that describe a struct's bytes")]

use ringfleet_macros::{message, summary};

/// The watermark behind the last row of a file. Every alarm fires at it.
pub const END_MS: u64 = i64::MAX as u64;

/// What a source with event time broadcasts: it has sent every row before this time.
#[message]
#[derive(Debug)]
pub struct Watermark {
    /// In Unix milliseconds.
    pub time_ms: u64,
}

/// A timer in event time. The handler of [`Watermark`] asks whether it [fires](Alarm::fires).
#[summary(alarm)]
pub struct Alarm;
