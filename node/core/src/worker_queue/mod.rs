//! The ingress queue of one worker: accepted messages in order, until the worker has finished them (C3, C9).
//!
//! ```text
//!   runs:     | done: popped | pushed: in the device | pending: here |
//!   position:        done_total              pushed_total      accepted_total
//! ```
//! A worker finishes its ingress in order, so its single counter is a cumulative acknowledgement for all channels. A run is a stretch of
//! one channel. A message that the agent dead-letters is queued as a run without positions, so it is not acknowledged before earlier ones.

mod rows;
mod skip;

use std::collections::{BTreeSet, VecDeque};

use ringfleet_abi::{DeadReason, Envelope};
use ringfleet_runs::{Part, Queue, Run};

pub(crate) use self::skip::Watch;
use crate::inbound::FilterId;
use crate::limits::{PENDING_PERIOD_NS, PENDING_STRETCH_MAX};
use crate::telemetry::QueueTimer;

/// The contents of a queued run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunKind {
    /// Messages for the worker.
    Messages,
    /// Messages that are dead-lettered by the agent; they have sequences but no positions.
    Dead(DeadReason),
    /// Records of a producer that their shard has applied before. They have no positions either.
    Repeats,
    /// The marker that opens the gate of a shard; it has a position but no sequence.
    Marker,
    /// Messages of a trunk, from its block with this number. They have positions, and no channel or shard of their own.
    Rows { trunk: u32, block: u32 },
}

/// The channel that a run belongs to, and the run's place in it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunOwner {
    /// The slot of the shard in the residence.
    pub resident: u32,
    /// The slot of the sender among the sources.
    pub source: u32,
    pub client: bool,
    pub filter: FilterId,
    pub first_seq: u64,
}

impl RunOwner {
    /// The owner of a trunk's rows, which belong to no single channel.
    pub const NONE: Self =
        Self { resident: u32::MAX, source: u32::MAX, client: false, filter: FilterId::NONE, first_seq: 0 };
}

/// Consecutive sequences of one channel, or a marker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueuedRun {
    pub kind: RunKind,
    /// Slot of the residence.
    pub resident: u32,
    /// Slot of the source.
    pub source: u32,
    pub client: bool,
    pub filter: FilterId,
    pub first_seq: u64,
    pub count: u32,
    /// Ingress position of the first envelope.
    start: u64,
}

impl QueuedRun {
    pub fn positions(&self) -> u64 {
        if matches!(self.kind, RunKind::Dead(_) | RunKind::Repeats) { 0 } else { u64::from(self.count) }
    }

    fn end(&self) -> u64 {
        self.start + self.positions()
    }

    /// The run's first `count` sequences.
    fn head(&self, count: u64) -> QueuedRun {
        QueuedRun { count: count as u32, ..*self }
    }

    /// The rest of the run behind its first `count` sequences.
    fn tail(&self, count: u64) -> QueuedRun {
        QueuedRun {
            count: self.count - count as u32,
            first_seq: self.first_seq + count,
            start: self.start + count,
            ..*self
        }
    }
}

/// The messages that a worker has finished in the current period and in the one before it.
#[derive(Debug, Default)]
struct Throughput {
    period: u64,
    current: u64,
    previous: u64,
}

impl Throughput {
    fn add(&mut self, now_ns: u64, count: u64) {
        let period = now_ns / PENDING_PERIOD_NS;
        if period != self.period {
            *self = Self { period, current: 0, previous: if period == self.period + 1 { self.current } else { 0 } };
        }
        self.current += count;
    }

    fn recent(&self, now_ns: u64) -> u64 {
        match (now_ns / PENDING_PERIOD_NS).saturating_sub(self.period) {
            0 => self.current.max(self.previous),
            1 => self.current,
            _ => 0,
        }
    }
}

#[derive(Debug)]
pub(crate) struct WorkerQueue {
    /// How many shards live on the worker.
    pub shards: u32,
    /// Messages that the worker has finished and not refused.
    pub messages_done: u64,
    pub timer: QueueTimer,
    /// The start of the timeout, while a move, a checkpoint or a deletion may be waiting for this worker.
    pub watch: Option<Watch>,
    capacity: u64,
    /// A copy of the envelopes that the device has been given and has not finished, so that it may skip them.
    in_ring: Queue,
    /// The device was told to skip up to this position. It gets nothing more until it is there.
    skip_until: Option<u64>,
    pending: Queue,
    runs: VecDeque<QueuedRun>,
    pushed_total: u64,
    done_total: u64,
    /// The position that a hold waits for the worker to reach.
    awaited: u64,
    /// Positions of client messages that the worker has rejected as malformed, until their runs are completed.
    rejected: BTreeSet<u64>,
    throughput: Throughput,
}

impl WorkerQueue {
    pub fn new(capacity: u32) -> Self {
        Self {
            shards: 0,
            messages_done: 0,
            timer: QueueTimer::default(),
            watch: None,
            capacity: u64::from(capacity),
            in_ring: Queue::default(),
            skip_until: None,
            pending: Queue::default(),
            runs: VecDeque::new(),
            pushed_total: 0,
            done_total: 0,
            awaited: 0,
            rejected: BTreeSet::new(),
            throughput: Throughput::default(),
        }
    }

    /// The largest bulk message that the worker's ring holds. Messages enter it whole.
    pub fn bulk_bytes_max(&self) -> usize {
        (self.capacity as usize).saturating_sub(1) * ringfleet_abi::limits::PAYLOAD_BYTES_MAX
    }

    /// Envelopes that wait here.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    /// The envelopes that wait here behind the first `skip`.
    pub fn pending_from(&self, skip: usize) -> impl Iterator<Item = Part<'_>> {
        self.pending.parts(skip..self.pending.len())
    }

    /// Flags the envelopes that wait here behind the first `skip` as a producer's records.
    pub fn flag_records(&mut self, skip: usize) {
        self.pending.flag_records(skip);
    }

    /// Copies the runs that wait here out of their frames.
    pub fn release_buffers(&mut self) {
        self.in_ring.detach();
        self.pending.detach();
    }

    /// Envelopes that wait here or in the device.
    pub fn depth(&self) -> u64 {
        if self.runs.is_empty() { 0 } else { self.accepted_total() - self.done_total }
    }

    pub fn done_total(&self) -> u64 {
        self.done_total
    }

    /// Position behind everything that the device has been given.
    pub fn pushed_total(&self) -> u64 {
        self.pushed_total
    }

    /// Position behind everything that was accepted.
    pub fn accepted_total(&self) -> u64 {
        self.pushed_total + self.pending.len() as u64
    }

    /// Begins a wait until the worker has finished everything that was accepted so far.
    pub fn await_accepted(&mut self) {
        self.awaited = self.accepted_total();
    }

    /// Whether the worker has yet to reach the awaited position.
    pub fn is_awaited(&self) -> bool {
        // Some of the accepted messages may have been given back.
        self.done_total < self.awaited.min(self.accepted_total())
    }

    #[inline]
    pub fn push(&mut self, envelope: Envelope) {
        self.pending.push(&envelope);
    }

    #[inline]
    pub fn push_run(&mut self, run: Run) {
        self.pending.push_run(run);
    }

    pub fn push_part(&mut self, part: Part<'_>) {
        self.pending.push_part(part);
    }

    #[inline]
    pub fn extend(&mut self, envelopes: impl Iterator<Item = Envelope>) {
        self.pending.extend(envelopes);
    }

    /// Records the envelopes pushed last (`count`; none for a dead run) as a run.
    pub fn record_run(&mut self, kind: RunKind, owner: RunOwner, count: u32) {
        let RunOwner { resident, source, client, filter, first_seq } = owner;
        let mut run = QueuedRun { kind, resident, source, client, filter, first_seq, count, start: 0 };
        run.start = self.accepted_total() - run.positions();
        if let Some(last) = self.runs.back_mut()
            && last.kind == kind
            && kind != RunKind::Marker
            && last.filter == filter
            && last.end() == run.start
            && last.first_seq + u64::from(last.count) == first_seq
            && last.count < u32::MAX / 2
        {
            last.count += count;
            return;
        }
        self.runs.push_back(run);
    }

    /// Records the marker pushed last.
    pub fn record_marker(&mut self, resident: u32) {
        let start = self.accepted_total() - 1;
        self.runs.push_back(QueuedRun {
            kind: RunKind::Marker,
            resident,
            source: u32::MAX,
            client: false,
            filter: FilterId::NONE,
            first_seq: 0,
            count: 1,
            start,
        });
    }

    /// Hands out up to `room` envelopes for the device, no more than its ring takes. It ends between two messages: beyond `room` if the ring
    /// has space for that.
    pub fn take(&mut self, into: &mut Queue, room: usize) -> usize {
        if self.skip_until.is_some() {
            return 0;
        }
        let free = self.capacity.saturating_sub(self.pushed_total - self.done_total) as usize;
        let mut count = free.min(room).min(self.pending.len());
        if let Some(last) = count.checked_sub(1) {
            count += self.pending.following_slots(last);
            if count > free {
                count = self.pending.last_boundary(last);
            }
        }
        self.pending.parts(0..count).for_each(|part| self.in_ring.push_part(part));
        self.pending.move_front(count, into);
        self.pushed_total += count as u64;
        count
    }

    /// Takes the worker's count of finished envelopes, which must neither go back nor exceed those that the device was given.
    pub fn set_done(&mut self, now_ns: u64, done_total: u64) {
        assert!(
            done_total >= self.done_total && done_total <= self.pushed_total,
            "C7: a worker is done with {done_total} envelopes, after {} of {} given",
            self.done_total,
            self.pushed_total
        );
        // Skipped envelopes are pending again, and are no longer in this copy of the ring.
        let finished = self.in_ring.len().min((done_total - self.done_total) as usize);
        self.in_ring.drop_front(finished);
        self.throughput.add(now_ns, finished as u64);
        self.done_total = done_total;
    }

    /// How many messages may be pending: `least`, or more if the worker is fast.
    pub fn pending_max(&self, now_ns: u64, least: usize) -> usize {
        (self.throughput.recent(now_ns) as usize).clamp(least, least.saturating_mul(PENDING_STRETCH_MAX))
    }

    /// The next run, or piece of one, that is done.
    pub fn pop_done(&mut self) -> Option<QueuedRun> {
        let front = self.runs.front_mut()?;
        if front.end() <= self.done_total {
            return self.runs.pop_front();
        }
        let count = self.done_total.checked_sub(front.start).filter(|&count| count > 0)?;
        let done = front.head(count);
        *front = front.tail(count);
        Some(done)
    }

    /// The worker has dead-lettered the message at this position, as malformed or as a record without room.
    pub fn note_rejected(&mut self, position: u64) {
        if (self.done_total..self.pushed_total).contains(&position) {
            let at = (position - self.done_total) as usize;
            let following = if at < self.in_ring.len() { self.in_ring.following_slots(at) } else { 0 };
            self.rejected.extend(position..self.pushed_total.min(position + 1 + following as u64));
        }
    }

    /// How many messages of a finished run were rejected behind its first `counted`. A guard rejects a message even behind a
    /// refusal, so those have ended although their sender takes them back (C7).
    pub fn take_rejected(&mut self, run: &QueuedRun, counted: u64) -> u64 {
        let mut behind = 0;
        while let Some(position) = self.rejected.first().copied().filter(|position| *position < run.end()) {
            self.rejected.pop_first();
            behind += u64::from(position >= run.start + counted);
        }
        behind
    }

    /// The run that holds a position that the device has been given, and the sequence there.
    pub fn at(&self, position: u64) -> Option<(QueuedRun, u64)> {
        if position < self.done_total || position >= self.pushed_total {
            return None;
        }
        let after = self.runs.partition_point(|run| run.start <= position);
        // Dead runs have no positions: step back over those that begin where the wanted run does.
        let run = self.runs.range(..after).rev().find(|run| run.kind != RunKind::Marker && run.end() > position)?;
        (run.start <= position).then(|| (*run, run.first_seq + (position - run.start)))
    }

    /// Takes out all runs, because the worker is gone and will not finish them.
    pub fn give_up(&mut self) -> VecDeque<QueuedRun> {
        (self.in_ring, self.pending) = Default::default();
        self.timer.truncate(self.done_total);
        std::mem::take(&mut self.runs)
    }

    /// Takes out the runs that `wanted` selects, as far as the device has not been given them.
    pub fn withdraw(&mut self, wanted: impl Fn(&QueuedRun) -> bool) -> Vec<QueuedRun> {
        let mut out = Vec::new();
        let mut kept_runs = VecDeque::with_capacity(self.runs.len());
        let mut kept = Queue::default();
        let mut next = self.pushed_total;
        for run in std::mem::take(&mut self.runs) {
            let pushed = self.pushed_total.saturating_sub(run.start).min(run.positions());
            let in_device = run.positions() == 0 && run.start < self.pushed_total;
            if (pushed > 0 && pushed == run.positions()) || in_device {
                kept_runs.push_back(run);
                continue;
            }
            let mut rest = run;
            if pushed > 0 {
                kept_runs.push_back(run.head(pushed));
                rest = run.tail(pushed);
            }
            if wanted(&rest) {
                self.pending.drop_front(rest.positions() as usize);
                out.push(rest);
            } else {
                self.pending.move_front(rest.positions() as usize, &mut kept);
                rest.start = next;
                next += rest.positions();
                kept_runs.push_back(rest);
            }
        }
        self.runs = kept_runs;
        self.pending = kept;
        self.timer.truncate(next);
        out
    }
}
