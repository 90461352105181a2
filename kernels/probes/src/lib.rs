//! The actors that the self-test and the start check run (`ringfleet-selftest`). No node offers them for deployment.
//! Internal to Ringfleet: its API may change in any release.
//!
//! Results must not depend on scheduling. So a field that several senders reach is a sum, and a field that depends on the order has one
//! sender at a time. No state has padding.

pub mod clerk;
pub mod courier;
pub mod relay;
pub mod wide;

use ringfleet_actor::prelude::*;
use ringfleet_actor::{AnyBehaviour, TypeDescriptor};

/// The type that every linked or fast-compile kernel carries for its check.
pub const START_TYPE: &TypeDescriptor = <relay::Relay as AnyBehaviour>::TYPE_DESCRIPTOR;

/// All types, [`START_TYPE`] first.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    types![relay::Relay, courier::Courier, clerk::Clerk, wide::Field, wide::Depot]
}

/// Adds a word to a digest that depends on every bit and on the order.
#[device_fn]
pub fn fold(digest: u64, word: u64) -> u64 {
    let sum = digest.wrapping_mul(1_000_003).wrapping_add(word).wrapping_add(1);
    let product = sum.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    product ^ (product >> 29)
}
