//! The clocks of a host: a monotonic one that runs at a rate of its own, and a wall clock that is off and may jump.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use ringfleet_env::{Clock, Instant};

use crate::exec::Core;

/// Wall time at the start of a run: milliseconds since 1970.
pub const WALL_START_MS: u64 = 1_900_000_000_000;
/// How far a wall clock may be off, either way: half of what the contract allows between two of them.
pub const WALL_OFFSET_MS: u64 = 95;
/// How far the rate of a clock may be off, either way: a cheap crystal in a hot rack, ten times over.
pub const RATE_PPM: u64 = 1_000;

#[derive(Debug, Clone, Copy)]
struct State {
    /// A virtual time and the host's monotonic time at it.
    base_ns: u64,
    base_monotonic_ns: u64,
    /// How much faster than virtual time it runs, in parts per million.
    rate_ppm: i64,
}

/// The clocks of one host. They live as long as the machine: a restart of the process does not change them.
#[derive(Debug)]
pub struct HostClock {
    core: Arc<Core>,
    // A `State`, without a lock: every step reads it several times, and a run has one thread.
    base_ns: AtomicU64,
    base_monotonic_ns: AtomicU64,
    rate_ppm: AtomicI64,
    wall_offset_ms: AtomicI64,
    wall_set_ns: AtomicU64,
}

const MILLION: u64 = 1_000_000;

impl HostClock {
    /// Clocks that show `monotonic_ns` and a wall time `wall_offset_ms` beside the true one.
    #[must_use]
    pub fn new(core: Arc<Core>, monotonic_ns: u64, rate_ppm: i64, wall_offset_ms: i64) -> Self {
        Self {
            base_ns: core.now_ns().into(),
            base_monotonic_ns: monotonic_ns.into(),
            rate_ppm: rate_ppm.into(),
            wall_offset_ms: wall_offset_ms.into(),
            wall_set_ns: core.now_ns().into(),
            core,
        }
    }

    fn state(&self) -> State {
        State {
            base_ns: self.base_ns.load(Relaxed),
            base_monotonic_ns: self.base_monotonic_ns.load(Relaxed),
            rate_ppm: self.rate_ppm.load(Relaxed),
        }
    }

    /// Runs at another rate from now on.
    pub fn set_rate(&self, rate_ppm: i64) {
        self.base_monotonic_ns.store(self.monotonic_ns(), Relaxed);
        self.base_ns.store(self.core.now_ns(), Relaxed);
        self.rate_ppm.store(rate_ppm, Relaxed);
    }

    /// The wall clock jumps to this distance from true time.
    pub fn set_wall_offset_ms(&self, offset_ms: i64) {
        self.wall_offset_ms.store(offset_ms, Relaxed);
        self.wall_set_ns.store(self.core.now_ns(), Relaxed);
    }

    /// For how long the wall clock has been off by more than clocks may be, if it is.
    #[must_use]
    pub fn wrong_for_ms(&self) -> Option<u64> {
        let is_wrong = self.wall_offset_ms().unsigned_abs() > WALL_OFFSET_MS;
        is_wrong.then(|| (self.core.now_ns() - self.wall_set_ns.load(Relaxed)) / 1_000_000)
    }

    /// How far the wall clock is from true time.
    #[must_use]
    pub fn wall_offset_ms(&self) -> i64 {
        self.wall_offset_ms.load(Relaxed)
    }

    /// The virtual time at which the monotonic clock will show `deadline` if its rate stays as it is.
    #[must_use]
    pub fn reaches_at_ns(&self, deadline: Instant) -> u64 {
        let state = self.state();
        let ahead = deadline.as_ns().saturating_sub(state.base_monotonic_ns);
        let rate = state.rate();
        let wait = match ahead.checked_mul(MILLION).and_then(|scaled| scaled.checked_add(rate - 1)) {
            Some(scaled) => scaled / rate,
            None => {
                let scaled = u128::from(ahead) * u128::from(MILLION) + u128::from(rate - 1);
                u64::try_from(scaled / u128::from(rate)).unwrap_or(u64::MAX)
            }
        };
        state.base_ns.saturating_add(wait)
    }
}

impl State {
    /// Nanoseconds of its own in a millisecond.
    fn rate(&self) -> u64 {
        MILLION.saturating_add_signed(self.rate_ppm)
    }

    fn at(&self, now_ns: u64) -> u64 {
        let elapsed = now_ns - self.base_ns;
        // Every step reads clocks: 128 bits are for runs of hours.
        let own = match elapsed.checked_mul(self.rate()) {
            Some(scaled) => scaled / MILLION,
            None => (u128::from(elapsed) * u128::from(self.rate()) / u128::from(MILLION)) as u64,
        };
        self.base_monotonic_ns + own
    }
}

impl Clock for HostClock {
    fn monotonic_ns(&self) -> u64 {
        self.state().at(self.core.now_ns())
    }

    fn wall_ms(&self) -> u64 {
        let offset = self.wall_offset_ms();
        (WALL_START_MS + self.core.now_ns() / 1_000_000).saturating_add_signed(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_with_a_rate_reaches_its_deadline_when_it_says() {
        let core = Core::new(1);
        // In the second product of elapsed time and rate is more than 64 bits.
        for (rate, after_ns) in
            [-5000, 0, 5000].into_iter().flat_map(|rate| [(rate, 10_000_000_000), (rate, 36_000_000_000_000)])
        {
            let clock = HostClock::new(core.clone(), 77, rate, -20);
            let deadline = Instant::from_ns(77 + after_ns);
            let at_ns = clock.reaches_at_ns(deadline);
            let state = clock.state();
            assert!(state.at(at_ns) >= deadline.as_ns());
            assert!(state.at(at_ns - 2) < deadline.as_ns());
            assert_eq!(clock.wall_ms(), WALL_START_MS - 20);
        }
    }
}
