//! The provenance that is not in the store yet, as segments of one set each (C9).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ringfleet_abi::span::SpanRecord;
use ringfleet_abi::{Hlc, SetId};
use ringfleet_proto::control::NodeView;
use ringfleet_proto::control::durability::GroupView;
use ringfleet_proto::control::identity::Lineage;
use ringfleet_store::PROVENANCE_SPREAD_MS;

/// A segment ends at this size.
const SEGMENT_BYTES: usize = 2 << 20;
/// With more, the clients of the sets that keep provenance wait.
const CONGESTED_BYTES: usize = 32 << 20;
/// Further records are lost. It holds what actors still cause when their clients already wait.
const BYTES_MAX: usize = 256 << 20;

/// What a new segment is told.
pub(super) struct Keeping<'a> {
    pub view: &'a Arc<NodeView>,
    pub incarnation: u64,
    pub keep_ms: u64,
    pub lineage: Lineage,
}

#[derive(Debug)]
pub(super) struct Segment {
    pub number: u64,
    pub set: SetId,
    /// It names the sets, also if they are deleted before the segment is written.
    pub view: Arc<NodeView>,
    pub incarnation: u64,
    pub keep_ms: u64,
    pub lineage: Lineage,
    pub records: Vec<u8>,
    first_ms: u64,
    last_ms: u64,
}

impl Segment {
    /// The recovery group of its set.
    pub(super) fn group(&self) -> Option<&GroupView> {
        self.view.groups.iter().find(|group| group.sets.contains(&self.set.0))
    }
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    open: BTreeMap<SetId, Segment>,
    /// They stay here until they are stored, so the writer of a later incarnation can go on.
    sealed: VecDeque<Arc<Segment>>,
    /// The number of the newest segment.
    pub newest: u64,
    bytes: usize,
}

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_congested(&self) -> bool {
        self.bytes > CONGESTED_BYTES
    }

    /// The number of a recovery group's newest segment, or 0.
    pub(super) fn newest_of(&self, group: &str) -> u64 {
        let segments = self.open.values().chain(self.sealed.iter().map(|segment| &**segment));
        let own = segments.filter(|segment| segment.group().is_some_and(|it| it.name == group));
        own.map(|segment| segment.number).max().unwrap_or(0)
    }

    /// Returns false if there is no room.
    pub(super) fn add(&mut self, record: &SpanRecord<'_>, keeping: &Keeping<'_>) -> bool {
        if self.bytes > BYTES_MAX {
            return false;
        }
        let (set, head) = (SetId(record.head.to_set), &record.head);
        let (first_ms, last_ms) = (Hlc(head.hlc).wall_ms(), Hlc(head.last()).wall_ms());
        let is_full = |open: &Segment| {
            let spread_ms = open.last_ms.max(last_ms) - open.first_ms.min(first_ms);
            spread_ms >= PROVENANCE_SPREAD_MS
                || open.records.len() >= SEGMENT_BYTES
                || open.view.index != keeping.view.index
        };
        if self.open.get(&set).is_some_and(is_full) {
            self.sealed.extend(self.open.remove(&set).map(Arc::new));
        }
        let open = self.open.entry(set).or_insert_with(|| {
            self.newest += 1;
            let (&Keeping { view, incarnation, keep_ms, lineage }, number) = (keeping, self.newest);
            Segment {
                number,
                set,
                view: view.clone(),
                incarnation,
                keep_ms,
                lineage,
                records: Vec::new(),
                first_ms,
                last_ms,
            }
        });
        (open.first_ms, open.last_ms) = (open.first_ms.min(first_ms), open.last_ms.max(last_ms));
        open.records.extend_from_slice(record.bytes);
        self.bytes += record.bytes.len();
        true
    }

    /// Seals the open segments. Returns all that are not stored.
    pub(super) fn seal(&mut self) -> Vec<Arc<Segment>> {
        self.sealed.extend(std::mem::take(&mut self.open).into_values().map(Arc::new));
        self.sealed.iter().cloned().collect()
    }

    /// The first so many of those are stored.
    pub(super) fn forget(&mut self, count: usize) {
        self.bytes -= self.sealed.drain(..count).map(|segment| segment.records.len()).sum::<usize>();
    }
}
