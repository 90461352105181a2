//! The heaviest keys, by Space-Saving (Metwally and others, 2005): a new key takes the place and the weight of the lightest.

kind! {
    /// The first `used` entries count, the heaviest first. An error is the weight that a key has inherited.
    Top(unused, unused_too) { used: u64; keys: u64, weights: u64, errors: u64 }
    add(key, weight) count() key(rank) weight(rank) error(rank) estimate(key) reset()
}

impl Top {
    /// Adds to the weight of a key.
    pub fn add(&mut self, key: u64, weight: u64) {
        let mut at = self.find(key);
        let (mut before, mut error) = (0_u64, 0_u64);
        if at == self.size {
            at -= 1;
            before = self.weights[at];
            error = before;
        } else if at as u64 == self.used {
            self.used += 1;
        } else {
            before = self.weights[at];
            error = self.errors[at];
        }
        let after = before.saturating_add(weight);
        for _ in 0..self.size {
            if at == 0 || self.weights[at - 1] >= after {
                break;
            }
            self.keys[at] = self.keys[at - 1];
            self.weights[at] = self.weights[at - 1];
            self.errors[at] = self.errors[at - 1];
            at -= 1;
        }
        self.keys[at] = key;
        self.weights[at] = after;
        self.errors[at] = error;
    }

    /// The key's rank, or else the number of entries.
    fn find(&self, key: u64) -> usize {
        for at in 0..self.size {
            if at as u64 == self.used || self.keys[at] == key {
                return at;
            }
        }
        self.size
    }

    /// How many keys it has.
    pub fn count(&self) -> u64 {
        self.used.min(self.size as u64)
    }

    /// The key with so many heavier ones, or 0.
    pub fn key(&self, rank: u64) -> u64 {
        if rank < self.count() { self.keys[rank as usize] } else { 0 }
    }

    /// At least its weight, or 0.
    pub fn weight(&self, rank: u64) -> u64 {
        if rank < self.count() { self.weights[rank as usize] } else { 0 }
    }

    /// The most by which that is too high.
    pub fn error(&self, rank: u64) -> u64 {
        if rank < self.count() { self.errors[rank as usize] } else { 0 }
    }

    /// The weight of this key, or 0 if it is not among them.
    pub fn estimate(&self, key: u64) -> u64 {
        self.weight(self.find(key) as u64)
    }

    /// Forgets every key.
    pub fn reset(&mut self) {
        self.used = 0;
    }
}
