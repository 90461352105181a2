//! C10 recovery: once faults stop, a leader is there within 2 s, and every shard is placed within lease + 2 s.
//!
//! The time is counted from the moment at which every process runs again, every way is open and no disk ails. A coordinator that
//! reads its log back, and a node that was declared lost and joins anew, do so within this time.
//!
//! A shard is placed when its owner runs. A coordinator may believe that it leads when it has been deposed, and an owner be given up for what
//! happened before: what counts is not the first moment at which something is so, but the one since when it is, and the whole time is waited for.

use super::Violation;

/// A leader is there so soon.
pub const LEADER_NS: u64 = 2_000_000_000;
/// Beyond the lease, every shard is placed so soon.
pub const PLACED_NS: u64 = 2_000_000_000;

/// The end of the faults, and what came after.
#[derive(Clone, Copy, Debug, Default)]
pub struct Recovery {
    quiet_at_ns: Option<u64>,
    /// Since when somebody leads.
    led_at_ns: Option<u64>,
    /// Since when every shard has an owner.
    placed_at_ns: Option<u64>,
    is_over: bool,
}

impl Recovery {
    /// The faults have ended.
    pub fn faults_ended(&mut self, now_ns: u64) {
        *self = Self { quiet_at_ns: Some(now_ns), ..Self::default() };
    }

    /// What is to be seen now. Placement counts only under a leader.
    ///
    /// # Errors
    /// What should have been there by now.
    pub fn see(&mut self, now_ns: u64, led: bool, placed: bool, lease_ns: u64) -> Result<(), Violation> {
        let Some(quiet_at_ns) = self.quiet_at_ns else { return Ok(()) };
        let since_ns = now_ns.saturating_sub(quiet_at_ns);
        self.is_over = since_ns > lease_ns + PLACED_NS;
        self.led_at_ns = led.then(|| self.led_at_ns.unwrap_or(now_ns));
        self.placed_at_ns = (led && placed).then(|| self.placed_at_ns.unwrap_or(now_ns));
        if self.led_at_ns.is_none() && since_ns > LEADER_NS {
            return Err(format!("C10: no leader {} ms after the last fault", since_ns / 1_000_000));
        }
        if self.placed_at_ns.is_none() && self.is_over {
            return Err(format!("C10: a shard is not placed {} ms after the last fault", since_ns / 1_000_000));
        }
        Ok(())
    }

    /// Whether the faults have ended.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        self.quiet_at_ns.is_some()
    }

    /// Whether the whole time has passed.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// Milliseconds from the last fault to a leader, and to all shards placed.
    #[must_use]
    pub fn took_ms(&self) -> Option<(u64, u64)> {
        let since = |at_ns: Option<u64>| Some(at_ns?.saturating_sub(self.quiet_at_ns?) / 1_000_000);
        Some((since(self.led_at_ns)?, since(self.placed_at_ns)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: u64 = 1_000_000_000;

    fn check(seen: &[(u64, bool, bool)]) -> Result<bool, Violation> {
        let mut recovery = Recovery::default();
        recovery.faults_ended(10 * LEASE);
        for (at_ms, led, placed) in seen {
            recovery.see(10 * LEASE + at_ms * 1_000_000, *led, *placed, LEASE)?;
        }
        Ok(recovery.is_over())
    }

    #[test]
    fn damaged_histories_are_flagged_and_good_ones_pass() {
        assert!(check(&[(500, false, false), (1900, true, false), (2900, true, true), (9000, true, true)]).unwrap());
        assert!(!check(&[(100, true, true), (900, true, true)]).unwrap(), "an owner may still be given up");
        assert!(
            check(&[(100, true, true), (1100, true, false), (3001, true, false)]).unwrap_err().contains("not placed")
        );
        assert!(check(&[(100, true, true), (1100, true, false), (3001, true, true)]).unwrap());
        assert!(check(&[(10, true, true), (2001, false, false)]).unwrap_err().contains("no leader"));
        assert!(check(&[(1000, false, false), (2001, false, false)]).unwrap_err().contains("no leader"));
        assert!(check(&[(1000, true, false), (3001, true, false)]).unwrap_err().contains("not placed"));
        assert!(!check(&[(1000, false, true)]).unwrap(), "placed without a leader is not known to anybody");
    }
}
