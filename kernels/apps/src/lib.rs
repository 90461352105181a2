//! The wide actors of `ringfleet demo`, each application with its serial reference. Internal to Ringfleet.
//!
//! | Module | Application |
//! |---|---|
//! | [`audio`] | Streams through a short-time Fourier transform and back |
//! | [`graph`] | Graph algorithms with an actor per range of vertices |
//! | [`montecarlo`] | Option prices and risk |
//! | [`wavesim`] | The wave equation in two and three dimensions |
//!
//! The actors use only `ringfleet-actor`, as a user's would. Files, clients and reports are in `ctl/apps`.

#![warn(unreachable_pub)]

pub mod audio;
pub mod graph;
pub mod montecarlo;
pub mod wavesim;

use ringfleet_actor::TypeDescriptor;

/// The actor types of this crate.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    [audio::types(), graph::types(), montecarlo::types(), wavesim::types()].concat()
}
