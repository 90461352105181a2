//! Watermarks and alarms, for actors that work in event time. `docs/develop/windows.md` is the manual.
#![allow(unsafe_code, reason = "`#[plain]` implements the traits that describe a struct's bytes")]

use ringfleet_macros::{message, summary};

/// The final watermark, which follows the last row of a file and fires every alarm.
pub const END_MS: u64 = i64::MAX as u64;

/// The broadcast by which a source says that it has sent every row before this time.
#[message]
#[derive(Debug)]
pub struct Watermark {
    /// The time, in Unix milliseconds.
    pub time_ms: u64,
}

/// A timer in event time. The handler of [`Watermark`] asks whether it [fires](Alarm::fires).
#[summary(alarm)]
pub struct Alarm;
