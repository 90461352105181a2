//! Sliding and tumbling windows, pre-aggregated in buckets (panes) of event time.
//!
//! Bucket `b` covers `width_ms` from `b * width_ms` on, and a window is `span` consecutive buckets. A ring buffer keeps the `size`
//! buckets up to `newest`, bucket `b` in slot `b % size`. The buckets beyond `span` allow for late events.

kind! {
    /// Per bucket, `squares` is the sum of squared deviations from the bucket's mean (M2). `highs` is the maximum's *rank*, which
    /// is an order-preserving encoding of a float as an integer. `lows` is the complement of the minimum's rank, so both only grow.
    /// An empty bucket is all zeroes, which is neutral for every aggregate, so reading needs no branch.
    Window(width_ms, span) { newest: u64; sums: f64, squares: f64, lows: u64, highs: u64, counts: u32 }
    add(at_ms, value) count(at_ms) sum(at_ms) mean(at_ms) variance(at_ms) minimum(at_ms) maximum(at_ms) covers(at_ms) end_ms() reset()
}

impl Window {
    /// Adds an event to its bucket. Returns false if that bucket has expired. A value that is not finite is skipped.
    pub fn add(&mut self, at_ms: u64, value: f64) -> bool {
        let bucket = at_ms / self.width_ms;
        if bucket > self.newest {
            for step in 0..self.size as u64 {
                if step == bucket - self.newest {
                    break;
                }
                self.empty(((bucket - step) % self.size as u64) as usize);
            }
            self.newest = bucket;
        }
        if self.newest - bucket >= self.size as u64 {
            return false;
        }
        if !value.is_finite() {
            return true;
        }
        let slot = (bucket % self.size as u64) as usize;
        let before = self.counts[slot];
        if before > 0 {
            // Welford's update, which avoids the cancellation in a sum of squares.
            let distance = value - self.sums[slot] / before as f64;
            self.squares[slot] += distance * distance * (before as f64 / (before as f64 + 1.0));
        }
        // Order-preserving float encoding: flip all bits of a negative number, and the sign bit of any other. No finite
        // number gives all zeroes or all ones, so 0 can mark an empty bucket in `highs` and in `lows`.
        let rank = if value.to_bits() >> 63 == 1 { !value.to_bits() } else { value.to_bits() | (1 << 63) };
        self.lows[slot] = self.lows[slot].max(!rank);
        self.highs[slot] = self.highs[slot].max(rank);
        self.counts[slot] = before.saturating_add(1);
        self.sums[slot] += value;
        true
    }

    /// Clears the bucket in this slot.
    fn empty(&mut self, slot: usize) {
        self.counts[slot] = 0;
        self.sums[slot] = 0.0;
        self.squares[slot] = 0.0;
        self.lows[slot] = 0;
        self.highs[slot] = 0;
    }

    /// Decodes a rank. The mark of an empty bucket gives NaN.
    fn of_rank(&self, rank: u64) -> f64 {
        let value = f64::from_bits(if rank >> 63 == 1 { rank ^ (1 << 63) } else { !rank });
        if value.is_finite() { value } else { f64::NAN }
    }

    /// The part of the window that the ring holds: the slot of its oldest bucket, and the number of buckets.
    fn reach(&self, at_ms: u64) -> (usize, u64) {
        let last = at_ms / self.width_ms;
        let first = last.saturating_sub(self.span - 1).max(self.newest.saturating_sub(self.size as u64 - 1));
        ((first % self.size as u64) as usize, last.min(self.newest).saturating_add(1).saturating_sub(first))
    }

    /// The count and the sum of the window, in one pass.
    fn totals(&self, at_ms: u64) -> (u64, f64) {
        let (mut slot, buckets) = self.reach(at_ms);
        let (mut count, mut sum) = (0_u64, 0.0_f64);
        for step in 0..self.span {
            if step == buckets {
                break;
            }
            count = count.wrapping_add(self.counts[slot] as u64);
            sum += self.sums[slot];
            slot = if slot == self.size - 1 { 0 } else { slot.wrapping_add(1) };
        }
        (count, sum)
    }

    /// The number of events in the window that ends with the bucket of `at_ms`.
    pub fn count(&self, at_ms: u64) -> u64 {
        self.totals(at_ms).0
    }

    /// The sum of the values in the window.
    pub fn sum(&self, at_ms: u64) -> f64 {
        self.totals(at_ms).1
    }

    /// The mean of the values in the window, or NaN if it is empty.
    pub fn mean(&self, at_ms: u64) -> f64 {
        let (count, sum) = self.totals(at_ms);
        sum / count as f64
    }

    /// The sample variance of the values in the window, or NaN if there are fewer than two.
    pub fn variance(&self, at_ms: u64) -> f64 {
        let (count, sum) = self.totals(at_ms);
        if count < 2 {
            return f64::NAN;
        }
        let mean = sum / count as f64;
        let (mut slot, buckets) = self.reach(at_ms);
        // Chan's merge, for all buckets at once: each adds its own M2, and its mean's deviation weighted by its count.
        let mut squares = 0.0_f64;
        for step in 0..self.span {
            if step == buckets {
                break;
            }
            let distance = self.sums[slot] / self.counts[slot].max(1) as f64 - mean;
            squares += self.squares[slot] + distance * (distance * self.counts[slot] as f64);
            slot = if slot == self.size - 1 { 0 } else { slot.wrapping_add(1) };
        }
        squares / (count - 1) as f64
    }

    /// The least value in the window, or NaN if it is empty.
    pub fn minimum(&self, at_ms: u64) -> f64 {
        let (mut slot, buckets) = self.reach(at_ms);
        let mut low = 0_u64;
        for step in 0..self.span {
            if step == buckets {
                break;
            }
            low = low.max(self.lows[slot]);
            slot = if slot == self.size - 1 { 0 } else { slot.wrapping_add(1) };
        }
        self.of_rank(!low)
    }

    /// The greatest value in the window, or NaN if it is empty.
    pub fn maximum(&self, at_ms: u64) -> f64 {
        let (mut slot, buckets) = self.reach(at_ms);
        let mut high = 0_u64;
        for step in 0..self.span {
            if step == buckets {
                break;
            }
            high = high.max(self.highs[slot]);
            slot = if slot == self.size - 1 { 0 } else { slot.wrapping_add(1) };
        }
        self.of_rank(high)
    }

    /// Whether no bucket of the window at `at_ms` has expired.
    pub fn covers(&self, at_ms: u64) -> bool {
        (at_ms / self.width_ms).saturating_sub(self.span - 1) >= self.newest.saturating_sub(self.size as u64 - 1)
    }

    /// The end of the bucket of the latest event.
    pub fn end_ms(&self) -> u64 {
        self.newest.saturating_add(1).saturating_mul(self.width_ms)
    }

    /// Forgets every event.
    pub fn reset(&mut self) {
        self.newest = 0;
        for slot in 0..self.size {
            self.empty(slot);
        }
    }
}
