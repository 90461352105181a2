//! Option prices, Greeks and value at risk by simulation, with standard errors.
//!
//! ```text
//!   Valuation ── Job ──▶ every stream: batches of samples ──▶ reduction over the set ──▶ Sums ──▶ Valuation
//! ```
//!
//! | Module | Job |
//! |---|---|
//! | [`book`] | Positions and correlations |
//! | [`valuation`] | Makes the jobs of a book, and estimates from their sums |
//! | `pricing`, `risk` | Its mathematics for one option, and for the book's loss |
//! | [`stream`] | The actor |
//! | [`samples`] | One iteration of its parallel loop |
//! | [`serial`] | The same sums from plain loops |
//!
//! A sample's random numbers depend on the seed, the job, the stream and the sample's number. All sums have a fixed order. So the results have
//! the same bits on any devices and workers, and after a replay.

pub mod book;
mod pricing;
mod risk;
pub mod samples;
pub mod serial;
mod statistics;
pub mod stream;
#[cfg(test)]
mod tests;
pub mod valuation;

use ringfleet_actor::{TypeDescriptor, types};

pub use statistics::Estimate;

/// The actor types of this application.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    types![stream::Stream]
}
