//! Actors of `ringfleet demo`. The wide ones have their serial references here. Internal to Ringfleet.
//!
//! | Module | Application |
//! |---|---|
//! | [`accnet`] | An auditor's tests on a ledger |
//! | [`audio`] | Streams through a short-time Fourier transform and back |
//! | [`graph`] | Graph algorithms with an actor per range of vertices |
//! | [`montecarlo`] | Option prices and risk |
//! | [`procint`] | Process mining on an event log |
//! | [`wavesim`] | The wave equation in two and three dimensions |
//!
//! The actors use only `ringfleet-actor`, as a user's would. Files, clients and reports are in `ctl/apps`.

#![warn(unreachable_pub)]

pub mod accnet;
pub mod audio;
pub mod graph;
mod hash;
pub mod montecarlo;
pub mod procint;
pub mod wavesim;

use ringfleet_actor::TypeDescriptor;

/// The actor types of this crate.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    [audio::types(), graph::types(), montecarlo::types(), wavesim::types(), procint::types(), accnet::types()].concat()
}
