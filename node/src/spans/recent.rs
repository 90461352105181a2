//! The latest spans of traced messages, and the contexts that tie them to callers' traces. The oldest make room for new ones (C9).

use std::collections::{BTreeSet, VecDeque};

use ringfleet_abi::span::{SpanHead, SpanRecord};
use ringfleet_abi::{Hlc, SetId};
use ringfleet_proto::control::spans::{Cause, SpanBatch, TraceContext};

use super::REPLY_BYTES;

const BYTES_MAX: usize = 32 << 20;
/// What an entry takes beside its own bytes.
const ENTRY_BYTES: usize = 128;

#[derive(Debug)]
enum Entry {
    Span(Box<[u8]>),
    /// After the id of its set, whose name may go to another one.
    Context(SetId, Box<TraceContext>),
    /// Devices had no room for so many.
    Lost(u64),
}

impl Entry {
    fn record(&self) -> Option<SpanRecord<'_>> {
        if let Self::Span(bytes) = self { SpanRecord::parse(bytes) } else { None }
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES
            + match self {
                Self::Span(bytes) => bytes.len(),
                Self::Context(_, context) => context.set.len(),
                Self::Lost(_) => 0,
            }
    }
}

#[derive(Debug)]
pub(super) struct Recent {
    entries: VecDeque<Entry>,
    /// The cursor of the first entry there ever was. It is above those of the node's earlier processes.
    began: u64,
    /// That of the first one now.
    first: u64,
    /// The sender's set and key, the message's timestamp, and the cursor.
    by_cause: BTreeSet<(u16, u64, u64, u64)>,
    bytes: usize,
    dropped_until: u64,
}

fn cause_of(head: &SpanHead, cursor: u64) -> (u16, u64, u64, u64) {
    (head.from_set, head.from().key, head.sent, cursor)
}

impl Recent {
    pub(super) fn new(wall_ms: u64) -> Self {
        let began = Hlc::from_wall_ms(wall_ms).0;
        Self {
            entries: VecDeque::new(),
            began,
            first: began,
            by_cause: BTreeSet::new(),
            bytes: 0,
            dropped_until: began,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add_span(&mut self, record: &SpanRecord<'_>) {
        self.by_cause.insert(cause_of(&record.head, self.end()));
        self.push(Entry::Span(record.bytes.into()));
    }

    pub(super) fn add_context(&mut self, set: SetId, context: TraceContext) {
        self.push(Entry::Context(set, Box::new(context)));
    }

    pub(super) fn add_lost(&mut self, count: u64, now: Hlc) {
        self.dropped_until = self.dropped_until.max(now.0);
        self.push(Entry::Lost(count));
    }

    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    fn push(&mut self, entry: Entry) {
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.entries.pop_front()
        {
            if let Some(record) = oldest.record() {
                self.by_cause.remove(&cause_of(&record.head, self.first));
                self.dropped_until = self.dropped_until.max(record.head.hlc);
            }
            (self.bytes, self.first) = (self.bytes - oldest.bytes(), self.first + 1);
        }
    }

    /// The records that fit into a reply.
    fn batch<'a>(&self, mut records: impl Iterator<Item = SpanRecord<'a>>) -> SpanBatch {
        let mut batch = SpanBatch { dropped_until: self.dropped_until, ..SpanBatch::default() };
        while batch.records.len() < REPLY_BYTES
            && let Some(record) = records.next()
        {
            batch.records.extend_from_slice(record.bytes);
        }
        SpanBatch { is_cut: records.next().is_some(), ..batch }
    }

    pub(super) fn caused(&self, causes: &[Cause], is_readable: impl Fn(SetId) -> bool) -> SpanBatch {
        let ranges = causes.iter().filter(|it| it.first <= it.last);
        let found = ranges
            .flat_map(|it| self.by_cause.range((it.set, it.key, it.first, 0)..=(it.set, it.key, it.last, u64::MAX)));
        // Causes that do not overlap stay below this. Others must not hold the lock for longer.
        let found = found.take(BYTES_MAX / ENTRY_BYTES);
        let records = found.filter_map(|(.., cursor)| self.entries[(cursor - self.first) as usize].record());
        self.batch(records.filter(|record| is_readable(SetId(record.head.to_set))))
    }

    /// Newest first.
    pub(super) fn roots(&self, limit: usize, is_wanted: impl Fn(SetId) -> bool) -> SpanBatch {
        let records = self.entries.iter().rev().filter_map(Entry::record);
        let is_root = |head: SpanHead| head.from_set == SetId::CLIENT.0 && is_wanted(SetId(head.to_set));
        self.batch(records.filter(|record| is_root(record.head)).take(limit))
    }

    pub(super) fn contexts(&self, is_readable: impl Fn(SetId) -> bool) -> impl Iterator<Item = &TraceContext> {
        self.entries.iter().filter_map(move |entry| match entry {
            Entry::Context(set, context) if is_readable(*set) => Some(&**context),
            _ => None,
        })
    }

    pub(super) fn since(&self, cursor: u64, is_readable: impl Fn(SetId) -> bool) -> SpanBatch {
        let from = cursor.clamp(self.first, self.end());
        let missed = if cursor == 0 { 0 } else { from.saturating_sub(cursor.max(self.began)) };
        let (mut batch, mut bytes) = (SpanBatch { cursor: from, missed, ..SpanBatch::default() }, 0);
        for entry in self.entries.range((from - self.first) as usize..) {
            if bytes >= REPLY_BYTES {
                return SpanBatch { is_cut: true, ..batch };
            }
            match (entry, entry.record()) {
                (_, Some(record)) if is_readable(SetId(record.head.to_set)) => batch.records.extend(record.bytes),
                (Entry::Context(set, context), _) if is_readable(*set) => batch.contexts.push((**context).clone()),
                (Entry::Lost(count), _) => batch.missed = batch.missed.saturating_add(*count),
                (Entry::Span(_) | Entry::Context(..), _) => {}
            }
            (batch.cursor, bytes) = (batch.cursor + 1, bytes + entry.bytes());
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use bytemuck::bytes_of;
    use ringfleet_proto::control::spans::{Origin, TraceParent};

    use super::*;

    #[test]
    fn a_context_is_not_shown_to_a_later_set_of_the_same_name() {
        let (mut recent, origin) = (Recent::new(1), Origin { session: 1, stamp: 2 });
        let parent = TraceParent { trace: origin.trace(), span: 3 };
        recent.add_context(SetId(1), TraceContext { set: "shop/orders".into(), origin, parent });
        let shown =
            |id| (recent.contexts(|set| set.0 == id).count(), recent.since(0, |set| set.0 == id).contexts.len());
        assert_eq!([1, 2].map(shown), [(1, 1), (0, 0)]);
    }

    #[test]
    fn a_full_buffer_drops_its_oldest_spans_and_says_so() {
        let (mut recent, bytes) = (Recent::new(1), size_of::<SpanHead>());
        let (cursor, room) = (recent.since(0, |_| true).cursor, (BYTES_MAX / (bytes + ENTRY_BYTES)) as u64);
        let hlc = |sent| Hlc::from_wall_ms(2).0 + sent;
        for sent in 0..room + 10 {
            let head =
                SpanHead { from_set: 1, to_set: 2, sent, hlc: hlc(sent), bytes: bytes as u32, ..Default::default() };
            recent.add_span(&SpanRecord::parse(bytes_of(&head)).unwrap());
        }
        assert!(recent.bytes() <= BYTES_MAX && recent.by_cause.len() as u64 == room);
        let cause = [Cause { set: 1, key: 0, first: 8, last: 11 }];
        let caused = recent.caused(&cause, |_| true);
        assert!(SpanRecord::all(&caused.records).map(|it| it.head.sent).eq([10, 11]));
        assert_eq!((caused.dropped_until, recent.caused(&cause, |set| set.0 != 2).records.len()), (hlc(9), 0));
        let since = recent.since(cursor, |_| true);
        assert!(since.is_cut && since.records.len() <= REPLY_BYTES && since.missed == 10, "{}", since.missed);
    }
}
