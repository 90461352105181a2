//! When the driver takes the session's queue.
//!
//! Each run has a fixed cost at both ends of a link. So while more messages are unacknowledged than wait in the queue, the queue may
//! grow for a moment, as in Nagle's algorithm. Asks and a few tells never wait, and nothing waits for an idle cluster.

use std::time::Duration;

use ringfleet_env::Instant;

use crate::columns::{GATHERED_MIN, MEAN_RUN_ENOUGH, SORTED_MAX};

/// Fewer unacknowledged messages do not keep a node busy.
const IN_FLIGHT_MIN: u64 = 1024;
/// The longest wait.
const LINGER: Duration = Duration::from_millis(1);
/// The same while the window is nearly full, when only acknowledgements let the queue grow.
const LINGER_SATURATED: Duration = Duration::from_millis(10);

/// A session's load, in slots.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) window: u64,
    /// Taken by the driver and not acknowledged.
    pub(super) in_flight: u64,
    pub(super) queued: u64,
    /// An ask is queued, or has to be taken back.
    pub(super) is_urgent: bool,
    /// Of all sets.
    pub(super) shards: usize,
}

#[derive(Debug, Default)]
pub(super) struct Linger {
    since: Option<Instant>,
}

impl Linger {
    /// Until when the queue is left alone. `None`: the caller takes it now.
    pub(super) fn until(&mut self, now: Instant, load: Load) -> Option<Instant> {
        let Load { window, in_flight, queued, is_urgent, shards } = load;
        let enough = in_flight.min(SORTED_MAX.min(MEAN_RUN_ENOUGH * shards) as u64);
        let is_busy = in_flight >= IN_FLIGHT_MIN.min(window / 4) && (GATHERED_MIN as u64..enough).contains(&queued);
        let is_saturated = in_flight + queued >= window - window / 4;
        let since = self.since.take().unwrap_or(now);
        let until = since + if is_saturated { LINGER_SATURATED } else { LINGER };
        self.since = (is_busy && !is_urgent && now < until).then_some(since);
        self.since.map(|_| until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUSY: Load = Load { window: 65_536, in_flight: 8_000, queued: 100, is_urgent: false, shards: 256 };

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    #[test]
    fn only_a_batch_behind_more_unacknowledged_messages_waits() {
        let until = |load| Linger::default().until(at(5), load);
        assert_eq!(until(BUSY), Some(at(6)));
        assert_eq!(until(Load { in_flight: 60_000, ..BUSY }), Some(at(15)));
        assert_eq!(until(Load { is_urgent: true, ..BUSY }), None, "an ask");
        assert_eq!(until(Load { queued: 1, ..BUSY }), None, "a lone message");
        assert_eq!(until(Load { in_flight: 1_000, ..BUSY }), None, "a cluster with little to do");
        assert_eq!(until(Load { queued: 8_000, ..BUSY }), None, "as many wait as are in flight");
        assert_eq!(until(Load { queued: 512, shards: 4, ..BUSY }), None, "the runs are long enough");
    }

    #[test]
    fn a_wait_counts_from_its_beginning() {
        let (mut linger, full) = (Linger::default(), Load { in_flight: 60_000, ..BUSY });
        assert_eq!(
            [0, 9, 10, 11].map(|ms| linger.until(at(ms), full)),
            [Some(at(10)), Some(at(10)), None, Some(at(21))]
        );
    }
}
