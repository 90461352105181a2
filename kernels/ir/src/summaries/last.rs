//! The `size` latest values by event time, kept in order by insertion.

kind! {
    /// The first `used` entries are valid, the latest first.
    Last(unused, unused_too) { used: u64; times: u64, values: f64 }
    add(at_ms, value) count() value(age) time_ms(age) sum() mean() reset()
}

impl Last {
    /// Inserts an event, as the latest of those with its time. Returns false if the list is full and all its events are later.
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

    /// The number of values in the list.
    pub fn count(&self) -> u64 {
        self.used.min(self.size as u64)
    }

    /// The value at index `age`, where 0 is the latest, or NaN if there is none.
    pub fn value(&self, age: u64) -> f64 {
        if age < self.count() { self.values[age as usize] } else { f64::NAN }
    }

    /// The time of the value at index `age`, or 0 if there is none.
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

    /// The mean of the values, or NaN if there is none.
    pub fn mean(&self) -> f64 {
        self.sum() / self.count() as f64
    }

    /// Forgets every event.
    pub fn reset(&mut self) {
        self.used = 0;
    }
}
