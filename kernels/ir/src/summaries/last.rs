//! The `size` latest values by event time.

kind! {
    /// The first `used` entries count, the latest first.
    Last(unused, unused_too) { used: u64; times: u64, values: f64 }
    add(at_ms, value) count() value(age) time_ms(age) sum() mean() reset()
}

impl Last {
    /// Puts an event in its place, before those of the same time. Returns false if it is older than all of a full list.
    pub fn add(&mut self, at_ms: u64, value: f64) -> bool {
        let used = self.count() as usize;
        if used == self.size && at_ms < self.times[self.size - 1] {
            return false;
        }
        let mut at = used.min(self.size - 1);
        for _ in 0..self.size {
            if at == 0 || self.times[at - 1] > at_ms {
                break;
            }
            self.times[at] = self.times[at - 1];
            self.values[at] = self.values[at - 1];
            at -= 1;
        }
        self.times[at] = at_ms;
        self.values[at] = value;
        self.used = (used + 1).min(self.size) as u64;
        true
    }

    /// How many it has.
    pub fn count(&self) -> u64 {
        self.used.min(self.size as u64)
    }

    /// The value with so many later ones, or NaN.
    pub fn value(&self, age: u64) -> f64 {
        if age < self.count() { self.values[age as usize] } else { f64::NAN }
    }

    /// Its time, or 0.
    pub fn time_ms(&self, age: u64) -> u64 {
        if age < self.count() { self.times[age as usize] } else { 0 }
    }

    /// The sum of the values.
    pub fn sum(&self) -> f64 {
        let mut sum = 0.0_f64;
        for at in 0..self.size {
            if at as u64 == self.used {
                break;
            }
            sum += self.values[at];
        }
        sum
    }

    /// Their mean, or NaN.
    pub fn mean(&self) -> f64 {
        self.sum() / self.count() as f64
    }

    /// Forgets every event.
    pub fn reset(&mut self) {
        self.used = 0;
    }
}
