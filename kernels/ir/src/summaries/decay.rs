//! An exponentially decaying sum: each value's weight halves every `half_life_ms` of event time.

kind! {
    /// `total` is the weighted sum of the values and `weights` the sum of their weights, both as of `latest_ms`.
    Decay(half_life_ms, unused) { latest_ms: u64, total: f64, weights: f64; }
    add(at_ms, value) sum(at_ms) weight(at_ms) mean() end_ms() reset()
}

impl Decay {
    /// Adds an event with the weight of its age, so no event is too old. A value that is not finite is skipped.
    pub fn add(&mut self, at_ms: u64, value: f64) {
        if !value.is_finite() {
            return;
        }
        let factor = self.factor(at_ms.abs_diff(self.latest_ms));
        if at_ms >= self.latest_ms {
            self.total = self.total * factor + value;
            self.weights = self.weights * factor + 1.0;
            self.latest_ms = at_ms;
        } else {
            self.total += value * factor;
            self.weights += factor;
        }
    }

    /// The decay factor `2^(-age_ms / half_life_ms)`, from basic operations only, so that every device gives the same bits.
    ///
    /// Whole half-lives go into the float's exponent. For the rest, Horner's rule evaluates the Taylor series of `17! * e^x`.
    fn factor(&self, age_ms: u64) -> f64 {
        let halvings = age_ms / self.half_life_ms;
        if halvings > 1000 {
            return 0.0;
        }
        let x = (age_ms % self.half_life_ms) as f64 / self.half_life_ms as f64 * std::f64::consts::LN_2;
        let mut series = 1.0_f64;
        let mut coefficient = 1.0_f64;
        for term in 0..17_u32 {
            coefficient *= (17 - term) as f64;
            series = series * x + coefficient;
        }
        coefficient / series * f64::from_bits((1023 - halvings) << 52)
    }

    /// The weighted sum at `at_ms`, or at the time of the latest event if that is later.
    pub fn sum(&self, at_ms: u64) -> f64 {
        self.total * self.factor(at_ms.saturating_sub(self.latest_ms))
    }

    /// The sum of the weights, which is a decaying count, at the same time as `sum`.
    pub fn weight(&self, at_ms: u64) -> f64 {
        self.weights * self.factor(at_ms.saturating_sub(self.latest_ms))
    }

    /// The weighted mean, or NaN without events. Decay does not change the mean.
    pub fn mean(&self) -> f64 {
        self.total / self.weights
    }

    /// The time of the latest event.
    pub fn end_ms(&self) -> u64 {
        self.latest_ms
    }

    /// Forgets every event.
    pub fn reset(&mut self) {
        self.latest_ms = 0;
        self.total = 0.0;
        self.weights = 0.0;
    }
}
