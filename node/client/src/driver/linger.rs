//! When the driver takes the session's queue.
//!
//! Each run has a fixed cost at both ends of a link. So while more messages are unacknowledged than wait in the queue, the queue may
//! grow for a moment, as in Nagle's algorithm. Asks and a few tells never wait, and nothing waits for an idle cluster.
//!
//! Without trunks, each shard of a set gets a run of every batch. So a stream to such a set is taken at intervals that grow with its
//! shards, unless a flush waits. While half the window is in flight, the cluster has work enough, and the stream waits for longer runs.

use std::time::Duration;

use ringfleet_env::Instant;

use crate::columns::{GATHERED_MIN, MEAN_RUN_ENOUGH, SORTED_MAX};

/// Fewer unacknowledged messages do not keep a node busy.
const IN_FLIGHT_MIN: u64 = 1024;
/// The longest wait.
const LINGER: Duration = Duration::from_millis(1);
/// The same while the window is nearly full, when only acknowledgements let the queue grow.
const LINGER_SATURATED: Duration = Duration::from_millis(10);

/// Without trunks, a stream is taken when it has so many messages for each shard.
const MEAN_RUN_APART: usize = 32;
/// Or after this long for each shard, which is as soon at two million messages a second.
const INTERVAL_PER_SHARD: Duration = Duration::from_micros(16);
/// Or after this long.
const INTERVAL_MAX: Duration = Duration::from_millis(20);
/// The longest interval while half the window is in flight.
const INTERVAL_BACKLOGGED: Duration = Duration::from_millis(100);

/// Tells at the end of the queue, to a set whose many shards share no trunk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Apart {
    pub(super) messages: usize,
    pub(super) shards: u16,
}

/// A session's load, in slots.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) window: u64,
    /// Taken by the driver and not acknowledged.
    pub(super) in_flight: u64,
    pub(super) queued: u64,
    /// An ask is queued or has to be taken back, or a producer waits.
    pub(super) is_urgent: bool,
    /// Of all sets.
    pub(super) shards: usize,
    pub(super) apart: Option<Apart>,
}

#[derive(Debug, Default)]
pub(super) struct Linger {
    since: Option<Instant>,
    /// When messages were last taken, if the session was busy then.
    streamed_at: Option<Instant>,
}

impl Linger {
    /// Until when the queue is left alone. `None`: the caller takes it now.
    pub(super) fn until(&mut self, now: Instant, load: Load) -> Option<Instant> {
        let until = self.until_interval(now, load).or_else(|| self.until_acknowledged(now, load));
        if until.is_none() && load.queued > 0 {
            self.streamed_at = (load.in_flight + load.queued >= IN_FLIGHT_MIN).then_some(now);
        }
        until
    }

    fn until_interval(&self, now: Instant, load: Load) -> Option<Instant> {
        let Apart { messages, shards } = load.apart?;
        let (interval, enough, queued_max) = if load.in_flight >= load.window / 2 {
            (INTERVAL_BACKLOGGED, MEAN_RUN_ENOUGH * usize::from(shards), load.window / 4)
        } else {
            let interval = INTERVAL_MAX.min(INTERVAL_PER_SHARD * u32::from(shards));
            (interval, SORTED_MAX.min(MEAN_RUN_APART * usize::from(shards)), load.window / 2)
        };
        let (until, is_short) = (self.streamed_at? + interval, messages < enough && load.queued < queued_max);
        (is_short && !load.is_urgent && now < until).then_some(until)
    }

    fn until_acknowledged(&mut self, now: Instant, load: Load) -> Option<Instant> {
        let Load { window, in_flight, queued, is_urgent, shards, .. } = load;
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

    const BUSY: Load =
        Load { window: 65_536, in_flight: 8_000, queued: 100, is_urgent: false, shards: 256, apart: None };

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
    fn a_stream_to_many_shards_without_trunks_is_taken_at_intervals() {
        let apart =
            |messages, shards| Load { in_flight: 0, queued: 4096, apart: Some(Apart { messages, shards }), ..BUSY };
        let after = |first: Load, ms, load| {
            let mut linger = Linger::default();
            assert_eq!(linger.until(at(5), first), None, "the first batch");
            linger.until(at(ms), load)
        };
        let stream = apart(4096, 1000);
        assert_eq!([6, 20, 21].map(|ms| after(stream, ms, stream)), [Some(at(21)), Some(at(21)), None]);
        assert_eq!(after(stream, 6, apart(4096, 4096)), Some(at(25)));
        assert_eq!(after(stream, 6, apart(32_000, 1000)), None, "the runs are long enough");
        assert_eq!(after(stream, 6, Load { is_urgent: true, ..stream }), None, "an ask");
        assert_eq!(after(stream, 6, Load { window: 8192, ..stream }), None, "the window is half full");
        assert_eq!(after(Load { queued: 100, ..stream }, 6, stream), None, "after a few messages");
    }

    #[test]
    fn a_stream_behind_half_a_window_waits_for_a_quarter_of_it() {
        let load = |in_flight, queued: u64, shards| {
            let apart = Some(Apart { messages: queued as usize, shards });
            Load { window: 256 << 10, in_flight, queued, apart, ..BUSY }
        };
        let after = |ms, next| {
            let mut linger = Linger::default();
            assert_eq!(linger.until(at(5), load(0, 4096, 1000)), None, "the first batch");
            linger.until(at(ms), next)
        };
        let behind = load(128 << 10, 40_000, 1000);
        assert_eq!([6, 104, 105].map(|ms| after(ms, behind)), [Some(at(105)), Some(at(105)), None]);
        assert_eq!(after(6, load(128 << 10, 64 << 10, 1000)), None, "a quarter of the window waits");
        assert_eq!(after(6, load(128 << 10, 40_000, 256)), None, "the runs are long enough");
        assert_eq!(after(6, load(100_000, 40_000, 1000)), None, "the cluster has caught up");
        assert_eq!(after(6, Load { is_urgent: true, ..behind }), None, "an ask");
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
