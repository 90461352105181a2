//! Random integers for synthetic input, the same on every machine.

use std::ops::Range;

use ringfleet_abi::hash::mix64;

/// SplitMix64.
pub(crate) struct Dice(u64);

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self(mix64(seed))
    }

    pub(crate) fn within(&mut self, range: Range<i64>) -> i64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        range.start + ((u128::from(mix64(self.0)) * (range.end - range.start) as u128) >> 64) as i64
    }

    pub(crate) fn one_in(&mut self, times: i64) -> bool {
        self.within(0..times) == 0
    }

    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.within(0..items.len() as i64) as usize]
    }
}
