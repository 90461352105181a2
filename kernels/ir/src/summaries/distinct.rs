//! HyperLogLog with `size` registers, and Ertl's improved estimator (2017), which needs no table of bias corrections.

kind! {
    /// `filled` counts the registers that are not 0, and `harmonic` sums `2^(48 - register)` over them, so that an estimate
    /// reads no register. The sum is an integer, so it does not depend on the order of the items.
    Distinct(unused, unused_too) { filled: u64, harmonic: u64; registers: u8 }
    add(item) estimate() reset()
}

impl Distinct {
    /// Adds an item.
    pub fn add(&mut self, item: u64) {
        // The hash is one step of SplitMix64.
        let mut hash = item.wrapping_add(0x9E37_79B9_7F4A_7C15);
        hash = (hash ^ (hash >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        hash = (hash ^ (hash >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        hash ^= hash >> 31;
        let at = (hash % self.size as u64) as usize;
        // The position of the hash's first 1 bit, at most 48.
        let rank = (hash | 0x1_FFFF).leading_zeros() + 1;
        let before = self.registers[at] as u32;
        if rank <= before {
            return;
        }
        if before == 0 {
            self.filled = self.filled.wrapping_add(1);
        } else {
            self.harmonic = self.harmonic.wrapping_sub(1_u64 << (48 - before));
        }
        self.harmonic = self.harmonic.wrapping_add(1_u64 << (48 - rank));
        self.registers[at] = rank as u8;
    }

    /// The estimated number of distinct items.
    pub fn estimate(&self) -> f64 {
        if self.filled == 0 {
            return 0.0;
        }
        let size = self.size as f64;
        // Ertl's sigma(x) = x + sum of x^(2^k) * 2^(k - 1), for the share x of empty registers, corrects small counts.
        let mut power = 1.0 - self.filled as f64 / size;
        let mut sigma = power;
        let mut weight = 1.0_f64;
        for _ in 0..24_u32 {
            power *= power;
            if power < 1e-24 {
                break;
            }
            sigma += power * weight;
            weight += weight;
        }
        // HyperLogLog's constant is 1 / (2 ln 2), and `harmonic` is scaled by 2^48.
        size * size * (0.5 * std::f64::consts::LOG2_E) / (size * sigma + self.harmonic as f64 / 281_474_976_710_656.0)
    }

    /// Forgets every item.
    pub fn reset(&mut self) {
        self.filled = 0;
        self.harmonic = 0;
        for at in 0..self.size {
            self.registers[at] = 0;
        }
    }
}
