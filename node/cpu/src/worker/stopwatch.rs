//! Times a sample of a worker's rounds and handlers, for the device's [`Profile`].
//!
//! A timed event stands for all since the last one. About one is timed in each [`INTERVAL_NS`], so the cost does not grow with the rate,
//! and at low rates every one is.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::sets::Handler;
use ringfleet_abi::Envelope;
use ringfleet_abi::hash::mix64;
use ringfleet_actor::{Ctx, Fault};
use ringfleet_device::profile::{Activity, Phase, Profile, Spent};
use ringfleet_env::Clock;

/// A sample takes some 200 ns.
const INTERVAL_NS: u64 = 100_000;
/// When the rate falls, the next event after so long is timed, however many were to be passed.
const OVERDUE_NS: u64 = 10_000_000;
/// The rate is averaged over about so many samples.
const MEMORY: u64 = 16;
/// The longest mean distance between two samples, in events.
const STRIDE_MAX: u64 = 4096;

/// What a worker has measured since it started.
#[derive(Clone, Debug, Default)]
pub(crate) struct Times(Arc<Mutex<Profile>>);

impl Times {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Profile> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Picks the events to time.
#[derive(Debug)]
struct Stride {
    /// Events up to and including the next timed one; never 0 between events.
    left: u64,
    /// What `left` began with.
    length: u64,
    sampled_ns: u64,
    /// Decaying sums over the last strides.
    events: u64,
    elapsed_ns: u64,
    samples: u64,
}

impl Stride {
    fn new(now_ns: u64) -> Self {
        Self { left: 1, length: 1, sampled_ns: now_ns, events: 0, elapsed_ns: 0, samples: 0 }
    }

    /// Counts an event. If it is to be timed, call [`Stride::restart`] before the next.
    #[inline(always)]
    fn is_due(&mut self) -> bool {
        self.left -= 1;
        self.left == 0
    }

    #[inline(always)]
    fn hasten_if_overdue(&mut self, now_ns: u64) {
        if now_ns > self.sampled_ns + OVERDUE_NS {
            (self.length, self.left) = (self.length - self.left + 1, 1);
        }
    }

    /// Returns how many events the timed one stands for.
    fn restart(&mut self, now_ns: u64) -> u64 {
        let (weight, took_ns) = (self.length, now_ns.saturating_sub(self.sampled_ns).min(OVERDUE_NS));
        self.events = self.events - self.events / MEMORY + weight * MEMORY;
        self.elapsed_ns = self.elapsed_ns - self.elapsed_ns / MEMORY + took_ns * MEMORY;
        let mean = (INTERVAL_NS * self.events / self.elapsed_ns.max(1)).clamp(1, STRIDE_MAX);
        self.samples += 1;
        // Random, or it could keep step with a pattern of messages.
        self.length = 1 + mix64(self.samples) % (2 * mean - 1);
        (self.left, self.sampled_ns) = (self.length, now_ns);
        weight
    }
}

#[derive(Debug)]
pub(super) struct Stopwatch {
    handlers: Stride,
    rounds: Stride,
    /// How many rounds this one stands for; 0 if it is not timed.
    round_weight: u64,
    lap_began_ns: u64,
    laps_ns: [u64; Phase::ALL.len()],
    clock: Arc<dyn Clock>,
    times: Times,
}

impl Stopwatch {
    pub(super) fn new(times: Times, clock: Arc<dyn Clock>, now_ns: u64) -> Self {
        let (handlers, rounds) = (Stride::new(now_ns), Stride::new(now_ns));
        Self { handlers, rounds, round_weight: 0, lap_began_ns: now_ns, laps_ns: Default::default(), clock, times }
    }

    #[inline]
    pub(super) fn begin_round(&mut self, now_ns: u64) {
        self.handlers.hasten_if_overdue(now_ns);
        self.rounds.hasten_if_overdue(now_ns);
        self.round_weight = 0;
        if self.rounds.is_due() {
            (self.round_weight, self.lap_began_ns) = (self.rounds.restart(now_ns), now_ns);
            self.laps_ns = Default::default();
        }
    }

    /// The time since the last lap of this round belongs to `phase`.
    #[inline]
    pub(super) fn lap(&mut self, phase: Phase) {
        if self.round_weight != 0 {
            let now_ns = self.clock.monotonic_ns();
            self.laps_ns[phase as usize] += now_ns.saturating_sub(std::mem::replace(&mut self.lap_began_ns, now_ns));
        }
    }

    /// Ends a round that has done something, and has published it. Other rounds count as idle.
    #[inline]
    pub(super) fn end_round(&mut self) {
        if self.round_weight != 0 {
            self.lap(Phase::Send);
            let laps = Phase::ALL.into_iter().zip(self.laps_ns).filter(|(_, ns)| *ns != 0);
            let weighted =
                |(phase, ns): (_, u64)| (Activity::Phase(phase), Spent::ns(ns.saturating_mul(self.round_weight)));
            self.times.lock().extend(laps.map(weighted));
        }
    }

    /// Calls the type's handler.
    #[inline(always)]
    pub(super) fn handle(
        &mut self,
        handler: Handler<'_>,
        state: &mut [u8],
        envelope: &Envelope,
        ctx: &mut Ctx<'_>,
    ) -> Result<(), Fault> {
        if self.handlers.is_due() {
            self.time(handler, state, envelope, ctx)
        } else {
            handler.call(state, envelope, ctx)
        }
    }

    #[cold]
    #[inline(never)]
    fn time(
        &mut self,
        handler: Handler<'_>,
        state: &mut [u8],
        envelope: &Envelope,
        ctx: &mut Ctx<'_>,
    ) -> Result<(), Fault> {
        // Reading the clock takes longer than many handlers, so that is measured too, and taken off.
        let (before_ns, began_ns) = (self.clock.monotonic_ns(), self.clock.monotonic_ns());
        let outcome = handler.call(state, envelope, ctx);
        let ended_ns = self.clock.monotonic_ns();
        let took_ns = ended_ns.saturating_sub(began_ns).saturating_sub(began_ns.saturating_sub(before_ns));
        let weight = self.handlers.restart(ended_ns);
        // A sender can make up kinds, which would fill the profile.
        if outcome != Err(Fault::BadMessage) {
            self.times
                .lock()
                .add(Activity::handler(handler.0.name, envelope.kind), Spent::ns(took_ns.saturating_mul(weight)));
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Events whose durations repeat: the estimate for each place in the pattern, and the number of samples.
    fn estimate(pattern: &[u64], events: usize) -> (Vec<u64>, u64) {
        let (mut stride, mut now_ns, mut totals) = (Stride::new(0), 0, vec![0; pattern.len()]);
        for (place, ns) in pattern.iter().enumerate().cycle().take(events) {
            stride.hasten_if_overdue(now_ns);
            now_ns += ns;
            if stride.is_due() {
                totals[place] += ns * stride.restart(now_ns);
            }
        }
        (totals, stride.samples)
    }

    fn is_near(estimate: u64, exact: u64, percent: u64) -> bool {
        estimate.abs_diff(exact) * 100 <= exact * percent
    }

    #[test]
    fn a_fast_periodic_load_is_estimated_from_one_sample_per_interval() {
        let pattern = [40, 40, 400, 1120];
        let (totals, samples) = estimate(&pattern, 4_000_000);
        assert!(totals.iter().zip(pattern).all(|(total, ns)| is_near(*total, ns * 1_000_000, 5)), "{totals:?}");
        assert!(is_near(samples, 1_600_000_000 / INTERVAL_NS, 5), "{samples}");
    }

    #[test]
    fn a_rare_slow_handler_among_fast_ones_is_found_and_slow_ones_are_all_timed() {
        let pattern: Vec<u64> = [1_000_000].into_iter().chain([40; 999]).collect();
        let (totals, _) = estimate(&pattern, 10_000_000);
        assert!(is_near(totals[0], 10_000_000_000, 30), "{}", totals[0]);
        assert_eq!(estimate(&[200_000, 700_000], 100), (vec![10_000_000, 35_000_000], 100));
    }

    #[test]
    fn when_the_rate_falls_the_next_event_is_timed_and_stands_for_those_before() {
        let mut stride = Stride { left: 900, length: 1000, ..Stride::new(0) };
        stride.hasten_if_overdue(OVERDUE_NS);
        assert!(!stride.is_due());
        stride.hasten_if_overdue(OVERDUE_NS + 1);
        assert!(stride.is_due());
        assert_eq!(stride.restart(OVERDUE_NS + 1), 102);
    }
}
