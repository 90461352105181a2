//! A map from at most `size` keys to numbers, as a sorted array.

kind! {
    /// The first `used` entries are valid, by ascending key.
    Map(unused, unused_too) { used: u64; keys: u64, values: f64 }
    put(key, value) add(key, amount) lookup(key, absent) has(key) discard(key) count() key(at) value(at) reset()
}

impl Map {
    /// Sets the value of a key. Returns false, and changes nothing, if the key is new and the map is full.
    pub fn put(&mut self, key: u64, value: f64) -> bool {
        let at = self.place(key);
        if !self.is_at(at, key) {
            let used = self.count() as usize;
            if used == self.size {
                return false;
            }
            for step in 0..self.size {
                if used - step == at {
                    break;
                }
                self.keys[used - step] = self.keys[used - step - 1];
                self.values[used - step] = self.values[used - step - 1];
            }
            self.keys[at] = key;
            self.used += 1;
        }
        self.values[at] = value;
        true
    }

    /// Adds to the value of a key, which starts at 0. Returns false if the key is new and the map is full.
    pub fn add(&mut self, key: u64, amount: f64) -> bool {
        let value = self.lookup(key, 0.0) + amount;
        self.put(key, value)
    }

    /// The lower bound of the key: its index, or the index at which it would be inserted.
    fn place(&self, key: u64) -> usize {
        for at in 0..self.size {
            if at as u64 == self.used || self.keys[at] >= key {
                return at;
            }
        }
        self.size
    }

    fn is_at(&self, at: usize, key: u64) -> bool {
        self.count() > at as u64 && self.keys[at] == key
    }

    /// The value of a key, or `absent`.
    pub fn lookup(&self, key: u64, absent: f64) -> f64 {
        let at = self.place(key);
        if self.is_at(at, key) { self.values[at] } else { absent }
    }

    /// Whether the map has the key.
    pub fn has(&self, key: u64) -> bool {
        self.is_at(self.place(key), key)
    }

    /// Removes a key. Returns whether it was there.
    pub fn discard(&mut self, key: u64) -> bool {
        let at = self.place(key);
        if !self.is_at(at, key) {
            return false;
        }
        for next in 1..self.size {
            if next > at {
                self.keys[next - 1] = self.keys[next];
                self.values[next - 1] = self.values[next];
            }
        }
        self.used = self.count() - 1;
        true
    }

    /// The number of keys in the map.
    pub fn count(&self) -> u64 {
        self.used.min(self.size as u64)
    }

    /// The key at index `at` in ascending order, or 0 if there is none.
    pub fn key(&self, at: u64) -> u64 {
        if at < self.count() { self.keys[at as usize] } else { 0 }
    }

    /// The value of the key at index `at`, or NaN if there is none.
    pub fn value(&self, at: u64) -> f64 {
        if at < self.count() { self.values[at as usize] } else { f64::NAN }
    }

    /// Removes every key.
    pub fn reset(&mut self) {
        self.used = 0;
    }
}
