//! An exact window: the `capacity` latest events in a ring, and coarse buckets for the events that no longer fit.
//!
//! The ring is sorted by time and then by the bits of the value, and a result is computed from the window's own events in that order.
//! It therefore depends neither on the order of arrival nor on events that have left, as a running sum would.
//!
//! `words` has the time and the value of each event, and then nine words for each bucket:
//!
//! | Words | Content |
//! |---|---|
//! | 0 to 2 | the count, and the first and the last time |
//! | 3 to 6 | the sum, the sum of squared deviations from the mean (M2), the minimum and the maximum |
//! | 7 and 8 | a HyperLogLog sketch of 32 registers with 4 bits |

use super::results::{Stats, Totals};

kind! {
    /// The ring has `used` events, and the next one goes into slot `next`. Every event in a bucket is before `folded_ms`.
    /// `has_items` is not 0 once a value is an item instead of a float.
    Rolling(length_ms, capacity) { next: u64, used: u64, folded_ms: u64, has_items: u64; words: u64 }
    add(at_ms, value) add_item(at_ms, item) end_ms() reset()
    count(at_ms, span_ms, lag_ms) sum(at_ms, span_ms, lag_ms) mean(at_ms, span_ms, lag_ms) variance(at_ms, span_ms, lag_ms)
    minimum(at_ms, span_ms, lag_ms) maximum(at_ms, span_ms, lag_ms) distinct(at_ms, span_ms, lag_ms)
    covers(at_ms, span_ms, lag_ms) totals(at_ms, span_ms, lag_ms) stats(at_ms, span_ms, lag_ms)
}

impl Rolling {
    /// Adds an event. A value that is not finite is skipped. Returns false if the events within the length exceed the capacity.
    pub fn add(&mut self, at_ms: u64, value: f64) -> bool {
        if value.is_finite() {
            // The two zeroes are one distinct value.
            self.insert(at_ms, if value == 0.0 { 0 } else { value.to_bits() });
        }
        self.is_whole()
    }

    /// Like `add`, for an id to count with `distinct`. From then on the sum and the other statistics of values are NaN.
    pub fn add_item(&mut self, at_ms: u64, item: u64) -> bool {
        self.has_items = 1;
        self.insert(at_ms, item);
        self.is_whole()
    }

    /// Whether the ring has every event within the length of the latest one.
    fn is_whole(&self) -> bool {
        self.folded_ms <= self.end_ms().saturating_add(1).saturating_sub(self.length_ms)
    }

    /// The number of events in the ring.
    fn held(&self) -> u64 {
        self.used.min(self.capacity)
    }

    /// The index in `words` of the event of this age, where 0 is the latest. The age is at most the capacity.
    fn index_of(&self, age: u64) -> usize {
        let after = self.next.min(self.capacity - 1);
        let slot = after.wrapping_sub(age.min(self.capacity - 1)).wrapping_sub(1);
        (slot.min(slot.wrapping_add(self.capacity)) << 1) as usize
    }

    /// The index of the event before the one at this index.
    fn older(&self, at: usize) -> usize {
        (if at == 0 { (self.capacity << 1) as usize } else { at }).wrapping_sub(2)
    }

    /// Whether the event at this index sorts after the given one.
    fn is_after(&self, at: usize, at_ms: u64, word: u64) -> bool {
        self.words[at] > at_ms || self.words[at] == at_ms && self.words[at | 1] > word
    }

    fn insert(&mut self, at_ms: u64, word: u64) {
        let (held, slot) = (self.held(), self.next.min(self.capacity - 1));
        let mut at = (slot << 1) as usize;
        if held == self.capacity {
            let is_oldest = self.is_after(at, at_ms, word);
            let (oldest_ms, oldest) = if is_oldest { (at_ms, word) } else { (self.words[at], self.words[at | 1]) };
            self.fold(oldest_ms, oldest);
            if is_oldest {
                return;
            }
        }
        for moved in 0..self.capacity - 1 {
            let before = self.older(at);
            if moved == held || !self.is_after(before, at_ms, word) {
                break;
            }
            self.words[at] = self.words[before];
            self.words[at | 1] = self.words[before | 1];
            at = before;
        }
        self.words[at] = at_ms;
        self.words[at | 1] = word;
        self.next = if slot + 1 == self.capacity { 0 } else { slot + 1 };
        self.used = (held + 1).min(self.capacity);
    }

    /// The number of buckets, which is one more than the length needs.
    fn buckets(&self) -> u64 {
        (self.size as u64 - 2 * self.capacity) / 9
    }

    /// The index in `words` of the bucket in this slot.
    fn bucket_at(&self, slot: u64) -> usize {
        (2 * self.capacity + 9 * slot) as usize
    }

    /// Adds an event to its bucket. Of two buckets that share a slot, the later one stays.
    fn fold(&mut self, at_ms: u64, word: u64) {
        self.folded_ms = self.folded_ms.max(at_ms.saturating_add(1));
        let width_ms = (self.length_ms - 1) / (self.buckets() - 1) + 1;
        let bucket = at_ms / width_ms;
        let (at, start_ms) = (self.bucket_at(bucket % self.buckets()), bucket * width_ms);
        let value = if self.has_items == 0 { f64::from_bits(word) } else { 0.0 };
        let (count, first_ms) = (self.words[at], self.words[at + 1]);
        if count == 0 || first_ms < start_ms {
            self.words[at] = 1;
            self.words[at + 1] = at_ms;
            self.words[at + 2] = at_ms;
            self.words[at + 3] = value.to_bits();
            self.words[at + 4] = 0;
            self.words[at + 5] = value.to_bits();
            self.words[at + 6] = value.to_bits();
            self.words[at + 7] = 0;
            self.words[at + 8] = 0;
        } else if first_ms - start_ms < width_ms {
            // Welford's update, which avoids the cancellation in a sum of squares.
            let (before, sum) = (count as f64, f64::from_bits(self.words[at + 3]));
            let distance = value - sum / before;
            let squares = f64::from_bits(self.words[at + 4]) + distance * distance * (before / (before + 1.0));
            self.words[at] = count.saturating_add(1);
            self.words[at + 1] = first_ms.min(at_ms);
            self.words[at + 2] = self.words[at + 2].max(at_ms);
            self.words[at + 3] = (sum + value).to_bits();
            self.words[at + 4] = squares.to_bits();
            self.words[at + 5] = f64::from_bits(self.words[at + 5]).min(value).to_bits();
            self.words[at + 6] = f64::from_bits(self.words[at + 6]).max(value).to_bits();
        } else {
            return;
        }
        let hash = self.hash(word);
        let half = at + 7 + (hash & 1) as usize;
        let registers = self.marked(self.words[half], hash);
        self.words[half] = registers;
    }

    /// One step of SplitMix64.
    fn hash(&self, word: u64) -> u64 {
        let mut hash = word.wrapping_add(0x9E37_79B9_7F4A_7C15);
        hash = (hash ^ (hash >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        hash = (hash ^ (hash >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        hash ^ (hash >> 31)
    }

    /// Half of a sketch's registers, with a hash added. The hash's lowest bit has chosen the half.
    fn marked(&self, registers: u64, hash: u64) -> u64 {
        // The rank is the position of the hash's first 1 bit, at most 15.
        let (shift, rank) = ((hash & 30) << 1, (hash | (1 << 49)).leading_zeros() as u64 + 1);
        (registers & !(15_u64 << shift)) | (rank.max((registers >> shift) & 15) << shift)
    }

    /// The greater of each pair of registers.
    fn merged(&self, some: u64, others: u64) -> u64 {
        let mut registers = 0_u64;
        for register in 0..16_u32 {
            let mask = 15_u64 << (4 * register);
            registers |= (some & mask).max(others & mask);
        }
        registers
    }

    /// The start of a window, and its end, which it excludes.
    fn edges(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> (u64, u64) {
        let to_ms = at_ms.saturating_add(1).saturating_sub(lag_ms);
        (to_ms.saturating_sub(span_ms), to_ms)
    }

    /// The number of events in the ring from this time on.
    fn since(&self, from_ms: u64) -> u64 {
        // The first probe is the latest event, which is all that a window without a lag needs. A lag is mostly short, so the next
        // probes gallop. A ring has fewer than 256 events.
        let (mut low, mut high, mut middle) = (0_u64, self.held(), 0_u64);
        for _ in 0..12_u32 {
            if low >= high {
                break;
            }
            if self.words[self.index_of(middle)] >= from_ms {
                low = middle.wrapping_add(1);
            } else {
                high = middle;
            }
            middle = (low.wrapping_add(high) >> 1).min((low << 1).wrapping_add(14));
        }
        low
    }

    /// How many events of the bucket at this index are in the window, if they are evenly spread from its first to its last.
    fn share(&self, at: usize, from_ms: u64, to_ms: u64) -> u64 {
        let (count, first_ms, end_ms) = (self.words[at], self.words[at + 1], self.words[at + 2].saturating_add(1));
        let inside_ms = end_ms.min(to_ms).saturating_sub(first_ms.max(from_ms));
        if inside_ms == 0 {
            return 0;
        }
        (count as f64 * (inside_ms as f64 / (end_ms - first_ms) as f64) + 0.5) as u64
    }

    /// The estimated count and sum of a window's events in the buckets.
    fn folded_totals(&self, from_ms: u64, to_ms: u64) -> (u64, f64) {
        let (mut count, mut sum) = (0_u64, 0.0_f64);
        for slot in 0..self.buckets() {
            let at = self.bucket_at(slot);
            let share = self.share(at, from_ms, to_ms);
            if share > 0 {
                count = count.saturating_add(share);
                sum += f64::from_bits(self.words[at + 3]) * (share as f64 / self.words[at] as f64);
            }
        }
        (count, sum)
    }

    /// Whether the ring has every event of the window, so that its statistics are exact.
    pub fn covers(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> bool {
        let (from_ms, to_ms) = self.edges(at_ms, span_ms, lag_ms);
        from_ms >= self.folded_ms || from_ms == to_ms
    }

    /// The number of events after `at_ms - lag_ms - span_ms`, up to and including `at_ms - lag_ms`.
    pub fn count(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> u64 {
        let (from_ms, to_ms) = self.edges(at_ms, span_ms, lag_ms);
        let folded = if from_ms < self.folded_ms { self.folded_totals(from_ms, to_ms).0 } else { 0 };
        self.since(from_ms).saturating_sub(self.since(to_ms)).saturating_add(folded)
    }

    /// Adds the value of the event at this index, and then that of every second one before it, four in all.
    fn plus_four(&self, sum: f64, at: usize) -> f64 {
        sum + f64::from_bits(self.words[at.wrapping_add(1)])
            + f64::from_bits(self.words[at.wrapping_sub(3)])
            + f64::from_bits(self.words[at.wrapping_sub(7)])
            + f64::from_bits(self.words[at.wrapping_sub(11)])
    }

    /// The count, the sum and the mean of a window, in one pass.
    pub fn totals(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> Totals {
        let (from_ms, to_ms) = self.edges(at_ms, span_ms, lag_ms);
        let later = self.since(to_ms);
        // `left` counts the words of the events that are not later, and `end` is the index after the next of them.
        let (mut end, mut left) =
            (self.index_of(later).wrapping_add(2), (self.held().saturating_sub(later) << 1) as usize);
        // Events go to two sums in turn, so that additions overlap. The turns do not depend on where the ring wraps around.
        let (mut count, mut sum, mut other) = (0_u64, 0.0_f64, 0.0_f64);
        for _ in 0..2_u32 {
            let (first, stop) = (end, end.saturating_sub(left));
            for _ in 0..self.capacity / 8 + 1 {
                if end < stop.wrapping_add(16) || self.words[end.wrapping_sub(16)] < from_ms {
                    break;
                }
                sum = self.plus_four(sum, end.wrapping_sub(2));
                other = self.plus_four(other, end.wrapping_sub(4));
                end = end.wrapping_sub(16);
            }
            for _ in 0..7_u32 {
                if end == stop || self.words[end.wrapping_sub(2)] < from_ms {
                    break;
                }
                let added = sum + f64::from_bits(self.words[end.wrapping_sub(1)]);
                sum = other;
                other = added;
                end = end.wrapping_sub(2);
            }
            count = count.wrapping_add((first.wrapping_sub(end) >> 1) as u64);
            if end != 0 {
                break;
            }
            left = left.wrapping_sub(first);
            end = (self.capacity << 1) as usize;
        }
        sum += other;
        let covered = from_ms >= self.folded_ms || from_ms == to_ms;
        if !covered {
            let folded = self.folded_totals(from_ms, to_ms);
            count = count.saturating_add(folded.0);
            sum += folded.1;
        }
        if self.has_items != 0 {
            sum = f64::NAN;
        }
        Totals { count, sum, mean: sum / count as f64, covered }
    }

    /// Every statistic of a window's values, in two passes.
    pub fn stats(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> Stats {
        let totals = self.totals(at_ms, span_ms, lag_ms);
        let (count, mean, covered) = (totals.count, totals.mean, totals.covered);
        if count == 0 || self.has_items != 0 {
            let none = f64::NAN;
            return Stats { count, sum: totals.sum, mean, variance: none, minimum: none, maximum: none, covered };
        }
        let (from_ms, to_ms) = self.edges(at_ms, span_ms, lag_ms);
        let later = self.since(to_ms);
        let (mut at, left) = (self.index_of(later), self.held().saturating_sub(later));
        // The corrected two-pass algorithm: `drift` sums the deviations, and takes out the rounding error of the mean.
        let (mut squares, mut drift, mut minimum, mut maximum) = (0.0_f64, 0.0_f64, f64::INFINITY, f64::NEG_INFINITY);
        for step in 0..self.capacity {
            if step == left || self.words[at] < from_ms {
                break;
            }
            let value = f64::from_bits(self.words[at | 1]);
            squares += (value - mean) * (value - mean);
            drift += value - mean;
            minimum = minimum.min(value);
            maximum = maximum.max(value);
            at = self.older(at);
        }
        if !covered {
            for slot in 0..self.buckets() {
                let bucket = self.bucket_at(slot);
                let (share, all) = (self.share(bucket, from_ms, to_ms) as f64, self.words[bucket] as f64);
                if share > 0.0 {
                    let distance = f64::from_bits(self.words[bucket + 3]) / all - mean;
                    squares += f64::from_bits(self.words[bucket + 4]) * (share / all) + distance * distance * share;
                    drift += distance * share;
                    minimum = minimum.min(f64::from_bits(self.words[bucket + 5]));
                    maximum = maximum.max(f64::from_bits(self.words[bucket + 6]));
                }
            }
        }
        if squares.is_finite() {
            squares = (squares - drift * (drift / count as f64)).max(0.0);
        }
        // A single value gives 0 / 0.
        let variance = (if minimum == maximum { 0.0 } else { squares }) / (count - 1) as f64;
        Stats { count, sum: totals.sum, mean, variance, minimum, maximum, covered }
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

    /// The number of distinct values or items in a window.
    pub fn distinct(&self, at_ms: u64, span_ms: u64, lag_ms: u64) -> u64 {
        let (from_ms, to_ms) = self.edges(at_ms, span_ms, lag_ms);
        let later = self.since(to_ms);
        let (mut at, left) = (self.index_of(later), self.held().saturating_sub(later));
        // A hash table with linear probing, less than half full. An entry is the slot of an event, plus 1.
        let mut seen = [0_u8; 512];
        let (mut count, mut evens, mut odds) = (0_u64, 0_u64, 0_u64);
        for step in 0..self.capacity {
            if step == left || self.words[at] < from_ms {
                break;
            }
            let word = self.words[at | 1];
            let hash = self.hash(word);
            // The multiplier changes with the time, so that no fixed set of items collides and burns the fuel.
            let mut probe = (hash.wrapping_mul(self.hash(at_ms) | 1) >> 55) as usize;
            for _ in 0..self.capacity {
                if seen[probe] == 0 {
                    seen[probe] = ((at >> 1) + 1) as u8;
                    count += 1;
                    break;
                }
                if self.words[2 * seen[probe] as usize - 1] == word {
                    break;
                }
                probe = (probe + 1) & 511;
            }
            if from_ms < self.folded_ms {
                if hash & 1 == 0 {
                    evens = self.marked(evens, hash);
                } else {
                    odds = self.marked(odds, hash);
                }
            }
            at = self.older(at);
        }
        if from_ms >= self.folded_ms {
            return count;
        }
        let mut most = count;
        for slot in 0..self.buckets() {
            let bucket = self.bucket_at(slot);
            let share = self.share(bucket, from_ms, to_ms);
            if share > 0 {
                most = most.saturating_add(share);
                evens = self.merged(evens, self.words[bucket + 7]);
                odds = self.merged(odds, self.words[bucket + 8]);
            }
        }
        ((self.estimated(evens, odds) + 0.5) as u64).max(count).min(most)
    }

    /// The number of distinct items in a sketch, by Ertl's improved estimator (2017).
    fn estimated(&self, evens: u64, odds: u64) -> f64 {
        let (mut power, mut harmonic) = (0.0_f64, 0.0_f64);
        for register in 0..32_u32 {
            let rank = ((if register < 16 { evens } else { odds }) >> (4 * (register & 15))) & 15;
            if rank == 0 {
                power += 1.0 / 32.0;
            } else {
                harmonic += 1.0 / (1_u64 << rank) as f64;
            }
        }
        // `power` begins as the share of empty registers, and `sigma` corrects small counts with it.
        let (mut sigma, mut weight) = (power, 1.0_f64);
        for _ in 0..10_u32 {
            power *= power;
            sigma += power * weight;
            weight += weight;
        }
        // HyperLogLog's constant for 32 registers.
        0.697 * 32.0 * 32.0 / (32.0 * sigma + harmonic)
    }

    /// The time of the latest event, or 0.
    pub fn end_ms(&self) -> u64 {
        self.words[self.index_of(0)]
    }

    /// Forgets every event.
    pub fn reset(&mut self) {
        self.next = 0;
        self.used = 0;
        self.folded_ms = 0;
        self.has_items = 0;
        for at in 0..self.size {
            self.words[at] = 0;
        }
    }
}
