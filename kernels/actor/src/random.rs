//! Counter-based random numbers, which parallel loops can draw in any order.

use crate::device_fn;

/// Philox 4x32-10: 128 random bits for each counter and key. It has no loop, so it takes no fuel. It is not suitable for cryptography.
///
/// ```
/// use ringfleet_actor::random::philox;
///
/// assert_eq!(philox([0; 4], [0; 2]).run(), Ok([0x6627_e8d5, 0xe169_c58d, 0xbc57_ac4c, 0x9b00_dbd8]));
/// ```
#[device_fn]
pub fn philox(counter: [u32; 4], key: [u32; 2]) -> [u32; 4] {
    let early = round(round(round(round(round(counter, key, 0), key, 1), key, 2), key, 3), key, 4);
    round(round(round(round(round(early, key, 5), key, 6), key, 7), key, 8), key, 9)
}

#[device_fn]
fn round(counter: [u32; 4], key: [u32; 2], number: u32) -> [u32; 4] {
    let a = (counter[0] as u64).wrapping_mul(0xD251_1F53);
    let b = (counter[2] as u64).wrapping_mul(0xCD9E_8D57);
    let low = key[0].wrapping_add(number.wrapping_mul(0x9E37_79B9));
    let high = key[1].wrapping_add(number.wrapping_mul(0xBB67_AE85));
    [(b >> 32) as u32 ^ counter[1] ^ low, b as u32, (a >> 32) as u32 ^ counter[3] ^ high, a as u32]
}
