//! A timer in event time. It is plain state that the handler of watermarks checks, so it migrates and recovers with its actor.

kind! {
    /// `due` is the alarm's time plus 1, or 0 if the alarm is not set.
    Alarm(unused, unused_too) { due: u64; }
    set(at_ms) set_earliest(at_ms) set_latest(at_ms) is_set() time_ms() fires(watermark_ms) reset()
}

impl Alarm {
    /// Sets the alarm, and replaces any time that was set.
    pub fn set(&mut self, at_ms: u64) {
        self.due = at_ms.saturating_add(1);
    }

    /// Sets the alarm, unless it is already set to an earlier time.
    pub fn set_earliest(&mut self, at_ms: u64) {
        if self.due == 0 || at_ms < self.due {
            self.due = at_ms.saturating_add(1);
        }
    }

    /// Sets the alarm, unless it is already set to a later time.
    pub fn set_latest(&mut self, at_ms: u64) {
        self.due = self.due.max(at_ms.saturating_add(1));
    }

    /// Whether the alarm is set.
    pub fn is_set(&self) -> bool {
        self.due != 0
    }

    /// The time to which the alarm is set, or 0.
    pub fn time_ms(&self) -> u64 {
        self.due.saturating_sub(1)
    }

    /// Whether this watermark has reached the alarm's time. If so, the alarm is cleared.
    pub fn fires(&mut self, watermark_ms: u64) -> bool {
        let is_due = self.due != 0 && self.due - 1 <= watermark_ms;
        if is_due {
            self.due = 0;
        }
        is_due
    }

    /// Cancels the alarm.
    pub fn reset(&mut self) {
        self.due = 0;
    }
}
