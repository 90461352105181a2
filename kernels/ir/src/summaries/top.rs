//! Heavy hitters by Space-Saving (Metwally and others, 2005): in a full list, a new key evicts the lightest and inherits its weight.

kind! {
    /// The first `used` entries are valid, the heaviest first. `errors` has the weight that each key has inherited.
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

    /// The key's rank, or the number of entries if the key is not listed.
    fn find(&self, key: u64) -> usize {
        for at in 0..self.size {
            if at as u64 == self.used || self.keys[at] == key {
                return at;
            }
        }
        self.size
    }

    /// The number of listed keys.
    pub fn count(&self) -> u64 {
        self.used.min(self.size as u64)
    }

    /// The key of this rank, where 0 is the heaviest, or 0 if there is none.
    pub fn key(&self, rank: u64) -> u64 {
        if rank < self.count() { self.keys[rank as usize] } else { 0 }
    }

    /// An upper bound on the weight of the key of this rank, or 0 if there is none.
    pub fn weight(&self, rank: u64) -> u64 {
        if rank < self.count() { self.weights[rank as usize] } else { 0 }
    }

    /// The most by which `weight` overestimates the key of this rank.
    pub fn error(&self, rank: u64) -> u64 {
        if rank < self.count() { self.errors[rank as usize] } else { 0 }
    }

    /// An upper bound on the weight of this key if it is listed, or else 0.
    pub fn estimate(&self, key: u64) -> u64 {
        self.weight(self.find(key) as u64)
    }

    /// Forgets every key.
    pub fn reset(&mut self) {
        self.used = 0;
    }
}
