//! Handing out parts of a range: the arena's units, and indices of shards.

use std::collections::BTreeMap;

/// What is free of `0..size`. Parts that touch are one part.
#[derive(Debug)]
pub(crate) struct Ranges {
    free: BTreeMap<u64, u64>,
}

impl Ranges {
    pub(crate) fn new(size: u64) -> Self {
        Self { free: if size == 0 { BTreeMap::new() } else { BTreeMap::from([(0, size)]) } }
    }

    /// The first free part that is long enough.
    pub(crate) fn take(&mut self, length: u64) -> Option<u64> {
        if length == 0 {
            return None;
        }
        let (&at, &free) = self.free.iter().find(|(_, free)| **free >= length)?;
        self.free.remove(&at);
        if free > length {
            self.free.insert(at + length, free - length);
        }
        Some(at)
    }

    /// The end of the last free part that is long enough: what is given back soon leaves no hole between parts that stay.
    pub(crate) fn take_last(&mut self, length: u64) -> Option<u64> {
        let (&at, free) = self.free.iter_mut().rfind(|(_, free)| length > 0 && **free >= length)?;
        *free -= length;
        let rest = *free;
        if rest == 0 {
            self.free.remove(&at);
        }
        Some(at + rest)
    }

    /// [`Ranges::take`] for the successor of a part that ends at `end` and will be given back. It keeps clear of that part, so that no hole is
    /// left before it: a table that doubles never fits the holes of its predecessors.
    pub(crate) fn take_successor(&mut self, length: u64, end: u64) -> Option<u64> {
        let at = self.take(length)?;
        if at == end
            && let Some(rest) = self.free.remove(&(at + length))
        {
            self.free.insert(at, rest);
            return Some(at + rest);
        }
        Some(at)
    }

    /// The length of the longest free part.
    pub(crate) fn largest(&self) -> u64 {
        self.free.values().copied().max().unwrap_or(0)
    }

    /// Gives a part back.
    pub(crate) fn give_back(&mut self, mut at: u64, mut length: u64) {
        if let Some((&before, &free)) = self.free.range(..at).next_back() {
            assert!(before + free <= at, "C9: a part of a range was given back twice");
            if before + free == at {
                self.free.remove(&before);
                (at, length) = (before, length + free);
            }
        }
        if let Some((&after, &free)) = self.free.range(at..).next() {
            assert!(at + length <= after, "C9: a part of a range was given back twice");
            if at + length == after {
                self.free.remove(&after);
                length += free;
            }
        }
        self.free.insert(at, length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_that_touch_become_one_again() {
        let mut ranges = Ranges::new(10);
        let parts: Vec<_> = [3, 3, 4, 1].map(|length| ranges.take(length)).into();
        assert_eq!(parts, [Some(0), Some(3), Some(6), None]);
        ranges.give_back(0, 3);
        ranges.give_back(6, 4);
        assert_eq!(ranges.take(5), None);
        ranges.give_back(3, 3);
        assert_eq!(ranges.take(10), Some(0));
    }

    #[test]
    fn a_part_that_doubles_needs_room_for_its_last_two_sizes_only() {
        for last in [512, 1024] {
            let mut ranges = Ranges::new(last + last / 2);
            let (mut at, mut length) = (ranges.take(1).expect("room"), 1);
            while let Some(next) = ranges.take_successor(2 * length, at + length) {
                ranges.give_back(at, length);
                (at, length) = (next, 2 * length);
            }
            assert_eq!((length, ranges.largest()), (last, last / 2));
        }
    }

    #[test]
    #[should_panic(expected = "C9")]
    fn a_part_is_not_given_back_twice() {
        let mut ranges = Ranges::new(10);
        ranges.take(4);
        ranges.give_back(0, 4);
        ranges.give_back(0, 4);
    }
}
