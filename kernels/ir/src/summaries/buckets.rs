//! Lean buckets of event time, which store only the chosen statistics and are read with any span and lag.
//!
//! Bucket `b` covers `step_ms` from `b * step_ms` on. A ring keeps the buckets up to `newest`, bucket `b` in slot `b % slots`.
//! The setting `shape` is 16 times the slots, plus a bit for each stored column: 1 for the sum, 2 for the sum of squared deviations
//! from the bucket's mean (M2), 4 for the minimum and 8 for the maximum.
//!
//! `words` has the counts, two in a word, and then each stored column in that order. An empty bucket is all zeroes.

use super::results::{Stats, Totals};

kind! {
    /// `newest` is the bucket of the latest event.
    Buckets(step_ms, shape) { newest: u64; words: u64 }
    add(at_ms, value) end_ms() reset()
    count(at_ms, span_ms, lag_ms) sum(at_ms, span_ms, lag_ms) mean(at_ms, span_ms, lag_ms) variance(at_ms, span_ms, lag_ms)
    minimum(at_ms, span_ms, lag_ms) maximum(at_ms, span_ms, lag_ms)
    covers(at_ms, span_ms, lag_ms) totals(at_ms, span_ms, lag_ms) stats(at_ms, span_ms, lag_ms)
}

impl Buckets {
    /// Adds an event to its bucket. Returns false if that bucket has expired. A value that is not finite is skipped.
    pub fn add(&mut self, at_ms: u64, value: f64) -> bool {
        let (bucket, slots) = (at_ms / self.step_ms, self.shape >> 4);
        if bucket > self.newest {
            for step in 0..slots {
                if step == bucket - self.newest {
                    break;
                }
                self.empty(((bucket - step) % slots) as usize);
            }
            self.newest = bucket;
        }
        if self.newest - bucket >= slots {
            return false;
        }
        if !value.is_finite() {
            return true;
        }
        let slot = (bucket % slots) as usize;
        let (before, sum) = (self.count_in(slot), self.load(1, slot));
        if before < 0xFFFF_FFFF {
            self.words[slot >> 1] += 1_u64 << (32 * (slot & 1));
        }
        self.store(1, slot, sum + value);
        // Of the two zeroes, the minimum would depend on the order.
        let mut low = if value == 0.0 { 0.0 } else { value };
        let mut high = low;
        if before > 0 && self.shape & 14 != 0 {
            // Welford's update, which avoids the cancellation in a sum of squares.
            let distance = value - sum / before as f64;
            let squares = self.load(2, slot) + distance * distance * (before as f64 / (before as f64 + 1.0));
            self.store(2, slot, squares);
            low = low.min(self.load(4, slot));
            high = high.max(self.load(8, slot));
        }
        self.store(4, slot, low);
        self.store(8, slot, high);
        true
    }

    fn count_in(&self, slot: usize) -> u64 {
        (self.words[slot >> 1] >> ((slot & 1) << 5)) & 0xFFFF_FFFF
    }

    /// The index in `words` at which the column with this bit begins.
    fn column(&self, bit: u64) -> usize {
        let slots = self.shape >> 4;
        (((slots + 1) >> 1) + slots * (self.shape & (bit - 1)).count_ones() as u64) as usize
    }

    /// A bucket's number in the column with this bit, or NaN if that is not stored.
    fn load(&self, bit: u64, slot: usize) -> f64 {
        if self.shape & bit == 0 { f64::NAN } else { f64::from_bits(self.words[self.column(bit) + slot]) }
    }

    fn store(&mut self, bit: u64, slot: usize, value: f64) {
        if self.shape & bit != 0 {
            let at = self.column(bit) + slot;
            self.words[at] = value.to_bits();
        }
    }

    fn empty(&mut self, slot: usize) {
        self.words[slot >> 1] &= !(0xFFFF_FFFF_u64 << (32 * (slot & 1)));
        self.store(1, slot, 0.0);
        self.store(2, slot, 0.0);
        self.store(4, slot, 0.0);
        self.store(8, slot, 0.0);
    }

    fn following(&self, slot: usize) -> usize {
        if slot.wrapping_add(1) == (self.shape >> 4) as usize { 0 } else { slot.wrapping_add(1) }
    }

    /// The part of a window that the ring holds: the slot of its oldest bucket, the number of buckets, and whether that is all.
    fn reach(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> (usize, u64, bool) {
        let (to_ms, slots) = (at_ms.saturating_add(1).saturating_sub(lag_ms), self.shape >> 4);
        let first = to_ms.saturating_sub(span_ms) / self.step_ms;
        // With a lag the end is rounded down, because the rest of its bucket may have events that the lag is to hide.
        let end = if lag_ms == 0 { (at_ms / self.step_ms).saturating_add(1) } else { to_ms / self.step_ms };
        if span_ms == 0 || first >= end {
            return (0, 0, true);
        }
        let start = first.max(self.newest.saturating_sub(slots - 1));
        ((start % slots) as usize, end.min(self.newest.saturating_add(1)).saturating_sub(start), start == first)
    }

    /// Whether no bucket of the window has expired.
    pub fn covers(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> bool {
        self.reach(at_ms, span_ms, lag_ms).2
    }

    /// The count, the sum and the mean of a window, in one pass. What is not kept is NaN.
    pub fn totals(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> Totals {
        let (mut slot, buckets, covered) = self.reach(at_ms, span_ms, lag_ms);
        let (has_sums, sums) = (self.shape & 1 != 0, self.column(1));
        let (mut count, mut sum) = (0_u64, if has_sums { 0.0 } else { f64::NAN });
        for step in 0..self.shape >> 4 {
            if step == buckets {
                break;
            }
            count = count.wrapping_add(self.count_in(slot));
            if has_sums {
                sum += f64::from_bits(self.words[sums.wrapping_add(slot)]);
            }
            slot = self.following(slot);
        }
        Totals { count, sum, mean: sum / count as f64, covered }
    }

    /// Every statistic of a window, in two passes. What is not kept is NaN.
    pub fn stats(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> Stats {
        let totals = self.totals(at_ms, span_ms, lag_ms);
        let (mut slot, buckets, covered) = self.reach(at_ms, span_ms, lag_ms);
        let (mut squares, mut minimum, mut maximum) = (0.0_f64, f64::NAN, f64::NAN);
        for step in 0..self.shape >> 4 {
            if step == buckets {
                break;
            }
            let count = self.count_in(slot) as f64;
            if count > 0.0 {
                // Chan's merge: each bucket adds its own M2, and its mean's deviation weighted by its count.
                let distance = self.load(1, slot) / count - totals.mean;
                squares += self.load(2, slot) + distance * (distance * count);
                minimum = minimum.min(self.load(4, slot));
                maximum = maximum.max(self.load(8, slot));
            }
            slot = self.following(slot);
        }
        let variance = if totals.count < 2 { f64::NAN } else { squares / (totals.count - 1) as f64 };
        Stats { count: totals.count, sum: totals.sum, mean: totals.mean, variance, minimum, maximum, covered }
    }

    /// The number of events in the buckets from that of `at_ms - lag_ms - span_ms + 1` on. Without a lag the last is that of
    /// `at_ms`, and with one it is the last that has no time after `at_ms - lag_ms`.
    pub fn count(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> u64 {
        self.totals(at_ms, span_ms, lag_ms).count
    }

    /// The sum of the values in a window.
    pub fn sum(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> f64 {
        self.totals(at_ms, span_ms, lag_ms).sum
    }

    /// The mean of the values in a window, or NaN if it is empty.
    pub fn mean(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> f64 {
        self.totals(at_ms, span_ms, lag_ms).mean
    }

    /// The sample variance of the values in a window, or NaN if there are fewer than two.
    pub fn variance(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> f64 {
        self.stats(at_ms, span_ms, lag_ms).variance
    }

    /// The least value in a window, or NaN if it is empty.
    pub fn minimum(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> f64 {
        self.stats(at_ms, span_ms, lag_ms).minimum
    }

    /// The greatest value in a window, or NaN if it is empty.
    pub fn maximum(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> f64 {
        self.stats(at_ms, span_ms, lag_ms).maximum
    }

    /// The end of the bucket of the latest event.
    pub fn end_ms(&self) -> u64 {
        self.newest.saturating_add(1).saturating_mul(self.step_ms)
    }

    /// Forgets every event.
    pub fn reset(&mut self) {
        self.newest = 0;
        for at in 0..self.size {
            self.words[at] = 0;
        }
    }
}
