//! A log-linear histogram: each power of two is divided into buckets of equal width, which bounds the relative error.
//!
//! The bucket of `x` follows from the exponent and the leading mantissa bits of `1 + |x|`: its bits without the lowest `shift`.
//! The first `negatives` buckets hold the negative values, mirrored.

kind! {
    /// `total` counts the values. `low` and `high` are their exact minimum and maximum.
    Quantiles(shift, negatives) { total: u64, low: f64, high: f64; counts: u32 }
    add(value) count() quantile(q) reset()
}

impl Quantiles {
    /// Counts a value. Returns false if it is out of range; it then counts in the outermost bucket. A value that is not finite is skipped.
    pub fn add(&mut self, value: f64) -> bool {
        if !value.is_finite() {
            return true;
        }
        if self.total == 0 || value < self.low {
            self.low = value;
        }
        if self.total == 0 || value > self.high {
            self.high = value;
        }
        self.total = self.total.saturating_add(1);
        let step = ((1.0 + value.abs()).to_bits() - (1023_u64 << 52)).wrapping_shr(self.shift as u32) as i64;
        let wanted = self.negatives as i64 + if value < 0.0 { -1 - step } else { step };
        let at = wanted.clamp(0, self.size as i64 - 1);
        self.counts[at as usize] = self.counts[at as usize].saturating_add(1);
        at == wanted
    }

    /// The number of values.
    pub fn count(&self) -> u64 {
        self.total
    }

    /// The approximate `q`-quantile, by nearest rank. The result is exact if `q` is 0 or 1, and NaN without values.
    pub fn quantile(&self, q: f64) -> f64 {
        if self.total == 0 || q.is_nan() {
            return f64::NAN;
        }
        let rank = (q * self.total as f64).ceil() as u64;
        if rank >= self.total {
            return self.high;
        }
        let mut seen = 0_u64;
        for at in 0..self.size {
            seen += self.counts[at] as u64;
            if rank > 1 && seen >= rank {
                return self.middle(at as u64);
            }
        }
        self.low
    }

    /// The midpoint of a bucket, clamped to the least and the greatest value seen.
    fn middle(&self, at: u64) -> f64 {
        let is_negative = self.negatives > at;
        let step = if is_negative { self.negatives - 1 - at } else { at - self.negatives };
        let bits = (2 * step + 1).wrapping_shl(self.shift as u32 - 1).wrapping_add(1023_u64 << 52);
        let value = if is_negative { 1.0 - f64::from_bits(bits) } else { f64::from_bits(bits) - 1.0 };
        if value < self.low {
            return self.low;
        }
        if value > self.high { self.high } else { value }
    }

    /// Forgets every value.
    pub fn reset(&mut self) {
        self.total = 0;
        for at in 0..self.size {
            self.counts[at] = 0;
        }
    }
}
