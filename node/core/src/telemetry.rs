//! Latency and per-set traffic as the agent sees them. The protocol never reads these measurements.

use std::collections::VecDeque;

use ringfleet_abi::{Flags, SessionId};
use ringfleet_proto::map::IdMap;
use ringfleet_runs::{Column, Run};

/// Upper bounds of the histogram buckets, in microseconds.
pub const BUCKET_BOUNDS_US: [u64; 17] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000,
];
/// Each set has one ask timed per interval or per stride, whichever comes first.
const SAMPLE_INTERVAL_NS: u64 = 100_000;
const SAMPLE_STRIDE: u64 = 61;
/// Asks being timed at once. At the limit no further sample starts.
const SAMPLES_MAX: usize = 16 << 10;
/// A timed ask is forgotten if no reply passes through this node for one to two such periods.
const SAMPLE_TIMEOUT_NS: u64 = 60_000_000_000;
/// How long a session's runs of replies are searched for one timed ask.
const SEARCH_NS: u64 = 1_000_000_000;

/// A histogram of durations that takes a batch of equal observations at the cost of one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Histogram {
    /// Observations per bucket, not cumulative. The last bucket has no upper bound.
    pub buckets: [u64; BUCKET_BOUNDS_US.len() + 1],
    /// Sum of all observations.
    pub sum_ns: u128,
}

impl Histogram {
    /// Records `count` observations of one duration.
    pub fn observe(&mut self, duration_ns: u64, count: u64) {
        self.buckets[BUCKET_BOUNDS_US.partition_point(|bound| bound * 1_000 < duration_ns)] += count;
        self.sum_ns += u128::from(duration_ns) * u128::from(count);
    }

    /// Adds the observations of another histogram.
    pub fn merge(&mut self, other: &Self) {
        self.buckets.iter_mut().zip(other.buckets).for_each(|(sum, count)| *sum += count);
        self.sum_ns += other.sum_ns;
    }
}

/// Traffic that entered one set through the agent.
#[derive(Clone, Debug, Default)]
pub struct SetTraffic {
    /// Messages accepted from clients.
    pub from_clients: u64,
    /// Messages accepted from other nodes and devices.
    pub from_nodes: u64,
    /// Time from accepting a client's ask to sending its reply.
    pub ask_duration: Histogram,
}

#[derive(Debug, Default)]
struct SetMeter {
    traffic: SetTraffic,
    unsampled_asks: u64,
    next_sample_ns: u64,
}

#[derive(Debug)]
struct AskSample {
    set: u16,
    accepted_ns: u64,
    /// The asks that this sample stands for, so that busy periods are not under-represented.
    weight: u64,
}

/// Counts traffic per set and times a weighted sample of asks.
#[derive(Debug, Default)]
pub(crate) struct TrafficMeter {
    sets: IdMap<u16, SetMeter>,
    /// The asks that are being timed, by session and ask number.
    samples: IdMap<u64, AskSample>,
    /// The one timed ask of each session that is searched for in runs of replies, and since when.
    searched: IdMap<u32, (u64, u64)>,
    has_asked: bool,
    next_sweep_ns: u64,
}

impl TrafficMeter {
    pub fn accepted(&mut self, set: u16, from_client: bool, count: u32) {
        let traffic = &mut self.sets.entry(set).or_default().traffic;
        *if from_client { &mut traffic.from_clients } else { &mut traffic.from_nodes } += u64::from(count);
    }

    pub fn asked(&mut self, now_ns: u64, set: u16, asks: impl IntoIterator<Item = u64>) {
        self.has_asked = true;
        let meter = self.sets.entry(set).or_default();
        for ask in asks {
            meter.unsampled_asks += 1;
            let due = meter.unsampled_asks >= SAMPLE_STRIDE || now_ns >= meter.next_sample_ns;
            if due && self.samples.len() < SAMPLES_MAX {
                meter.next_sample_ns = now_ns + SAMPLE_INTERVAL_NS;
                let weight = std::mem::take(&mut meter.unsampled_asks);
                // An ask that is resent after backpressure keeps its first arrival time.
                self.samples.entry(ask).or_insert(AskSample { set, accepted_ns: now_ns, weight });
            }
        }
    }

    /// Counts a run of asks, and times its first unless its session has a timed one.
    pub fn asked_run(&mut self, now_ns: u64, set: u16, run: &Run) {
        self.has_asked = true;
        if run.layout().width(Column::Kind) > 0 {
            // The run may have tells too.
            return self.asked(now_ns, set, run.iter().filter(|it| it.flags().has(Flags::ASK)).map(|ask| ask.from_key));
        }
        let (meter, session) = (self.sets.entry(set).or_default(), (run.base.from_key >> 32) as u32);
        meter.unsampled_asks += run.messages() as u64;
        let is_open = |(_, since_ns): &(u64, u64)| now_ns < since_ns + SEARCH_NS;
        if !self.searched.get(&session).is_some_and(is_open) && self.samples.len() < SAMPLES_MAX {
            let (ask, weight) = (run.get(0).from_key, std::mem::take(&mut meter.unsampled_asks));
            self.samples.entry(ask).or_insert(AskSample { set, accepted_ns: now_ns, weight });
            self.searched.insert(session, (ask, now_ns));
        }
    }

    /// Whether there was an ask since the last call.
    pub fn take_asked(&mut self) -> bool {
        std::mem::take(&mut self.has_asked)
    }

    /// A run of replies leaves. Only while asks are timed one by one too is each reply looked up.
    pub fn replied_run(&mut self, now_ns: u64, session: SessionId, run: &Run) {
        if self.samples.len() > self.searched.len() {
            run.iter().for_each(|reply| self.replied(now_ns, reply.to_key));
        } else if let Some(&(ask, _)) = self.searched.get(&session.0).filter(|(ask, _)| run.has_target(*ask)) {
            self.replied(now_ns, ask);
        }
    }

    pub fn replied(&mut self, now_ns: u64, ask: u64) {
        let Some(sample) = self.samples.remove(&ask) else { return };
        let session = (ask >> 32) as u32;
        if self.searched.get(&session).is_some_and(|(searched, _)| *searched == ask) {
            self.searched.remove(&session);
        }
        if let Some(meter) = self.sets.get_mut(&sample.set) {
            meter.traffic.ask_duration.observe(now_ns.saturating_sub(sample.accepted_ns), sample.weight);
        }
    }

    /// Returns the traffic since the last call, and forgets deleted sets and unanswered asks.
    pub fn take(&mut self, now_ns: u64, exists: impl Fn(u16) -> bool) -> Vec<(u16, SetTraffic)> {
        if now_ns >= self.next_sweep_ns {
            self.next_sweep_ns = now_ns + SAMPLE_TIMEOUT_NS;
            self.samples.retain(|_, sample| now_ns < sample.accepted_ns + SAMPLE_TIMEOUT_NS);
            self.searched.retain(|_, (ask, _)| self.samples.contains_key(ask));
        }
        self.sets.retain(|set, _| exists(*set));
        self.sets.iter_mut().map(|(set, meter)| (*set, std::mem::take(&mut meter.traffic))).collect()
    }
}

/// Times every message in a FIFO queue from its positions alone.
#[derive(Debug, Default)]
pub(crate) struct QueueTimer {
    /// End position and arrival time of each batch in the queue.
    batches: VecDeque<(u64, u64)>,
    done: u64,
    pub delay: Histogram,
}

impl QueueTimer {
    /// The queue now ends at position `end`.
    pub fn arrived(&mut self, now_ns: u64, end: u64) {
        match self.batches.back_mut() {
            Some((last, at_ns)) if *at_ns == now_ns || *last == end => *last = end,
            _ => self.batches.push_back((end, now_ns)),
        }
    }

    /// Messages were withdrawn, and the queue now ends at `end`.
    pub fn truncate(&mut self, end: u64) {
        let cut = self.batches.partition_point(|(last, _)| *last < end);
        self.batches.truncate(cut + 1);
        if let Some((last, _)) = self.batches.get_mut(cut) {
            *last = end;
        }
    }

    /// Everything before position `done` has left the queue.
    pub fn finished(&mut self, now_ns: u64, done: u64) {
        while let Some(&(end, at_ns)) = self.batches.front() {
            self.delay.observe(now_ns.saturating_sub(at_ns), end.min(done).saturating_sub(self.done));
            if end > done {
                break;
            }
            self.done = self.done.max(end);
            self.batches.pop_front();
        }
        self.done = done;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn histogram(observations: &[(u64, u64)]) -> Histogram {
        let mut histogram = Histogram::default();
        observations.iter().for_each(|&(ms, count)| histogram.observe(ms * MS, count));
        histogram
    }

    #[test]
    fn each_queued_message_is_timed_from_its_own_arrival() {
        let mut timer = QueueTimer::default();
        timer.arrived(0, 10);
        timer.arrived(5 * MS, 30);
        timer.arrived(6 * MS, 40);
        timer.finished(7 * MS, 15);
        timer.truncate(20);
        timer.arrived(100 * MS, 23);
        timer.finished(101 * MS, 23);
        assert_eq!(timer.delay, histogram(&[(7, 10), (2, 5), (96, 5), (1, 3)]));
        assert!(timer.batches.is_empty());
    }

    #[test]
    fn a_burst_of_asks_outweighs_sparse_ones() {
        let mut meter = TrafficMeter::default();
        for ask in 0..10 {
            meter.asked(ask * MS, 1, [ask]);
            meter.replied((ask + 1) * MS, ask);
        }
        let burst = 100..101 + 100 * SAMPLE_STRIDE;
        meter.asked(20 * MS, 1, burst.clone());
        assert_eq!(meter.samples.len(), 101);
        burst.for_each(|ask| meter.replied(60 * MS, ask));
        let taken = meter.take(60 * MS, |_| true);
        assert_eq!(taken[0].1.ask_duration, histogram(&[(1, 10), (40, 1 + 100 * SAMPLE_STRIDE)]));
    }

    #[test]
    fn unanswered_asks_take_bounded_memory_and_expire() {
        let mut meter = TrafficMeter::default();
        (0..2 * SAMPLES_MAX as u64).for_each(|ask| meter.asked(ask * MS, 1, [ask]));
        assert_eq!(meter.samples.len(), SAMPLES_MAX);
        assert!(meter.take(2 * SAMPLE_TIMEOUT_NS, |_| false).is_empty());
        assert!(meter.samples.is_empty());
    }
}
