//! Exponential backoff for retry and polling loops. It reads no clock and draws no jitter, so pure crates and the simulator can use it.

use core::ops::Add;

/// Delays that double from `first` up to `max`, in any unit of time.
#[derive(Clone, Copy, Debug)]
pub struct Backoff<T> {
    first: T,
    max: T,
}

impl<T: Copy + Ord + Add<Output = T>> Backoff<T> {
    /// Twice `max` must fit in `T`.
    #[must_use]
    pub const fn new(first: T, max: T) -> Self {
        Self { first, max }
    }

    /// The delay that follows `previous`. Pass zero to start over.
    #[must_use]
    pub fn after(self, previous: T) -> T {
        let previous = previous.min(self.max);
        (previous + previous).max(self.first).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_from_the_first_up_to_the_maximum() {
        let next = [0, 5, 10, 20, 30, u64::MAX].map(|previous| Backoff::new(5, 30).after(previous));
        assert_eq!(next, [5, 10, 20, 30, 30, 30]);
    }
}
