//! The actors that clients watch, each with its latest spans. A watch ends when nobody has asked for it for a while (C9).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringfleet_abi::ActorId;
use ringfleet_abi::span::{SpanRecord, WATCHES_MAX};
use ringfleet_env::Instant;
use ringfleet_proto::control::spans::SpanBatch;

use super::REPLY_BYTES;

const LEASE: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Watch {
    until: Instant,
    /// As many as one reply holds.
    records: VecDeque<Box<[u8]>>,
    bytes: usize,
    /// The cursor of the first.
    first: u64,
}

#[derive(Debug, Default)]
pub(super) struct Watches(BTreeMap<ActorId, Watch>);

impl Watches {
    pub(super) fn actors(&self) -> impl Iterator<Item = ActorId> {
        self.0.keys().copied()
    }

    /// Ends the watches that nobody has renewed, and returns when the next may end.
    pub(super) fn expire(&mut self, now: Instant) -> Instant {
        self.0.retain(|_, watch| watch.until > now);
        self.0.values().map(|watch| watch.until).min().unwrap_or(Instant::FAR_FUTURE)
    }

    pub(super) fn add(&mut self, record: &SpanRecord<'_>) {
        let Some(watch) = self.0.get_mut(&record.head.to()) else { return };
        watch.bytes += record.bytes.len();
        watch.records.push_back(record.bytes.into());
        while watch.bytes > REPLY_BYTES
            && let Some(oldest) = watch.records.pop_front()
        {
            (watch.bytes, watch.first) = (watch.bytes - oldest.len(), watch.first + 1);
        }
    }

    /// Begins or renews a watch. `None` if there are too many.
    pub(super) fn poll(&mut self, actor: ActorId, cursor: Option<u64>, now: Instant) -> Option<SpanBatch> {
        if self.0.len() >= WATCHES_MAX && !self.0.contains_key(&actor) {
            return None;
        }
        let new = || Watch { until: now, records: VecDeque::new(), bytes: 0, first: 0 };
        let watch = self.0.entry(actor).or_insert_with(new);
        watch.until = now + LEASE;
        let end = watch.first + watch.records.len() as u64;
        // One beyond the end is of a watch that has ended.
        let cursor = cursor.map_or(end, |cursor| if cursor > end { 0 } else { cursor });
        let mut batch = SpanBatch { cursor: end, missed: watch.first.saturating_sub(cursor), ..SpanBatch::default() };
        watch.records.range(cursor.saturating_sub(watch.first) as usize..).for_each(|it| batch.records.extend(it));
        Some(batch)
    }
}
