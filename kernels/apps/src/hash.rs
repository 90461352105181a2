//! Keys for actors that stand for more than one number.

use ringfleet_actor::prelude::*;
use ringfleet_actor::random::philox;

/// A 64-bit hash of two numbers. It is not cryptographic.
#[device_fn]
pub fn hash(a: u64, b: u64) -> u64 {
    let words = philox([a as u32, (a >> 32) as u32, b as u32, (b >> 32) as u32], [0, 0]);
    ((words[0] as u64) << 32) | words[1] as u64
}
