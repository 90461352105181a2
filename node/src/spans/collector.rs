//! The agent's part: it tells the devices which probes are on, and sorts their records into the node's buffers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytemuck::bytes_of;
use ringfleet_abi::span::{SPAN_DEAD, SPAN_GPU, SPAN_KEPT, SPAN_WATCHED, SpanHead, SpanPiece, SpanRecord};
use ringfleet_abi::{DeviceIndex, Hlc, SetId, Status, WorkerIndex};
use ringfleet_env::{Instant, TaskHandle};
use ringfleet_gpu::spans::Probes;
use ringfleet_node_core::NodeProto;
use ringfleet_proto::Now;
use ringfleet_proto::control::identity::Lineage;
use ringfleet_proto::control::{NodeView, Supplement};
use tokio::sync::{Notify, watch};

use super::SpanCalls;
use super::backlog::Keeping;
use super::describe::Describer;
use super::writer::Keeper;
use crate::packages::Catalog;
use crate::pump::Pump;
use crate::shared::Shared;
use crate::tables::Uploads;

/// More than any device hands over at once. Longer runs of pieces are dropped.
const RECORDS_BYTES_MAX: usize = 32 << 20;
const EXPIRE_EVERY: Duration = Duration::from_secs(300);
/// How long a node that stops waits for the store.
const LAST_FLUSH: Duration = Duration::from_secs(2);
const NS_PER_MS: u64 = 1_000_000;

pub(crate) struct Collector {
    shared: Arc<Shared>,
    incarnation: u64,
    keeper: Option<Keeper>,
    view: Option<Arc<NodeView>>,
    /// Has `spec.provenance` by set, as of that view or later.
    supplement: watch::Receiver<Arc<Supplement>>,
    keep_ms: BTreeMap<SetId, u64>,
    /// Of the sets of that view. A later supplement may lack one that is deleted.
    lineages: BTreeMap<SetId, Lineage>,
    /// What the devices were told.
    probes: Probes,
    /// Records whose last piece has not come, by device and worker.
    partial: BTreeMap<(DeviceIndex, WorkerIndex), Vec<u8>>,
    /// The wall clock less the monotonic one. The former counts milliseconds, so the highest reading is the closest.
    wall_offset_ns: u64,
    /// When a watch may end, and when provenance is next expired.
    watches_at: Instant,
    expire_at: Instant,
    writer: Option<TaskHandle>,
    expirer: Option<TaskHandle>,
}

impl Collector {
    pub(crate) fn new(shared: Arc<Shared>, incarnation: u64, supplement: watch::Receiver<Arc<Supplement>>) -> Self {
        Self {
            expire_at: shared.env.now() + EXPIRE_EVERY,
            shared,
            incarnation,
            keeper: None,
            view: None,
            supplement,
            keep_ms: BTreeMap::new(),
            lineages: BTreeMap::new(),
            probes: Probes::default(),
            partial: BTreeMap::new(),
            wall_offset_ns: 0,
            watches_at: Instant::ZERO,
            writer: None,
            expirer: None,
        }
    }

    /// Lets it store provenance. Returns what serves clients while this incarnation lasts.
    pub(crate) fn serve(&mut self, cluster: &str, types: Catalog, uploads: Uploads, agent: Arc<Notify>) -> SpanCalls {
        let (shared, describer) = (self.shared.clone(), Describer::new(&self.shared.snapshot().node, types));
        let keeper = self.keeper.insert(Keeper { shared, agent, cluster: cluster.into(), describer, uploads });
        SpanCalls::new(keeper.clone(), self.supplement.clone())
    }

    /// Call it before the protocol gets a view, so that the devices have a set's probe before its shards.
    pub(crate) fn follow<'a>(&mut self, view: &Arc<NodeView>, pumps: impl Iterator<Item = &'a Pump>) {
        self.view = Some(view.clone());
        let has_store = self.keeper.as_ref().is_some_and(|keeper| keeper.uploads.stores.is_some());
        self.keep_ms = self
            .supplement
            .borrow()
            .provenance
            .iter()
            .filter(|_| has_store)
            .map(|&(set, ms)| (SetId(set), ms))
            .collect();
        let (supplement, known) = (self.supplement.borrow().clone(), std::mem::take(&mut self.lineages));
        let lineage = |set: SetId| known.get(&set).copied().unwrap_or_else(|| supplement.borders.lineage(set.0));
        self.lineages = view.sets.iter().map(|set| (set.set_id(), lineage(set.set_id()))).collect();
        // The clients of a set that keeps provenance no more need not wait.
        self.shared.spans.is_stale.store(true, Ordering::Relaxed);
        let has_work = !self.keep_ms.is_empty() || self.shared.spans.lock().backlog.bytes() > 0;
        if let Some(keeper) = self.keeper.as_ref().filter(|_| has_work) {
            self.writer
                .get_or_insert_with(|| self.shared.env.spawn("provenance", keeper.clone().write()).abort_on_drop());
        }
        self.tell(Probes { kept: self.keep_ms.keys().copied().collect(), watched: self.probes.watched.clone() }, pumps);
    }

    fn tell<'a>(&mut self, probes: Probes, pumps: impl Iterator<Item = &'a Pump>) {
        pumps.for_each(|pump| probes.since(&self.probes).for_each(|control| pump.submit(control)));
        self.probes = probes;
    }

    /// A device has started again, and is about to be told its sets.
    pub(crate) fn device_back(&self, pump: &Pump) {
        self.probes.since(&Probes::default()).for_each(|control| pump.submit(control));
    }

    /// Call it before frames are read, so that a watch begins ahead of its client's next message.
    pub(crate) fn turn<'a>(&mut self, now: Now, pumps: impl Iterator<Item = &'a Pump>, proto: &mut NodeProto) {
        let (at, offset_ns) = (Instant::from_ns(now.mono_ns), (now.wall_ms * NS_PER_MS).saturating_sub(now.mono_ns));
        if !(offset_ns..offset_ns + NS_PER_MS).contains(&self.wall_offset_ns) {
            self.wall_offset_ns = offset_ns;
        }
        let spans = &self.shared.spans;
        if self.watches_at <= at || spans.is_stale.load(Ordering::Relaxed) {
            let mut state = spans.lock();
            // Acquire: the writer advances `stored` outside the lock, and then sets the flag.
            spans.is_stale.swap(false, Ordering::Acquire);
            self.watches_at = state.watches.expire(at);
            let (watched, is_congested) = (state.watches.actors().collect(), state.backlog.is_congested());
            drop(state);
            proto.handle_provenance_stored(*spans.stored.borrow());
            proto.hold_back(self.keep_ms.keys().copied().filter(|_| is_congested).collect());
            self.tell(Probes { kept: self.probes.kept.clone(), watched }, pumps);
        }
        if self.expire_at <= at {
            self.expire_at = at + EXPIRE_EVERY;
            self.expire();
        }
    }

    /// One node does it for all: the oldest that has shards with provenance. Without one, each node that has a store does.
    fn expire(&mut self) {
        let Some((keeper, view)) = self.keeper.as_ref().zip(self.view.as_ref()) else { return };
        let owners = view.shards.iter().filter(|shard| self.keep_ms.contains_key(&SetId(shard.set)));
        let owners = owners.map(|shard| shard.incarnation).filter(|incarnation| *incarnation != 0);
        if owners.min().is_none_or(|oldest| oldest == self.incarnation) {
            let keep_ms = view.sets.iter().filter_map(|set| {
                Some((self.lineages.get(&set.set_id())?.qualify(&set.name), *self.keep_ms.get(&set.set_id())?))
            });
            let task = keeper.clone().expire(keep_ms.collect());
            self.expirer = Some(self.shared.env.spawn("provenance-expiry", task).abort_on_drop());
        }
    }

    /// Returns whether the status was about spans. `first` is the device or the first member of the group, and `each` the workers of one.
    pub(crate) fn handle_status(
        &mut self,
        (first, each): (DeviceIndex, u16),
        status: Status,
        now: Now,
        proto: &mut NodeProto,
    ) -> bool {
        match status {
            Status::Spans(piece) => {
                if let Some(records) = self.assemble(first, &piece) {
                    self.sort(records, (first.0 + piece.worker.0 / each, piece.worker.0 % each), now, proto);
                }
            }
            Status::SpansLost { count } => {
                let mut state = self.shared.spans.lock();
                state.stats.lost[0] = state.stats.lost[0].saturating_add(count);
                state.recent.add_lost(count, Hlc::from_wall_ms(now.wall_ms + 1));
            }
            _ => return false,
        }
        true
    }

    fn assemble(&mut self, device: DeviceIndex, piece: &SpanPiece) -> Option<Vec<u8>> {
        let key = (device, piece.worker);
        if piece.is_first {
            self.partial.insert(key, Vec::new());
        }
        let records = self.partial.get_mut(&key)?;
        records.extend_from_slice(piece.bytes());
        if piece.is_last || records.len() > RECORDS_BYTES_MAX { self.partial.remove(&key) } else { None }
    }

    fn sort(&mut self, mut records: Vec<u8>, (device, worker): (u16, u16), now: Now, proto: &mut NodeProto) {
        let mut at = 0;
        while let Some(SpanRecord { mut head, .. }) = SpanRecord::parse(&records[at..]) {
            (head.device, head.worker) = (device, worker);
            if !head.has(SPAN_GPU) {
                head.began_ns = head.began_ns.saturating_add(self.wall_offset_ns);
            }
            if head.has(SPAN_DEAD) {
                head.hlc =
                    Hlc(head.sent).after(Hlc::ZERO, Hlc::from_wall_ms(now.wall_ms.min(head.began_ns / NS_PER_MS))).0;
            }
            records[at..][..size_of::<SpanHead>()].copy_from_slice(bytes_of(&head));
            at += head.bytes as usize;
        }
        let spans = &self.shared.spans;
        let state = &mut *spans.lock();
        for record in SpanRecord::all(&records) {
            if record.head.is_traced() {
                state.stats.traced += 1;
                state.recent.add_span(&record);
            }
            if record.head.has(SPAN_WATCHED) {
                state.watches.add(&record);
            }
            if record.head.has(SPAN_KEPT)
                && let Some((view, &keep_ms)) = self.view.as_ref().zip(self.keep_ms.get(&SetId(record.head.to_set)))
            {
                // An invocation that has sent nothing is the cause of no message.
                if record.head.sends == 0 {
                    continue;
                }
                // A set that the view lacks has no name either, and its segment is not written.
                let lineage = self.lineages.get(&SetId(record.head.to_set)).copied().unwrap_or_default();
                let has_room =
                    state.backlog.add(&record, &Keeping { view, incarnation: self.incarnation, keep_ms, lineage });
                *if has_room { &mut state.stats.kept } else { &mut state.stats.lost[1] } += 1;
                proto.handle_provenance_opened(SetId(record.head.to_set), state.backlog.newest);
            }
        }
        spans.opened.send_if_modified(|opened| std::mem::replace(opened, state.backlog.newest) != state.backlog.newest);
        if state.backlog.is_congested() {
            spans.is_stale.store(true, Ordering::Relaxed);
        }
    }

    /// The devices have stopped.
    pub(crate) async fn finish(&mut self) {
        if self.writer.is_some() && self.shared.env.timeout(LAST_FLUSH, self.shared.spans.flush()).await.is_err() {
            tracing::warn!("the latest provenance is not in the store");
        }
    }
}
