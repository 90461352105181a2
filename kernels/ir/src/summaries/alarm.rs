//! A timer in event time. It is only state, which the handler of watermarks compares, so it moves and recovers with its actor.

kind! {
    /// `due` is 1 more than its time, or 0 if it is not set.
    Alarm(unused, unused_too) { due: u64; }
    set(at_ms) set_earliest(at_ms) set_latest(at_ms) is_set() time_ms() fires(watermark_ms) reset()
}

impl Alarm {
    /// Sets it, in place of any other time.
    pub fn set(&mut self, at_ms: u64) {
        self.due = at_ms.saturating_add(1);
    }

    /// Sets it, unless it is set to an earlier time.
    pub fn set_earliest(&mut self, at_ms: u64) {
        if self.due == 0 || at_ms < self.due {
            self.due = at_ms.saturating_add(1);
        }
    }

    /// Sets it, unless it is set to a later time.
    pub fn set_latest(&mut self, at_ms: u64) {
        self.due = self.due.max(at_ms.saturating_add(1));
    }

    /// Whether it is set.
    pub fn is_set(&self) -> bool {
        self.due != 0
    }

    /// The time that it is set to, or 0.
    pub fn time_ms(&self) -> u64 {
        self.due.saturating_sub(1)
    }

    /// Whether this watermark has reached its time. If so, it is no longer set.
    pub fn fires(&mut self, watermark_ms: u64) -> bool {
        let is_due = self.due != 0 && self.due - 1 <= watermark_ms;
        if is_due {
            self.due = 0;
        }
        is_due
    }

    /// Cancels it.
    pub fn reset(&mut self) {
        self.due = 0;
    }
}
